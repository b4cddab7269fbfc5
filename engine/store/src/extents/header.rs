//! The bytes before an extent's data. The record in them has the checksums of the data.
//!
//! | bytes | field |
//! |---:|---|
//! | 4 | CRC32C of the rest of the header, with its padding |
//! | 8 | the serial number of the segment, which tells the extent from those that the slot had before |
//! | 8 | the digest of the bucket |
//! | 2, 2 | the lengths of the name and of the record |
//! | any | the name and the record |

use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use super::place::UNIT_BYTES;
use super::{Key, take};
use crate::RECORD_BYTES_MAX;
use crate::blocks::crc32c;

/// The longest header, with its padding.
pub(super) const BYTES_MAX: usize = padded_bytes(OBJECT_NAME_BYTES_MAX, RECORD_BYTES_MAX);

const SUM_BYTES: usize = 4;
/// The offset of the name.
const NAME_AT: usize = SUM_BYTES + 20;

pub(super) const fn padded_bytes(name: usize, record: usize) -> usize {
    (NAME_AT + name + record).next_multiple_of(UNIT_BYTES)
}

pub(super) struct Header<'b> {
    pub(super) serial: u64,
    pub(super) bucket: u64,
    pub(super) name: &'b str,
    pub(super) record: &'b [u8],
}

impl<'b> Header<'b> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let len = padded_bytes(self.name.len(), self.record.len());
        let mut bytes = Vec::with_capacity(len);
        bytes.extend([0; SUM_BYTES]);
        bytes.extend([self.serial, self.bucket].map(u64::to_le_bytes).as_flattened());
        bytes.extend(
            [self.name.len(), self.record.len()].map(|len| (len as u16).to_le_bytes()).as_flattened(),
        );
        bytes.extend(self.name.as_bytes());
        bytes.extend(self.record);
        bytes.resize(len, 0);
        let sum = crc32c(&bytes[SUM_BYTES..]);
        bytes[..SUM_BYTES].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// `None` if the padded header is damaged, or is not of the segment with this serial number.
    pub(super) fn parse(bytes: &'b [u8], serial: u64) -> Option<Self> {
        let (sum, rest) = bytes.split_first_chunk::<SUM_BYTES>()?;
        Self::fields(bytes).filter(|header| header.serial == serial && crc32c(rest).to_le_bytes() == *sum)
    }

    pub(super) fn fields(bytes: &'b [u8]) -> Option<Self> {
        let rest = &mut bytes.get(SUM_BYTES..)?;
        let (serial, bucket) = (take::<8>(rest)?, take::<8>(rest)?);
        let [name, record] = [take::<2>(rest)?, take::<2>(rest)?].map(|len| len as usize);
        let name = std::str::from_utf8(rest.split_off(..name)?).ok()?;
        Some(Self { serial, bucket, name, record: rest.get(..record)? })
    }

    pub(super) fn is_of(&self, key: &Key<'_>) -> bool {
        (self.bucket, self.name) == (key.bucket, key.name)
    }
}
