//! Multipart uploads, for both APIs. The walker does the work that reads directories or assembles files.

use weir_auth::Grant;
use weir_cluster::hrw;
use weir_disks::{RingDisk, RingFile};
use weir_s3::flexible::{ChecksumType, FlexibleKind};
use weir_store::{
    Attrs, Change, Etag, Outcome, PartChoice, PartInfo, Prepared, Record, StoreError, UploadInfo,
    VersionRule, WriteOptions,
};

use crate::fail::Failure;
use crate::object::moves;
use crate::object::place::Place;
use crate::object::room;
use crate::shard::Shard;
use weir_types::reserved;

/// Whether an object remembers the sizes of the parts from which it was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seams {
    /// The object remembers them.
    Kept,
    /// The object has no parts, like one from a PUT.
    Forgotten,
}

/// Marks the metadata of a new upload with its user. The users of a disk share its limit of open uploads.
pub fn of_user(mut attrs: Attrs, grant: &Grant) -> Result<Attrs, Failure> {
    let digest = hrw::digest(grant.principal().name().as_bytes());
    attrs.custom.set(reserved::UPLOADER, format!("{digest:x}")).map_err(StoreError::from)?;
    Ok(attrs)
}

/// Creates an upload and returns its ID.
pub async fn create(shard: &Shard, place: &Place, attrs: Attrs) -> Result<String, Failure> {
    let change = Change::CreateUpload {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        attrs,
        durability: place.durability(),
    };
    match place.change(shard, change).await? {
        Outcome::Upload(id) => Ok(id),
        _ => Err(StoreError::Bug("the committer did not answer an upload with its ID").into()),
    }
}

/// Removes an upload, on whichever target it is.
pub async fn abort(shard: &Shard, place: &Place, upload: String) -> Result<(), Failure> {
    moves::own_upload(shard, place, &upload).await?;
    let change = Change::AbortUpload {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        upload,
        durability: place.durability(),
    };
    place.change(shard, change).await?;
    Ok(())
}

/// The metadata of an upload of this name. First takes the upload from other targets that may hold it. Every
/// request about an upload starts with this call.
pub async fn info(shard: &Shard, place: &Place, id: &str) -> Result<UploadInfo, Failure> {
    moves::own_upload(shard, place, id).await?;
    here(shard, place, id).await
}

/// The metadata of an upload that is on this target.
pub(crate) async fn here(shard: &Shard, place: &Place, id: &str) -> Result<UploadInfo, Failure> {
    let place = place.again(shard, Some(id)).await?;
    Ok(place.volume().upload(&place.bucket, &place.name, id).await?)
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

/// Joins the chosen parts in one file.
pub async fn assemble(
    shard: &Shard,
    place: &Place,
    id: &str,
    choice: Vec<PartChoice>,
    seams: Seams,
) -> Result<Prepared<RingFile>, Failure> {
    let place = place.again(shard, Some(id)).await?;
    match join(shard, &place, id, choice.clone(), seams).await {
        // The file system cannot share the parts' blocks, so the object needs their space a second time.
        Err(Failure::Store(StoreError::NoSpace(_))) => {
            let bytes = parts(shard, &place, id).await?.iter().map(|part| part.record.size).sum();
            room::for_write(&place, bytes).await?;
            join(shard, &place, id, choice, seams).await
        }
        joined => joined,
    }
}

async fn join(
    shard: &Shard,
    place: &Place,
    id: &str,
    choice: Vec<PartChoice>,
    seams: Seams,
) -> Result<Prepared<RingFile>, Failure> {
    let (bucket, name, id) = (place.bucket.clone(), place.name.clone(), id.to_owned());
    let (durability, kind) = (place.durability(), place.info().props.checksum_kind());
    // The file of a remote upload may be read again for its origin, at any offset. Direct I/O forbids that.
    let cached = place.bucket.is_remote();
    let work = move |volume: weir_store::Volume<RingDisk>| async move {
        let options = WriteOptions { durability, cached, kinds: &[kind], ..WriteOptions::default() };
        match seams {
            Seams::Kept => volume.assemble(&bucket, &name, &id, &choice, &options).await,
            Seams::Forgotten => volume.assemble_seamless(&bucket, &name, &id, &choice, &options).await,
        }
    };
    Ok(shard.shared.walker.assemble(place.disk(), work).await??)
}

/// The completed object's metadata: the attributes from the creation of the upload, and the object's
/// checksum.
pub fn completed_attrs(
    upload: &Record,
    checksum: Option<String>,
    etag: Option<Etag>,
) -> Result<Attrs, Failure> {
    let mut custom = upload.custom.clone();
    custom.remove(reserved::UPLOAD_CHECKSUM);
    custom.remove(reserved::APPEND);
    custom.remove(reserved::APPEND_BASE);
    custom.remove(reserved::UPLOADER);
    if let Some(text) = checksum {
        custom.set(reserved::CHECKSUM, text).map_err(StoreError::from)?;
    }
    Ok(Attrs {
        custom,
        content: upload.content.clone(),
        etag,
        version: VersionRule::Next,
        ..Attrs::default()
    })
}

/// The kind and type of checksum that the client chose when it created an upload with this metadata.
pub fn checksum_of(custom: &weir_types::CustomMeta) -> Option<(FlexibleKind, ChecksumType)> {
    let (kind, form) = reserved::value(custom, reserved::UPLOAD_CHECKSUM)?.split_once(':')?;
    Some((FlexibleKind::parse(kind)?, ChecksumType::parse(form)?))
}
