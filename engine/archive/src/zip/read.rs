//! Reads the directory of a zip archive.

use super::{CENTRAL, DEFLATED, END, END_64, END_64_LOCATOR, EXTRA_64, IN_EXTRA, IN_EXTRA_16, LOCAL, STORED};
use crate::{ArchiveError, Entry, Index, Kind, Unreadable, text};

/// Bytes that [`Directory::locate`] needs from the end of an archive. They cover the end record with the longest
/// possible comment, and the zip64 end record and locator before it.
pub const TAIL_BYTES_MAX: u64 = 22 + 65_535 + 20 + 56;
/// Size of a member's local header without its name and extra fields, in bytes.
pub const LOCAL_HEADER_BYTES: usize = 30;
/// Size of a member's entry in the directory without name, extra fields and comment.
const CENTRAL_BYTES: usize = 46;
/// ID of the extra field with a version, a checksum and the name in UTF-8.
const EXTRA_UNICODE_NAME: u16 = 0x7075;
/// Flag of an encrypted member.
const ENCRYPTED: u16 = 1;
/// The systems whose archives have a Unix mode for each member: Unix and macOS.
const WITH_MODES: [u16; 2] = [3, 19];
/// The bits of a mode that give the type of a file, and two of the types. A member that zip read from a pipe has
/// the type of the pipe, so all other types count as regular files.
const TYPE: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const SYMLINK: u32 = 0o120_000;

/// Reads little-endian numbers. A position outside the bytes gives `None`.
#[derive(Clone, Copy)]
struct Fields<'b>(&'b [u8]);

impl Fields<'_> {
    fn u16(self, at: usize) -> Option<u16> {
        Some(u16::from_le_bytes(*self.0.get(at..)?.first_chunk()?))
    }
    fn u32(self, at: usize) -> Option<u32> {
        Some(u32::from_le_bytes(*self.0.get(at..)?.first_chunk()?))
    }
    fn u64(self, at: usize) -> Option<u64> {
        Some(u64::from_le_bytes(*self.0.get(at..)?.first_chunk()?))
    }
}

/// Where the directory of an archive is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Directory {
    /// First byte.
    pub offset: u64,
    /// Size in bytes.
    pub bytes: u64,
    /// Bytes before the archive, for instance a program that unpacks it. Positions in the directory do not
    /// count them.
    pub before: u64,
    /// The least number of entries. Old programs write only the last 16 bits of the number.
    pub entries: u64,
}

impl Directory {
    /// Finds the directory of an archive of `total` bytes. `tail` are its last bytes: [`TAIL_BYTES_MAX`], or all
    /// of them.
    pub fn locate(tail: &[u8], total: u64) -> Result<Self, ArchiveError> {
        let damaged = |what| ArchiveError::Damaged { what, at: total };
        let first = total.saturating_sub(tail.len() as u64);
        let is_end = |&at: &usize| {
            let number = |field| Fields(tail).u32(at + field).map_or(0, u64::from);
            let has_comment =
                || Fields(tail).u16(at + 20).is_some_and(|c| at + 22 + usize::from(c) <= tail.len());
            // If the comment is cut, an earlier end record would be that of a zip archive among the members.
            let follows_directory = || number(12) + number(16) == first + at as u64;
            number(0) == u64::from(END) && (has_comment() || follows_directory())
        };
        let last = tail.len().checked_sub(22).ok_or_else(|| damaged("it is too short for a zip archive"))?;
        let at = (0..=last).rev().find(is_end).ok_or_else(|| damaged("a zip archive has no directory"))?;
        let end = Fields(tail.get(at..).unwrap_or_default());
        // Some programs fill all fields of a zip64 archive's end record with this mark.
        let entries = end.u16(10).filter(|entries| *entries != IN_EXTRA_16).map_or(0, u64::from);
        let small = || Some((u64::from(end.u32(12)?), u64::from(end.u32(16)?)));
        let ((bytes, offset), end) = match large(tail, at) {
            Some((sizes, record)) => (sizes, first + record as u64),
            None => (small().ok_or_else(|| damaged("the end record is short"))?, first + at as u64),
        };
        let before = end.checked_sub(bytes).and_then(|begin| begin.checked_sub(offset));
        let before = before.ok_or_else(|| damaged("the directory is outside the archive"))?;
        Ok(Self { offset: offset + before, bytes, before, entries })
    }
}

/// Size and position of a zip64 archive's directory, and the offset of the zip64 end record in `tail`. `at` is the
/// offset of the ordinary end record.
fn large(tail: &[u8], at: usize) -> Option<((u64, u64), usize)> {
    let is_locator = Fields(tail).u32(at.checked_sub(20)?)? == END_64_LOCATOR;
    let record = at.checked_sub(20 + 56).filter(|_| is_locator)?;
    let fields = Fields(tail.get(record..)?);
    (fields.u32(0)? == END_64).then_some(((fields.u64(40)?, fields.u64(48)?), record))
}

/// Adds the entries of a directory to an index, while the bytes of the directory pass by.
pub struct DirectoryReader {
    directory: Directory,
    pending: Vec<u8>,
    read: u64,
    entries: u64,
}

impl DirectoryReader {
    /// A reader of this directory.
    pub fn new(directory: Directory) -> Self {
        Self { directory, pending: Vec::new(), read: 0, entries: 0 }
    }

