//! Finds the current object of a key for a request.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use weir_auth::Grant;
use weir_cache::Want;
use weir_cache::migrate::Migrator as _;
use weir_cache::read;
use weir_cache::resolve::{Lookup, Resolved};
use weir_store::{Change, Record};
use weir_types::{Access, Bucket, Error, ObjectName, RangeSpec, tag_pairs};

use crate::fail::Failure;
use crate::object::lookup::{self, Found, State};
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, moves, version};
use crate::records::note;
use crate::shard::Shard;
use crate::task::Task;

/// Notes the range of a client that has not chosen a version yet, and so may be opening a file. After a redirect, the
/// client's first request has done that.
pub fn note_range(place: &Place, range: Option<RangeSpec>) {
    if !place.is_counted.get() {
        place.raise(Want::of_range(range));
    }
}

/// Whether the same read would ask the origin again after a redirect, however soon it came.
pub(crate) fn revalidates_each_time(place: &Place) -> bool {
    place.bucket.is_remote() && place.demand().want >= Want::Opening
}

/// The state of a key whose bytes the request is about to read. It starts no download of a missing object.
pub(crate) async fn for_read(shard: &Rc<Shard>, place: &Place) -> Result<State, Failure> {
    lookup::existing(place, lookup::resolve(&RemoteKey::for_bytes(shard, place), Lookup::FRESH).await?)
}

/// The pending object, or else the cached one if it is stored in one piece, even if it has expired.
pub async fn in_cluster(shard: &Shard, place: &Place) -> Result<Option<Found>, Failure> {
    Ok(lookup::existing(place, lookup::state(shard, place).await?)?.complete())
}

/// Whether the key is known not to have changed through the cluster within the last `time`. It never asks the origin.
pub async fn is_unwritten(shard: &Shard, place: &Place, time: Duration) -> Result<bool, Failure> {
    // A pending change becomes a write-through before it ends, so this order misses neither.
    Ok(!lookup::is_pending(shard, place).await?
        && read::is_unwritten(&shard.shared.cache, place.cached_name(shard), time))
}

/// The object's metadata, if the cluster has all its bytes. If it `revalidates`, a cached object must be within its TTL.
pub async fn present(
    shard: &Shard,
    place: &Place,
    revalidates: bool,
) -> Result<Option<Arc<Record>>, Failure> {
    let state = lookup::resolve(&RemoteKey::new(shard, place), Lookup { revalidates, reads: None }).await?;
    let record = match lookup::existing(place, state)? {
        Resolved::Partial((header, _)) if header.object.record().is_complete() => {
            Some(Arc::new(cold::shown(header.object.record())))
        }
        state => state.complete().map(|(opened, _)| opened.object.record().clone()),
    };
    if revalidates && record.is_some() {
        note::lookup(&place.bucket, true);
    }
    Ok(record)
}

/// The object's metadata, from this node or from its origin.
pub async fn record(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    if place.version().is_some() {
        return Box::pin(version::record(shard, place)).await;
    }
    let state =
        lookup::existing(place, lookup::resolve(&RemoteKey::new(shard, place), Lookup::FRESH).await?)?;
    if matches!(state, Resolved::Whole(_) | Resolved::Partial(_)) {
        super::counts::head(shard, place);
        note::lookup(&place.bucket, true);
    }
    match state {
        Resolved::Pending((opened, _), _) | Resolved::Whole((opened, _)) => {
            Ok(opened.object.record().clone())
        }
        Resolved::Partial((header, _)) => Ok(Arc::new(cold::shown(header.object.record()))),
        Resolved::Unknown(Some(header)) if header.partial().is_some() => Ok(Arc::new(cold::shown(&header))),
        Resolved::Unknown(Some(there)) => Ok(there),
        _ => Box::pin(lookup::metadata(shard, place)).await,
    }
}

/// The metadata that the origin has now, or is about to get. A copy of another version is dropped.
pub async fn at_origin(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    match lookup::state(shard, place).await? {
        Resolved::Pending((opened, _), _) => Ok(opened.object.record().clone()),
        Resolved::Deleted => Err(place.absent().into()),
        _ => {
            place.raise(Want::Latest);
            lookup::head_origin(shard, place).await
        }
    }
}

/// Makes the reads that follow at this place return the version that the origin has now. Fails if the origin lacks an object
/// that is cached.
pub async fn refresh(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    place.raise(Want::Latest);
    match place.bucket.is_remote() && place.version().is_none() {
        true => for_read(shard, place).await.map(drop),
        false => Ok(()),
    }
}

/// Whether a range that ends before byte `end` relies on an old size that this cluster has shown.
pub fn is_misled(shard: &Shard, place: &Place, end: u64, object: &Record) -> bool {
    place.bucket.is_remote() && read::is_misled(&shard.shared.cache, place.cached_name(shard), end, object)
}

/// Checks the copies of objects that this target owns, because events say that they have changed.
pub fn note_events(bucket: Bucket, names: Vec<ObjectName>) -> Task<()> {
    Task::new(async move |shard, _| {
        let grant = Grant::of_job("events", [(bucket.clone(), Access::HEAD_OBJECT)]);
        let one = async |name| {
            let permit = grant.require(Access::HEAD_OBJECT, &bucket).map_err(Error::busy)?;
            let place = shard.own_place(shard.view(), &bucket, name, permit).map_err(Error::busy)?;
            place.raise(Want::Suspicious);
            // The object may be gone. After any other failure, the next read asks again.
            let key = RemoteKey::new(shard, &place);
            drop(read::note_event(&key).await);
            // A previous owner may get the key back, and has not heard of the event.
            key.release().await;
            Ok(())
        };
        join_all(names.iter().map(one)).await.into_iter().collect()
    })
}

/// Drops all that the node has of a remote object: its copy, the blocks of its versions, and the origin's answers.
pub async fn evict_all(shard: &Shard, place: &Place) -> Result<(), Failure> {
    let was_elsewhere = moves::invalidate(shard, place).await?;
    shard.shared.cache.guard().note_change(place.digest());
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    let evicted = place.change(shard, evict).await.map_err(Failure::from);
    let blocks = &shard.shared.walker.state().blocks;
    let bytes = blocks.remove_versions(&place.bucket, place.name.as_str(), true).await;
    match evicted {
        Err(failure) if !failure.is_not_found() || bytes.unwrap_or(0) == 0 && !was_elsewhere => Err(failure),
        _ => {
            bytes.map(drop).ok_or(Failure::Overloaded("a disk is too busy to evict old versions: try again"))
        }
    }
}

/// The object's tags, as its origin has them. They can change there without a new ETag, so the cached copy
/// does not know them.
pub async fn tags(shard: &Shard, place: &Place) -> Result<Vec<(String, String)>, Failure> {
    match lookup::state(shard, place).await? {
        Resolved::Pending((opened, _), _) => {
            Ok(tag_pairs(opened.object.record().custom.tags()).map(|(k, v)| (k.into(), v.into())).collect())
        }
        Resolved::Deleted => Ok(Vec::new()),
        _ => cold::tags_of(cold::origins(shard, place)?, &cold::remote_bucket(place), &place.name).await,
    }
}
