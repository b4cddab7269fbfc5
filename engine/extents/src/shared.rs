//! Lookups, reads and appends. Each thread makes them itself, through its own handle of the disk.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use weir_store::{Buffer, Disk, DiskError, DiskErrorKind};

use crate::batch::{Batch, Origin, Pending};
use crate::header::{self, CHECKED_BYTES, Header};
use crate::index::{Index, OfKey};
use crate::place::Place;
use crate::slots::{Class, Slots};
use crate::tombstones::Tombstone;
use crate::{Key, PAGE_BYTES};

/// The extents of one disk. All threads share them.
pub struct Extents<F> {
    pub(crate) index: Index,
    pub(crate) slots: Slots<F>,
    /// The tombstones that are not durable yet. One is added under the lock of its key, so that an invalidation finds either the
    /// extent or its tombstone.
    pub(crate) unlogged: Mutex<Vec<Tombstone>>,
    pub(crate) damaged: AtomicU64,
}

/// An extent that the index had.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    pub(crate) place: Place,
    pub(crate) serial: u64,
}

impl Found {
    /// Its bytes within the key's block.
    pub fn range(&self) -> Range<usize> {
        self.place.range()
    }
}

/// Verified bytes of an extent, within the buffer of their read.
pub struct Hit<B> {
    /// The pages that were read.
    pub buf: B,
    /// The position of the extent's metadata.
    pub metadata: Range<usize>,
    /// The position of the wanted bytes.
    pub data: Range<usize>,
}

impl<F> Extents<F> {
    /// The extent that has the byte at `offset` and the most bytes after it, or an empty one at that offset. `touch` maps its usage
    /// to the next one.
    pub fn find(&self, key: &Key<'_>, offset: usize, touch: impl FnOnce(u32) -> u32) -> Option<Found> {
        let mut own = self.index.lock(key.digest);
        let covering = own.places().filter(|place| place.offset == offset || place.range().contains(&offset));
        let place = covering.max_by_key(|place| place.range().end)?;
        let usage = own.usage(&place)?;
        *usage = touch(*usage);
        Some(Found { place, serial: self.slots.serial(place.slot) })
    }

    /// The offset of the key's first extent after `offset`, at which a download of missing bytes can end.
    pub fn next_after(&self, key: &Key<'_>, offset: usize) -> Option<usize> {
        self.index.lock(key.digest).places().map(|place| place.offset).find(|start| *start > offset)
    }

