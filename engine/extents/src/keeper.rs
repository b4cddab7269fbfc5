//! The one task of a disk that writes its tombstones and footers, and changes its space.
//!
//! Any call may fail or be dropped, and can then be made again.

mod load;
mod space;

use std::sync::Arc;

use weir_store::{Buffer as _, Disk, DiskError, DiskErrorKind, DiskPath};

use crate::footer::{self, Footer};
use crate::index::Index;
use crate::slots::{Geometry, Slots, path_in};
use crate::tombstones::{Log, Tombstone};
use crate::{Extents, Key, PAGE_BYTES};
use load::Loading;
pub use space::Live;

/// The log of tombstones is compacted once it has doubled, and has at least this many records.
const COMPACTED_RECORDS_MIN: usize = 4096;

/// The settings of a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its directory, which must exist durably.
    pub dir: DiskPath,
    /// The sizes of its segments and files.
    pub geometry: Geometry,
    /// Above 0, and above that of each earlier start.
    pub epoch: u32,
    /// The index takes about this many extents at most, and at least 4 million.
    pub extents_max: usize,
}

/// The owner of a disk's [`Extents`].
pub struct Keeper<D: Disk> {
    disk: D,
    dir: DiskPath,
    extents: Arc<Extents<D::File>>,
    /// The serial number of this start's first segment.
    first_serial: u64,
    slot_count: u32,
    /// `None` after a write to it has failed.
    log: Option<Log<D::File>>,
    compacts_at: usize,
    loading: Option<Loading>,
}

impl<D: Disk> Keeper<D> {
    /// Opens a store, or creates it. It is ready at once, and [`load`](Self::load) brings its extents back.
    pub async fn open(
        disk: D,
        Options { dir, geometry, epoch, extents_max }: Options,
    ) -> Result<Self, DiskError> {
        assert!(epoch > 0, "the serial number 0 marks a free slot");
        let first_serial = u64::from(epoch) << 32;
        let tombstones =
            Log::read(&disk, &dir, geometry).await?.unwrap_or(vec![Tombstone::All { before: first_serial }]);
        // The last process may have died before its records were durable, and this one relies on them.
        let log = Log::replace(&disk, &dir, geometry, &tombstones).await?;
        let (slots, mut slot_count) = (Slots::new(geometry, first_serial), 0);
        for number in 0..geometry.locate(geometry.slots_max()).0 {
            let file = match disk.reopen(&file_path(&dir, number), true).await {
                Err(error) if error.kind == DiskErrorKind::NotFound => continue,
                file => file?,
            };
            let whole = (disk.stat(&file).await?.size / geometry.segment_bytes as u64)
                .min(geometry.file_slots.into()) as u32;
            if slot_count == number as u32 * geometry.file_slots {
                slot_count += whole;
            }
            // If an earlier file is short or missing, the footers after the gap would come back once the store has grown again.
            let used = slot_count.saturating_sub(number as u32 * geometry.file_slots);
            disk.truncate(&file, u64::from(used) * geometry.segment_bytes as u64).await?;
            disk.sync(&file).await?;
            slots.add_file(number, file);
        }
        let (unlogged, damaged) = Default::default();
        Ok(Self {
            extents: Arc::new(Extents { index: Index::new(extents_max), slots, unlogged, damaged }),
            compacts_at: next_compaction(&log),
            log: Some(log),
            loading: Some(Loading::new(slot_count, tombstones)),
            disk,
            dir,
            first_serial,
            slot_count,
        })
    }

    /// The part that all threads share.
    pub fn extents(&self) -> &Arc<Extents<D::File>> {
        &self.extents
    }

