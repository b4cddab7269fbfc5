//! Multipart uploads of clients to remote buckets. Each upload exists twice: at the origin, and on this target, where
//! its parts become the cached copy. The record of the local upload has the ID of the origin's upload.
//!
//! An upload that writes back exists only in the cluster.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use weir_cache::back::Risk;
use weir_conn::Conn;
use weir_disks::{RingDisk, RingFile};
use weir_origin::{ChangeConditions, ObjectHeaders, OriginError, UploadChecksum, Written};
use weir_s3::flexible::ChecksumType;
use weir_store::{Attrs, Etag, PartChoice, Prepared, Record, StoreError, UploadInfo, Writer};
use weir_types::{Checksum, ChecksumKind, Class, Classified, CustomMeta, OriginKind, reserved};

use super::send::{self, Outgoing, PartOf, Target};
use super::{RemoteWrite, Through, back, receive, streamed};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::uploads::{self, Seams};
use crate::object::{cold, pending, replicas};
use crate::shard::Shard;

/// Key of the reserved metadata that marks an upload whose origin keeps the flexible checksum too.
pub(super) const ORIGIN_CHECKSUM: &str = "weir.origin-checksum";

/// The ID of the upload at the origin. `None` if the bucket has no origin.
pub fn origin_upload(upload: &UploadInfo) -> Option<String> {
    reserved::value(&upload.record.custom, reserved::ORIGIN_UPLOAD).map(str::to_owned)
}

/// The part of the upload at the origin that has this number.
pub fn part_of(upload: &UploadInfo, number: u32) -> Option<PartOf> {
    let checksum = kept_at_origin(upload);
    origin_upload(upload).map(|upload| PartOf { upload, number, md5: None, checksum })
}

/// The flexible checksum that the client chose when it began the upload.
fn chosen(custom: &CustomMeta) -> Option<UploadChecksum> {
    let (kind, form) = uploads::checksum_of(custom)?;
    Some(UploadChecksum { kind: kind.kind(), is_composite: form == ChecksumType::Composite })
}

/// The kind of flexible checksum that the upload at the origin keeps.
fn kept_at_origin(upload: &UploadInfo) -> Option<ChecksumKind> {
    let custom = &upload.record.custom;
    custom.get(ORIGIN_CHECKSUM).and(chosen(custom)).map(|checksum| checksum.kind)
}

/// The flexible checksums of these parts, if the origin demands them.
async fn checksums_for_origin(
    shard: &Shard,
    place: &Place,
    upload: &UploadInfo,
    parts: &[(u32, String)],
) -> Result<Vec<Checksum>, Failure> {
    let Some(kind) = kept_at_origin(upload) else { return Ok(Vec::new()) };
    let stored = uploads::parts(shard, place, &upload.id).await?;
    let sums: HashMap<u32, &Checksum> =
        stored.iter().filter_map(|part| Some((part.number, part.record.checksum_of(kind)?))).collect();
    // If a part lacks its checksum, the origin's refusal says so.
    Ok(parts.iter().map_while(|(number, _)| sums.get(number).copied().cloned()).collect())
}

/// Begins an upload on this target and, unless the name has write-back, at the origin. Returns the ID of the local upload.
pub async fn begin_upload(
    shard: &Rc<Shard>,
    place: &Place,
    headers: ObjectHeaders,
    mut attrs: Attrs,
) -> Result<String, Failure> {
    let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
    if Box::pin(writes_back(shard, place, &headers)).await? {
        admit_part(shard, place, None).await?;
        back::keep_request(&mut attrs.custom, &headers, None).map_err(StoreError::from)?;
        return uploads::create(shard, place, attrs).await;
    }
    headers.fields().store_in(&mut attrs.custom);
    let (id, is_checked) = match chosen(&attrs.custom) {
        Some(checksum) => origins.begin_checked_upload(&remote, &place.name, headers, checksum).await?,
        None => (origins.begin_upload(&remote, &place.name, headers).await?, false),
    };
    let marked = if is_checked { attrs.custom.set(ORIGIN_CHECKSUM, "1") } else { Ok(()) };
    let created = match marked.and_then(|()| attrs.custom.set(reserved::ORIGIN_UPLOAD, id.clone())) {
        Ok(()) => uploads::create(shard, place, attrs).await,
        Err(error) => Err(StoreError::from(error).into()),
    };
    if created.is_err() {
        origins.abort_upload(&remote, &place.name, id).await?;
    }
    created
}

