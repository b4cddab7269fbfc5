//! Decides whether the node's copy of a remote object may be served, and asks the origin where a setting demands that.
//!
//! | setting | the origin is asked |
//! |---|---|
//! | `versioning.validate_warm_get`, `versioning.synchronize`, a request's `latest-ver` | before each read |
//! | the cache rule `max_age` | before the first read after that time |
//!
//! One request to the origin serves all readers that wait for the same object. A copy that turns out to be old is
//! dropped.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_disks::committer::now_ns;
use weir_origin::{OriginError, OriginFields};
use weir_store::{Change, CustomChange, Durability, Record, StoreError, Terms};
use weir_types::{Classified, CustomMeta, reserved};

use crate::fail::Failure;
use crate::object::answers::{self, Purpose};
use crate::object::fill::{self, Joined};
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::{cold, get, partial, version};
use crate::shard::Shard;

/// The node's part of an object.
pub enum Cached {
    /// All of it, and whether this shard remembers an earlier read. It may be a stub.
    Whole((Rc<Opened>, bool)),
    /// The header of a partial object.
    Partial(Rc<Opened>),
    /// Nothing, but its origin may have it.
    Nothing,
}

/// Whether every read of the bucket's objects asks the origin.
pub fn is_always_asked(place: &Place) -> bool {
    place.bucket.is_remote() && place.info().props.versioning.follows_origin()
}

/// Whether a read of the object may have to ask the origin first.
pub(crate) fn may_be_asked(place: &Place) -> bool {
    is_always_asked(place) || place.stands_in() || max_age(place).is_some()
}

fn max_age(place: &Place) -> Option<Duration> {
    place.bucket.is_remote().then(|| place.policy().max_age)?
}

/// Looks for the object on this node before a read of its bytes.
pub async fn for_read(shard: &Rc<Shard>, place: &Place) -> Result<Cached, Failure> {
    if is_always_asked(place) {
        // Boxed: otherwise each connection would hold the state of this future.
        Box::pin(refresh_copy(shard, place)).await?;
    }
    within_age(shard, place).await
}

/// Looks for the object on this node. A copy past its `max_age` counts only if the origin confirms it.
pub async fn within_age(shard: &Shard, place: &Place) -> Result<Cached, Failure> {
    let found = cached(shard, place).await?;
    match &found {
        Cached::Whole((opened, _)) | Cached::Partial(opened) if is_due(place, opened.object.record()) => {
            // Boxed: otherwise each connection would hold the state of this future.
            Box::pin(recheck(shard, place, opened.object.record())).await?;
            cached(shard, place).await
        }
        _ => Ok(found),
    }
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
    if place.version().is_some() {
        return Box::pin(version::record(shard, place)).await;
    }
    if is_always_asked(place) {
        return Ok(Arc::new(at_origin(shard, place).await?));
    }
    match within_age(shard, place).await? {
        Cached::Whole((opened, _)) => Ok(opened.object.record().clone()),
        Cached::Partial(header) => Ok(Arc::new(partial::shown(header.object.record()))),
        Cached::Nothing => Box::pin(answers::head(shard, place)).await,
    }
}

/// The metadata that the origin has now. A copy of another version is dropped.
pub async fn at_origin(shard: &Shard, place: &Place) -> Result<Record, Failure> {
    let here = get::head(shard, place).await;
    let there = cold::head_origin(shard, place).await?;
    answers::forget(shard, place);
    if let Some(old) = here.ok().filter(|here| !cold::is_same(here, &there)) {
        evict(shard, place, &old).await?;
    }
    Ok(there)
}

/// Whether the origin has not confirmed this copy within its `max_age`.
fn is_due(place: &Place, record: &Record) -> bool {
    max_age(place).is_some_and(|max_age| {
        let confirmed = reserved::value(&record.custom, reserved::CONFIRMED).and_then(|ns| ns.parse().ok());
        // If the clock was set back, the age is unknown.
        let age = now_ns().checked_sub(record.modified_ns.max(confirmed.unwrap_or(0)));
        age.is_none_or(|ns| Duration::from_nanos(ns) >= max_age)
    })
}

