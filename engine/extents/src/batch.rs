//! The extents of one write. A thread collects them in a buffer of its own, without a lock.

use weir_store::Buffer;
use weir_types::limits::{CACHE_BLOCK_BYTES, OBJECT_NAME_BYTES_MAX};

use crate::place::Place;
use crate::{EXTENT_BYTES_MAX, Key, METADATA_BYTES_MAX, PAGE_BYTES, header};

/// An extent that is to be stored.
#[derive(Clone, Copy, Debug)]
pub struct Extent<'e> {
    /// Its key.
    pub key: Key<'e>,
    /// The offset of its first byte within the key's block.
    pub offset: usize,
    /// Each read returns this too. At most [`METADATA_BYTES_MAX`].
    pub metadata: &'e [u8],
    /// At most [`EXTENT_BYTES_MAX`], which end within the block.
    pub data: &'e [u8],
    /// The first value of its usage.
    pub usage: u32,
}

/// Why a batch has not taken an extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    /// The next batch will take it.
    Full,
    /// It exceeds a limit, or the size of an empty batch.
    TooLarge,
}

/// An extent in a batch. Its position is that within the buffer.
pub(crate) struct Pending {
    pub(crate) place: Place,
    pub(crate) origin: Origin,
}

pub(crate) enum Origin {
    Fill {
        usage: u32,
    },
    /// It takes over from this extent, if the index still has that.
    Move(Place),
}

/// Extents that wait for [`Extents::append`](crate::Extents::append).
pub struct Batch<B> {
    pub(crate) buf: B,
    pub(crate) pending: Vec<Pending>,
    bytes_max: usize,
}

impl<B: Buffer> Batch<B> {
    pub(crate) fn new(mut buf: B, bytes_max: usize) -> Self {
        buf.set_len(0);
        let bytes_max = bytes_max.min(buf.capacity() / PAGE_BYTES * PAGE_BYTES);
        Self { buf, pending: Vec::new(), bytes_max }
    }

    /// Whether it has no extent.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Copies an extent into the batch, and computes its checksums.
    pub fn push(&mut self, extent: &Extent<'_>) -> Result<(), Refused> {
        let Extent { key, offset, metadata, data, usage } = *extent;
        let is_within_block = (offset as u64).saturating_add(data.len().max(1) as u64) <= CACHE_BLOCK_BYTES;
        let limits =
            [(key.name, OBJECT_NAME_BYTES_MAX), (metadata, METADATA_BYTES_MAX), (data, EXTENT_BYTES_MAX)];
        if !is_within_block || limits.iter().any(|(bytes, most)| bytes.len() > *most) {
            return Err(Refused::TooLarge);
        }
        let header_bytes = header::padded_bytes(key.name.len(), metadata.len(), data.len());
        let place = Place { digest: key.digest, offset, len: data.len(), slot: 0, position: 0, header_bytes };
        let (header, rest) = self.add(place, Origin::Fill { usage })?.split_at_mut(header_bytes);
        header::encode(extent, header);
        rest.copy_from_slice(data);
        Ok(())
    }

    /// Adds an extent, and returns the room for its header and its data.
    pub(crate) fn add(&mut self, place: Place, origin: Origin) -> Result<&mut [u8], Refused> {
        let (position, end) = (self.buf.len(), self.buf.len() + place.header_bytes + place.len);
        if position + place.stored_bytes() > self.bytes_max {
            return Err(if place.stored_bytes() > self.bytes_max {
                Refused::TooLarge
            } else {
                Refused::Full
            });
        }
        self.pad(end, position + place.stored_bytes());
        self.pending.push(Pending { place: Place { position, ..place }, origin });
        Ok(&mut self.buf[position..end])
    }

    /// Extends the buffer to `len` bytes, with zeros from `start` on. Otherwise the disk would get the buffer's earlier content.
    pub(crate) fn pad(&mut self, start: usize, len: usize) {
        self.buf.set_len(len);
        self.buf[start..].fill(0);
    }
}
