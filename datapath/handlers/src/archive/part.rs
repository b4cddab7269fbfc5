//! The bytes of an object or of a member, ready to be sent or read.

use std::rc::Rc;

use weir_archive::{ArchiveError, Codec, zip};
use weir_conn::{Conn, spare};
use weir_disks::uring::Residency;
use weir_ring::sys;
use weir_shard::object::get::{self, Outgoing, Readable, SendFailure};
use weir_shard::object::opened::{self, Opened};
use weir_shard::object::page_cache;
use weir_shard::object::partial::Pieces;
use weir_shard::object::place::Place;
use weir_shard::{Failure, Shard};
use weir_store::Disk as _;
use weir_types::{ByteRange, limits};

use super::paused::Packed;
use super::together::Held;
use super::unpack::{self, Unpacked};
use super::{HEADROOM, Loaded, MemberError, Segment, Slot};

/// Size of a page of the page cache, in bytes. Direct reads are aligned to it.
const PAGE_BYTES: u64 = 4096;

/// Where the bytes are.
#[derive(Clone)]
pub(super) enum Content {
    /// In the object, from this position on.
    Range(u64),
    /// The result of unpacking the range `packed` of the object, without its first `from` bytes.
    Packed { codec: Codec, packed: ByteRange, from: u64 },
    /// In a member that is unpacked already, from this position of the member on.
    Held(Rc<Held>, usize),
}

/// An object or a member, or a range of it.
pub(crate) struct Part {
    pub(super) opened: Rc<Opened>,
    pub(super) content: Content,
    pub(super) size: u64,
    /// crc32c of these bytes, if it is known.
    pub(super) sum: Option<u32>,
    /// For a whole member of a zip archive: the check against the archive's own checksum.
    pub(super) check: Option<Box<zip::Check>>,
}

/// Why members were not sent completely.
pub(crate) struct Unsent {
    pub(crate) error: MemberError,
    /// Whether the head was sent. Then only closing the connection tells the client about the error.
    pub(crate) head_left: bool,
}

impl Part {
    /// Number of bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Takes the bytes from the unpacked member instead of its compressed archive.
    pub(super) fn read_from(&mut self, member: Rc<Held>) {
        if let Content::Packed { from, .. } = self.content
            && let Some(at) = from.checked_sub(member.start)
        {
            self.content = Content::Held(member, at as usize);
        }
    }

    /// Whether the page cache has the bytes. `None` unless they are in a file of this node as they are. The part must
    /// not be empty.
    pub(crate) fn is_in_page_cache(&self) -> Option<bool> {
        let ((file, offset), range) = self.opened.object.stored().zip(self.plain())?;
        Some(file.residency(offset + range.start, range.len) == Residency::Whole)
    }

    /// Reads all bytes into memory, from another copy if this one is damaged. Call it for small parts only.
    pub(crate) async fn load(
        &self,
        shard: &Rc<Shard>,
        source: &super::Source,
    ) -> Result<Loaded, MemberError> {
        if let Some(segment) = self.alone(shard, source.stored_at()).await {
            return Ok(vec![segment]);
        }
        // Boxed: each member with a checksum would hold the state of these futures.
        match Box::pin(self.load_blocks(shard)).await {
            Err(MemberError::Failure(Failure::Store(why))) => {
                let opened = source.replacement(shard, &self.opened, &why).await.ok_or(why)?;
                let copy = Self { opened, content: self.content.clone(), check: self.check.clone(), ..*self };
                Box::pin(copy.load_blocks(shard)).await
            }
            loaded => loaded,
        }
    }

    /// Reads all bytes into memory, and verifies them by the object's checksum blocks.
    async fn load_blocks(&self, shard: &Rc<Shard>) -> Result<Loaded, MemberError> {
        let mut loaded = Loaded::new();
        let Content::Range(start) = self.content else {
            let slot =
                if matches!(self.content, Content::Held(..)) { None } else { Some(Slot::short().await?) };
            let mut reader = self.reader_with(shard, slot)?;
            while let Some(mut piece) = reader.next().await? {
                piece.shrink_to_fit();
                loaded.push(Segment::Copied(piece));
            }
            return Ok(loaded);
        };
        let range = ByteRange { start, len: self.size };
        match self.size > limits::BATCH_SMALL_BYTES_MAX {
            // Like a GET, this may bring an object that is read again into the page cache.
            true => get::choose_way_of(shard, &self.opened, range)?,
            false => page_cache::choose_way(&self.opened, range)?,
        }
        let (mut pieces, mut check, mut end) = (Pieces::of(&self.opened, range), self.check.clone(), 0);
        while let Some(piece) = pieces.next().await? {
            check.as_mut().map_or(Ok(()), |check| check.feed(piece.bytes()))?;
            end += piece.bytes().len() as u64;
            loaded.push(Segment::keep(shard.handle.buffers(), piece.buf.0, piece.from..piece.to));
        }
        if end < self.size {
            return Err(ArchiveError::Truncated { end, expected: self.size }.into());
        }
        let crc32c = || {
            let mut sum = weir_types::checksum::Crc32c::default();
            loaded.iter().for_each(|segment| sum.update(segment));
            sum.finish()
        };
        if self.sum.is_some_and(|sum| sum != crc32c()) {
            return Err(ArchiveError::Damaged {
                what: "the range does not have the expected crc32c",
                at: start,
            }
            .into());
        }
        // An empty member has no piece.
        check.filter(|_| end == 0).map_or(Ok(()), |mut check| check.feed(&[]))?;
        Ok(loaded)
    }

