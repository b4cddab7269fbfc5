//! Reads the multipart uploads that are on this target.

use weir_store::{PartInfo, StoreError, UploadInfo, is_replicated_upload};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// Turns `NoSuchUpload` into `None`.
pub(crate) fn if_open<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(Failure::Store(StoreError::NoSuchUpload { .. })) => Ok(None),
        other => other.map(Some),
    }
}

/// The metadata of an upload that is on this target.
pub(crate) async fn here(shard: &Shard, place: &Place, id: &str) -> Result<UploadInfo, Failure> {
    let place = place.again(shard, Some(id)).await?;
    let found = place.volume().upload(&place.bucket, &place.name, id).await;
    if let Err(damage @ StoreError::Record { .. }) = &found {
        tracing::error!(bucket = %place.bucket, name = %place.name, "upload {id} is damaged: {damage}");
    }
    if found.is_err() && is_replicated_upload(id) {
        // The upload may have been on a disk that has just failed.
        shard.shared.walker.state().replicas.refuse_after_loss()?;
    }
    Ok(found?)
}

/// The parts of an upload, by number.
pub async fn parts(shard: &Shard, place: &Place, id: &str) -> Result<Vec<PartInfo>, Failure> {
    let place = place.again(shard, Some(id)).await?;
    let (bucket, name, id) = (place.bucket.clone(), place.name.clone(), id.to_owned());
    let walker = &shard.shared.walker;
    let parts =
        walker.call(place.disk(), move |volume| async move { volume.parts(&bucket, &name, &id).await });
    Ok(parts.await??)
}
