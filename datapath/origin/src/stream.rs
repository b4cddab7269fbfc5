//! The reader's end of an object's body.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use sha2::{Digest as _, Sha256};
use tokio::sync::OwnedSemaphorePermit;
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
        let source =
            Some(stream::iter(Vec::from_iter(chunks.map(|chunk| Ok(content.slice_ref(chunk))))).boxed());
        let facts = OriginObject {
            size,
            etag: Some(hex::encode(Sha256::digest(&content))),
            ..OriginObject::default()
        };
        let chunks = Chunks { source, runtime: None, request: None, left: range.len, demand: Arc::default() };
        Ok(Self { facts, range, ignores_ranges: false, chunks })
    }
}

/// The body: chunks of 1 to `ORIGIN_CHUNK_BYTES_MAX` bytes, which are received as the reader asks for them.
///
/// The stream ends with `None` after exactly `range.len` bytes, or with one error. The bytes before an error
/// are correct, unless the error is [`OriginError::Checksum`]. The last chunk arrives only after the checksum
/// matched. Dropping this value ends the stream from the origin. A shard that has polled it must also drop it.
pub struct Chunks {
    /// `None` after the last chunk, or after an error.
    pub(crate) source: Option<BoxStream<'static, Result<Bytes, OriginError>>>,
    /// The runtime for the steps that need tokio, if the source has any.
    pub(crate) runtime: Option<tokio::runtime::Handle>,
    /// The stream's place among the node's requests.
    pub(crate) request: Option<OwnedSemaphorePermit>,
    pub(crate) left: u64,
    pub(crate) demand: Arc<Demand>,
}

/// The facts about a stream's reader that decide how much to receive, and whether to read ahead.
#[derive(Debug)]
pub(crate) struct Demand {
    /// Bytes that it takes at a time.
    pub(crate) most: AtomicUsize,
    pub(crate) is_job: AtomicBool,
}

impl Default for Demand {
    fn default() -> Self {
        Self { most: ORIGIN_CHUNK_BYTES_MAX.into(), is_job: false.into() }
    }
}

impl Chunks {
    /// Notes that a job reads the stream. It then leaves more memory to the streams of clients.
    pub fn yield_to_clients(&self) {
        self.demand.is_job.store(true, Ordering::Relaxed);
    }

    /// Notes that a client sets the pace, and has room for this many bytes. The stream then gives up its place among the node's
    /// requests, because the client may take hours, and the number of clients is limited already.
    pub fn follow_client(&mut self, room: usize) {
        self.demand.most.store(room.clamp(1, ORIGIN_CHUNK_BYTES_MAX), Ordering::Relaxed);
        self.request = None;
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
        let Self { source: Some(source), runtime, .. } = &mut *self else { return Poll::Ready(None) };
        let context = runtime.as_ref().map(tokio::runtime::Handle::enter);
        let Poll::Ready(item) = source.poll_next_unpin(cx) else { return meter::blocked(Cause::Origin, "") };
        drop(context);
        self.left = match &item {
            Some(Ok(chunk)) => {
                meter::with(|meter| meter.facts.own.origin_bytes += chunk.len() as u64);
                self.left - chunk.len() as u64
            }
            Some(Err(_)) | None => 0,
        };
        if self.left == 0 {
            (self.source, self.request) = (None, None);
        }
        Poll::Ready(item)
    }
}

impl fmt::Debug for Chunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunks").field("left", &self.left).finish_non_exhaustive()
    }
}
