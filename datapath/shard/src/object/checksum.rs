//! The S3 checksum of a copy that was read by ranges. S3 services leave the checksum out of the response to a range, even
//! if that covers the whole object. The first client that wants it costs one HEAD, so that cold reads cost none.

use std::time::Duration;

use weir_cache::version::is_same;
use weir_origin::OriginObject;
use weir_s3::flexible::StoredChecksum;
use weir_store::{CustomChange, Record};
use weir_types::{CustomMeta, reserved};

use crate::object::place::Place;
use crate::object::{cold, opened, remote_key};
use crate::shard::Shard;

/// How long a read waits for the checksum. Its bytes may be served while the origin is down.
const WAIT: Duration = Duration::from_secs(2);

/// Whether the origin may have a checksum that this record lacks. A revalidation has added the checksum already.
pub fn is_unknown(place: &Place, record: &Record) -> bool {
    record.custom.get(cold::CHECKSUM_UNKNOWN) == Some("1")
        && record.custom.get(reserved::CHECKSUM).is_none()
        && place.bucket.has_s3_origin()
        && !place.has_asked()
}

/// Asks the origin for the checksum of this version, and stores the result with the copy.
pub async fn fetch(shard: &Shard, place: &Place, record: &Record) -> Option<StoredChecksum> {
    opened::last_of(place).inspect(|opened| opened.drop_unpermitted());
    let head = cold::origins(shard, place).ok()?.head(&cold::remote_bucket(place), &place.name);
    let facts = shard.handle.timeout(WAIT, head).await.ok()?.ok()?;
    keep(shard, place, record, &facts).await
}

/// Stores the checksum of the origin's response to a HEAD with the copy, if both are of this version.
pub(crate) async fn keep(
    shard: &Shard,
    place: &Place,
    record: &Record,
    facts: &OriginObject,
) -> Option<StoredChecksum> {
    let is_current = is_same(record, &*cold::said(place, Ok(facts)).ok()?);
    let text = cold::checksum_text(facts).filter(|_| is_current);
    let mut changes = CustomMeta::default();
    for (key, value) in [(cold::CHECKSUM_UNKNOWN, "0")]
        .into_iter()
        .chain(text.as_deref().map(|text| (reserved::CHECKSUM, text)))
    {
        changes.set(key, value).ok()?;
    }
    if place.keeps_copies()
        && let Ok(copy) = opened::head(shard, place).await
        && is_same(&copy, record)
        && let Err(error) = remote_key::amend(shard, place, &copy, CustomChange::Merge(changes)).await
    {
        tracing::debug!(name = %place.name, "the cached object stays without its checksum: {error}");
    }
    StoredChecksum::from_text(&text?)
}
