//! Finds the records of a file while its bytes pass by. The bytes of one record are kept until it is complete.

use weir_types::limits::{MEMBER_NAME_BYTES_MAX, RECORD_BYTES_MAX};

use super::field::key_of;
use super::{Records, masked, msgpack};
use crate::{ArchiveError, Entry, Index, Kind, crc32c};

/// Bytes before a TFRecord: its length, and the checksum of the length.
const HEAD_BYTES: u64 = 12;
/// Bytes of the checksum after a TFRecord.
const SUM_BYTES: u64 = 4;

/// A scan in progress.
///
/// Each record becomes an index entry, named after its sample if the sample has a name. The entry's position in the
/// index is the record's number.
pub struct Scanner {
    form: Records,
    at: u64,
    total: Option<u64>,
    /// Bytes of records that are incomplete.
    pending: Vec<u8>,
    walk: msgpack::Walk,
}

/// A complete record at the beginning of the pending bytes.
struct Found {
    /// Bytes of framing before the record.
    head: u64,
    /// Size of the record in bytes.
    size: u64,
    /// Bytes of framing after the record.
    tail: u64,
}

impl Scanner {
    /// A scanner for a file of `total` bytes, if its size is known.
    pub fn new(form: Records, total: Option<u64>) -> Self {
        Self { form, at: 0, total, pending: Vec::new(), walk: msgpack::Walk::default() }
    }

    /// Position of the next byte to pass.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Reads the next bytes of the file.
    pub fn feed(&mut self, bytes: &[u8], index: &mut Index) -> Result<(), ArchiveError> {
        self.pending.extend_from_slice(bytes);
        self.at += bytes.len() as u64;
        let mut used = 0;
        while let Some(Found { head, size, tail }) = self.record(used)? {
            let (header, data) = (self.position(used), self.position(used) + head);
            let record = self.pending.get(used + head as usize..).unwrap_or_default();
            let record = record.get(..size as usize).unwrap_or_default();
            let name = key_of(self.form, record).unwrap_or_default();
            if name.len() > MEMBER_NAME_BYTES_MAX {
                return Err(ArchiveError::LongName { got: name.len(), at: header });
            }
            let crc32c = Some(crc32c(record));
            index.add(&Entry { name: &name, kind: Kind::File, header, data, size, packed: size, crc32c })?;
            used += (head + size + tail) as usize;
        }
        self.pending.drain(..used);
        Ok(())
    }

    /// Ends the scan after the file's last byte, and returns the file's length.
    pub fn finish(&self) -> Result<u64, ArchiveError> {
        match self.pending.len() as u64 {
            0 => Ok(self.at),
            _ => Err(self.damaged("it ends within a record", 0)),
        }
    }

    /// Position in the file of a pending byte.
    fn position(&self, pending: usize) -> u64 {
        self.at - (self.pending.len() - pending) as u64
    }

    fn damaged(&self, what: &'static str, pending: usize) -> ArchiveError {
        ArchiveError::Damaged { what, at: self.position(pending) }
    }

    /// The record that begins at `from` of the pending bytes, if it is complete.
    fn record(&mut self, from: usize) -> Result<Option<Found>, ArchiveError> {
        match self.form {
            Records::TfRecord => self.framed(from),
            Records::MsgPack => self.map(from),
        }
    }

    fn framed(&self, from: usize) -> Result<Option<Found>, ArchiveError> {
        let pending = self.pending.get(from..).unwrap_or_default();
        let sum = |at: u64| -> Option<u32> {
            let bytes = pending.get(usize::try_from(at).ok()?..)?;
            Some(u32::from_le_bytes(*bytes.first_chunk()?))
        };
        let (Some(length), Some(stated)) = (pending.first_chunk(), sum(8)) else { return Ok(None) };
        if masked(crc32c(length)) != stated {
            return Err(self.damaged("the length of a record does not match its checksum", from));
        }
        let size = u64::from_le_bytes(*length);
        self.within(from, size.saturating_add(HEAD_BYTES + SUM_BYTES))?;
        let Some(stated) = sum(HEAD_BYTES + size) else { return Ok(None) };
        let record = pending.get(HEAD_BYTES as usize..(HEAD_BYTES + size) as usize).unwrap_or_default();
        if masked(crc32c(record)) != stated {
            return Err(self.damaged("a record does not match its checksum", from));
        }
        Ok(Some(Found { head: HEAD_BYTES, size, tail: SUM_BYTES }))
    }

    fn map(&mut self, from: usize) -> Result<Option<Found>, ArchiveError> {
        let pending = self.pending.get(from..).unwrap_or_default();
        if !pending.is_empty() && !msgpack::is_map(pending) {
            return Err(self.damaged("expected a map of MessagePack", from));
        }
        match self.walk.end(pending) {
            Err(what) => Err(self.damaged(what, from)),
            Ok(Err(least)) => self.within(from, least).map(|()| None),
            Ok(Ok(size)) => {
                self.walk = msgpack::Walk::default();
                self.within(from, size)?;
                Ok(Some(Found { head: 0, size, tail: 0 }))
            }
        }
    }

    /// Fails if a record of `size` bytes is too long, or longer than the rest of the file.
    fn within(&self, from: usize, size: u64) -> Result<(), ArchiveError> {
        let at = self.position(from);
        let expected = at.saturating_add(size);
        match self.total.filter(|total| expected > *total) {
            Some(end) => Err(ArchiveError::Truncated { end, expected }),
            None if size > RECORD_BYTES_MAX => Err(ArchiveError::LongRecord { got: size, at }),
            None => Ok(()),
        }
    }
}
