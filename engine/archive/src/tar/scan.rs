//! Finds the members of a tar while its bytes pass by.
//!
//! The caller passes the archive from its start, in pieces of any size. It may leave out content that it does
//! not need: see [`Scanner::skippable`].

use crc_fast::{CrcAlgorithm::Crc32Iscsi, Digest};
use weir_types::limits::{MEMBER_CHECKED_BYTES_MAX, MEMBER_HEADERS_BYTES_MAX};

use super::header::{self, Block, Pax};
use super::{BLOCK_BYTES, END_BYTES};
use crate::{ArchiveError, Entry, Index, Kind, Unreadable};

const SPARSE: Kind = Kind::Unreadable(Unreadable::Sparse);

/// Reads the headers of one archive and adds its members to an index.
pub struct Scanner {
    /// Position of the next byte, in bytes of the unpacked archive.
    at: u64,
    /// Size of the unpacked archive, if it is known.
    total: Option<u64>,
    state: State,
    block: Box<Block>,
    filled: usize,
    /// Offset of the first header of the next member, which may be an extension header. `None` until one was read.
    first: Option<u64>,
    /// Offset of the blocks of zeros that follow the last member so far. `None` if no such block follows it.
    mark: Option<u64>,
    /// The content of an extension header (PAX or GNU) that is being read.
    extension: Vec<u8>,
    next: Pax,
    /// Checksum of the current member's content so far. `None` if some content was skipped, or if the member is too
    /// large for a checksum of its own.
    sum: Option<Digest>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Reading a header block.
    Header,
    /// Reading the content of an extension header of type `of`: `left` bytes of data, then the padding.
    Extension { of: u8, left: u64, filling: u64 },
    /// Reading further blocks of an old GNU sparse map. The member's content has `size` bytes.
    SparseMap { size: u64 },
    /// Reading a member's content, then its padding.
    Content { left: u64, filling: u64 },
    /// After the end mark, at bytes that are neither zeros nor another archive.
    End,
}

impl Scanner {
    /// A scanner for an archive of `total` bytes, if its size is known.
    pub fn new(total: Option<u64>) -> Self {
        Self {
            at: 0,
            total,
            state: State::Header,
            block: Box::new([0; 512]),
            filled: 0,
            first: None,
            mark: None,
            extension: Vec::new(),
            next: Pax::default(),
            sum: None,
        }
    }

    /// Position of the next byte to pass.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Whether the end of the archive was read. The bytes after it do not matter.
    pub fn ended(&self) -> bool {
        self.state == State::End
    }

    /// Bytes from the current position that the caller may leave out by [`Scanner::skip`]. The checksum of
    /// a member is then unknown.
    pub fn skippable(&self) -> u64 {
        match self.state {
            State::Content { left, filling } => left + filling,
            _ => 0,
        }
    }

    /// Leaves out `bytes`, at most as many as [`Scanner::skippable`] says.
    pub fn skip(&mut self, bytes: u64) {
        let State::Content { left, filling } = self.state else { return };
        let bytes = bytes.min(left + filling);
        if bytes > 0 && left > 0 {
            self.sum = None;
        }
        self.at += bytes;
        let of_content = bytes.min(left);
        self.state = State::Content { left: left - of_content, filling: filling - (bytes - of_content) };
        self.next_if_done();
    }

    /// Reads the next bytes of the archive.
    pub fn feed(&mut self, mut bytes: &[u8], index: &mut Index) -> Result<(), ArchiveError> {
        while !bytes.is_empty() {
            let used = match self.state {
                State::End => return Ok(()),
                State::Header => self.fill(bytes, |this, index| this.header(index), index)?,
                State::SparseMap { size } => self.fill(
                    bytes,
                    |this, index| match this.block[header::SPARSE_MORE_AGAIN] {
                        0 => this.begin(SPARSE, size, index),
                        _ => this.within_limit(),
                    },
                    index,
                )?,
                State::Extension { of, left, filling } => self.extend(of, left, filling, bytes, index)?,
                State::Content { left, filling } => self.content(left, filling, bytes, index),
            };
            bytes = bytes.get(used..).unwrap_or_default();
        }
        Ok(())
    }

