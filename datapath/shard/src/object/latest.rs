//! Finds the node's copy of a remote object for a request. [`weir_cache::read`] has the steps, and decides whether the copy
//! may be served.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_auth::Grant;
use weir_cache::Want;
use weir_cache::read::{self, Checked};
use weir_cache::version::is_same;
use weir_store::{Change, Record, StoreError};
use weir_types::{Access, Bucket, Error, ObjectName};

use crate::fail::Failure;
use crate::object::asking::Asking;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::{cold, get, partial, pending, version};
use crate::shard::Shard;
use crate::task::Task;

/// The node's part of an object.
pub enum Cached {
    /// All of it, and whether this shard remembers an earlier read. It may be a stub.
    Whole((Rc<Opened>, bool)),
    /// The header of a partial object.
    Partial(Rc<Opened>),
    /// Nothing, but its origin may have it.
    Nothing,
}

impl Cached {
    pub(crate) fn opened(&self) -> Option<&Rc<Opened>> {
        match self {
            Self::Whole((opened, _)) | Self::Partial(opened) => Some(opened),
            Self::Nothing => None,
        }
    }
}

/// Whether the bucket's properties make every read ask the origin.
pub fn is_always_asked(place: &Place) -> bool {
    place.bucket.is_remote() && place.info().props.versioning.follows_origin()
}

/// Looks for a copy whose bytes the request may get.
pub async fn for_read(shard: &Rc<Shard>, place: &Place) -> Result<Cached, Failure> {
    Ok(current(Asking::for_bytes(shard, place)).await?.0)
}

/// Looks for a pending object, or else for a copy of any age.
pub async fn in_cluster(shard: &Shard, place: &Place) -> Result<Cached, Failure> {
    match pending::open(shard, place).await? {
        Some(found) => Ok(Cached::Whole(found)),
        None => cached(shard, place).await,
    }
}

/// Looks for a pending object, or else for a copy whose metadata the request may get.
pub async fn within_age(shard: &Shard, place: &Place) -> Result<Cached, Failure> {
    if let Some(found) = pending::open(shard, place).await? {
        return Ok(Cached::Whole(found));
    }
    Ok(current(Asking::new(shard, place)).await?.0)
}

/// The copy, if it may be served. Otherwise the origin's object, if a check has brought its metadata.
async fn current(asking: Asking<'_>) -> Result<(Cached, Option<Arc<Record>>), Failure> {
    let (shard, place) = (asking.shard, asking.place);
    let found = cached(shard, place).await?;
    let Some(opened) = found.opened().filter(|_| place.bucket.is_remote()) else { return Ok((found, None)) };
    let Err(due) = judge(shard, place, opened) else { return Ok((found, None)) };
    let copy = opened.object.record().clone();
    // Boxed: otherwise each connection would hold the state of this future.
    Box::pin(async move {
        match read::check(&asking, &copy, due).await? {
            Checked::Current => {
                // The check may have brought other metadata.
                let now = cached(shard, place).await.ok();
                let is_copy =
                    |now: &Cached| now.opened().is_some_and(|now| is_same(now.object.record(), &copy));
                Ok((now.filter(is_copy).unwrap_or(found), None))
            }
            Checked::Outdated(there) if cold::may_fetch(place) => Ok((Cached::Nothing, there)),
            Checked::Outdated(_) => Err(place.absent().into()),
        }
    })
    .await
}

/// Whether a copy may be served without a request to the origin.
pub(crate) fn judge(shard: &Shard, place: &Place, opened: &Opened) -> Result<(), read::Due> {
    let (cache, name, demand) = (&shard.shared.cache, place.cached_name(shard), place.demand());
    if demand.want != Want::Usual || !opened.proof.get().holds(cache, name) {
        opened.proof.set(read::judge(cache, name, demand, opened.object.record())?);
    }
    Ok(())
}