/// Whether a new upload exists only in the cluster.
async fn writes_back(shard: &Rc<Shard>, place: &Place, headers: &ObjectHeaders) -> Result<bool, Failure> {
    let Some(back) = back::Back::begin(shard, place)? else { return Ok(false) };
    let risk = back::risk(place, headers, &ChangeConditions::default(), false);
    // S3 checks the headers when an upload begins. A write-through would wait behind all uploads that begin after it.
    if matches!(risk, Risk::Headers(_))
        && !back.may_defer(risk)
        && place.bucket.origin_kind().is_some_and(OriginKind::speaks_s3)
    {
        let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
        let trial = origins.begin_own_upload(&remote, &place.name, headers.clone()).await?;
        if let Err(error) = origins.abort_upload(&remote, &place.name, trial).await {
            tracing::warn!("an upload is left at its origin: {error}");
        }
        back.queue.note_accepted(risk).await;
    }
    Ok(back.may_defer(risk) || back.queue.needs_repair(&RemoteKey::new(shard, place), &place.name).await?)
}

/// Refuses a part while the name's write-back has no room, because the completion would be refused too.
pub async fn admit_part(shard: &Rc<Shard>, place: &Place, bytes: Option<u64>) -> Result<(), Failure> {
    match back::Back::begin(shard, place)?.filter(|back| back.may_defer(Risk::None)) {
        Some(back) => Box::pin(back.admit(bytes)).await.map(drop),
        None => Ok(()),
    }
}

/// Completes an upload that exists only in the cluster, and writes the object as a PUT does. With [`Seams::Kept`], `attrs`
/// must have the ETag of these parts.
pub async fn complete_here(
    shard: &Rc<Shard>,
    place: &Place,
    upload: &UploadInfo,
    (choice, seams): (Vec<PartChoice>, Seams),
    conditions: ChangeConditions,
    mut attrs: Attrs,
) -> Result<Arc<Record>, Failure> {
    let write = RemoteWrite::begin(
        shard,
        &place.extending(),
        back::headers_of(&upload.record).0,
        conditions.clone(),
    )?;
    // If the pair does not fit, a client that has missed the answer finds no upload.
    let _ = attrs.custom.set(reserved::COMPLETED, upload.id.clone());
    let assembled = uploads::assemble(shard, place, &upload.id, choice.clone(), seams);
    let record = match async { write.finish(assembled.await?, attrs.clone()).await }.await {
        Err(failure) if failure.class() == Class::NoSpace => {
            Box::pin(super::parts::write_through(shard, place, (upload, &choice), conditions, attrs)).await?
        }
        written => written?,
    };
    if let Err(failure) = uploads::abort(shard, place, upload.id.clone()).await {
        tracing::debug!(name = %place.name, "the parts of an upload are left here: {failure}");
    }
    Ok(record)
}

/// Receives a part. A large one whose checksums are known is sent to the origin while it arrives.
pub async fn receive_part(
    shard: &Rc<Shard>,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    kinds: &[ChecksumKind],
    part: &PartOf,
) -> Result<(Writer<RingDisk>, Option<Outgoing>), Failure> {
    let early = streamed(body)
        .filter(|_| part.md5.is_some() && part.checksum.is_none())
        .map(|size| Target::Part { size, of: part.clone() });
    receive(shard, conn, body, place, &super::kinds(place, kinds.iter().copied()), early, part.md5).await
}

/// Sends a verified part, or its unsent rest, to the origin. Returns the ETag that the origin gave.
pub async fn finish_part(
    shard: &Shard,
    place: &Place,
    prepared: &Prepared<RingFile>,
    outgoing: Option<Outgoing>,
    part: PartOf,
) -> Result<Option<Etag>, Failure> {
    let id = part.upload.clone();
    let written = match outgoing {
        Some(outgoing) => outgoing.finish().await,
        None => {
            send::prepared(
                shard,
                place,
                prepared,
                part.checksum,
                Target::Part { size: prepared.size, of: part },
            )
            .await
        }
    };
    match written {
        // The completion then misses this part at the origin, and sends the object from the parts on this target.
        Err(Failure::Origin(error)) if cold::remote_bucket(place).has_lost_parts(&error) => Ok(None),
        written => Ok(written.map_err(|failure| of_upload(failure, id))?.etag.map(Etag::Text)),
    }
}

