//! Bounds the time for which a mount's request waits for an origin that is down.

use std::sync::Arc;
use std::time::Duration;

use weir_cache::read;
use weir_cache::resolve::{Resolved, expect_fresh};
use weir_store::Record;
use weir_types::limits::CHECK_PATIENCE_SECONDS;
use weir_types::{Class, Classified as _, Error, Upstream};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, latest, lookup, opened};
use crate::shard::Shard;

/// A revalidation falls back to a cached object that has not expired before this time is over.
const REVALIDATION_TIMEOUT: Duration = Duration::from_secs(CHECK_PATIENCE_SECONDS + 2);

/// Whether an outage of the origin has caused the failure.
pub fn is_cause(failure: &Failure) -> bool {
    matches!(failure.class(), Class::Origin(Upstream::Down | Upstream::Failed))
}

fn down(place: &Place) -> Failure {
    Error::new(Class::Origin(Upstream::Down), format!("the origin of {} does not respond", place.bucket))
        .into()
}

/// Awaits a request to the origin for a few seconds. Fails at once during a known outage.
pub async fn bounded<T>(
    shard: &Shard,
    place: &Place,
    asked: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    read::with_timeout(&RemoteKey::new(shard, place), Box::pin(asked))
        .await
        .unwrap_or_else(|| Err(down(place)))
}

/// Like [`latest::record`], but within a few seconds.
pub async fn record(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    let lookup = Box::pin(latest::record(shard, place));
    if !cold::may_fetch(place) {
        return lookup.await;
    }
    let (cache, name) = (&shard.shared.cache, place.cached_name(shard));
    let is_remembered = || {
        read::last_answer(cache, name).is_some() || read::refuse_absent(cache, name, place.demand()).is_err()
    };
    let has_expired =
        |found| expect_fresh(&RemoteKey::new(shard, place), found).is_err_and(|due| due.needs_origin());
    // This step has no timeout: a wait for the pending changes must not pass for an outage of the origin.
    match &lookup::existing(place, lookup::state(shard, place).await?)? {
        Resolved::Pending((opened, _), _) => Ok(opened.object.record().clone()),
        Resolved::Unknown(_) if !is_remembered() => bounded(shard, place, lookup).await,
        Resolved::Whole(found) | Resolved::Partial(found) if has_expired(found) => {
            bounded(shard, place, lookup).await
        }
        _ => shard.handle.timeout(REVALIDATION_TIMEOUT, lookup).await.unwrap_or_else(|_| Err(down(place))),
    }
}

/// The metadata of the object on which a mount's change builds. Write-back accepts changes during an outage, and the
/// cached object will do then: the mount's condition keeps it from replacing or deleting a newer one.
pub async fn base_of_change(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    match record(shard, place).await {
        Err(failure) if place.writes_back() && is_cause(&failure) => {
            opened::head(shard, place).await.or(Err(failure))
        }
        found => found,
    }
}
