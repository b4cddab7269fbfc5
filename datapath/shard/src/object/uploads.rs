//! Multipart uploads, for both APIs. The walker does the work that reads directories or assembles files.

pub(crate) mod moved;
mod open;
pub(crate) mod replicas;

use std::sync::Arc;

use weir_auth::Grant;
use weir_cluster::hrw;
use weir_disks::{RingDisk, RingFile};
use weir_replicas::uploads::{Piece, has_replicas, wants_replicas};
use weir_s3::flexible::{ChecksumType, FlexibleKind};
use weir_store::{
    Attrs, Change, Etag, Outcome, PartChoice, PartInfo, Prepared, Record, StoreError, Terms, UploadInfo,
    VersionRule, WriteOptions, is_replicated_upload,
};

use crate::fail::Failure;
pub use crate::object::local_uploads::parts;
pub(crate) use crate::object::local_uploads::{here, if_open};
use crate::object::place::Place;
use crate::object::{latest, put, room};
use crate::shard::Shard;
pub(crate) use open::{AtOrigin, passed_etag, speaks_s3};
pub use open::{Upload, id_at_s3, local_id, passed_part};
use weir_types::{Classified as _, reserved};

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
        is_replicated: wants_replicas(&place.view, place.named()),
    };
    let Outcome::Upload(id) = place.change(shard, change).await? else {
        return Err(StoreError::Bug("the committer did not answer an upload with its ID").into());
    };
    if let Err(failure) = replicas::replicate(shard, place, &id, Piece::Record).await {
        // No client learns the ID. A sync removes the replicas, so the response does not wait for them again.
        let _changing = shard.shared.walker.state().replicas.out_of_sync.change();
        drop(abort_here(shard, place, id).await);
        return Err(failure);
    }
    Ok(id)
}

/// Stores a part, with its replicas.
pub async fn put_part(
    shard: &Shard,
    place: &Place,
    id: &str,
    number: u32,
    prepared: Prepared<RingFile>,
    etag: Option<Etag>,
) -> Result<PartInfo, Failure> {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let change = Change::PutPart { bucket, name, upload: id.to_owned(), number, prepared, etag, moved: None };
    let Outcome::Part(part) = place.change(shard, change).await? else {
        return Err(StoreError::Bug("the committer did not answer a part with its ETag").into());
    };
    if let Err(failure) = replicas::replicate(shard, place, id, Piece::Part(number)).await {
        // The upload may have been aborted meanwhile.
        here(shard, place, id).await?;
        return Err(failure);
    }
    Ok(part)
}

/// Removes an upload, on whichever target it is.
pub async fn abort(shard: &Shard, place: &Place, upload: String) -> Result<(), Failure> {
    moved::own(shard, place, &upload).await?;
    let was_open = if_open(abort_here(shard, place, upload.clone()).await)?;
    // An earlier attempt may have removed only the owner's copy.
    replicas::remove(shard, place, &upload).await?;
    was_open.ok_or_else(|| StoreError::NoSuchUpload { id: upload }.into())
}

async fn abort_here(shard: &Shard, place: &Place, upload: String) -> Result<(), Failure> {
    let (bucket, name, durability) = (place.bucket.clone(), place.name.clone(), place.durability());
    place.change(shard, Change::AbortUpload { bucket, name, upload, durability }).await?;
    Ok(())
}

/// The object, if it is the result of this upload. A client that has missed the answer repeats its completion.
pub async fn completed(shard: &Shard, place: &Place, id: &str) -> Result<Option<Arc<Record>>, Failure> {
    let record = match Box::pin(latest::in_cluster(shard, place)).await {
        // A completion replaces a damaged object.
        Err(failure) if !failure.is_temporary() => None,
        found => found?.map(|(opened, _)| opened.object.record().clone()),
    };
    let record = record.filter(|record| upload_of(record) == Some(id));
    if record.is_some() && is_replicated_upload(id) {
        // A former owner may have failed before it removed the replicas.
        if_open(Box::pin(abort(shard, place, id.to_owned())).await)?;
    }
    Ok(record)
}

/// The ID of the upload that made an object.
pub fn upload_of(record: &Record) -> Option<&str> {
    record.upload.as_deref().or(record.custom.get(reserved::COMPLETED))
}

/// The metadata of an upload of this name. First takes the upload from other targets that may hold it. Every
/// request about an upload starts with this call, which takes the ID that the client has.
pub async fn info(shard: &Shard, place: &Place, shown: &str) -> Result<UploadInfo, Failure> {
    let absent = || StoreError::NoSuchUpload { id: shown.to_owned() }.into();
    let (id, suffix) = shown.split_at(local_id(shown).len());
    if place.stands_in() || id == weir_s3::uploads::NO_LOCAL_ID {
        return Err(absent());
    }
    moved::own(shard, place, id).await?;
    let found = match has_replicas(&place.view, place.named(), id) {
        true => Box::pin(replicas::current(shard, place, id)).await,
        false => here(shard, place, id).await,
    };
    let upload = place.or_failover(found).await?;
    let fits = suffix.is_empty() || upload.record.custom.get(reserved::UPLOAD_ID_SUFFIX) == Some(suffix);
    if fits { Ok(upload) } else { Err(absent()) }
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
    let joined = match join(shard, &place, id, choice.clone(), seams).await {
        // The file system cannot share the parts' blocks, so the object needs their space a second time.
        Err(Failure::Store(StoreError::NoSpace(_))) => {
            let bytes = parts(shard, &place, id).await?.iter().map(|part| part.record.size).sum();
            // The parts of a remote object can go straight to its origin, so they need no failover.
            match place.bucket.is_remote() {
                true => room::for_write(&place, bytes).await?,
                false => put::room_on_disk(&place, Some(bytes)).await?,
            }
            join(shard, &place, id, choice, seams).await
        }
        joined => joined,
    };
    if place.bucket.is_remote() { joined } else { place.or_failover(joined).await }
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

/// Commits the assembled object of a local bucket, and ends its upload.
pub async fn commit(
    shard: &Shard,
    place: &Place,
    prepared: Prepared<RingFile>,
    mut attrs: Attrs,
    terms: Terms,
    id: String,
) -> Result<Arc<Record>, Failure> {
    if is_replicated_upload(&id) {
        // The replicas of an object lack `Record::upload`. If the pair does not fit, only this owner recognizes a retry.
        let _ = attrs.custom.set(reserved::COMPLETED, id.clone());
    }
    let committed = put::commit(shard, place, prepared, attrs, terms, Some(id.clone())).await?;
    replicas::remove_completed(shard, place, &id).await;
    Ok(committed.record)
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
    custom.remove(reserved::UPLOAD_ID_SUFFIX);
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
