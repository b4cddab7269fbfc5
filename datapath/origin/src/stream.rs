//! The reader's end of an object's body.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use futures_util::{Stream, StreamExt};
use sha2::{Digest as _, Sha256};
use weir_types::limits::ORIGIN_CHUNK_BYTES_MAX;
use weir_types::meter::{self, Cause};
use weir_types::{ByteRange, RangeSpec};

use crate::{OriginError, OriginObject};

/// An object whose response head has arrived. The body follows.
#[derive(Debug)]
pub struct OriginStream {
    /// The object's metadata.
    pub facts: OriginObject,
    /// The range of the object that `chunks` delivers: the whole object, unless a range was requested.
    pub range: ByteRange,
    /// Whether the origin ignored the range. It would send the bytes before each further range again.
    pub ignores_ranges: bool,
    /// The bytes, in order.
    pub chunks: Chunks,
}

impl OriginStream {
    /// A range of an object that is in memory. Its hash is its ETag. Fails with its size if the range lies outside.
    pub(crate) fn of_content(content: Bytes, range: Option<RangeSpec>) -> Result<Self, u64> {
        let size = content.len() as u64;
        let range = range
            .map_or(Ok(ByteRange { start: 0, len: size }), |range| range.resolve(size))
            .map_err(|_| size)?;
        let chunks = content[range.start as usize..][..range.len as usize].chunks(ORIGIN_CHUNK_BYTES_MAX);
        let (mut sender, receiver) = mpsc::channel(chunks.len());
        for chunk in chunks {
            sender.try_send(Ok(content.slice_ref(chunk))).expect("the channel has room for all chunks");
        }
        let facts = OriginObject {
            size,
            etag: Some(hex::encode(Sha256::digest(&content))),
            ..OriginObject::default()
        };
        let chunks = Chunks { receiver, left: range.len, demand: Arc::default(), alive: None };
        Ok(Self { facts, range, ignores_ranges: false, chunks })
    }
}

/// The body: chunks of 1 to `ORIGIN_CHUNK_BYTES_MAX` bytes, at most `chunks_max` of them buffered.
///
/// The stream ends with `None` after exactly `range.len` bytes, or with one error. The bytes before an error
/// are correct, unless the error is [`OriginError::Checksum`]. The last chunk arrives only after the checksum
/// matched. Dropping this value ends the stream from the origin.
#[derive(Debug)]
pub struct Chunks {
    pub(crate) receiver: mpsc::Receiver<Result<Bytes, OriginError>>,
    pub(crate) left: u64,
    pub(crate) demand: Arc<Demand>,
    /// Dropping it tells the origin's thread at once that the reader has gone, even while that thread waits
    /// for bytes. That frees the stream's memory, so it is also dropped after the last byte.
    pub(crate) alive: Option<oneshot::Sender<()>>,
}

/// The facts about a stream's reader that decide whether to read ahead.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// Bytes that it has taken.
    pub(crate) taken: AtomicU64,
    pub(crate) is_job: AtomicBool,
}

impl Chunks {
    /// Notes that a job reads the stream. It then leaves more memory to the streams of clients.
    pub fn yield_to_clients(&self) {
        self.demand.is_job.store(true, Ordering::Relaxed);
    }

    /// The next chunk, or `Ok(None)` after the last one.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, OriginError> {
        self.next().await.transpose()
    }

    /// Bytes that have not arrived yet.
    pub fn left(&self) -> u64 {
        self.left
    }
}

impl Stream for Chunks {
    type Item = Result<Bytes, OriginError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = match self.receiver.poll_next_unpin(cx) {
            Poll::Pending => return meter::blocked(Cause::Origin, ""),
            Poll::Ready(item) => item,
        };
        match item {
            Some(Ok(chunk)) => {
                self.left -= chunk.len() as u64;
                meter::with(|meter| meter.facts.own.origin_bytes += chunk.len() as u64);
                self.demand.taken.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                if self.left == 0 {
                    self.alive = None;
                }
                Poll::Ready(Some(Ok(chunk)))
            }
            Some(Err(error)) => {
                self.left = 0;
                Poll::Ready(Some(Err(error)))
            }
            // The sender goes away before the last byte only if the origin threads stop.
            None if self.left > 0 => {
                self.left = 0;
                Poll::Ready(Some(Err(OriginError::Stopped)))
            }
            None => Poll::Ready(None),
        }
    }
}
