//! Transport for the replicas of open uploads. [`weir_replicas::uploads`] decides what to send.

use weir_disks::ThisTarget;
use weir_replicas::uploads::{self as protocol, Piece};
use weir_replicas::{Arrival, Verdict};
use weir_store::{Change, CommitId, StoreError, is_replicated_upload};

use super::put_stored;
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::uploads;
use crate::peers::{Replica, Sending, UploadPiece};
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

/// This target's work for one upload in a sync. The owner updates the replicas, and a target outside the replica set
/// removes its copy.
pub(crate) async fn sync(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    if !place.is_own() {
        let Place { view, bucket, name, .. } = place;
        let targets = view.witnessed(bucket, name.as_str(), place.digest()).zip(view.me.target.as_ref());
        let is_surplus = targets.is_some_and(|(targets, me)| !targets.is_wanted_at(me.as_str()));
        let plan = view.bmd.replicas().filter(|_| is_surplus).ok_or(StoreError::NotOwner)?.plan;
        let state = &shard.shared.walker.state().replicas;
        let arrival = Arrival::new(state, Piece::Record.digest(id), plan, CommitId::default());
        return drop_here(shard, place, id, &arrival).await;
    }
    replicate(shard, place, id, Piece::Record).await?;
    for part in uploads::if_open(uploads::parts(shard, place, id).await)?.unwrap_or_default() {
        replicate(shard, place, id, Piece::PartIfMissing(part.number)).await?;
    }
    Ok(())
}

/// Removes this target's replica, unless the replica plan has changed.
async fn drop_here(shard: &Shard, place: &Place, id: &str, arrival: &Arrival) -> Result<(), Failure> {
    let place = place.again(shard, Some(id)).await?;
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let change = Change::DropUpload { bucket, name, upload: id.to_owned(), map_version: None };
    uploads::if_open(place.change_for_owner(shard, change, arrival).await.map_err(Failure::from)).map(drop)
}

/// Sends this owner's current state of a piece.
pub(super) async fn send(to: Replica<'_>, place: &Place, id: &str, piece: Piece) -> Result<Verdict, Failure> {
    let about = |part| Replica { upload: Some(UploadPiece { id, part }), ..to };
    let (Piece::Part(number) | Piece::PartIfMissing(number)) = piece else {
        return match uploads::if_open(uploads::here(to.shard, place, id).await)? {
            Some(upload) => {
                about(None).put(Sending { record: &upload.record, parts: &[], crc32c: None }, &[]).await
            }
            None => about(None).remove().await,
        };
    };
    let (to, place) = (about(Some(number)), place.again(to.shard, Some(id)).await?);
    let part = place.volume().part_object(&place.bucket, &place.name, id, number).await?;
    let part = part.ok_or_else(|| StoreError::NoSuchUpload { id: id.to_owned() })?;
    if piece == Piece::PartIfMissing(number) && to.has_part(part.record().commit).await? {
        return Ok(Verdict::Done);
    }
    put_stored(&to, &part, part.record(), Some(part.crc32c().await?)).await
}
