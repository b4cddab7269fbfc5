//! Opens an extent as an object, and lists the extents of a segment. Each thread does so through its own disk.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use weir_types::limits::IO_BUFFER_BYTES;
use weir_types::{Bucket, ObjectName, shared_copy};

use super::footer::{self, End};
use super::header::Header;
use super::{Due, Extents, INLINE_BYTES_MAX, Key, PAGE_BYTES, Place, URGENT_DEAD_PARTS, is_sparse};
use crate::list::facts;
use crate::object::{Source, read_full};
use crate::volume::OwnMountpath;
use crate::{
    Chunk, Disk, DiskError, ListedObject, Mountpath, Object, Piece, Record, Row, StoreError, Volume,
};

/// The extents of a segment that are read in parallel.
pub(super) const READS_TOGETHER_MAX: usize = 8;

/// An open extent. Its bytes stay on the disk until this is dropped, even if it is removed or moved.
pub(crate) struct Pinned<F> {
    mountpath: OwnMountpath<F>,
    place: Place,
    serial: u64,
    /// Whether reads of its data go through the page cache.
    pub(crate) uses_cache: Cell<bool>,
}

impl<F> Pinned<F> {
    fn find(mountpath: &OwnMountpath<F>, digest: u64) -> Option<Self> {
        let extents = mountpath.extents.get()?;
        let entry = extents.index.lock(digest);
        let place = entry.get()?;
        extents.slots.pin(place.slot);
        let serial = extents.slots.serial(place.slot);
        Some(Self { mountpath: mountpath.clone(), place, serial, uses_cache: Cell::new(false) })
    }

    fn extents(&self) -> &Extents<F> {
        self.mountpath.extents.get().expect("the extent was found there")
    }

    /// The file with its data, and the offset of the data.
    pub(crate) fn data(&self, is_cached: bool) -> (&F, u64) {
        let (file, start) = self.extents().slots.at(self.place.slot);
        (if is_cached { &file.cached } else { &file.direct }, start + self.place.data_position() as u64)
    }

    /// Removes a damaged extent from the index.
    fn discard(&self) {
        self.mountpath.corrupt_blocks.fetch_add(self.extents().discard(&self.place).into(), Relaxed);
    }
}

impl<F> Drop for Pinned<F> {
    fn drop(&mut self) {
        self.extents().slots.unpin(self.place.slot);
    }
}

/// The pages with an extent's header, and with some of its data.
pub(super) struct Pages<B> {
    buf: B,
    header: Range<usize>,
    len: usize,
}

impl<B: AsRef<[u8]>> Pages<B> {
    /// The header and the data. `None` if the header is damaged.
    pub(super) fn parse(&self, serial: u64) -> Option<(Header<'_>, &[u8])> {
        let header = Header::parse(self.buf.as_ref().get(self.header.clone())?, serial)?;
        Some((header, self.buf.as_ref().get(self.header.end..self.header.end + self.len)?))
    }
}

impl<B: crate::Buffer> Pages<B> {
    /// The same without a buffer of the disk, for a caller that holds many.
    pub(super) fn copied(self) -> Pages<Vec<u8>> {
        Pages { buf: self.buf.to_vec(), header: self.header, len: self.len }
    }

    fn borrowed(&self) -> Pages<&[u8]> {
        Pages { buf: &self.buf, header: self.header.clone(), len: self.len }
    }
}

impl<F> Extents<F> {
    /// Reads an extent's header and the first `len` bytes of its data, with one request.
    pub(super) async fn read<D: Disk<File = F>>(
        &self,
        disk: &D,
        place: &Place,
        len: usize,
    ) -> Result<Pages<D::Buf>, DiskError> {
        let ((file, start), before) = (self.slots.at(place.slot), place.position % PAGE_BYTES);
        let (header, offset) =
            (before..before + place.header_bytes, start + (place.position - before) as u64);
        let buf = read_full(disk, &file.direct, offset, header.end + len).await?;
        Ok(Pages { buf, header, len })
    }

    /// The extents of a slot that the index has.
    pub(super) async fn live_in<D: Disk<File = F>>(
        &self,
        disk: &D,
        slot: u32,
    ) -> Result<Vec<Place>, DiskError> {
        if self.slots.usage(slot).0 == 0 {
            return Ok(Vec::new());
        }
        let ((file, start), unsaved) = (self.slots.at(slot), self.state.lock().unsaved.get(&slot).cloned());
        let mut places = match unsaved {
            Some(places) => places,
            None => match footer::read(disk, (&file.direct, start), slot, self.slots.geometry).await? {
                End::Footer(footer) if footer.serial == self.slots.serial(slot) => footer.places,
                _ => self.search(slot),
            },
        };
        places.retain(|place| self.index.lock(place.digest).get() == Some(*place));
        Ok(places)
    }

    /// Finds the extents of a slot without its footer. It reads the whole index.
    pub(super) fn search(&self, slot: u32) -> Vec<Place> {
        let mut places = Vec::new();
        self.index.retain(|place| {
            places.extend((place.slot == slot).then_some(place));
            true
        });
        places
    }
}

