//! Compares the content of a member with the CRC-32 that its archive states.

use crc_fast::{CrcAlgorithm::Crc32IsoHdlc, Digest};

use crate::{ArchiveError, Entry};

/// The check of one member, whose content passes by in pieces.
#[derive(Clone)]
pub struct Check {
    stated: u32,
    header: u64,
    left: u64,
    sum: Digest,
}

impl Check {
    /// The check of a whole member. `None` if its archive states no CRC-32.
    pub fn of(entry: &Entry<'_>) -> Option<Self> {
        let stated = entry.kind.crc32()?;
        Some(Self { stated, header: entry.header, left: entry.size, sum: Digest::new(Crc32IsoHdlc) })
    }

    /// Adds the next bytes. Fails at the last bytes of a damaged member, so the caller can hold them back.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.sum.update(bytes);
        self.left = self.left.saturating_sub(bytes.len() as u64);
        if self.left == 0 && self.sum.finalize() != u64::from(self.stated) {
            let what = "the content does not match the CRC-32 of the member";
            return Err(ArchiveError::Damaged { what, at: self.header });
        }
        Ok(())
    }
}