    /// Reads the next bytes of the directory.
    pub fn feed(&mut self, bytes: &[u8], index: &mut Index) -> Result<(), ArchiveError> {
        self.pending.extend_from_slice(bytes);
        let mut at = 0;
        while let Some(used) = self.entry(at, index)? {
            at += used;
            self.entries += 1;
        }
        self.pending.drain(..at);
        self.read += at as u64;
        Ok(())
    }

    /// Fails if the directory ended within an entry, or before its last one.
    pub fn finish(&self) -> Result<(), ArchiveError> {
        let is_whole = self.pending.is_empty() && self.entries >= self.directory.entries;
        if is_whole { Ok(()) } else { Err(self.damaged("the directory ends early")) }
    }

    /// Reads the entry at `at` of the pending bytes. Returns its length, or `None` if it is incomplete.
    fn entry(&self, at: usize, index: &mut Index) -> Result<Option<usize>, ArchiveError> {
        let bytes = self.pending.get(at..).unwrap_or_default();
        let fields = Fields(bytes);
        let lengths = (|| Some([fields.u16(28)?, fields.u16(30)?, fields.u16(32)?].map(usize::from)))();
        let Some([name, extra, comment]) = lengths.filter(|_| bytes.len() >= CENTRAL_BYTES) else {
            return Ok(None);
        };
        if fields.u32(0) != Some(CENTRAL) {
            return Err(self.damaged("expected an entry of a zip directory"));
        }
        let whole = CENTRAL_BYTES + name + extra + comment;
        if bytes.len() < whole {
            return Ok(None);
        }
        let (name, rest) = bytes.get(CENTRAL_BYTES..).unwrap_or_default().split_at(name);
        let extra = rest.get(..extra).unwrap_or_default();
        let name = text::of_zip(unicode_name(name, extra).unwrap_or(name));
        let entry = entry_of(fields, &name, extra).ok_or_else(|| self.damaged("an entry lacks its sizes"))?;
        let header = entry.header.checked_add(self.directory.before);
        let within = header.and_then(|header| header.checked_add(entry.packed));
        if within.is_none_or(|end| end > self.directory.offset) {
            return Err(self.damaged("a member is outside the archive"));
        }
        let header = header.unwrap_or_default();
        index.add(&Entry { header, data: header, ..entry })?;
        Ok(Some(whole))
    }

    fn damaged(&self, what: &'static str) -> ArchiveError {
        ArchiveError::Damaged { what, at: self.directory.offset + self.read }
    }
}

fn entry_of<'b>(fields: Fields<'b>, name: &'b [u8], extra: &'b [u8]) -> Option<Entry<'b>> {
    let (flags, method) = (fields.u16(8)?, fields.u16(10)?);
    let large = extra_field(extra, EXTRA_64);
    let mut taken = 0;
    // The extra field has the numbers that do not fit into 32 bits, in the order in which they are read below.
    let mut number = |at: usize| {
        let small = fields.u32(at)?;
        if small != IN_EXTRA {
            return Some(u64::from(small));
        }
        taken += 8;
        large?.u64(taken - 8)
    };
    let (size, packed, header) = (number(24)?, number(20)?, number(42)?);
    let (crc32, has_mode) = (fields.u32(16)?, WITH_MODES.contains(&(fields.u16(4)? >> 8)));
    let of_mode = if has_mode { (fields.u32(38)? >> 16) & TYPE } else { 0 };
    let kind = match method {
        _ if name.ends_with(b"/") || (of_mode == DIRECTORY && size == 0) => Kind::Directory,
        _ if of_mode == SYMLINK => Kind::Unreadable(Unreadable::Symlink),
        _ if flags & ENCRYPTED != 0 => Kind::Unreadable(Unreadable::Encrypted),
        STORED if size == packed => Kind::Stored { crc32 },
        DEFLATED => Kind::Deflated { crc32 },
        _ => Kind::Unreadable(Unreadable::Method),
    };
    Some(Entry { name, kind, header, data: header, size, packed, crc32c: None })
}

/// The name in UTF-8 that Info-ZIP and WinZip add to a name in the host's code page. Its checksum of that name shows
/// whether another program has renamed the member since.
fn unicode_name<'b>(name: &[u8], extra: &'b [u8]) -> Option<&'b [u8]> {
    let field = extra_field(extra, EXTRA_UNICODE_NAME)?;
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, name);
    field.0.get(5..).filter(|name| !name.is_empty() && field.u32(1).map(u64::from) == Some(sum))
}

/// The content of an extra field.
fn extra_field(mut extra: &[u8], wanted: u16) -> Option<Fields<'_>> {
    loop {
        let fields = Fields(extra);
        let (id, length) = (fields.u16(0)?, usize::from(fields.u16(2)?));
        let content = extra.get(4..4 + length)?;
        if id == wanted && length != usize::from(IN_EXTRA_16) {
            return Some(Fields(content));
        }
        extra = extra.get(4 + length..)?;
    }
}

/// Where a member's content begins. `local` are the first [`LOCAL_HEADER_BYTES`] of its local header, which
/// begins at `header`.
pub fn data_offset(local: &[u8], header: u64) -> Result<u64, ArchiveError> {
    let fields = Fields(local);
    let lengths = fields.u16(26).zip(fields.u16(28)).filter(|_| fields.u32(0) == Some(LOCAL));
    let (name, extra) =
        lengths.ok_or(ArchiveError::Damaged { what: "expected the header of a zip member", at: header })?;
    Ok(header + LOCAL_HEADER_BYTES as u64 + u64::from(name) + u64::from(extra))
}
