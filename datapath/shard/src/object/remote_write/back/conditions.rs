//! The conditions of a change under write-back. A pending change of its key can fail them at once.
//!
//! Otherwise the origin evaluates them, so the change writes through. A mount puts a condition on most files that it
//! creates or renames. Those changes write back, and take along the state that the origin must still have.

use weir_cache::Want;
use weir_cache::resolve::Resolved;
use weir_origin::{ChangeConditions, OriginError};
use weir_types::{Class, Error, reserved};

use crate::fail::Failure;
use crate::object::get::Whole;
use crate::object::place::Place;
use crate::object::remote_write::send::Source;
use crate::object::{cold, get, latest};
use crate::shard::Shard;

/// The value of [`reserved::EXPECTED`] for a key without an object.
const ABSENT: &str = "-";

/// Fails if the key's pending change contradicts the conditions. Returns whether the origin must evaluate them.
pub(super) async fn check_pending(
    shard: &Shard,
    place: &Place,
    conditions: &ChangeConditions,
) -> Result<bool, Failure> {
    if *conditions == ChangeConditions::default() {
        return Ok(false);
    }
    let etag = match latest::state(shard, place).await? {
        Resolved::Pending((opened, _), _) => Some(opened.object.record().etag_text()),
        Resolved::Deleted => None,
        _ => return Ok(true),
    };
    evaluate(place, etag.as_slice(), conditions).map(|()| false)
}

/// Replaces the ETag that the object had while it was pending by the one that its origin gave it. Returns whether the
/// object has two ETags.
async fn translate(shard: &Shard, place: &Place, conditions: &mut ChangeConditions) -> bool {
    let mut has_two = false;
    for value in [&mut conditions.if_match, &mut conditions.if_none_match].into_iter().flatten() {
        if let Ok(copy) = get::head(shard, place).await
            && let Some(first) = copy.custom.get(reserved::FIRST_ETAG)
        {
            *value = value.replace(first, &copy.etag_text());
            has_two = true;
        }
    }
    has_two
}

/// Prepares conditions for a write-through. Only the cached copy knows an object's first ETag, and a 412 of the origin
/// would evict it. So for such an object, a condition that is already false fails here.
pub(super) async fn for_origin(
    shard: &Shard,
    place: &Place,
    conditions: &mut ChangeConditions,
) -> Result<(), Failure> {
    if translate(shard, place, conditions).await {
        evaluate(place, etag_at_origin(shard, place).await?.as_slice(), conditions)?;
    }
    Ok(())
}

/// Evaluates a mount's conditions. Returns the value of [`reserved::EXPECTED`], if the origin's object has met them.
pub(super) async fn defer(
    shard: &Shard,
    place: &Place,
    mut conditions: ChangeConditions,
) -> Result<Option<String>, Failure> {
    if !check_pending(shard, place, &conditions).await? {
        return Ok(None);
    }
    let etag = etag_at_origin(shard, place).await?;
    translate(shard, place, &mut conditions).await;
    evaluate(place, etag.as_slice(), &conditions)?;
    Ok(Some(etag.unwrap_or_else(|| ABSENT.into())))
}

/// The conditions with which an entry goes to the origin. `None` if it need not go: an earlier attempt has stored it, or
/// it would delete another writer's object.
pub(super) async fn of_entry(
    shard: &Shard,
    place: &Place,
    entry: &Whole<'_>,
    is_deletion: bool,
) -> Result<Option<ChangeConditions>, Failure> {
    let Some(expected) = entry.record().custom.get(reserved::EXPECTED) else {
        return Ok(Some(ChangeConditions::default()));
    };
    let etag = etag_at_origin(shard, place).await?;
    if etag.as_deref().unwrap_or(ABSENT) == expected {
        let if_none_match = etag.is_none().then(|| "*".to_owned());
        return Ok(Some(ChangeConditions {
            if_match: etag.map(|etag| format!("\"{etag}\"")),
            if_none_match,
        }));
    }
    if is_deletion
        || etag == Some(entry.record().etag_text())
        || etag.is_some() && has_same_bytes(shard, place, entry).await?
    {
        return Ok(None);
    }
    Err(Error::new(
        Class::Blocked,
        "another writer has changed this key at the origin since a mount saved it",
    )
    .into())
}

/// An origin that encrypts gives the same bytes another ETag.
async fn has_same_bytes(shard: &Shard, place: &Place, entry: &Whole<'_>) -> Result<bool, Failure> {
    let mut stream = cold::read_past_disks(shard, place, None).await?;
    let (mut at, mut is_same) = (0, stream.facts.size == entry.record().size);
    while is_same && let Some(mut theirs) = stream.chunks.next_chunk().await? {
        while is_same && !theirs.is_empty() {
            let ours =
                Source::Stored(entry).piece(place.volume().disk(), at, at + theirs.len() as u64).await?;
            (at, is_same) = (at + ours.len() as u64, theirs.split_to(ours.len()) == ours);
        }
    }
    Ok(is_same)
}

/// The ETag of the origin's object. `None` if there is none.
pub(super) async fn etag_at_origin(shard: &Shard, place: &Place) -> Result<Option<String>, Failure> {
    place.raise(Want::Latest);
    match cold::head_origin(shard, place).await {
        Err(failure) if failure.is_not_found() => Ok(None),
        there => Ok(Some(there?.etag_text())),
    }
}

/// Fails as the origin would for an object with this ETag, or without an object.
fn evaluate(place: &Place, etags: &[String], conditions: &ChangeConditions) -> Result<(), Failure> {
    let changed = |expected: &str| {
        Err(OriginError::Changed {
            place: format!("{}/{}", place.bucket, place.name),
            expected: expected.into(),
        }
        .into())
    };
    match (conditions.if_match.as_deref(), conditions.if_none_match.as_deref()) {
        (Some(_), _) if etags.is_empty() => Err(place.absent().into()),
        (Some(wanted), _) if !names_one(wanted, etags) => changed(wanted),
        (_, Some(unwanted)) if names_one(unwanted, etags) => changed(unwanted),
        _ => Ok(()),
    }
}

/// Whether the value of a condition names one of these ETags. A weak one never does.
fn names_one(value: &str, etags: &[String]) -> bool {
    value
        .split(',')
        .map(str::trim)
        .any(|named| etags.iter().any(|etag| named == "*" || named.trim_matches('"') == etag))
}
