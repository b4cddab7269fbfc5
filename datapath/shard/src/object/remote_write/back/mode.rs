//! Describes a request to [`Queue::choose_mode`].

use weir_cache::back::{Headers, Queue, Risk, WriteMode};
use weir_origin::{ChangeConditions, ContentHeaders, ObjectHeaders};
use weir_types::tag_pairs;

use super::conditions;
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::write_time::metadata;
use crate::shard::Shard;

/// Whether the origin may refuse a change. A deletion has no headers, and is empty.
pub(crate) fn risk(
    place: &Place,
    headers: &ObjectHeaders,
    conditions: &ChangeConditions,
    is_empty: bool,
) -> Risk {
    // No `..` here: a new header must get a decision.
    let ObjectHeaders { content, user: _, tags, storage_class, encryption, acl, lock } = headers;
    let ContentHeaders { content_type: _, cache_control: _, disposition: _, encoding, language: _, expires } =
        content;
    if place.version().is_some()
        || !place.passed.is_empty()
        || *conditions != ChangeConditions::default() && !place.is_of_mount()
    {
        return Risk::NeedsOrigin;
    }
    // The date may pass while the change is pending.
    if lock.iter().any(|(name, _)| name.ends_with("retain-until-date")) {
        return Risk::Unpredictable;
    }
    let (mut all, tags) = (Headers::default(), Vec::from_iter(tag_pairs(tags)));
    for (name, value) in
        [("storage-class", storage_class), ("content-encoding", encoding), ("expires", expires)]
    {
        all.features.extend(value.as_deref().map(|value| (name, value)));
    }
    all.features.extend(
        encryption
            .iter()
            .chain(lock)
            .map(|(name, value)| (*name, value.as_str()))
            .chain(acl.map(|acl| ("acl", acl))),
    );
    for (key, value) in &tags {
        let is_plain = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" +-=._:/".contains(&byte));
        all.features
            .extend([("tag", &**key)].into_iter().chain((!is_plain).then_some(("tag-value", &**value))));
    }
    all.metadata.extend(metadata(headers));
    Risk::of(place.name.as_str(), is_empty, all)
}

/// Chooses the mode of a change, and waits for the turn of a write-through. Hold the result until the origin has answered.
/// `None` if the key has no write-back.
pub(crate) async fn choose_mode<'q>(
    shard: &Shard,
    place: &Place,
    queue: Option<&'q Queue>,
    risk: Risk,
    conditions: &mut ChangeConditions,
) -> Result<Option<WriteMode<'q>>, Failure> {
    let Some(queue) = queue else { return Ok(None) };
    Box::pin(async {
        conditions::check_pending(shard, place, conditions).await?;
        let mode = queue.choose_mode(&RemoteKey::new(shard, place), place.cached_name(shard), risk).await?;
        if let WriteMode::Through(_) = mode {
            conditions::for_origin(shard, place, conditions).await?;
        }
        Ok(Some(mode))
    })
    .await
}