/// Looks for the object on this node, and asks no origin. Fails if the object is absent and cannot be fetched.
pub async fn cached(shard: &Shard, place: &Place) -> Result<Cached, Failure> {
    let found = match place.stands_in() {
        true => Cached::Nothing,
        false => match opened::open_record(shard, place).await {
            Ok(found) if found.0.object.record().partial().is_none() => return Ok(Cached::Whole(found)),
            Ok((header, _)) => Cached::Partial(header),
            Err(error) if error.is_not_found() => Cached::Nothing,
            Err(error) if cold::may_fetch(place) && (error.is_damage() || error.is_io()) => {
                // Boxed: this path is rare, and each connection would hold the state of its future.
                Box::pin(discard(shard, place, &error)).await;
                Cached::Nothing
            }
            Err(error) => return Err(error.into()),
        },
    };
    if cold::may_fetch(place) { Ok(found) } else { Err(place.absent().into()) }
}

/// The object's metadata, from this node or from its origin.
pub async fn record(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    if let Some(record) = pending::record(shard, place).await? {
        return Ok(record);
    }
    if place.version().is_some() {
        return Box::pin(version::record(shard, place)).await;
    }
    match current(Asking::new(shard, place)).await? {
        (Cached::Whole((opened, _)), _) => Ok(opened.object.record().clone()),
        (Cached::Partial(header), _) => Ok(Arc::new(partial::shown(header.object.record()))),
        (Cached::Nothing, Some(there)) => Ok(there),
        (Cached::Nothing, None) => Box::pin(cold::metadata(shard, place)).await,
    }
}

/// The metadata that the origin has now, or is about to get. A copy of another version is dropped.
pub async fn at_origin(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    if let Some(record) = pending::record(shard, place).await? {
        return Ok(record);
    }
    place.raise(Want::Latest);
    cold::head_origin(shard, place).await
}

/// Makes the reads that follow at this place return the version that the origin has now. Fails if the origin lacks an object
/// that is cached.
pub async fn refresh(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    place.raise(Want::Latest);
    match place.bucket.is_remote()
        && place.version().is_none()
        && pending::open(shard, place).await?.is_none()
    {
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
            drop(read::note_event(&Asking::new(shard, &place)).await);
            Ok(())
        };
        join_all(names.iter().map(one)).await.into_iter().collect()
    })
}

/// Drops the node's copy if it is of the same version as `old`. Another reader may have replaced it already.
pub async fn evict(shard: &Shard, place: &Place, old: &Record) -> Result<(), Failure> {
    if !get::head(shard, place).await.is_ok_and(|now| is_same(&now, old)) {
        return Ok(());
    }
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    match place.change(shard, evict).await.map_err(Failure::from) {
        Err(failure) if !failure.is_not_found() => Err(failure),
        _ => Ok(()),
    }
}

/// Drops all that the node has of a remote object: its copy, the blocks of its versions, and the origin's answers.
pub async fn evict_all(shard: &Shard, place: &Place) -> Result<(), Failure> {
    shard.shared.cache.guard().note_change(place.digest());
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    let evicted = place.change(shard, evict).await.map_err(Failure::from);
    let blocks = &shard.shared.walker.state().blocks;
    let bytes = blocks.remove_versions(&place.bucket, place.name.as_str(), true).await;
    match evicted {
        Err(failure) if !failure.is_not_found() || bytes.unwrap_or(0) == 0 => Err(failure),
        _ => {
            bytes.map(drop).ok_or(Failure::Overloaded("a disk is too busy to evict old versions: try again"))
        }
    }
}

/// Removes a copy or a block that cannot be read. The origin has its bytes.
pub(crate) async fn discard(shard: &Shard, place: &Place, why: &StoreError) {
    tracing::warn!(bucket = %place.object().0, name = %place.name, "a cached file is dropped: {why}");
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    if let Err(error) = place.change(shard, evict).await {
        tracing::debug!(name = %place.name, "the unreadable file stays: {error}");
    }
}