    /// Removes all extents of these keys, durably. Once the index is loaded, keys that were never stored need no I/O.
    pub async fn invalidate(&mut self, keys: &[Key<'_>]) -> Result<(), DiskError> {
        for Key { digest, .. } in keys {
            self.extents.bury(&mut self.extents.index.lock(*digest), |_| true);
            if let Some(loading) = &mut self.loading {
                let tombstone = Tombstone::Key { digest: *digest, before: self.first_serial };
                loading.note(tombstone);
                self.extents.unlogged.lock().push(tombstone);
            }
        }
        self.log_tombstones().await
    }

    /// Seals the segments that are full, so that they can be reclaimed. Call it whenever free slots are needed.
    pub async fn seal(&mut self) -> Result<(), DiskError> {
        self.write_footers(false).await
    }

    /// Makes all appended extents survive the death of the process. Call it every second or so, and at shutdown.
    pub async fn checkpoint(&mut self) -> Result<(), DiskError> {
        self.log_tombstones().await?;
        self.write_footers(true).await
    }

    async fn log_tombstones(&mut self) -> Result<(), DiskError> {
        let mut new = self.extents.unlogged.lock().clone();
        let count = new.len();
        new.retain(|tombstone| self.is_needed(tombstone));
        if !new.is_empty() {
            let log = match self.log.take().filter(|log| log.records + new.len() < self.compacts_at) {
                Some(mut log) => log.append(&self.disk, &new).await.map(|()| log)?,
                None => self.compact(new).await?,
            };
            self.log = Some(log);
        }
        self.extents.unlogged.lock().drain(..count);
        Ok(())
    }

    /// Writes a new log with the records of the old one that are still needed, and with further ones.
    async fn compact(&mut self, mut all: Vec<Tombstone>) -> Result<Log<D::File>, DiskError> {
        let geometry = self.extents.slots.geometry;
        // Without the old records, the next start must not trust any segment that exists by now.
        let lost = || vec![Tombstone::All { before: self.first_serial + (1 << 32) }];
        all.extend(Log::read(&self.disk, &self.dir, geometry).await?.unwrap_or_else(lost));
        all.retain(|tombstone| self.is_needed(tombstone));
        all.sort_unstable();
        all.dedup();
        let log = Log::replace(&self.disk, &self.dir, geometry, &all).await?;
        self.compacts_at = next_compaction(&log);
        Ok(log)
    }

    fn is_needed(&self, tombstone: &Tombstone) -> bool {
        match *tombstone {
            Tombstone::Extent { slot, serial, .. } => {
                self.loading.is_some() || self.extents.slots.serial(slot) == serial
            }
            Tombstone::Key { before, .. } | Tombstone::All { before } => {
                self.loading.is_some() || before > self.first_serial
            }
        }
    }

    /// A footer needs no sync. If it reaches the disk without its extents, their checksums fail.
    async fn write_footers(&mut self, all: bool) -> Result<(), DiskError> {
        let slots = &self.extents.slots;
        for (slot, footer) in slots.unsaved(all) {
            let bytes = footer::padded_bytes(footer.places.len());
            let mut buf = self.disk.buffer(bytes).await?;
            buf.set_len(bytes);
            footer.encode(&mut buf);
            let (file, offset) = slots.at(slot, slots.geometry.segment_bytes - bytes);
            self.disk.write(file, offset, buf).await.1?;
            slots.note_saved(slot, footer.places.len());
        }
        Ok(())
    }

    /// The footer of a slot. `None` if it has none, or if it is damaged or unreadable.
    async fn read_footer(&self, disk: &D, slot: u32) -> Result<Option<Footer>, DiskError> {
        let geometry = self.extents.slots.geometry;
        let read_last = async |bytes: usize| {
            let Some(position) = geometry.segment_bytes.checked_sub(bytes) else { return Ok(None) };
            let (file, offset) = self.extents.slots.at(slot, position);
            match disk.read_new(file, offset, bytes).await? {
                (_, Err(error)) if error.kind != DiskErrorKind::Io => Err(error),
                (buf, read) => Ok((read == Ok(bytes)).then_some(buf)),
            }
        };
        let Some(page) = read_last(PAGE_BYTES).await? else { return Ok(None) };
        let Some(bytes) = footer::count_in(&page).map(footer::padded_bytes) else { return Ok(None) };
        // The page goes back to the pool before the next read waits for a buffer.
        let pages = match Some(page).filter(|_| bytes == PAGE_BYTES) {
            None => read_last(bytes).await?,
            page => page,
        };
        Ok(pages.and_then(|pages| Footer::parse(&pages, slot, geometry)))
    }

    /// Destroys the footer of a slot durably. Only then may its extents leave the index without tombstones.
    async fn erase_footer(&self, slot: u32) -> Result<(), DiskError> {
        let mut buf = self.disk.buffer(PAGE_BYTES).await?;
        buf.set_len(PAGE_BYTES);
        buf.fill(0);
        let (file, offset) =
            self.extents.slots.at(slot, self.extents.slots.geometry.segment_bytes - PAGE_BYTES);
        self.disk.write_through(file, offset, buf).await.1
    }
}

fn file_path(dir: &DiskPath, number: usize) -> DiskPath {
    path_in(dir, &format!("segments-{number}"))
}

fn next_compaction<F>(log: &Log<F>) -> usize {
    (2 * log.records).max(COMPACTED_RECORDS_MIN)
}
