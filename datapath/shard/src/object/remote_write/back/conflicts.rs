//! Keeps a pending change from replacing an object that its writer has not seen.

use weir_origin::ChangeConditions;
use weir_types::checksum::Hasher;
use weir_types::{Class, Error};
use weir_work::EntryCall;

use super::conditions::{both_etags, etag_at_origin};
use super::expected::Expected;
use crate::fail::Failure;
use crate::object::get::Whole;
use crate::object::lookup;
use crate::object::place::Place;
use crate::object::remote_write::send::Source;
use crate::shard::Shard;

/// The conditions with which an entry goes to the origin. `None` if it need not go: an earlier attempt has stored it, or
/// another writer has replaced the object that it deletes.
pub(super) async fn conditions_of(
    shard: &Shard,
    place: &Place,
    (call, entry): (&EntryCall, &Whole<'_>),
    expected: Option<Expected>,
) -> Result<Option<ChangeConditions>, Failure> {
    let (expected, why) = match expected {
        Some(expected) => {
            (expected, "another writer has changed this key at the origin since a mount saved it")
        }
        None if call.must_not_overwrite => {
            (Expected::Absent, "it may be newer than the pending write, which is from before a loss")
        }
        None => return Ok(Some(ChangeConditions::default())),
    };
    let etag = etag_at_origin(shard, place).await?;
    if is_met(shard, place, &expected, etag.as_deref()).await? {
        let if_none_match = etag.is_none().then(|| "*".to_owned());
        return Ok(Some(ChangeConditions {
            if_match: etag.map(|etag| format!("\"{etag}\"")),
            if_none_match,
        }));
    }
    if call.is_deletion
        || etag == Some(entry.record().etag_text())
        || etag.is_some() && has_same_bytes(shard, place, entry).await?
    {
        return Ok(None);
    }
    Err(Error::new(Class::Blocked, why).into())
}

async fn is_met(
    shard: &Shard,
    place: &Place,
    expected: &Expected,
    etag: Option<&str>,
) -> Result<bool, Failure> {
    let (Expected::Pending(first, size, checksum), Some(etag)) = (expected, etag) else {
        return Ok(expected.etag() == etag);
    };
    if first == etag || both_etags(shard, place).await.is_some_and(|both| both.0 == *first && both.1 == etag)
    {
        return Ok(true);
    }
    let (mut stream, mut hasher) =
        (lookup::read_past_disks(shard, place, None).await?, Hasher::new(checksum.kind));
    if stream.facts.size != *size {
        return Ok(false);
    }
    while let Some(chunk) = stream.chunks.next_chunk().await? {
        hasher.update(&chunk);
    }
    Ok(hasher.finish() == *checksum)
}

/// An origin that encrypts gives the same bytes another ETag.
async fn has_same_bytes(shard: &Shard, place: &Place, entry: &Whole<'_>) -> Result<bool, Failure> {
    let mut stream = lookup::read_past_disks(shard, place, None).await?;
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