    /// Ends the scan after the archive's last byte. Returns where further members can be written: at the
    /// last end mark, or at the end if there is none.
    pub fn finish(&self) -> Result<u64, ArchiveError> {
        match self.state {
            // The block has the mark of a header if a further archive ends within its first one.
            _ if let Some(mark) = self.mark.filter(|_| !header::has_magic(&self.block)) => Ok(mark),
            State::Header if self.filled == 0 && self.first.is_none() => Ok(self.at),
            // Some programs omit the padding after the last member.
            State::Content { left: 0, filling } => Ok(self.at + filling),
            State::Content { left, .. } => {
                Err(ArchiveError::Truncated { end: self.at, expected: self.at + left })
            }
            _ => Err(self.damaged("it ends within a header")),
        }
    }

    /// Collects one block, then calls `read`.
    fn fill(
        &mut self,
        bytes: &[u8],
        read: impl FnOnce(&mut Self, &mut Index) -> Result<(), ArchiveError>,
        index: &mut Index,
    ) -> Result<usize, ArchiveError> {
        let used = bytes.len().min(self.block.len() - self.filled);
        self.block[self.filled..self.filled + used].copy_from_slice(&bytes[..used]);
        self.filled += used;
        self.at += used as u64;
        if self.filled == self.block.len() {
            self.filled = 0;
            read(self, index)?;
        }
        Ok(used)
    }

    fn header(&mut self, index: &mut Index) -> Result<(), ArchiveError> {
        let began = self.at - BLOCK_BYTES;
        if self.block.iter().all(|byte| *byte == 0) {
            if self.first.is_some() {
                return Err(self.damaged("a header is missing"));
            }
            self.mark.get_or_insert(began);
            return Ok(());
        }
        if !header::is_valid(&self.block) {
            // Programs ignore other data after a complete end mark. A single block of zeros may be an erased header.
            if self.mark.is_some_and(|mark| began - mark >= END_BYTES as u64)
                && !header::has_magic(&self.block)
            {
                self.state = State::End;
                return Ok(());
            }
            return Err(ArchiveError::Damaged { what: "expected a tar header", at: began });
        }
        self.mark = None;
        let of = header::type_of(&self.block);
        let size = header::size(&self.block).ok_or_else(|| self.damaged("a size is not a number"))?;
        if of == b'g' && self.first.is_some() {
            return Err(self.damaged("a global header stands between a header and its extension"));
        }
        self.first.get_or_insert(began);
        if matches!(of, b'x' | b'X' | b'g' | b'L' | b'K') {
            self.extension.clear();
            self.state = State::Extension { of, left: size, filling: super::padding(size) };
            return self.within_limit();
        }
        let size = self.next.size.unwrap_or(size);
        if self.next.name.is_none() {
            self.next.name = Some(header::name(&self.block));
        }
        if of == b'S' && self.block[header::SPARSE_MORE] != 0 {
            self.state = State::SparseMap { size };
            return Ok(());
        }
        let name = self.next.name.as_deref().unwrap_or_default();
        let (kind, has_content) = header::kind(of, name);
        match kind {
            Kind::Link => self.link(index),
            Kind::File if self.next.sparse => self.begin(SPARSE, size, index),
            _ => self.begin(kind, if has_content { size } else { 0 }, index),
        }
    }

    /// Adds a hard link. As in an extraction, it names the latest member before it that has the name.
    fn link(&mut self, index: &mut Index) -> Result<(), ArchiveError> {
        let target = self.next.link.as_deref().unwrap_or_else(|| header::link(&self.block));
        match index.find(target).and_then(|number| index.get(number)).map(Entry::unnamed) {
            Some(file) if file.is_file() => {
                let name = std::mem::take(&mut self.next).name.unwrap_or_default();
                self.first = None;
                index.add(&Entry { name: &name, kind: Kind::Link, ..file })
            }
            other => {
                let why = other.and_then(|other| other.kind.unreadable()).unwrap_or(Unreadable::BrokenLink);
                self.begin(Kind::Unreadable(why), 0, index)
            }
        }
    }

