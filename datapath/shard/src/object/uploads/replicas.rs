//! Keeps the replicas of open uploads in sync. [`weir_replicas::uploads`] decides what to send.

use weir_cluster::hrw;
use weir_disks::ThisTarget;
use weir_replicas::Arrival;
use weir_replicas::uploads::{self as protocol, Piece};
use weir_store::{Change, CommitId, DiskErrorKind, Record, StoreError, UploadInfo, is_replicated_upload};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::uploads;
use crate::shard::Shard;

/// Gives a piece to the other targets, if the upload is replicated. Call this after the change, and before its answer.
pub(crate) async fn replicate(shard: &Shard, place: &Place, id: &str, piece: Piece) -> Result<(), Failure> {
    if !is_replicated_upload(id) {
        return Ok(());
    }
    let target = ThisTarget { volumes: &shard.volumes, state: shard.shared.walker.state() };
    Ok(Box::pin(protocol::replicate(&target, place.named(), place.volume(), id, piece)).await?)
}

/// Removes the replicas of an upload that has ended here. After a failure, a sync removes them.
pub(crate) async fn remove(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    let changing = shard.shared.walker.state().replicas.out_of_sync.change();
    replicate(shard, place, id, Piece::Record).await?;
    changing.whole();
    Ok(())
}

/// Like [`remove`], after a completion. The object is stored, so the request succeeds in any case.
pub(crate) async fn remove_completed(shard: &Shard, place: &Place, id: &str) {
    if let Err(failure) = remove(shard, place, id).await {
        tracing::debug!(name = %place.name, "replicas of a completed upload remain until a sync: {failure}");
    }
}

/// Ends the upload that made a pending object, if a former owner has left it open. Once the object is at its origin, a sync
/// can no longer tell that the upload was completed.
pub(crate) async fn end_left_open(shard: &Shard, place: &Place, object: &Record) {
    let Some(id) = uploads::upload_of(object).filter(|id| is_replicated_upload(id)) else { return };
    if uploads::here(shard, place, id).await.is_ok()
        && let Err(failure) = uploads::abort(shard, place, id.to_owned()).await
    {
        tracing::debug!(name = %place.name, "the parts of a completed upload remain: {failure}");
    }
}

/// A replicated upload at its owner. Repairs a damaged record, and aborts an upload that may have outdated parts.
pub(crate) async fn current(shard: &Shard, place: &Place, id: &str) -> Result<UploadInfo, Failure> {
    let Place { view, bucket, name, .. } = place;
    let mut found = uploads::here(shard, place, id).await;
    if found.as_ref().is_err_and(is_damage) && Box::pin(super::moved::repair(shard, place, id)).await? {
        found = uploads::here(shard, place, id).await;
    }
    let upload = found?;
    // Under one map, no other target can have taken a part.
    let is_new = || place.volume().upload_map_version(&upload) >= Some(view.smap.version);
    if view.witnessed(bucket, name.as_str(), place.digest()).is_some_and(|key| key.is_unsure()) && !is_new() {
        tracing::error!(%bucket, %name, "aborting upload {id}: all its in-sync replicas are lost");
        Box::pin(uploads::abort(shard, place, id.to_owned())).await?;
        return Err(StoreError::NoSuchUpload { id: id.to_owned() }.into());
    }
    Ok(upload)
}

/// This target's work for one upload in a sync. The owner updates the replicas, and a target outside the replica set
/// removes its copy.
pub(crate) async fn sync(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    if !place.is_own() {
        return drop_if_surplus(shard, place, id).await;
    }
    // Each target that has the upload asks for its sync. The first request does the work for all.
    let state = &shard.shared.walker.state().replicas;
    let _lock = state.locks.lock(hrw::digest(id.as_bytes())).await;
    let plan = shard.view().bmd.replicas().ok_or(StoreError::NotOwner)?.plan;
    match update_replicas(shard, place, id, plan).await {
        Err(damage) if is_damage(&damage) => {
            tracing::error!(bucket = %place.bucket, name = %place.name, "aborting the damaged upload {id}: {damage}");
            uploads::if_open(uploads::abort(shard, place, id.to_owned()).await).map(drop)
        }
        done => done,
    }
}

async fn update_replicas(shard: &Shard, place: &Place, id: &str, plan: u64) -> Result<(), Failure> {
    let synced = &shard.shared.walker.state().replicas.synced_uploads;
    if uploads::if_open(current(shard, place, id).await)?.is_none() {
        tracing::info!(bucket = %place.bucket, name = %place.name, "upload {id} is not open at its owner: removing its replicas");
        return replicate(shard, place, id, Piece::Record).await;
    }
    // The sync goes on if the key cannot be read, because that may last until an operator acts.
    if synced.contains(plan, id) || matches!(uploads::completed(shard, place, id).await, Ok(Some(_))) {
        return Ok(());
    }
    replicate(shard, place, id, Piece::Reset).await?;
    let mut sent = send_missing(shard, place, id).await;
    if sent.as_ref().is_err_and(is_damage) {
        // A part also lacks its sidecar if a client has just replaced it.
        sent = send_missing(shard, place, id).await;
    }
    sent.map(|()| synced.insert(plan, id))
}

/// Whether a file of an upload on this target is damaged, or lacks its sidecar.
fn is_damage(failure: &Failure) -> bool {
    match failure {
        Failure::Store(StoreError::Disk(error)) => error.kind == DiskErrorKind::NotFound,
        Failure::Store(error) => error.is_damage(),
        _ => false,
    }
}

async fn send_missing(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    replicate(shard, place, id, Piece::Record).await?;
    for part in uploads::if_open(uploads::parts(shard, place, id).await)?.unwrap_or_default() {
        replicate(shard, place, id, Piece::PartIfMissing(part.number)).await?;
    }
    Ok(())
}

/// Removes this target's copy if the target is outside the replica set, unless the replica plan has changed.
async fn drop_if_surplus(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    let Place { view, bucket, name, .. } = place;
    let targets = view.witnessed(bucket, name.as_str(), place.digest()).zip(view.me.target.as_ref());
    let is_surplus = targets.is_some_and(|(targets, me)| !targets.is_wanted_at(me.as_str()));
    let Some(replicas) = view.bmd.replicas().filter(|_| is_surplus) else { return Ok(()) };
    let state = &shard.shared.walker.state().replicas;
    let arrival = &Arrival::new(state, Piece::Record.digest(id), replicas.plan, CommitId::default());
    let place = place.again(shard, Some(id)).await?;
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let change = Change::DropUpload { bucket, name, upload: id.to_owned(), map_version: None };
    uploads::if_open(place.change_for_owner(shard, change, arrival).await.map_err(Failure::from)).map(drop)
}