    /// Reads those bytes of `wanted` that an extent has, with one request to the disk and no allocation. `None` if the extent has
    /// been reclaimed, is damaged, or is of another key with the same digest.
    pub async fn read<D: Disk<File = F>>(
        &self,
        disk: &D,
        (key, found): (&Key<'_>, Found),
        wanted: Range<usize>,
    ) -> Result<Option<Hit<D::Buf>>, DiskError> {
        let Place { offset, len, .. } = found.place;
        let end = wanted.end.saturating_sub(offset).min(len);
        let start = wanted.start.saturating_sub(offset).min(end);
        let hit = self.read_checked(disk, found, start..end, |header| header.is_of(key)).await?;
        Ok(hit.map(|(hit, _)| hit))
    }

    /// Reads an extent from its header to the end of `wanted`, which counts from the start of its data. Also returns the position of
    /// the header. Forgets an extent that is damaged.
    pub(crate) async fn read_checked<D: Disk<File = F>>(
        &self,
        disk: &D,
        Found { place, serial }: Found,
        wanted: Range<usize>,
        is_wanted: impl FnOnce(&Header<'_>) -> bool,
    ) -> Result<Option<(Hit<D::Buf>, usize)>, DiskError> {
        let checked = wanted.start / CHECKED_BYTES * CHECKED_BYTES
            ..wanted.end.next_multiple_of(CHECKED_BYTES).min(place.len);
        let header_at = place.position % PAGE_BYTES;
        let data_at = header_at + place.header_bytes;
        let (file, first) = self.slots.at(place.slot, place.position - header_at);
        let (buf, read) =
            disk.read_new(file, first, (data_at + checked.end).next_multiple_of(PAGE_BYTES)).await?;
        let is_short = read? < data_at + checked.end;
        let is_current = || self.slots.serial(place.slot) == serial;
        if is_short {
            return if is_current() { Err(DiskError::of_file("read", DiskErrorKind::Io)) } else { Ok(None) };
        }
        let is_whole = |header: &Header<'_>| {
            (header.offset, header.len) == (place.offset, place.len)
                && header.matches(checked.start, &buf[data_at + checked.start..data_at + checked.end])
        };
        let Some(header) = Header::parse(&buf[header_at..data_at], serial).filter(is_whole) else {
            let is_removed =
                self.bury(&mut self.index.lock(place.digest), |other| *other == place && is_current());
            self.damaged.fetch_add(is_removed.into(), Ordering::Relaxed);
            return Ok(None);
        };
        let (is_wanted, within) = (is_wanted(&header), header.metadata());
        let (metadata, data) =
            (header_at + within.start..header_at + within.end, data_at + wanted.start..data_at + wanted.end);
        Ok(is_wanted.then_some((Hit { buf, metadata, data }, header_at)))
    }

    /// An empty batch in this buffer.
    pub fn batch<B: Buffer>(&self, buf: B) -> Batch<B> {
        Batch::new(buf, self.slots.geometry.batch_bytes_max())
    }

    /// Writes a batch, and then adds its extents to the index. Each replaces those of its key that begin where it does or lie within
    /// it. Returns the number of stored extents, which is 0 if no slot is free.
    ///
    /// An invalidation of a key must wait until the appends of its earlier content have returned.
    pub async fn append<D: Disk<File = F>>(
        &self,
        disk: &D,
        class: Class,
        mut batch: Batch<D::Buf>,
    ) -> Result<usize, DiskError> {
        let bytes = batch.buf.len().next_multiple_of(PAGE_BYTES);
        let writing =
            if batch.is_empty() { None } else { self.slots.reserve(class, bytes, batch.pending.len()) };
        let Some(mut writing) = writing else { return Ok(0) };
        batch.pad(batch.buf.len(), bytes);
        let Batch { mut buf, pending, .. } = batch;
        pending.iter().for_each(|one| header::stamp(&mut buf[one.place.position..], writing.serial));
        let (file, offset) = self.slots.at(writing.slot, writing.position);
        disk.write(file, offset, buf).await.1?;
        for Pending { place, origin } in pending {
            let place = Place { slot: writing.slot, position: writing.position + place.position, ..place };
            let mut own = self.index.lock(place.digest);
            let usage = match origin {
                Origin::Fill { usage } => {
                    self.bury(&mut own, |old| replaces(&place, old));
                    Some(usage)
                }
                Origin::Move(old) => {
                    own.usage(&old).copied().filter(|_| self.bury(&mut own, |other| *other == old))
                }
            };
            if usage.is_some_and(|usage| own.insert(&place, usage)) {
                writing.indexed.push(place);
            }
        }
        Ok(writing.indexed.len())
    }

    /// The number of extents, and the bytes of memory that their index takes.
    pub fn size(&self) -> (usize, usize) {
        self.index.size()
    }

    /// The number of extents that reads have found damaged.
    pub fn damaged(&self) -> u64 {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Removes extents from the index, and gives them tombstones. Returns whether there was one.
    pub(crate) fn bury(&self, own: &mut OfKey<'_>, goes: impl Fn(&Place) -> bool) -> bool {
        own.remove(|place| {
            let goes = goes(place);
            if goes {
                self.unlogged.lock().push(self.tombstone_of(place));
            }
            goes
        })
    }

    pub(crate) fn tombstone_of(&self, place: &Place) -> Tombstone {
        Tombstone::Extent {
            slot: place.slot,
            position: place.position as u32,
            serial: self.slots.serial(place.slot),
        }
    }
}

/// Whether an extent takes the place of an earlier one of its key.
pub(crate) fn replaces(new: &Place, old: &Place) -> bool {
    old.offset == new.offset || new.range().contains(&old.offset) && old.range().end <= new.range().end
}
