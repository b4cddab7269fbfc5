//! Downloads an object from any kind of origin: in order, with several requests if that is faster, and resumed after a
//! broken connection.

mod ahead;
mod late;
mod pump;
mod version;

use std::sync::Arc;

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use http::Response;
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;
use weir_types::RangeSpec;
use weir_types::checksum::Hasher;
use weir_types::limits::{ORIGIN_CHUNK_BYTES_MAX, ORIGIN_SMALL_BODY_BYTES};

use pump::Pump;
use version::Version;

use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::flow::Rank;
use crate::rest::{About, Answer, Body, Shared, Wanted, wanted};
use crate::stream::{Chunks, Demand, OriginStream};
use crate::{OriginError, OriginObject};

/// Chunks that a stream buffers while memory is short.
const CHUNKS_MIN: usize = 2;
/// Chunks of a stream outside of its channel: one that waits to enter, one at the reader, and the reader's copy.
const CHUNKS_BESIDE: usize = 3;

/// A message from the pump to the reader.
type Piece = Result<Bytes, OriginError>;

/// An origin together with the connections to it.
pub(crate) trait Opens: Send + Sync + 'static {
    fn site(&self) -> &Site;

    /// Sends one GET, and checks the head of its answer against the request.
    fn open<'a>(
        &'a self,
        object: Object<'a>,
        range: Option<RangeSpec>,
        accepts: &'a Accepts,
    ) -> Answer<'a, Opened>;
}

/// The answer to a GET: the object's metadata and the body.
pub(crate) struct Opened {
    pub(crate) facts: OriginObject,
    pub(crate) wanted: Wanted,
    pub(crate) body: Incoming,
}

impl Opened {
    /// Checks that an answer has the version that was demanded, and finds the requested bytes in it.
    pub(crate) fn new(
        about: About<'_>,
        asked: Option<RangeSpec>,
        facts: OriginObject,
        response: Response<Incoming>,
    ) -> Result<Self, OriginError> {
        if about.if_match.is_some_and(|etag| facts.etag.as_deref() != Some(etag)) {
            return Err(about.changed());
        }
        let wanted = wanted(about, asked, facts.size, &response)?;
        Ok(Self { facts, wanted, body: response.into_body() })
    }
}

/// Resolves when the head of the answer has arrived and matches the request. A task of its own then delivers the body.
pub(crate) async fn begin(
    shared: Arc<Shared>,
    origin: Box<dyn Opens>,
    (bucket, object): Object<'_>,
    range: Option<RangeSpec>,
    accepts: &Accepts,
) -> Result<OriginStream, OriginError> {
    let (request, Opened { facts, wanted, body }) = {
        let waiter = shared.admit_read(origin.site())?;
        let _turn = waiter.turn().await?;
        (
            shared.budget.request().await?,
            late::open(&shared, &*origin, (bucket, object), range, accepts).await?,
        )
    };
    let (chunks, memory) = buffers(&shared, wanted.range.len).await?;
    let (sender, receiver) = mpsc::channel(chunks.saturating_sub(1));
    let (alive, gone) = oneshot::channel();
    let (range, ignores_ranges) = (wanted.range, wanted.skip > 0 || wanted.more_follows);
    let whole = range.start == 0 && range.len == facts.size;
    let hasher = facts.checksum.as_ref().filter(|_| whole).map(|c| Hasher::new(c.kind));
    let (bucket, object) = (bucket.clone(), object.clone());
    let demand = Arc::<Demand>::default();
    let version =
        Version { shared, origin, bucket, object, facts: facts.clone(), range, demand: demand.clone() };
    let pump = Pump { version: Arc::new(version), sent: 0, hasher, sender, permits: [request, memory] };
    tokio::spawn(pump.run(Body::new(body, wanted), gone));
    Ok(OriginStream {
        facts,
        range,
        ignores_ranges,
        chunks: Chunks { receiver, left: range.len, demand, alive: Some(alive) },
    })
}

/// Waits for the memory of a body of `len` bytes. Also returns the number of chunks that the stream may buffer.
async fn buffers(shared: &Shared, len: u64) -> Result<(usize, OwnedSemaphorePermit), OriginError> {
    let bytes = |chunks: usize| match len {
        ..=ORIGIN_SMALL_BODY_BYTES => 0,
        // The reader copies the bytes once.
        _ => len.saturating_mul(2).min(((chunks + CHUNKS_BESIDE) * ORIGIN_CHUNK_BYTES_MAX) as u64) as usize,
    };
    let (most, least) = (shared.config.chunks_max, shared.config.chunks_max.min(CHUNKS_MIN));
    match shared.budget.spare_memory(bytes(most), Rank::Job) {
        Some(memory) => Ok((most, memory)),
        None => Ok((least, shared.budget.memory(bytes(least)).await?)),
    }
}
