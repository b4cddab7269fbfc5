//! Brings a cached object up to date with its origin before it is read.
//!
//! A bucket asks for this with `versioning.validate_warm_get` or `versioning.synchronize`, and a request with
//! `latest-ver`. One conditional request to the origin serves all readers that wait for the same object. If the object
//! has changed, the answer carries the new version, and the download that replaces the copy reads that answer.

use std::rc::Rc;

use weir_origin::OriginError;
use weir_store::{Change, Record, StoreError};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::get;
use crate::object::place::Place;
use crate::shard::Shard;

/// Whether every read of the bucket's objects asks the origin.
pub fn is_always_asked(place: &Place) -> bool {
    place.bucket.is_remote() && place.info().props.versioning.follows_origin()
}

/// Evicts the cached copy of a remote object if its origin has another version, and begins to download that version.
/// Fails if the origin lacks the object. The copy then stays, unless the bucket has `versioning.synchronize`.
pub async fn refresh(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    if !place.bucket.is_remote() {
        return Ok(());
    }
    // Without a cached copy there is nothing to refresh: the read that follows goes to the origin.
    let Ok(cached) = get::head(shard, place).await else { return Ok(()) };
    let asked = match etag_of(&cached) {
        Some(etag) => {
            let remote = cold::remote_bucket(place);
            cold::origins(shard, place)?.get_unless(&place.bucket, &remote, &place.name, etag).await
        }
        // Without an ETag, only the time and the size tell the versions apart.
        None => match cold::head_origin(shard, place).await {
            Ok(now) if cold::is_same(&cached, &now) => return Ok(()),
            Ok(_) => return evict(shard, place).await,
            Err(Failure::Origin(error)) => Err(error),
            Err(failure) => return Err(failure),
        },
    };
    match asked {
        Ok(None) => Ok(()),
        Ok(Some(_)) if !cold::may_fetch(place) => {
            Err(StoreError::NotFound { bucket: place.bucket.clone(), name: place.name.clone() }.into())
        }
        Ok(Some(new)) => {
            // Another reader may have replaced the copy already.
            if get::head(shard, place).await.is_ok_and(|now| etag_of(&now) == etag_of(&cached)) {
                evict(shard, place).await?;
            }
            cold::join_or_lead_with(shard, place, Some(new)).await.map(drop)
        }
        Err(error) => {
            if matches!(error, OriginError::NotFound { .. }) && place.info().props.versioning.synchronize {
                evict(shard, place).await?;
            }
            Err(error.into())
        }
    }
}

fn etag_of(record: &Record) -> Option<String> {
    record.remote.as_ref()?.etag.clone()
}

async fn evict(shard: &Shard, place: &Place) -> Result<(), Failure> {
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    match place.change(shard, evict).await.map_err(Failure::from) {
        Err(failure) if !failure.is_not_found() => Err(failure),
        _ => Ok(()),
    }
}
