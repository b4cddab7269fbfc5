//! Where an extent is.

use super::EXTENT_BYTES_MAX;

/// Extents and their data begin at multiples of this many bytes.
pub(super) const UNIT_BYTES: usize = 256;
/// The bits of a key's digest. The index uses the highest [`STRIPE_BITS`] to choose a stripe, and stores the others.
pub(super) const DIGEST_BITS: u32 = STRIPE_BITS + WIDTHS[0];
pub(super) const STRIPE_BITS: u32 = 14;

/// The bits of the packed fields, from the highest: digest, length, slot, position and header. The last two count units.
const WIDTHS: [u32; 5] = [50, 21, 24, 14, 5];

const _: () = assert!(EXTENT_BYTES_MAX < 1 << WIDTHS[1]);
const _: () = assert!(super::header::BYTES_MAX / UNIT_BYTES < 1 << WIDTHS[4]);

/// The largest segment, in bytes.
pub(super) const SEGMENT_BYTES_MAX: usize = UNIT_BYTES << WIDTHS[3];
/// The most slots of a disk.
pub(super) const SLOTS_MAX: u32 = 1 << WIDTHS[2];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub(super) digest: u64,
    /// The number of its bucket's rows in the index of names.
    pub(super) group: u32,
    /// The length of the data.
    pub(super) len: usize,
    pub(super) slot: u32,
    /// The offset of the header within the segment.
    pub(super) position: usize,
    /// The length of the header with its padding.
    pub(super) header_bytes: usize,
}

/// A place without its stripe. As bytes, the fields do not align it to 16.
#[derive(Clone, Copy)]
pub(super) struct Packed {
    pub(super) fields: [u8; 16],
    pub(super) group: u32,
}

impl Packed {
    /// The [`stored_digest`] of its key.
    pub(super) fn digest(&self) -> u64 {
        (u128::from_le_bytes(self.fields) >> WIDTHS[1..].iter().sum::<u32>()) as u64
    }

    pub(super) fn unpack(&self, stripe: usize) -> Place {
        let (packed, mut shift) = (u128::from_le_bytes(self.fields), WIDTHS.iter().sum::<u32>());
        let [digest, len, slot, position, header] = WIDTHS.map(|width| {
            shift -= width;
            (packed >> shift) as u64 & ((1 << width) - 1)
        });
        Place {
            digest: (stripe as u64) << WIDTHS[0] | digest,
            group: self.group,
            len: len as usize,
            slot: slot as u32,
            position: position as usize * UNIT_BYTES,
            header_bytes: header as usize * UNIT_BYTES,
        }
    }
}

impl Place {
    /// The offset of the data within the segment.
    pub(super) fn data_position(&self) -> usize {
        self.position + self.header_bytes
    }

    /// The bytes that the extent takes in its segment.
    pub(super) fn stored_bytes(&self) -> usize {
        self.header_bytes + self.len.next_multiple_of(UNIT_BYTES)
    }

    pub(super) fn pack(&self) -> Packed {
        let units = [self.position, self.header_bytes].map(|bytes| (bytes / UNIT_BYTES) as u64);
        let fields = [stored_digest(self.digest), self.len as u64, self.slot.into(), units[0], units[1]];
        let packed = fields.into_iter().zip(WIDTHS).fold(0, |packed, (field, width)| {
            assert!(field >> width == 0, "{self:?} cannot be packed");
            packed << width | u128::from(field)
        });
        Packed { fields: packed.to_le_bytes(), group: self.group }
    }
}

pub(super) fn stripe_of(digest: u64) -> usize {
    (digest >> WIDTHS[0]) as usize
}

/// The bits of a digest that a packed place has.
pub(super) fn stored_digest(digest: u64) -> u64 {
    digest & ((1 << WIDTHS[0]) - 1)
}
