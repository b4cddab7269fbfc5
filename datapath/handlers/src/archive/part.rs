//! The bytes of an object or of a member, ready to be sent or read.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use weir_archive::{ArchiveError, Codec, zip};
use weir_conn::Conn;
use weir_disks::uring::{Residency, RingBuf};
use weir_shard::object::get::{self, Outgoing, Readable, SendFailure};
use weir_shard::object::opened::{self, Opened};
use weir_shard::object::partial::Pieces;
use weir_shard::object::place::Place;
use weir_shard::{Failure, Shard};
use weir_store::Disk as _;
use weir_types::{ByteRange, limits};

use super::together::Held;
use super::unpack::{self, Unpacked};
use super::{MemberError, Slot, bytes_of};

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
    pub(super) again: bool,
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

    /// The version of the object.
    pub(crate) fn version(&self) -> String {
        super::version_of(self.opened.object.record())
    }

    /// Takes the bytes from the unpacked member instead of its compressed archive.
    pub(super) fn read_from(&mut self, member: Rc<Held>) {
        if let Content::Packed { from, .. } = self.content
            && let Some(at) = from.checked_sub(member.start)
        {
            self.content = Content::Held(member, at as usize);
        }
    }

    /// Whether the bytes are in a file of this node as they are, and not in the page cache. The part must not be empty.
    pub(crate) fn needs_disk(&self) -> bool {
        let file = self.opened.object.file().zip(self.plain());
        file.is_some_and(|(file, range)| file.residency(range.start, range.len) != Residency::Whole)
    }

    /// Reads all bytes into memory. Call it for small parts only.
    pub(crate) async fn load(&self, shard: &Rc<Shard>, place: &Place) -> Result<Vec<u8>, MemberError> {
        if let Some((buf, bytes)) = self.alone(shard, place).await {
            return Ok(buf.get(bytes).unwrap_or_default().to_vec());
        }
        if let Content::Range(start) = self.content {
            let range = ByteRange { start, len: self.size };
            match self.size > limits::BATCH_SMALL_BYTES_MAX {
                // Like a GET, this may bring an object that is read again into the page cache.
                true => get::choose_way_of(shard, &self.opened, self.again, range)?,
                false => get::choose_way(&self.opened, range)?,
            }
            let bytes = match bytes_of(&self.opened, range).await {
                Err(error) => match Box::pin(opened::another(shard, place, &self.opened)).await {
                    Some(copy) => bytes_of(&copy, range).await?,
                    None => return Err(error.into()),
                },
                Ok(bytes) => bytes,
            };
            self.check.clone().map_or(Ok(()), |mut check| check.feed(&bytes))?;
            return Ok(bytes);
        }
        let slot = if matches!(self.content, Content::Held(..)) { None } else { Some(Slot::short().await?) };
        let (mut reader, mut all) = (self.reader_with(shard, slot)?, Vec::new());
        while let Some(piece) = reader.next().await? {
            all.extend_from_slice(&piece);
        }
        Ok(all)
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
            Content::Packed { codec, packed, from } => {
                let slot = slot.map_or_else(Slot::of_stream, Ok)?;
                Source::Packed(Unpacked::begin(shard, slot, opened, codec, packed, from)?)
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
        shard.metrics.bytes_out.fetch_add(out.sent, Relaxed);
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
        if let Some((buf, bytes)) = self.alone(shard, place).await {
            let sent = conn.send_two(&head, buf.get(bytes).unwrap_or_default()).await;
            shard.metrics.bytes_out.fetch_add(self.size, Relaxed);
            return sent.map_err(|error| Unsent { error: Failure::from(error).into(), head_left: true });
        }
        if let Some(range) = self.plain() {
            // `get::send` falls back to another copy of the object if this one is damaged.
            let readable = Readable::of(self.opened.clone(), self.again);
            let sent = get::send(shard, conn, place, readable, range, head).await;
            return sent
                .map_err(|SendFailure { error, head_left }| Unsent { error: error.into(), head_left });
        }
        let mut out = Outgoing::new(conn, head);
        let done = match self.send_within(shard, &mut out, place).await {
            Ok(()) => out.flush().await.map_err(MemberError::from),
            Err(error) => Err(error),
        };
        shard.metrics.bytes_out.fetch_add(out.sent, Relaxed);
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
            return Ok(get::body(shard, out, &self.opened, self.again, range).await?);
        }
        if let Content::Range(start) = self.content {
            get::choose_way_of(shard, &self.opened, self.again, ByteRange { start, len: self.size })?;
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
    async fn alone(&self, shard: &Shard, place: &Place) -> Option<(RingBuf, Range<usize>)> {
        let Content::Range(start) = self.content else { return None };
        let (sum, file) = (self.sum?, self.opened.object.file()?);
        if self.size == 0 || self.size > limits::MEMBER_CHECKED_BYTES_MAX {
            return None;
        }
        let range = ByteRange { start, len: self.size };
        get::choose_way_of_member(shard, &self.opened, self.again, range).ok()?;
        let offset = start - start % PAGE_BYTES;
        let len = (start + self.size).next_multiple_of(PAGE_BYTES) - offset;
        let (buf, read) = place.volume().disk().read_new(file, offset, len as usize).await.ok()?;
        read.ok()?;
        let from = (start - offset) as usize;
        let bytes = from..from + self.size as usize;
        let is_whole = buf.get(bytes.clone()).is_some_and(|bytes| weir_archive::crc32c(bytes) == sum);
        is_whole.then_some((buf, bytes))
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
    /// Unpacked bytes, which may continue beyond the part.
    Packed(Unpacked),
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
            Source::Packed(unpacked) => unpacked.next().await?,
            Source::Held(member, at) => {
                let rest = member.bytes.get(*at..).unwrap_or_default();
                *at += limits::IO_BUFFER_BYTES;
                let most = limits::IO_BUFFER_BYTES.min(usize::try_from(was_left).unwrap_or(usize::MAX));
                rest.chunks(most).next().map(<[u8]>::to_vec)
            }
        };
        let (end, expected) = (self.size - was_left, self.size);
        let mut piece = piece.ok_or(ArchiveError::Truncated { end, expected })?;
        piece.truncate(usize::try_from(was_left).unwrap_or(usize::MAX));
        self.left -= piece.len() as u64;
        self.check.as_mut().map_or(Ok(()), |check| check.feed(&piece))?;
        Ok((was_left > 0).then_some(piece))
    }
}
