//! Where an extent is, and which bytes of its key it has.

use std::ops::Range;

use weir_types::limits::CACHE_BLOCK_BYTES;

use crate::EXTENT_BYTES_MAX;

/// Extents and their data begin at multiples of this many bytes.
pub(crate) const UNIT_BYTES: usize = 256;
/// The bits of a key's digest. The index uses the highest [`STRIPE_BITS`] to choose a stripe, and stores the others.
pub(crate) const DIGEST_BITS: u32 = STRIPE_BITS + WIDTHS[0];
pub(crate) const STRIPE_BITS: u32 = 14;

/// The bits of the packed fields, from the highest: digest, offset, length, slot, position and header. The last two count units.
const WIDTHS: [u32; 6] = [47, 20, 18, 24, 14, 5];

const _: () = assert!(CACHE_BLOCK_BYTES <= 1 << WIDTHS[1] && EXTENT_BYTES_MAX < 1 << WIDTHS[2]);
const _: () = assert!(crate::header::BYTES_MAX / UNIT_BYTES < 1 << WIDTHS[5]);

/// The largest segment, in bytes.
pub(crate) const SEGMENT_BYTES_MAX: usize = UNIT_BYTES << WIDTHS[4];
/// The most slots of a disk.
pub(crate) const SLOTS_MAX: u32 = 1 << WIDTHS[3];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) digest: u64,
    /// The offset of the first byte within the key's block.
    pub(crate) offset: usize,
    pub(crate) len: usize,
    pub(crate) slot: u32,
    /// The offset of the header within the segment.
    pub(crate) position: usize,
    /// The length of the header with its padding.
    pub(crate) header_bytes: usize,
}

impl Place {
    pub(crate) fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.len
    }

    /// The bytes that the extent takes in its segment.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.header_bytes + self.len.next_multiple_of(UNIT_BYTES)
    }

    pub(crate) fn stripe(&self) -> usize {
        stripe_of(self.digest)
    }

    /// The place without its stripe. Packed places sort by their digests, and then by their offsets.
    pub(crate) fn pack(&self) -> u128 {
        let units = [self.position, self.header_bytes].map(|bytes| (bytes / UNIT_BYTES) as u64);
        let fields = [
            stored_digest(self.digest),
            self.offset as u64,
            self.len as u64,
            self.slot.into(),
            units[0],
            units[1],
        ];
        fields.into_iter().zip(WIDTHS).fold(0, |packed, (field, width)| {
            assert!(field >> width == 0, "{self:?} cannot be packed");
            packed << width | u128::from(field)
        })
    }

    pub(crate) fn unpack(stripe: usize, packed: u128) -> Self {
        let mut shift = u128::BITS;
        let [digest, offset, len, slot, position, header] = WIDTHS.map(|width| {
            shift -= width;
            (packed >> shift) as u64 & ((1 << width) - 1)
        });
        Self {
            digest: (stripe as u64) << WIDTHS[0] | digest,
            offset: offset as usize,
            len: len as usize,
            slot: slot as u32,
            position: position as usize * UNIT_BYTES,
            header_bytes: header as usize * UNIT_BYTES,
        }
    }
}

pub(crate) fn stripe_of(digest: u64) -> usize {
    (digest >> WIDTHS[0]) as usize
}

/// The bits of a digest that a packed place has.
pub(crate) fn stored_digest(digest: u64) -> u64 {
    digest & ((1 << WIDTHS[0]) - 1)
}

/// The [`stored_digest`] of a packed place.
pub(crate) fn digest_in(packed: u128) -> u64 {
    (packed >> (u128::BITS - WIDTHS[0])) as u64
}