/// Completes an upload at the origin, then assembles the cached copy from the same parts. If the origin has lost the
/// parts, or would not check the conditions, it gets the assembled object instead. Returns the object's metadata.
pub async fn complete(
    shard: &Rc<Shard>,
    place: &Place,
    upload: &UploadInfo,
    (id, parts): (String, Vec<(u32, String)>),
    mut conditions: ChangeConditions,
    attrs: Attrs,
) -> Result<Arc<Record>, Failure> {
    let queue = pending::queue(shard, place);
    let _turn = back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut conditions).await?;
    let checksums = checksums_for_origin(shard, place, upload, &parts).await?;
    let mut through = Through::begin(shard, place)?;
    through.prepare_to_send().await?;
    let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
    let choice = || {
        let choose =
            |(number, etag): &(u32, String)| PartChoice { number: *number, etag: Some(etag.clone()) };
        parts.iter().map(choose).collect()
    };
    let complete = || {
        origins.complete_checked_upload(
            &remote,
            &place.name,
            id.clone(),
            (parts.clone(), checksums),
            conditions.clone(),
        )
    };
    let done = OptionFuture::from(remote.completes_on(&conditions).then(complete)).await;
    let done = match done.filter(|done| !done.as_ref().is_err_and(|error| remote.has_lost_parts(error))) {
        Some(done) => done.map(|written| (written, None)).map_err(|error| of_upload(error.into(), id)),
        None => Box::pin(send_assembled(shard, place, (upload, id), choice(), conditions)).await,
    };
    let (written, assembled) = through.answered(done).await?;
    let assembled = match assembled {
        Some(prepared) => Ok(prepared),
        None => uploads::assemble(shard, place, &upload.id, choice(), Seams::Kept).await,
    };
    let record = match assembled {
        Ok(prepared) => through.keep(prepared, attrs, written, Some(upload.id.clone())).await,
        Err(failure) => {
            tracing::warn!(name = %place.name, "the uploaded object is not cached: {failure}");
            let attrs = super::as_remote(place, attrs, written);
            Arc::new(cold::record_of(place, &weir_store::FlightHead { size: None, attrs }))
        }
    };
    if record.upload.as_ref() == Some(&upload.id) {
        replicas::uploads::remove_completed(shard, place, &upload.id).await;
    } else if let Err(failure) = uploads::abort(shard, place, upload.id.clone()).await {
        tracing::debug!(name = %place.name, "the parts of an upload are left here: {failure}");
    }
    Ok(record)
}

/// Assembles an upload, and writes the result to the origin in place of the upload `id` there.
async fn send_assembled(
    shard: &Shard,
    place: &Place,
    (upload, id): (&UploadInfo, String),
    choice: Vec<PartChoice>,
    conditions: ChangeConditions,
) -> Result<(Written, Option<Prepared<RingFile>>), Failure> {
    let prepared = uploads::assemble(shard, place, &upload.id, choice, Seams::Kept).await?;
    let Record { custom, content, .. } = &upload.record;
    let value = |key| reserved::value(custom, key).map(str::to_owned);
    let headers = super::headers(
        custom,
        content,
        value(reserved::TAGS).unwrap_or_default(),
        value(cold::STORAGE_CLASS),
    );
    let target = Target::Object { size: prepared.size, headers: Box::new(headers), conditions };
    let origins = cold::origins(shard, place)?;
    let written = send::prepared(shard, place, &prepared, None, target).await?;
    if let Err(error) = origins.abort_upload(&cold::remote_bucket(place), &place.name, id).await {
        tracing::warn!("an upload is left at its origin: {error}");
    }
    Ok((written, Some(prepared)))
}

/// Aborts an upload here and, for a remote bucket, at its origin.
pub async fn abort(shard: &Shard, place: &Place, id: String) -> Result<(), Failure> {
    if place.bucket.is_remote()
        && let Some(id) = origin_upload(&uploads::info(shard, place, &id).await?)
    {
        let remote = cold::remote_bucket(place);
        cold::origins(shard, place)?.abort_upload(&remote, &place.name, id).await?;
    }
    uploads::abort(shard, place, id).await
}

/// Turns the origin's "not found" into `NoSuchUpload`, because the upload is missing and not the object.
pub(super) fn of_upload(failure: Failure, id: String) -> Failure {
    match failure {
        Failure::Origin(OriginError::NotFound { .. }) => StoreError::NoSuchUpload { id }.into(),
        other => other,
    }
}
