//! Downloads an object from any kind of origin: in order, with several requests if that is faster, and resumed after a
//! broken connection.

mod ahead;
mod pump;
mod version;

use std::sync::Arc;

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use http::Response;
use hyper::body::Incoming;
use weir_types::RangeSpec;
use weir_types::checksum::Hasher;

pub(crate) use ahead::Room;
use pump::Pump;
use version::Version;

use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{About, Answer, Body, Shared, Wanted, wanted};
use crate::stream::{Chunks, OriginStream};
use crate::{OriginError, OriginObject};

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
    // The semaphore is never closed.
    let permit = shared.streams.clone().acquire_owned().await.map_err(|_| OriginError::Stopped)?;
    let Opened { facts, wanted, body } = origin.open((bucket, object), range, accepts).await?;
    let (sender, receiver) = mpsc::channel(shared.config.chunks_max.saturating_sub(1));
    let (alive, gone) = oneshot::channel();
    let (range, ignores_ranges) = (wanted.range, wanted.skip > 0 || wanted.more_follows);
    let whole = range.start == 0 && range.len == facts.size;
    let hasher = facts.checksum.as_ref().filter(|_| whole).map(|c| Hasher::new(c.kind));
    let (bucket, object) = (bucket.clone(), object.clone());
    let version = Version { shared, origin, bucket, object, facts: facts.clone(), range };
    let pump = Pump { version: Arc::new(version), sent: 0, hasher, sender, permit };
    tokio::spawn(pump.run(Body::new(body, wanted), gone));
    Ok(OriginStream { facts, range, ignores_ranges, chunks: Chunks { receiver, left: range.len, alive } })
}
