//! The bytes of an object or of a member, ready to be sent or read.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use weir_archive::Codec;
use weir_conn::Conn;
use weir_disks::uring::RingBuf;
use weir_shard::object::get::{self, Outgoing, Readable, SendFailure};
use weir_shard::object::opened::{self, Opened};
use weir_shard::object::partial::Pieces;
use weir_shard::object::place::Place;
use weir_shard::{Failure, Shard};
use weir_store::Disk as _;
use weir_types::{ByteRange, limits};

use super::unpack::{self, Unpacked};
use super::{MemberError, Slot, bytes_of};

/// Size of a page of the page cache, in bytes. Direct reads are aligned to it.
const PAGE_BYTES: u64 = 4096;

/// Where the bytes are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Content {
    /// In the object, from this position on.
    Range(u64),
    /// The result of unpacking the range `packed` of the object, without its first `from` bytes.
    Packed { codec: Codec, packed: ByteRange, from: u64 },
}

/// An object or a member, or a range of it.
pub(crate) struct Part {
    pub(super) opened: Rc<Opened>,
    pub(super) again: bool,
    pub(super) content: Content,
    pub(super) size: u64,
    /// crc32c of these bytes, if it is known.
    pub(super) sum: Option<u32>,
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

    /// Reads all bytes into memory. Call it for small parts only.
    pub(crate) async fn load(&self, shard: &Rc<Shard>, place: &Place) -> Result<Vec<u8>, MemberError> {
        if let Some((buf, bytes)) = self.alone(shard, place).await {
            return Ok(buf.get(bytes).unwrap_or_default().to_vec());
        }
        if let Content::Range(start) = self.content {
            let range = ByteRange { start, len: self.size };
            get::choose_way(&self.opened, range)?;
            return match bytes_of(&self.opened, range).await {
                Err(error) => match Box::pin(opened::another(shard, place, &self.opened)).await {
                    Some(copy) => Ok(bytes_of(&copy, range).await?),
                    None => Err(error.into()),
                },
                read => Ok(read?),
            };
        }
        let slot = Slot::short().await?;
        let (mut reader, mut all) = (self.reader_with(shard, || Ok(slot))?, Vec::new());
        while let Some(piece) = reader.next().await? {
            all.extend_from_slice(&piece);
        }
        Ok(all)
    }

    /// Reads the bytes piece by piece.
    pub(crate) fn reader(&self, shard: &Rc<Shard>) -> Result<PartReader, Failure> {
        self.reader_with(shard, Slot::of_stream)
    }

    /// Creates the reader. If the bytes must be unpacked, calls `slot` for permission to run a thread.
    fn reader_with(
        &self,
        shard: &Rc<Shard>,
        slot: impl FnOnce() -> Result<Slot, Failure>,
    ) -> Result<PartReader, Failure> {
        let opened = self.opened.clone();
        Ok(match self.content {
            Content::Range(start) => {
                PartReader::Range(Pieces::of(&opened, ByteRange { start, len: self.size }))
            }
            Content::Packed { codec, packed, from } => {
                PartReader::Packed(Unpacked::begin(shard, slot()?, opened, codec, packed, from)?, self.size)
            }
        })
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
        let done = match (self.send_within(shard, &mut out).await, self.content) {
            (Err(Failure::Store(error)), Content::Range(start))
                if place.has_spare(self.opened.object.record()) =>
            {
                let range = ByteRange { start, len: self.size };
                Box::pin(get::rest_of_copy(shard, &mut out, place, &self.opened, range, error)).await
            }
            (done, _) => done,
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
    ) -> Result<(), SendFailure> {
        if let Some((buf, bytes)) = self.alone(shard, place).await {
            let sent = conn.send_two(&head, buf.get(bytes).unwrap_or_default()).await;
            shard.metrics.bytes_out.fetch_add(self.size, Relaxed);
            return sent.map_err(|error| SendFailure { error: error.into(), head_left: true });
        }
        if let Content::Range(start) = self.content {
            // `get::send` falls back to another copy of the object if this one is damaged.
            let readable = Readable::of(self.opened.clone(), self.again);
            let range = ByteRange { start, len: self.size };
            return get::send(shard, conn, place, readable, range, head).await;
        }
        let mut out = Outgoing::new(conn, head);
        let done = match self.send_within(shard, &mut out).await {
            Ok(()) => out.flush().await,
            Err(error) => Err(error),
        };
        shard.metrics.bytes_out.fetch_add(out.sent, Relaxed);
        done.map_err(|error| SendFailure { error, head_left: out.head_left() })
    }

    /// Sends these bytes as a part of an answer.
    pub(super) async fn send_within(&self, shard: &Rc<Shard>, out: &mut Outgoing<'_>) -> Result<(), Failure> {
        match self.content {
            Content::Range(start) => {
                let range = ByteRange { start, len: self.size };
                get::body(shard, out, &self.opened, self.again, range).await
            }
            Content::Packed { .. } => {
                let mut reader = self.reader(shard)?;
                while let Some(piece) = reader.next().await? {
                    out.send_bytes(&piece).await?;
                }
                Ok(())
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
        get::choose_way_of(shard, &self.opened, self.again, range).ok()?;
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
pub(crate) enum PartReader {
    /// Verified blocks of an object.
    Range(Pieces),
    /// Unpacked bytes, and the number of bytes that are left to read.
    Packed(Unpacked, u64),
}

impl PartReader {
    /// The next bytes, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        match self {
            Self::Range(pieces) => Ok(pieces.next().await?.map(|piece| piece.bytes().to_vec())),
            Self::Packed(_, 0) => Ok(None),
            Self::Packed(unpacked, left) => {
                let piece = unpacked.next().await.map_err(unpack::failure)?;
                let mut piece = piece.ok_or_else(unpack::ended_early)?;
                piece.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= piece.len() as u64;
                Ok(Some(piece))
            }
        }
    }
}
