//! The bytes before an extent's data: its key, its metadata, and the checksums of its data.
//!
//! | bytes | field |
//! |---:|---|
//! | 8 | the serial number of the segment, which tells the extent from those that the slot had before |
//! | 4 | CRC32C of the rest of the header, with its padding |
//! | 4, 4 | the offset of the data within its block, and its length |
//! | 2, 2 | the lengths of the name and of the metadata |
//! | 32 | the key without its name |
//! | any | the name, the metadata, and one CRC32C for each 32 KiB of data |

use weir_types::checksum::Crc32c;
use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use crate::key::{self, Key};
use crate::place::UNIT_BYTES;
use crate::{EXTENT_BYTES_MAX, Extent, METADATA_BYTES_MAX, take};

/// The data that one checksum covers, in bytes.
pub(crate) const CHECKED_BYTES: usize = 32 << 10;
/// The longest header, with its padding.
pub(crate) const BYTES_MAX: usize = padded_bytes(OBJECT_NAME_BYTES_MAX, METADATA_BYTES_MAX, EXTENT_BYTES_MAX);

const SERIAL_BYTES: usize = 8;
/// The bytes before those that the header's checksum covers.
const UNCHECKED_BYTES: usize = SERIAL_BYTES + 4;
/// The offset of the name.
const NAME_AT: usize = UNCHECKED_BYTES + 12 + key::FIXED_BYTES;

pub(crate) const fn padded_bytes(name: usize, metadata: usize, data: usize) -> usize {
    (NAME_AT + name + metadata + 4 * data.div_ceil(CHECKED_BYTES)).next_multiple_of(UNIT_BYTES)
}

/// Fills `header`, which has [`padded_bytes`]. [`stamp`] adds the serial number.
pub(crate) fn encode(extent: &Extent<'_>, header: &mut [u8]) {
    let Extent { key, offset, metadata, data, .. } = *extent;
    header.fill(0);
    let mut at = UNCHECKED_BYTES;
    let mut put = |bytes: &[u8]| {
        header[at..at + bytes.len()].copy_from_slice(bytes);
        at += bytes.len();
    };
    [offset, data.len()].iter().for_each(|number| put(&(*number as u32).to_le_bytes()));
    [key.name, metadata].iter().for_each(|bytes| put(&(bytes.len() as u16).to_le_bytes()));
    [&key.fixed, key.name, metadata].into_iter().for_each(&mut put);
    data.chunks(CHECKED_BYTES).for_each(|piece| put(&Crc32c::of(piece).to_le_bytes()));
    let sum = Crc32c::of(&header[UNCHECKED_BYTES..]);
    header[SERIAL_BYTES..UNCHECKED_BYTES].copy_from_slice(&sum.to_le_bytes());
}

pub(crate) fn stamp(header: &mut [u8], serial: u64) {
    header[..SERIAL_BYTES].copy_from_slice(&serial.to_le_bytes());
}

/// A header that was read.
pub(crate) struct Header<'b> {
    serial: u64,
    sum: u64,
    pub(crate) offset: usize,
    pub(crate) len: usize,
    fixed: &'b [u8],
    name: &'b [u8],
    metadata_bytes: usize,
    sums: &'b [u8],
}

impl<'b> Header<'b> {
    /// `None` if the padded header is damaged, or is not of the segment with this serial number.
    pub(crate) fn parse(bytes: &'b [u8], serial: u64) -> Option<Self> {
        let sum = Crc32c::of(bytes.get(UNCHECKED_BYTES..)?);
        Self::fields(bytes).filter(|header| header.serial == serial && header.sum == u64::from(sum))
    }

    pub(crate) fn fields(mut bytes: &'b [u8]) -> Option<Self> {
        let rest = &mut bytes;
        let (serial, sum) = (take::<8>(rest)?, take::<4>(rest)?);
        let [offset, len] = [take::<4>(rest)?, take::<4>(rest)?].map(|number| number as usize);
        let [name_bytes, metadata_bytes] = [take::<2>(rest)?, take::<2>(rest)?].map(|number| number as usize);
        let (fixed, name) = (rest.split_off(..key::FIXED_BYTES)?, rest.split_off(..name_bytes)?);
        let sums = rest.get(metadata_bytes..)?.get(..4 * len.div_ceil(CHECKED_BYTES))?;
        Some(Self { serial, sum, offset, len, fixed, name, metadata_bytes, sums })
    }

    pub(crate) fn is_of(&self, key: &Key<'_>) -> bool {
        self.fixed == key.fixed && self.name == key.name
    }

    /// The position of the metadata within the header.
    pub(crate) fn metadata(&self) -> std::ops::Range<usize> {
        NAME_AT + self.name.len()..NAME_AT + self.name.len() + self.metadata_bytes
    }

    /// Whether `data` matches its checksums. It begins at `start` within the extent's data, a multiple of [`CHECKED_BYTES`].
    pub(crate) fn matches(&self, start: usize, data: &[u8]) -> bool {
        let mut sums = self.sums.chunks_exact(4).skip(start / CHECKED_BYTES);
        data.chunks(CHECKED_BYTES).all(|piece| sums.next() == Some(&Crc32c::of(piece).to_le_bytes()[..]))
    }
}