    /// Reads the bytes piece by piece.
    pub(crate) fn reader(&self, shard: &Rc<Shard>) -> Result<PartReader, Failure> {
        self.reader_with(shard, None)
    }

    /// Creates the reader. If the bytes must be unpacked, the thread has `slot`, or else the slot of a stream.
    fn reader_with(&self, shard: &Rc<Shard>, slot: Option<Slot>) -> Result<PartReader, Failure> {
        let opened = self.opened.clone();
        let source = match self.content.clone() {
            Content::Held(member, at) => Source::Held(member, at),
            Content::Range(start) => Source::Range(Pieces::of(&opened, ByteRange { start, len: self.size })),
            Content::Packed { .. } if self.size == 0 => Source::Ended,
            Content::Packed { codec, packed, from } => {
                let whole = Packed::of(&opened, packed);
                let unpacked = match whole.as_ref().and_then(|whole| whole.resume(from)) {
                    Some(paused) => paused,
                    None => Unpacked::begin(
                        shard,
                        slot.map_or_else(Slot::of_stream, Ok)?,
                        opened,
                        codec,
                        packed,
                        from,
                    )?,
                };
                Source::Packed(Box::new((unpacked, whole, shard.clone())))
            }
        };
        Ok(PartReader { source, size: self.size, left: self.size, check: self.check.clone() })
    }

    /// The range of the object, if the bytes can be sent as they are, without a check of their own.
    fn plain(&self) -> Option<ByteRange> {
        let (&Content::Range(start), None) = (&self.content, &self.check) else { return None };
        Some(ByteRange { start, len: self.size })
    }

    /// Sends the bytes as the rest of an answer whose head is already sent. Falls back to another copy of the object if
    /// this copy is damaged.
    pub(crate) async fn send_rest(
        &self,
        shard: &Rc<Shard>,
        conn: &Conn,
        place: &Place,
    ) -> Result<(), Failure> {
        let mut out = Outgoing::headless(conn);
        let done = match (self.send_within(shard, &mut out, place).await, self.plain()) {
            (Err(MemberError::Failure(Failure::Store(error))), Some(range))
                if place.has_spare(self.opened.object.record()) =>
            {
                Box::pin(get::rest_of_copy(shard, &mut out, place, &self.opened, range, error)).await
            }
            (done, _) => done.map_err(unpack::failure),
        };
        shard.metrics.record_sent(out.sent);
        done
    }

    /// Sends a head, then these bytes.
    pub(crate) async fn send(
        &self,
        shard: &Rc<Shard>,
        conn: &Conn,
        place: &Place,
        head: Vec<u8>,
    ) -> Result<(), Unsent> {
        if let Some(segment) = self.alone(shard, place).await {
            let sent = conn.send_two(&head, &segment).await;
            segment.recycle();
            shard.metrics.record_sent(self.size);
            return sent.map_err(|error| Unsent { error: Failure::from(error).into(), head_left: true });
        }
        if let Some(range) = self.plain() {
            // `get::send` falls back to another copy of the object if this one is damaged.
            let readable = Readable::of(self.opened.clone(), false);
            let sent = get::send(shard, conn, place, readable, range, head).await;
            return sent
                .map_err(|SendFailure { error, head_left }| Unsent { error: error.into(), head_left });
        }
        let mut out = Outgoing::new(conn, head);
        let done = match self.send_within(shard, &mut out, place).await {
            Ok(()) => out.flush().await.map_err(MemberError::from),
            Err(error) => Err(error),
        };
        shard.metrics.record_sent(out.sent);
        done.map_err(|error| Unsent { error, head_left: out.head_left() })
    }