/// Identifies a segment of one mountpath.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentId(u32);

/// The objects that share a segment. The file system gets their space back only together.
pub struct Segment {
    /// Its objects.
    pub members: Vec<Member>,
    /// The bytes of all its extents, including the removed ones.
    pub bytes: u64,
}

impl Segment {
    /// Whether [`Mountpath::compact_soon`] frees the segment if members of this many bytes stay.
    pub fn is_worth_compacting(&self, staying_bytes: u64) -> bool {
        is_sparse(staying_bytes, self.bytes, URGENT_DEAD_PARTS)
    }
}

/// An object in a segment.
pub struct Member {
    /// Its bucket.
    pub bucket: Bucket,
    /// Its name.
    pub name: String,
    /// Its metadata.
    pub object: ListedObject,
    /// The bytes that it takes of the segment.
    pub bytes: u64,
}

impl<F> Mountpath<F> {
    /// The segment of an object. `None` if it has a file of its own, or is absent.
    pub fn segment_of(&self, bucket: &Bucket, name: &ObjectName) -> Option<SegmentId> {
        Some(SegmentId(self.extents.get()?.index.lock(Key::of(bucket, name).ok()?.digest).get()?.slot))
    }

    /// Has the committer compact a segment after its next change, if that is [worth it](Segment::is_worth_compacting).
    pub fn compact_soon(&self, SegmentId(slot): SegmentId) {
        let Some(extents) = self.extents.get() else { return };
        if extents.is_worth_compacting(slot) {
            extents.state.lock().due.insert(slot, Due::Now);
        }
    }
}

impl<D: Disk> Volume<D> {
    /// Opens the extent of a name. A small one is read and verified at once. A damaged one is removed, and counts as absent.
    /// For `reads_ahead`, see [`Volume::open_to_read`].
    pub(crate) async fn open_extent(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        reads_ahead: impl FnOnce(u64) -> bool,
    ) -> Result<Option<Object<D>>, StoreError> {
        let key = Key::of(bucket, name)?;
        let Some(pinned) = Pinned::find(&self.mountpath, key.digest) else { return Ok(None) };
        let len = pinned.place.len;
        let is_inline = len <= INLINE_BYTES_MAX;
        let fits = pinned.place.position % PAGE_BYTES + pinned.place.header_bytes + len <= IO_BUFFER_BYTES;
        let has_data = is_inline || fits && reads_ahead(len as u64);
        let read = pinned.extents().read(&self.disk, &pinned.place, if has_data { len } else { 0 }).await;
        let read = read.map_err(|error| self.mountpath.read_error(error))?;
        let pages = read.borrowed();
        let parsed = pages.parse(pinned.serial).and_then(|(header, data)| {
            let record =
                Record::decode(header.record).ok().filter(|record| record.file_bytes() == len as u64)?;
            Some((header.is_of(&key), Arc::new(record), data))
        });
        match parsed {
            Some((false, ..)) => return Ok(None),
            Some((true, record, _)) if !is_inline => {
                let object = self.object(name, record, Source::Extent(pinned), None);
                let (from, to) = (read.header.end, read.header.end + len);
                object.ahead.set(has_data.then_some(Piece { buf: read.buf, from, to }));
                return Ok(Some(object));
            }
            Some((true, record, _)) if record.partial().is_some() => {
                return Ok(Some(self.without_bytes(name, record)));
            }
            Some((true, record, data)) => {
                let object = self.object(name, record, Source::Memory(shared_copy(data)), None);
                if object.check(Chunk { offset: 0, len, from: 0, to: len }, data).await.is_ok() {
                    return Ok(Some(object));
                }
                pinned.extents().discard(&pinned.place);
            }
            None => pinned.discard(),
        }
        Ok(None)
    }

    /// The objects of a segment, from their headers.
    pub async fn segment(&self, SegmentId(slot): SegmentId) -> Result<Segment, StoreError> {
        let Some(extents) = self.mountpath.extents.get() else {
            return Ok(Segment { members: Vec::new(), bytes: 0 });
        };
        let groups = self.mountpath.names.groups();
        let member = async |place: Place| {
            let Some(pinned) = Pinned::find(&self.mountpath, place.digest).filter(|now| now.place == place)
            else {
                return Ok::<_, StoreError>(None);
            };
            let pages = extents.read(&self.disk, &place, 0).await?;
            let pages = pages.borrowed();
            let member = pages.parse(pinned.serial).and_then(|(header, _)| {
                let object =
                    Row::new(header.name, &facts(&Record::decode(header.record).ok()?)).object().ok()?;
                let (bucket, bytes) = (groups.get(&place.group)?.clone(), place.stored_bytes() as u64);
                Some(Member { bucket, name: header.name.to_owned(), object, bytes })
            });
            Ok(member)
        };
        let members = stream::iter(extents.live_in(&self.disk, slot).await?).map(member);
        let members: Vec<_> = members.buffer_unordered(READS_TOGETHER_MAX).try_collect().await?;
        Ok(Segment { members: members.into_iter().flatten().collect(), bytes: extents.slots.usage(slot).1 })
    }
}