/// Has the origin confirm a copy, or drops the copy. With `metadata_ttl`, the copy stays in use while the origin is down.
async fn recheck(shard: &Shard, place: &Place, copy: &Record) -> Result<(), Failure> {
    if answers::is_down(shard, place) {
        return Ok(());
    }
    cold::origins(shard, place)?;
    let ask = async {
        // Another reader may have had the answer since this one opened the copy.
        if let Some(now) = get::head(shard, place).await.ok().filter(|now| !is_due(place, now)) {
            return Ok(now);
        }
        let asked_ns = now_ns();
        let said = answers::ask(shard, place).await;
        match &said {
            Ok(there) if cold::is_same(copy, there) => confirm(shard, place, (copy, there), asked_ns).await,
            Err(error) if !error.is_absence() => {}
            // Each reader tries again below, and gets the error.
            _ => drop(evict(shard, place, copy).await),
        }
        said
    };
    match answers::once(shard, place, Purpose::Recheck, ask).await {
        Ok(there) if cold::is_same(copy, &there) => Ok(()),
        Ok(_) => evict(shard, place, copy).await,
        Err(error) if error.is_temporary() && answers::is_down(shard, place) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Notes in the copy's record when the origin confirmed it, and the fields that have changed without a new ETag. After
/// a failure, the next read asks again.
async fn confirm(shard: &Shard, place: &Place, (copy, there): (&Record, &Record), asked_ns: u64) {
    let mut pairs = OriginFields::stored(&there.custom).changes_of(&copy.custom);
    if max_age(place) != Some(Duration::ZERO) && pairs.set(reserved::CONFIRMED, asked_ns.to_string()).is_err()
    {
        return;
    }
    if let Err(error) = amend(shard, place, copy, pairs).await {
        tracing::debug!(name = %place.name, "the origin's confirmation is not noted: {error}");
    }
}

/// Merges pairs into the metadata of the node's copy, if that is still `copy`.
pub(crate) async fn amend(
    shard: &Shard,
    place: &Place,
    copy: &Record,
    pairs: CustomMeta,
) -> Result<(), Failure> {
    if pairs.is_empty() {
        return Ok(());
    }
    let change = Change::SetCustom {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        change: CustomChange::Merge(pairs),
        terms: Terms { if_unchanged: Some(copy.commit), ..Terms::default() },
        durability: Durability::Relaxed,
    };
    Ok(place.change(shard, change).await.map(drop)?)
}

/// Makes the read that follows return the version that the origin has now. Fails if the origin lacks the object.
pub async fn refresh(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    let is_arriving = || shard.shared.origins.guard().has_download(&place.bucket, &place.name);
    if place.bucket.is_remote()
        && !place.stands_in()
        && is_arriving()
        && let Joined::Follows(flight) = fill::join(shard, place).await?
    {
        // A flight without a head has failed, or has made a header.
        if let Ok(head) = flight.head().await
            && !cold::is_same(&cold::record_of(place, &head), &cold::head_origin(shard, place).await?)
        {
            flight.outdated().store(true, Ordering::Release);
            // The flight's commit may have begun already.
            place.wait_for_changes(shard).await?;
        }
    }
    refresh_copy(shard, place).await
}

/// Evicts the cached copy of a remote object if its origin has another version, and begins to download that version.
/// Fails if the origin lacks the object. The copy then stays, unless the bucket has `versioning.synchronize`.
async fn refresh_copy(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    if !place.bucket.is_remote() || place.stands_in() {
        return Ok(());
    }
    answers::forget(shard, place);
    // Without a cached copy there is nothing to refresh: the read that follows goes to the origin.
    let Ok(cached) = get::head(shard, place).await else { return Ok(()) };
    let asked = match cached.remote.as_ref().and_then(|remote| remote.etag.clone()) {
        Some(etag) if cached.partial().is_none() => {
            let remote = cold::remote_bucket(place);
            cold::origins(shard, place)?.get_unless(&place.bucket, &remote, &place.name, etag).await
        }
        // Without an ETag, only the time and the size tell the versions apart. Readers of a partial object want no
        // download of all its bytes.
        _ => match at_origin(shard, place).await {
            Ok(_) => return Ok(()),
            Err(Failure::Origin(error)) => Err(error),
            Err(failure) => return Err(failure),
        },
    };
    match asked {
        Ok(None) => Ok(()),
        Ok(Some(_)) if !cold::may_fetch(place) => Err(place.absent().into()),
        Ok(Some(new)) => {
            evict(shard, place, &cached).await?;
            if place.keeps_copies()
                && let Joined::Leads(lead) = fill::join(shard, place).await?
            {
                fill::start(shard, place, lead, new.take());
            }
            Ok(())
        }
        Err(error) => {
            if matches!(error, OriginError::NotFound { .. }) && place.info().props.versioning.synchronize {
                evict(shard, place, &cached).await?;
            }
            Err(error.into())
        }
    }
}

/// Drops the node's copy if it is of the same version as `old`. Another reader may have replaced it already.
pub async fn evict(shard: &Shard, place: &Place, old: &Record) -> Result<(), Failure> {
    if !get::head(shard, place).await.is_ok_and(|now| cold::is_same(&now, old)) {
        return Ok(());
    }
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    match place.change(shard, evict).await.map_err(Failure::from) {
        Err(failure) if !failure.is_not_found() => Err(failure),
        _ => Ok(()),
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
