//! Finds the members of a shard while its bytes pass by, whatever its format.

use crate::{ArchiveError, Format, Index, records, tar};

/// Scans a tar or a file of records. The caller must decompress a compressed shard first. A zip archive is read through
/// its directory instead: see [`crate::zip::DirectoryReader`].
pub enum Scanner {
    /// Scans a tar.
    Tar(Box<tar::Scanner>),
    /// Scans a record file.
    Records(records::Scanner),
}

impl Scanner {
    /// A scanner for a shard of `total` unpacked bytes, if its size is known.
    pub fn new(format: Format, total: Option<u64>) -> Self {
        match format.records() {
            Some(records) => Self::Records(records::Scanner::new(records, total)),
            None => Self::Tar(Box::new(tar::Scanner::new(total))),
        }
    }

    /// Position of the next byte to pass.
    pub fn at(&self) -> u64 {
        match self {
            Self::Tar(tar) => tar.at(),
            Self::Records(records) => records.at(),
        }
    }

    /// Whether the bytes that follow do not matter.
    pub fn ended(&self) -> bool {
        matches!(self, Self::Tar(tar) if tar.ended())
    }

    /// Bytes from the current position that the caller may leave out by [`Scanner::skip`].
    pub fn skippable(&self) -> u64 {
        match self {
            Self::Tar(tar) => tar.skippable(),
            Self::Records(_) => 0,
        }
    }

    /// Leaves out `bytes`, at most as many as [`Scanner::skippable`] says.
    pub fn skip(&mut self, bytes: u64) {
        if let Self::Tar(tar) = self {
            tar.skip(bytes);
        }
    }

    /// Reads the next bytes of the shard.
    pub fn feed(&mut self, bytes: &[u8], index: &mut Index) -> Result<(), ArchiveError> {
        match self {
            Self::Tar(tar) => tar.feed(bytes, index),
            Self::Records(records) => records.feed(bytes, index),
        }
    }

    /// Ends the scan after the last byte. Returns where further members can be written.
    pub fn finish(&self) -> Result<u64, ArchiveError> {
        match self {
            Self::Tar(tar) => tar.finish(),
            Self::Records(records) => records.finish(),
        }
    }
}
