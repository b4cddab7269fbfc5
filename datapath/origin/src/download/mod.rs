//! Downloads an object from any kind of origin: in order, with several requests if that is faster, and resumed after a
//! broken connection.

mod ahead;
mod anchor;
mod late;
mod verified;
mod version;

use std::sync::Arc;

use http::Response;
use weir_types::RangeSpec;

pub use anchor::{ANCHOR_PAUSE, ANCHOR_READ_BYTES};
use version::Version;

use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{About, Answer, Body, Incoming, Shared, Wanted, wanted};
use crate::stream::{Chunks, Demand, OriginStream};
use crate::{OriginError, OriginObject};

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

/// Resolves when the head of the answer has arrived and matches the request.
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
    let (range, ignores_ranges) = (wanted.range, wanted.skip > 0 || wanted.more_follows);
    let (bucket, object) = (bucket.clone(), object.clone());
    let (demand, runtime) = (Arc::<Demand>::default(), Some(shared.threads.near().clone()));
    let version =
        Version { shared, origin, bucket, object, facts: facts.clone(), range, demand: demand.clone() };
    let source = Some(verified::chunks(Arc::new(version), Body::new(body, wanted)));
    let chunks = Chunks { source, runtime, request: Some(request), left: range.len, demand };
    Ok(OriginStream { facts, range, ignores_ranges, chunks })
}
