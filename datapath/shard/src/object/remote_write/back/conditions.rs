//! The conditions of a change under write-back. A pending change of its key can fail them at once.
//!
//! Otherwise the origin evaluates them, so the change writes through. A mount puts a condition on most files that it
//! creates or renames. Those changes write back, and take along the state that the origin must still have.

use weir_cache::Want;
use weir_cache::resolve::Resolved;
use weir_origin::{ChangeConditions, OriginError};
use weir_types::reserved;

use super::expected::Expected;
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{lookup, opened, outage};
use crate::shard::Shard;

/// Fails if the key's pending change contradicts the conditions. Returns the state that has met them, if there is such a
/// change.
pub(super) async fn check_pending(
    shard: &Shard,
    place: &Place,
    conditions: &ChangeConditions,
) -> Result<Option<Expected>, Failure> {
    if *conditions == ChangeConditions::default() {
        return Ok(None);
    }
    let state = match lookup::state(shard, place).await? {
        Resolved::Pending((opened, _), _) => Expected::of_pending(opened.object.record()),
        Resolved::Deleted => Expected::Absent,
        _ => return Ok(None),
    };
    evaluate(place, state.etag(), conditions).map(|()| Some(state))
}

/// The ETag that the cached object had while it was pending, and the other one that its origin gave it.
pub(super) async fn both_etags(shard: &Shard, place: &Place) -> Option<(String, String)> {
    let copy = opened::head(shard, place).await.ok()?;
    Some((copy.custom.get(reserved::FIRST_ETAG)?.to_owned(), copy.etag_text()))
}

/// Replaces the first of [`both_etags`] by the second. Returns whether the object has two.
async fn translate(shard: &Shard, place: &Place, conditions: &mut ChangeConditions) -> bool {
    let Some((first, second)) = both_etags(shard, place).await else { return false };
    for value in [&mut conditions.if_match, &mut conditions.if_none_match].into_iter().flatten() {
        *value = value.replace(&first, &second);
    }
    true
}

/// Prepares conditions for a write-through. Only the cached copy knows an object's first ETag, and a 412 of the origin
/// would evict it. So for such an object, a condition that is already false fails here.
pub(super) async fn for_origin(
    shard: &Shard,
    place: &Place,
    conditions: &mut ChangeConditions,
) -> Result<(), Failure> {
    if *conditions != ChangeConditions::default() && translate(shard, place, conditions).await {
        check_at_origin(shard, place, conditions).await?;
    }
    Ok(())
}

/// Fails if the origin's present object contradicts the conditions.
pub(crate) async fn check_at_origin(
    shard: &Shard,
    place: &Place,
    conditions: &ChangeConditions,
) -> Result<(), Failure> {
    evaluate(place, etag_at_origin(shard, place).await?.as_deref(), conditions)
}

/// Fails if the key's latest state, pending or at the origin, contradicts the conditions.
pub async fn check_latest(
    shard: &Shard,
    place: &Place,
    conditions: &ChangeConditions,
) -> Result<(), Failure> {
    if check_pending(shard, place, conditions).await?.is_some() {
        return Ok(());
    }
    check_at_origin(shard, place, conditions).await
}

/// Evaluates a mount's conditions, if it has any. Returns the state that has met them.
pub(super) async fn defer(
    shard: &Shard,
    place: &Place,
    mut conditions: ChangeConditions,
) -> Result<Option<Expected>, Failure> {
    let pending = check_pending(shard, place, &conditions).await?;
    if pending.is_some() || conditions == ChangeConditions::default() {
        return Ok(pending);
    }
    let etag = match outage::bounded(shard, place, etag_at_origin(shard, place)).await {
        Err(failure) if outage::is_cause(&failure) => presumed_etag(shard, place, &conditions).await,
        etag => etag?,
    };
    translate(shard, place, &mut conditions).await;
    evaluate(place, etag.as_deref(), &conditions)?;
    Ok(Some(etag.map_or(Expected::Absent, Expected::Etag)))
}

/// The ETag during an outage of the origin: that of the cached object, or else the one that the mount has seen.
async fn presumed_etag(shard: &Shard, place: &Place, conditions: &ChangeConditions) -> Option<String> {
    let seen = conditions.if_match.as_deref().filter(|etag| *etag != "*");
    match opened::head(shard, place).await {
        Ok(cached) => Some(cached.etag_text()),
        Err(_) => seen.map(|etag| etag.trim_matches('"').to_owned()),
    }
}

/// The ETag of the origin's object. `None` if there is none.
pub(super) async fn etag_at_origin(shard: &Shard, place: &Place) -> Result<Option<String>, Failure> {
    place.raise(Want::Latest);
    match lookup::head_origin(shard, place).await {
        Err(failure) if failure.is_not_found() => Ok(None),
        there => Ok(Some(there?.etag_text())),
    }
}

/// Fails as the origin would for an object with this ETag, or without an object.
fn evaluate(place: &Place, etag: Option<&str>, conditions: &ChangeConditions) -> Result<(), Failure> {
    let changed = |expected: &str| {
        Err(OriginError::Changed {
            place: format!("{}/{}", place.bucket, place.name),
            expected: expected.into(),
        }
        .into())
    };
    match (conditions.if_match.as_deref(), conditions.if_none_match.as_deref()) {
        (Some(_), _) if etag.is_none() => Err(place.absent().into()),
        (Some(wanted), _) if !names(wanted, etag) => changed(wanted),
        (_, Some(unwanted)) if names(unwanted, etag) => changed(unwanted),
        _ => Ok(()),
    }
}

/// Whether the value of a condition names this ETag. A weak one never does.
fn names(value: &str, etag: Option<&str>) -> bool {
    etag.is_some_and(|etag| {
        value.split(',').map(str::trim).any(|named| named == "*" || named.trim_matches('"') == etag)
    })
}
