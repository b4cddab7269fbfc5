//! Sends a GET a second time if its answer is late. The first answer counts, and the other request is dropped.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_types::RangeSpec;

use super::{Opened, Opens};
use crate::backend::{Accepts, Object};
use crate::flow::LATE_MIN;
use crate::rest::Shared;
use crate::{OriginError, clock};

/// Like [`Opens::open`], with a second request if the first one is late.
pub(super) async fn open(
    shared: &Shared,
    origin: &dyn Opens,
    object: Object<'_>,
    range: Option<RangeSpec>,
    accepts: &Accepts,
) -> Result<Opened, OriginError> {
    let usual = &origin.site().usual;
    let ask = || async move {
        let begun = Instant::now();
        origin.open(object, range, accepts).await.inspect(|_| usual.note_head(begun.elapsed()))
    };
    let second = async {
        // All answers may become slower meanwhile, so the limit is read again after each wait.
        let (mut waited, mut limit) = (Duration::ZERO, LATE_MIN);
        while waited < limit {
            clock::sleep(limit - waited).await;
            (waited, limit) = (limit, usual.late_after(0));
        }
        if shared.budget.has_spare_request()
            && Box::pin(may_repeat(shared, origin, object)).await
            && let Some(_request) = shared.budget.spare_request()
            // Boxed: each read would hold the state of a second request.
            && let Ok(opened) = Box::pin(ask()).await
        {
            return opened;
        }
        pending().await
    };
    tokio::select! {
        biased;
        first = ask() => first,
        opened = second => Ok(opened),
    }
}

/// Whether a second request may leave at once. If so, it is counted. An origin that throttles the bucket gets none.
pub(super) async fn may_repeat(
    shared: &Shared,
    origin: &dyn Opens,
    (bucket, object): crate::backend::Object<'_>,
) -> bool {
    let site = origin.site();
    let may = site.usual.take_repeat()
        && site.ready(Some((&bucket.paced(), object.as_str())), Duration::ZERO).await.is_ok();
    shared.counters.repeats.fetch_add(may.into(), Ordering::Relaxed);
    may
}