    /// Sends these bytes as a part of an answer.
    pub(super) async fn send_within(
        &self,
        shard: &Rc<Shard>,
        out: &mut Outgoing<'_>,
        place: &Place,
    ) -> Result<(), MemberError> {
        if let Some(range) = self.plain() {
            return Ok(get::body(shard, out, &self.opened, range).await?);
        }
        if let Content::Range(start) = self.content {
            get::choose_way_of(shard, &self.opened, ByteRange { start, len: self.size })?;
        }
        let (mut reader, mut is_first_copy) = (self.reader(shard)?, true);
        loop {
            match (reader.next().await, &self.content) {
                (Ok(Some(piece)), _) => out.send_bytes(&piece).await?,
                (Ok(None), _) => return Ok(()),
                (Err(MemberError::Failure(Failure::Store(error))), &Content::Range(start))
                    if is_first_copy =>
                {
                    let copy = Box::pin(opened::another(shard, place, &self.opened)).await.ok_or(error)?;
                    let rest = ByteRange { start: start + self.size - reader.left, len: reader.left };
                    (reader.source, is_first_copy) = (Source::Range(Pieces::of(&copy, rest)), false);
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Reads only the pages that hold a small member, and verifies the member by its own checksum. The checksum blocks
    /// that cover it may be many times as large. `None` if the member has no checksum, is in memory already, or fails
    /// the check. The caller then takes the normal read path.
    async fn alone(&self, shard: &Shard, place: &Place) -> Option<Segment> {
        let Content::Range(start) = self.content else { return None };
        let (sum, file) = (self.sum?, self.opened.object.file()?);
        if self.size == 0 || self.size > limits::MEMBER_CHECKED_BYTES_MAX {
            return None;
        }
        let range = ByteRange { start, len: self.size };
        let is_cached = get::choose_way_of_member(shard, &self.opened, range).ok()?;
        let size = self.size as usize;
        let is_whole = |bytes: &[u8]| weir_archive::crc32c(bytes) == sum;
        if is_cached && self.size <= limits::BATCH_SMALL_BYTES_MAX {
            // One system call costs less than an operation of the ring, and needs no alignment.
            let (mut buf, bytes) = (spare::take(HEADROOM + size), HEADROOM..HEADROOM + size);
            if sys::pread_cached(file.fd(), &mut buf[bytes.clone()], start).is_ok_and(|read| read == size) {
                return is_whole(&buf[bytes.clone()]).then_some(Segment::InPlace(buf, bytes, None));
            }
            spare::give_back(buf);
        }
        let offset = start - start % PAGE_BYTES;
        let len = (start + self.size).next_multiple_of(PAGE_BYTES) - offset;
        // Boxed: each member in the page cache would hold the state of this future.
        let (buf, read) = Box::pin(place.volume().disk().read_new(file, offset, len as usize)).await.ok()?;
        read.ok()?;
        let from = (start - offset) as usize;
        is_whole(buf.get(from..from + size)?)
            .then(|| Segment::keep(shard.handle.buffers(), buf.0, from..from + size))
    }
}

/// Reads a part piece by piece.
pub(crate) struct PartReader {
    source: Source,
    size: u64,
    /// Bytes that are left to read.
    left: u64,
    check: Option<Box<zip::Check>>,
}

enum Source {
    /// Verified blocks of an object.
    Range(Pieces),
    /// Unpacked bytes, which may continue beyond the part. The stream of a whole archive then pauses for the next member.
    Packed(Box<(Unpacked, Option<Packed>, Rc<Shard>)>),
    Ended,
    /// A member in memory, and the position of its next bytes.
    Held(Rc<Held>, usize),
}

impl PartReader {
    /// The next bytes, or `None` at the end. A part that fails its check never gives its last bytes.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, MemberError> {
        let was_left = self.left;
        let piece = match &mut self.source {
            _ if was_left == 0 => Some(Vec::new()),
            Source::Range(pieces) => pieces.next().await?.map(|piece| piece.bytes().to_vec()),
            Source::Packed(packed) => packed.0.next().await?,
            Source::Ended => None,
            Source::Held(member, at) => {
                let rest = member.bytes.get(*at..).unwrap_or_default();
                *at += limits::IO_BUFFER_BYTES;
                let most = limits::IO_BUFFER_BYTES.min(usize::try_from(was_left).unwrap_or(usize::MAX));
                rest.chunks(most).next().map(<[u8]>::to_vec)
            }
        };
        let (end, expected) = (self.size - was_left, self.size);
        let mut piece = piece.ok_or(ArchiveError::Truncated { end, expected })?;
        let rest = piece.split_off(usize::try_from(was_left).unwrap_or(usize::MAX).min(piece.len()));
        self.left -= piece.len() as u64;
        if self.left == 0
            && let Source::Packed(packed) = std::mem::replace(&mut self.source, Source::Ended)
            && let (unpacked, Some(whole), shard) = *packed
        {
            whole.pause(&shard, unpacked.with_rest(rest));
        }
        self.check.as_mut().map_or(Ok(()), |check| check.feed(&piece))?;
        Ok((was_left > 0).then_some(piece))
    }
}
