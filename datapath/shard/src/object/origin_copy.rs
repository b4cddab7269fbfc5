//! Has an origin make the copies of jobs, mounts and AIS clients (decision 116). The source's owner makes an [`offer`], and the
//! destination's owner sends the request. After a refusal, the caller copies the bytes.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{OptionFuture, join};
use weir_auth::Grant;
use weir_cache::Want;
use weir_cluster::ClusterView;
use weir_origin::{ChangeConditions, CopyCall, CopySource, ObjectHeaders, OriginFields};
use weir_store::{FlightHead, Record};
use weir_types::{Access, Bucket, ObjectName, reserved};

use crate::fail::Failure;
use crate::object::copy_attrs::{attrs_of_copy, former_etags, note_same_bytes};
use crate::object::place::{KeyLock, Place, There};
use crate::object::remote_write::{RemoteWrite, SMALL_BYTES_MAX, pin_of};
use crate::object::{cold, latest, moves, opened};
use crate::shard::Shard;

/// A file that the origin has copied.
pub struct Renamed {
    /// The version that was copied.
    pub source: Record,
    /// The copy.
    pub copy: Arc<Record>,
}

/// Under write-back the origin may lack either key's latest change, and the copy must succeed during an outage.
fn is_possible(view: &ClusterView, keys: [(&Bucket, &ObjectName); 2]) -> bool {
    let kind = keys[0].0.origin_kind().filter(|kind| kind.speaks_s3());
    let fits = |(bucket, name): (&Bucket, &ObjectName)| {
        bucket.origin_kind() == kind && view.write_back.of(bucket, name.as_str()).is_none()
    };
    kind.is_some() && keys.into_iter().all(fits)
}

/// Whether a cached object has metadata that a copy at its origin would lack.
pub fn has_own_metadata(cached: &Record) -> bool {
    [reserved::LOG, reserved::PATCHED].iter().any(|key| cached.custom.get(key).is_some())
}

/// At the source's owner: `None` if the cached bytes should be copied, because they are few or only the cache has their metadata.
/// Otherwise the ETags that the cached object has had, with commas between them.
pub async fn offer(shard: &Shard, from: &Place, to: &Bucket, key: &ObjectName) -> Option<String> {
    if !is_possible(&from.view, [(&from.bucket, &from.name), (to, key)]) || from.judges_tags() {
        return None;
    }
    let Ok(cached) = opened::head(shard, from).await else { return Some(String::new()) };
    let etag = cached.etag_text();
    (cached.size > SMALL_BYTES_MAX && !has_own_metadata(&cached))
        .then(|| Vec::from_iter([&*etag].into_iter().chain(former_etags(&cached))).join(","))
}

/// The source on another node, if the caller may read it whatever tags it has.
pub fn source_there(shard: &Shard, grant: &Grant, there: &There, name: &ObjectName) -> Option<Place> {
    let mut permit = grant.admit_to_object(Access::GET, &there.bucket, name.as_str()).ok()?;
    permit
        .take_proviso()
        .is_none()
        .then(|| shard.place_as_stand_in(there.view.clone(), &there.bucket, name, permit).ok())?
}

fn source_of(from: &Place, to: &Place) -> Option<CopySource> {
    let keys = [(&from.bucket, &from.name), (&to.bucket, &to.name)];
    let source =
        || CopySource { bucket: cold::remote_bucket(from), name: from.name.clone(), conditions: Vec::new() };
    // S3 refuses the copy of a key to itself.
    (is_possible(&to.view, keys) && keys[0] != keys[1] && cold::may_fetch(from) && !to.judges_tags())
        .then(source)
}

async fn send(
    shard: &Rc<Shard>,
    source: CopySource,
    to: &Place,
    if_absent: bool,
    head: Option<FlightHead>,
) -> Result<Option<Arc<Record>>, Failure> {
    moves::own(shard, to).await?;
    to.expect_no_rename(shard)?;
    let conditions = ChangeConditions { if_match: None, if_none_match: if_absent.then(|| "*".into()) };
    let write = RemoteWrite::begin(shard, to, ObjectHeaders::default(), conditions)?;
    Ok(Box::pin(write.copy_at_origin(CopyCall::of(source), head)).await?.map(|(record, _)| record))
}

/// Copies the origin's current object with one request. `None` if the origin has not changed.
pub async fn copy(shard: &Rc<Shard>, from: &Place, to: &Place) -> Result<Option<Arc<Record>>, Failure> {
    let Some(source) = source_of(from, to) else { return Ok(None) };
    send(shard, source, to, false, None).await
}

/// The same for a file of a mount, whose open readers must recognise the copy. `etags` is an [`offer`]. A job may repeat its
/// steps, so for any other caller than a mount an existing copy stays.
pub async fn rename(
    shard: &Rc<Shard>,
    (from, etags): (&Place, &str),
    to: &Place,
    if_absent: bool,
) -> Result<Option<Renamed>, Failure> {
    let Some(mut at_origin) = source_of(from, to) else { return Ok(None) };
    let existing = (!to.is_of_mount()).then(async || {
        let place = to.clone();
        place.raise(Want::Latest);
        latest::record(shard, &place).await.ok()
    });
    let head = cold::origins(shard, to)?.head(&at_origin.bucket, &at_origin.name);
    let (Ok(facts), existing) = join(head, OptionFuture::from(existing)).await else { return Ok(None) };
    let Some(etag) = cold::strong(facts.etag.as_deref()).filter(|_| facts.size > 0) else { return Ok(None) };
    let mut source = cold::record_of(from, &cold::head_of(from, &facts));
    let is_copy = |other: &Arc<Record>| {
        other.size == facts.size
            && (other.etag_text() == etag || former_etags(other).any(|former| former == etag))
    };
    if let Some(copy) = existing.flatten().filter(is_copy) {
        return Ok(Some(Renamed { source, copy }));
    }
    if etags.split(',').next() == Some(etag) {
        let _ = source.custom.set(reserved::FORMER_ETAGS, etags);
    }
    let mut attrs = attrs_of_copy(&source, to);
    note_same_bytes(&source, &mut attrs.custom);
    attrs.custom.remove(reserved::CHECKSUM);
    OriginFields::default().with_tags(facts.tags as usize).store_in(&mut attrs.custom);
    at_origin.conditions.push(pin_of(etag));
    // Many origins ignore the condition of a copy, so the node checks it, and mounts take turns.
    let _lock = OptionFuture::from(if_absent.then(|| to.lock(shard, KeyLock::Conditions))).await;
    match send(shard, at_origin, to, if_absent, Some(FlightHead { size: Some(facts.size), attrs })).await {
        // The write of the bytes gets the same refusal, which its caller knows.
        Err(failure) if failure.is_unmet() => Ok(None),
        copy => Ok(copy?.map(|copy| Renamed { source, copy })),
    }
}
