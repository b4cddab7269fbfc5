//! Moves unreplicated uploads to the new owner of their name, as objects are moved. An upload keeps its ID.
//!
//! | step | the owner | dying here leaves |
//! |---|---|---|
//! | 1 | asks for the upload's metadata and the numbers of its parts | the upload where it was |
//! | 2 | creates it here under the same ID, durable | the upload where it was, and some of it here |
//! | 3 | fetches every part that is not here, durable | the same |
//! | 4 | removes it there | the upload here |
//!
//! Every request about an upload waits for these steps, so **an upload changes only while no other target has
//! it**. Until step 4, the parts that are here are the same as there.

use weir_cluster::hrw;
use weir_disks::relocate;
use weir_replicas::uploads::has_replicas;
use weir_store::{Change, Record, StoreError, UploadInfo};

use crate::fail::Failure;
use crate::object::moves::own_grant;
use crate::object::place::Place;
use crate::object::{uploads, work_file};
use crate::peers::{LinkError, Taking, UploadPiece};
use crate::shard::Shard;

/// Takes the upload from all targets that may hold it. If none has it while a target restarts or has just failed, this waits for that
/// target and then fails with 503: the client's next attempt finds the upload, whereas 404 would end it.
pub(crate) async fn own(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    if has_replicas(&place.view, place.named(), id) {
        return Ok(());
    }
    take_from_holders(shard, place, id).await?;
    let Some(holder) = place.absent_holder(shard, &place.view) else { return Ok(()) };
    let here = Box::pin(uploads::here(shard, place, id)).await;
    if !matches!(here, Err(Failure::Store(StoreError::NoSuchUpload { .. }))) {
        return Ok(());
    }
    place.wait_for_holder(shard).await;
    let error = LinkError::Away("it may have the upload, and is offline or has a stalled disk".into());
    Err(Failure::Peer { node: format!("t[{holder}]"), error })
}

/// Other requests for the same upload wait meanwhile.
async fn take_from_holders(shard: &Shard, place: &Place, id: &str) -> Result<(), Failure> {
    let holders = place.holders_of_uploads();
    if holders.is_empty() {
        return Ok(());
    }
    let _lock = shard.shared.walker.state().replicas.locks.lock(hrw::digest(id.as_bytes())).await;
    let grant = own_grant(&place.bucket);
    for there in &holders {
        let from = Taking { shard, grant: &grant, there, name: &place.name };
        // Boxed: this path is rare, and each connection would hold the state of its future.
        Box::pin(take(shard, place, &from, id)).await?;
    }
    Ok(())
}

async fn take(shard: &Shard, place: &Place, from: &Taking<'_>, id: &str) -> Result<(), Failure> {
    let Some((fetched, numbers)) = from.take_upload(UploadPiece { id, part: None }).await? else {
        return Ok(());
    };
    let record = fetched.record().clone();
    fetched.close();
    if uploads::if_open(uploads::here(shard, place, id).await)?.is_none() {
        adopt(shard, place, id, record).await?;
    }
    let have = uploads::parts(shard, place, id).await?;
    for number in numbers.into_iter().filter_map(|number| u32::try_from(number).ok()) {
        if have.iter().all(|part| part.number != number) {
            fetch_part(shard, place, from, id, number).await?;
        }
    }
    from.release_upload(id).await
}

/// Replaces the damaged record of a replicated upload with that of an in-sync replica. Returns whether any has it.
pub(crate) async fn repair(shard: &Shard, place: &Place, id: &str) -> Result<bool, Failure> {
    let (Place { view, bucket, name, .. }, grant) = (place, own_grant(&place.bucket));
    let witnesses = view.witnessed(bucket, name.as_str(), place.digest()).map(|key| key.witnesses());
    for there in witnesses.into_iter().flatten().map(|id| place.at(id)).filter(|there| !there.is_this_node())
    {
        let from = Taking { shard, grant: &grant, there: &there, name };
        let Some((fetched, _)) = from.take_upload(UploadPiece { id, part: None }).await? else { continue };
        let record = fetched.record().clone();
        fetched.close();
        return adopt(shard, place, id, record).await.map(|()| true);
    }
    Ok(false)
}

async fn adopt(shard: &Shard, place: &Place, id: &str, record: Record) -> Result<(), Failure> {
    let (bucket, name, upload) = (place.bucket.clone(), place.name.clone(), id.to_owned());
    let attrs = relocate::attrs_of(&UploadInfo { id: upload.clone(), name: name.clone(), record });
    place.take_in(shard, Change::AdoptUpload { bucket, name, upload, attrs }).await?;
    Ok(())
}

async fn fetch_part(
    shard: &Shard,
    place: &Place,
    from: &Taking<'_>,
    id: &str,
    number: u32,
) -> Result<(), Failure> {
    let part = from.take_upload(UploadPiece { id, part: Some(number) }).await?;
    let (fetched, _) = part.ok_or(Failure::NotHeld)?;
    let etag = fetched.record().etag.clone();
    let prepared = work_file::receive_moved(fetched, place, Vec::new()).await?;
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let change = Change::PutPart { bucket, name, upload: id.to_owned(), number, prepared, etag, moved: None };
    place.take_in(shard, change).await?;
    Ok(())
}
