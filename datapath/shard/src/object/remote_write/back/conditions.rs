//! Judges the conditions of a change that the origin gets later, and without them.

use std::sync::Arc;

use weir_cache::Want;
use weir_cache::back::Entry;
use weir_origin::{ChangeConditions, OriginError};
use weir_types::reserved;

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{cold, get};
use crate::shard::Shard;

/// Fails as the origin would, if it had the name's pending change.
pub(super) async fn judge(
    shard: &Shard,
    place: &Place,
    newest: Option<Arc<Entry>>,
    conditions: &ChangeConditions,
) -> Result<(), Failure> {
    if *conditions == ChangeConditions::default() {
        return Ok(());
    }
    let etags = match newest {
        Some(entry) => Vec::from_iter(entry.object.iter().map(|object| object.etag.clone())),
        None => at_origin(shard, place).await?,
    };
    let changed = |expected: &str| {
        Err(OriginError::Changed {
            place: format!("{}/{}", place.bucket, place.name),
            expected: expected.into(),
        }
        .into())
    };
    match (conditions.if_match.as_deref(), conditions.if_none_match.as_deref()) {
        (Some(_), _) if etags.is_empty() => Err(place.absent().into()),
        (Some(wanted), _) if !names_one(wanted, &etags) => changed(wanted),
        (_, Some(unwanted)) if names_one(unwanted, &etags) => changed(unwanted),
        _ => Ok(()),
    }
}

/// The ETags of the origin's object: its own, and the one that it had while it was pending. Empty if there is no object.
async fn at_origin(shard: &Shard, place: &Place) -> Result<Vec<String>, Failure> {
    place.raise(Want::Latest);
    let there = match cold::head_origin(shard, place).await {
        Err(failure) if failure.is_not_found() => return Ok(Vec::new()),
        there => there?,
    };
    let copy = get::head(shard, place).await.ok().filter(|copy| cold::is_same(copy, &there));
    let first = copy.and_then(|copy| copy.custom.get(reserved::FIRST_ETAG).map(str::to_owned));
    Ok([there.etag_text()].into_iter().chain(first).collect())
}

/// Whether the value of a condition names one of these ETags. A weak one never does.
fn names_one(value: &str, etags: &[String]) -> bool {
    value
        .split(',')
        .map(str::trim)
        .any(|named| etags.iter().any(|etag| named == "*" || named.trim_matches('"') == etag))
}
