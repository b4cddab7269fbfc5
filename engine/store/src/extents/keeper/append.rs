//! Appends extents to the open segment, and opens the next one.

use std::borrow::Cow;

use futures_util::{StreamExt as _, stream};
use weir_types::limits::IO_BUFFER_BYTES;

use super::Keeper;
use crate::extents::header::{self, Header};
use crate::extents::{INLINE_BYTES_MAX, Key, PAGE_BYTES, Place, footer};
use crate::{Buffer as _, Disk, DiskError, DiskErrorKind};

/// Writes that run in parallel.
const WRITES_TOGETHER_MAX: usize = 8;
/// From this many bytes on, the unused end of a full segment goes back to the file system.
const UNUSED_BYTES_MAX: usize = 64 << 10;

/// An extent that is to be stored.
pub(crate) struct NewExtent<'e> {
    pub(crate) key: Key<'e>,
    pub(crate) group: u32,
    pub(crate) record: &'e [u8],
    pub(crate) data: &'e [u8],
}

/// The segment that takes new extents.
pub(super) struct Open {
    pub(super) slot: u32,
    count: usize,
    /// The offset after its last extent.
    end: usize,
    /// The bytes of the last page up to `end`. The next write repeats them, so that a lone small extent takes no page of its own.
    tail: Vec<u8>,
}

/// Bytes with their offset in a segment.
type Piece<'e> = (usize, Cow<'e, [u8]>);

impl<D: Disk> Keeper<D> {
    /// Writes extents, and adds them to the index. Each replaces an earlier one of its key. After an error, the index may have
    /// the first ones.
    pub(crate) async fn append(&mut self, mut extents: &[NewExtent<'_>]) -> Result<(), DiskError> {
        while !extents.is_empty() {
            let mut open = match self.open.take() {
                Some(open) => open,
                None => self.open_segment().await?,
            };
            let (start, slot) = (open.end - open.tail.len(), open.slot);
            let mut pieces = vec![(start, Cow::Owned(std::mem::take(&mut open.tail)))];
            let places =
                Vec::from_iter(extents.iter().map_while(|extent| self.place(&mut open, extent, &mut pieces)));
            extents = &extents[places.len()..];
            // An error closes the segment, because nobody knows its last page.
            let written = match places.is_empty() {
                true => Ok(()),
                false => self.write(slot, start..open.end, &pieces).await,
            };
            if let Err(error) = written {
                self.extents.note_if_sparse(slot);
                return Err(error);
            }
            self.unsynced.insert(self.extents.slots.geometry.file_of(slot));
            self.dirty.extend(places.first().map(|_| slot));
            self.extents.state.lock().unsaved.entry(slot).or_default().extend(&places);
            places.iter().for_each(|place| self.extents.slots.note_filled(place));
            places.iter().for_each(|place| self.extents.insert(place));
            self.note_recent(places).await?;
            if extents.is_empty() {
                open.tail = vec![0; open.end % PAGE_BYTES];
                copy(&pieces, open.end - open.tail.len(), &mut open.tail);
                self.open = Some(open);
            } else {
                self.close_segment(&open).await?;
            }
        }
        Ok(())
    }

    /// Gives an extent its place in the open segment. `None` if it does not fit.
    fn place<'e>(
        &self,
        open: &mut Open,
        extent: &NewExtent<'e>,
        pieces: &mut Vec<Piece<'e>>,
    ) -> Option<Place> {
        let NewExtent { key, group, record, data } = *extent;
        let (slots, header_bytes) = (&self.extents.slots, header::padded_bytes(key.name.len(), record.len()));
        let position = match data.len() > INLINE_BYTES_MAX {
            true => (open.end + header_bytes).next_multiple_of(PAGE_BYTES) - header_bytes,
            false => open.end,
        };
        let place =
            Place { digest: key.digest, group, len: data.len(), slot: open.slot, position, header_bytes };
        let end = position + place.stored_bytes();
        if open.count == footer::EXTENTS_MAX
            || end + footer::padded_bytes(open.count + 1) > slots.geometry.segment_bytes
        {
            assert!(open.count > 0, "{} bytes fit into no segment", data.len());
            return None;
        }
        let header = Header { serial: slots.serial(open.slot), bucket: key.bucket, name: key.name, record };
        pieces.extend([(position, header.encode().into()), (place.data_position(), data.into())]);
        (open.count, open.end) = (open.count + 1, end);
        Some(place)
    }

    /// Writes the pages of a range, which begins at one.
    async fn write(
        &self,
        slot: u32,
        range: std::ops::Range<usize>,
        pieces: &[Piece<'_>],
    ) -> Result<(), DiskError> {
        let ((file, start), end) = (self.extents.slots.at(slot), range.end.next_multiple_of(PAGE_BYTES));
        let write = async |position: usize| {
            let len = IO_BUFFER_BYTES.min(end - position);
            let mut buf = self.parallel.buffer(len).await?;
            buf.set_len(len);
            copy(pieces, position, &mut buf);
            self.parallel.write(&file.writer, start + position as u64, buf).await.1
        };
        // All writes must end, because a late one could hit the slot's next segment.
        let writes = stream::iter((range.start..end).step_by(IO_BUFFER_BYTES)).map(write);
        writes.buffer_unordered(WRITES_TOGETHER_MAX).collect::<Vec<_>>().await.into_iter().collect()
    }

    async fn open_segment(&mut self) -> Result<Open, DiskError> {
        let geometry = self.extents.slots.geometry;
        let slot = self.free.first().copied().unwrap_or(self.slot_count);
        if slot == geometry.slots_max() {
            return Err(DiskError::of_file("allocate", DiskErrorKind::NoSpace));
        }
        if self.extents.slots.file(geometry.file_of(slot)).is_none() {
            self.add_file(geometry.file_of(slot)).await?;
        }
        self.free.remove(&slot);
        self.slot_count = self.slot_count.max(slot + 1);
        let (file, start) = self.extents.slots.at(slot);
        if let Err(error) = self.disk.allocate_at(&file.writer, start, geometry.segment_bytes as u64).await {
            // The slot may have got a part of its space.
            self.retired.push(slot);
            return Err(error);
        }
        self.extents.slots.begin(slot, self.next_serial);
        self.next_serial += 1;
        Ok(Open { slot, count: 0, end: 0, tail: Vec::new() })
    }

    async fn close_segment(&self, open: &Open) -> Result<(), DiskError> {
        self.extents.note_if_sparse(open.slot);
        let ((file, start), end) = (self.extents.slots.at(open.slot), open.end.next_multiple_of(PAGE_BYTES));
        match self.extents.slots.geometry.segment_bytes - footer::padded_bytes(open.count) - end {
            unused @ UNUSED_BYTES_MAX.. => {
                self.disk.deallocate(&file.writer, start + end as u64, unused as u64).await
            }
            _ => Ok(()),
        }
    }
}

/// Fills `out` with a segment's bytes from `start` on. The gaps between the pieces get zeros, or else the disk would get the
/// buffer's earlier content.
fn copy(pieces: &[Piece<'_>], start: usize, out: &mut [u8]) {
    let (mut at, end) = (start, start + out.len());
    let first = pieces.partition_point(|(position, bytes)| position + bytes.len() <= start);
    for (position, bytes) in pieces[first..].iter().take_while(|(position, _)| *position < end) {
        let (from, to) = (start.max(*position), end.min(position + bytes.len()));
        out[at - start..from - start].fill(0);
        out[from - start..to - start].copy_from_slice(&bytes[from - position..to - position]);
        at = to;
    }
    out[at - start..].fill(0);
}