    /// Adds a member whose content begins here.
    fn begin(&mut self, kind: Kind, size: u64, index: &mut Index) -> Result<(), ArchiveError> {
        let Pax { name, .. } = std::mem::take(&mut self.next);
        let (name, header) = (name.unwrap_or_default(), self.first.take().unwrap_or(self.at));
        let (data, packed) = (self.at, size);
        let expected = data.checked_add(size).ok_or_else(|| self.damaged("a size is too large"))?;
        if let Some(end) = self.total.filter(|total| expected > *total) {
            return Err(ArchiveError::Truncated { end, expected });
        }
        index.add(&Entry { name: &name, kind, header, data, size, packed, crc32c: None })?;
        self.state = State::Content { left: size, filling: super::padding(size) };
        self.sum = (size <= MEMBER_CHECKED_BYTES_MAX).then(|| Digest::new(Crc32Iscsi));
        if size == 0 {
            self.end_of_content(index);
        }
        self.next_if_done();
        Ok(())
    }

    fn content(&mut self, left: u64, filling: u64, bytes: &[u8], index: &mut Index) -> usize {
        let part = |left: u64, len: usize| usize::try_from(left).unwrap_or(usize::MAX).min(len);
        let used = part(left, bytes.len());
        if let Some(sum) = &mut self.sum {
            sum.update(&bytes[..used]);
        }
        let filled = part(filling, bytes.len() - used);
        self.at += (used + filled) as u64;
        self.state = State::Content { left: left - used as u64, filling: filling - filled as u64 };
        if used > 0 && left == used as u64 {
            self.end_of_content(index);
        }
        self.next_if_done();
        used + filled
    }

    fn end_of_content(&mut self, index: &mut Index) {
        if let Some(sum) = self.sum.take() {
            // The algorithm is 32 bits wide; the crate returns u64 for all of them.
            index.checked(sum.finalize() as u32);
        }
    }

    fn next_if_done(&mut self) {
        if self.state == (State::Content { left: 0, filling: 0 }) {
            self.state = State::Header;
        }
    }

    fn extend(
        &mut self,
        of: u8,
        left: u64,
        filling: u64,
        bytes: &[u8],
        index: &mut Index,
    ) -> Result<usize, ArchiveError> {
        let part = |left: u64, len: usize| usize::try_from(left).unwrap_or(usize::MAX).min(len);
        let used = part(left, bytes.len());
        self.extension.extend_from_slice(&bytes[..used]);
        let filled = part(filling, bytes.len() - used);
        self.at += (used + filled) as u64;
        let (left, filling) = (left - used as u64, filling - filled as u64);
        self.state = State::Extension { of, left, filling };
        if left == 0 && filling == 0 {
            self.state = State::Header;
            self.extended(of, index)?;
        }
        Ok(used + filled)
    }

    /// Applies an extension header whose content is complete.
    fn extended(&mut self, of: u8, index: &mut Index) -> Result<(), ArchiveError> {
        let extension = std::mem::take(&mut self.extension);
        match of {
            b'L' => self.next.name = Some(header::until_nul(&extension).to_vec()),
            b'K' => self.next.link = Some(header::until_nul(&extension).to_vec()),
            _ => {
                let pax = Pax::read(&extension).ok_or_else(|| self.damaged("a PAX header is malformed"))?;
                if of != b'g' {
                    let name = pax.name.or(self.next.name.take());
                    let link = pax.link.or(self.next.link.take());
                    self.next = Pax { name, link, ..pax };
                } else if pax != Pax::default() {
                    return Err(self.damaged("a global header states a name or a size"));
                } else {
                    let header = self.first.take().unwrap_or(self.at);
                    let size = extension.len() as u64;
                    let data = header + BLOCK_BYTES;
                    let kind = Kind::Global;
                    index.add(&Entry { name: b"", kind, header, data, size, packed: size, crc32c: None })?;
                }
            }
        }
        self.extension = extension;
        Ok(())
    }

    /// Fails if the headers of one member exceed the limit. The scanner keeps their content in memory.
    fn within_limit(&self) -> Result<(), ArchiveError> {
        let stated = match self.state {
            State::Extension { left, filling, .. } => left.saturating_add(filling),
            _ => 0,
        };
        let so_far = self.at - self.first.unwrap_or(self.at);
        if so_far.saturating_add(stated) > MEMBER_HEADERS_BYTES_MAX {
            return Err(self.damaged("the headers of a member are too long"));
        }
        Ok(())
    }

    fn damaged(&self, what: &'static str) -> ArchiveError {
        ArchiveError::Damaged { what, at: self.at }
    }
}
