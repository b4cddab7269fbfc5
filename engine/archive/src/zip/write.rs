//! Writes a zip archive as a stream. Members are stored without compression: samples are usually compressed
//! already.

use crc_fast::{CrcAlgorithm::Crc32IsoHdlc, Digest};

use super::{
    CENTRAL, DESCRIPTOR, END, END_64, END_64_LOCATOR, EXTRA_64, IN_EXTRA, IN_EXTRA_16, LOCAL, STORED,
};

/// Names are UTF-8.
const UTF_8: u16 = 1 << 11;
/// The checksum follows the content.
const CHECKSUM_FOLLOWS: u16 = 1 << 3;
/// The version of the format that a reader needs: 4.5, for sizes of 64 bits.
const VERSION: u16 = 45;
/// A regular file with mode 0644, as Unix programs store it.
const MODE: u32 = 0o100_644 << 16;
/// The first day that zip can store: 1980-01-01.
const DATE: u16 = 1 << 5 | 1;

/// A zip archive that is being written. It keeps the directory in memory: about 70 bytes and the name for
/// each member.
#[derive(Default)]
pub struct Writer {
    at: u64,
    directory: Vec<u8>,
    members: u64,
    member: Option<Member>,
}

struct Member {
    name: Vec<u8>,
    header: u64,
    size: u64,
    sum: Digest,
}

impl Writer {
    /// Appends to an archive whose directory begins at `at`. The new members overwrite the old directory, and a
    /// directory of all members follows them.
    pub fn resume(at: u64, directory: Vec<u8>, members: u64) -> Self {
        Self { at, directory, members, member: None }
    }

    /// Appends the header of a member of `size` bytes. Its content must follow, through [`Writer::content`].
    pub fn begin(&mut self, out: &mut Vec<u8>, name: &str, size: u64) {
        let before = out.len();
        let large = size >= u64::from(IN_EXTRA);
        u32s(out, &[LOCAL]);
        u16s(out, &[VERSION, UTF_8 | CHECKSUM_FOLLOWS, STORED, 0, DATE]);
        let stated = if large { IN_EXTRA } else { size as u32 };
        u32s(out, &[0, stated, stated]);
        u16s(out, &[name.len() as u16, if large { 20 } else { 0 }]);
        out.extend_from_slice(name.as_bytes());
        if large {
            u16s(out, &[EXTRA_64, 16]);
            u64s(out, &[size, size]);
        }
        let member =
            Member { name: name.as_bytes().to_vec(), header: self.at, size, sum: Digest::new(Crc32IsoHdlc) };
        self.member = Some(member);
        self.at += (out.len() - before) as u64;
    }

    /// Adds bytes of the current member's content to its checksum. The caller writes the bytes themselves.
    pub fn content(&mut self, bytes: &[u8]) {
        if let Some(member) = &mut self.member {
            member.sum.update(bytes);
        }
        self.at += bytes.len() as u64;
    }

    /// Appends the record that follows a member's content.
    pub fn end(&mut self, out: &mut Vec<u8>) {
        let Some(Member { name, header, size, sum }) = self.member.take() else { return };
        let before = out.len();
        // The algorithm is 32 bits wide; the crate returns u64 for all of them.
        let sum = sum.finalize() as u32;
        let large = size >= u64::from(IN_EXTRA);
        u32s(out, &[DESCRIPTOR, sum]);
        if large {
            u64s(out, &[size, size])
        } else {
            u32s(out, &[size as u32, size as u32])
        }
        self.at += (out.len() - before) as u64;

        let far = header >= u64::from(IN_EXTRA);
        let extra: Vec<u64> = if large || far { vec![size, size, header] } else { Vec::new() };
        let small = |number: u64| if extra.is_empty() { number as u32 } else { IN_EXTRA };
        let directory = &mut self.directory;
        u32s(directory, &[CENTRAL]);
        // Made by: Unix.
        u16s(directory, &[3 << 8 | VERSION, VERSION, UTF_8 | CHECKSUM_FOLLOWS, STORED, 0, DATE]);
        u32s(directory, &[sum, small(size), small(size)]);
        let extra_bytes = if extra.is_empty() { 0 } else { 4 + 8 * extra.len() as u16 };
        u16s(directory, &[name.len() as u16, extra_bytes, 0, 0, 0]);
        u32s(directory, &[MODE, small(header)]);
        directory.extend_from_slice(&name);
        if !extra.is_empty() {
            u16s(directory, &[EXTRA_64, extra_bytes - 4]);
            u64s(directory, &extra);
        }
        self.members += 1;
    }

    /// Appends the directory and the end of the archive.
    pub fn finish(self, out: &mut Vec<u8>) {
        let (offset, bytes, members) = (self.at, self.directory.len() as u64, self.members);
        out.extend_from_slice(&self.directory);
        let large = offset.max(bytes) >= u64::from(IN_EXTRA) || members >= u64::from(IN_EXTRA_16);
        if large {
            u32s(out, &[END_64]);
            // Bytes of this record that follow.
            u64s(out, &[44]);
            u16s(out, &[VERSION, VERSION]);
            u32s(out, &[0, 0]);
            u64s(out, &[members, members, bytes, offset]);
            u32s(out, &[END_64_LOCATOR, 0]);
            u64s(out, &[offset + bytes]);
            u32s(out, &[1]);
        }
        let count = if large { IN_EXTRA_16 } else { members as u16 };
        let small = |number: u64| if large { IN_EXTRA } else { number as u32 };
        u32s(out, &[END]);
        u16s(out, &[0, 0, count, count]);
        u32s(out, &[small(bytes), small(offset)]);
        u16s(out, &[0]);
    }
}

fn u16s(out: &mut Vec<u8>, numbers: &[u16]) {
    numbers.iter().for_each(|n| out.extend_from_slice(&n.to_le_bytes()));
}
fn u32s(out: &mut Vec<u8>, numbers: &[u32]) {
    numbers.iter().for_each(|n| out.extend_from_slice(&n.to_le_bytes()));
}
fn u64s(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|n| out.extend_from_slice(&n.to_le_bytes()));
}
