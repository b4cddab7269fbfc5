//! Multipart uploads of clients to remote buckets. The origin has the upload and judges its completion. The owner also
//! keeps the parts for which it has room. If it has all of them, they become the cached copy.
//!
//! An upload that writes back exists only in the cluster.

mod complete;
mod pass;

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::back::Risk;
use weir_conn::Conn;
use weir_disks::room::ORIGIN_CHECKSUM;
use weir_disks::{RingDisk, RingFile};
use weir_origin::{ChangeConditions, ListedPart, ObjectHeaders, OriginError, UploadChecksum};
use weir_s3::flexible::ChecksumType;
use weir_store::{Attrs, Etag, PartChoice, Prepared, Record, StoreError, UploadInfo, Writer};
use weir_types::{ChecksumKind, Class, Classified, reserved};

use super::send::{self, Outgoing, PartOf, Target};
use super::{RemoteWrite, back, receive, streamed};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::uploads::{self, AtOrigin, Seams, Upload, speaks_s3};
use crate::object::{cold, put};
use crate::shard::Shard;
pub use complete::complete;

/// The ID of the upload at the origin. `None` if the bucket has no origin.
pub fn origin_upload(upload: &UploadInfo) -> Option<String> {
    reserved::value(&upload.record.custom, reserved::ORIGIN_UPLOAD).map(str::to_owned)
}

/// The upload at the origin that belongs to a local one.
fn at_origin(upload: &UploadInfo) -> Option<AtOrigin> {
    let custom = &upload.record.custom;
    let (checksum, is_checked) = (uploads::checksum_of(custom), custom.get(ORIGIN_CHECKSUM).is_some());
    origin_upload(upload).map(|id| AtOrigin { id, checksum, is_checked })
}

/// The part of the upload at the origin that has this number.
pub fn part_of(upload: &UploadInfo, number: u32) -> Option<PartOf> {
    at_origin(upload).map(|origin| PartOf::of(&origin, number))
}

impl Upload {
    /// Begins an upload of an S3 client. Returns the client's ID. A node without room or a disk only tells the origin.
    pub async fn begin(
        shard: &Rc<Shard>,
        place: &Place,
        headers: ObjectHeaders,
        mut attrs: Attrs,
    ) -> Result<String, Failure> {
        let has_room = !place.stands_in()
            && match put::room_or_origin(place, Some(0)).await {
                Err(failure) if failure.class() == Class::NoSpace => false,
                room => room.map(|()| true)?,
            };
        if has_room && Box::pin(writes_back(shard, place, &headers)).await? {
            return begin_back(shard, place, &headers, attrs).await;
        }
        let origin = begin_at_origin(shard, place, headers, &mut attrs).await?;
        let id = async {
            if !place.stands_in() {
                // Other origins list no parts, so their owner must see every part.
                let suffix = if speaks_s3(place) { origin.suffix(shard, place)? } else { String::new() };
                match create_here(shard, place, &origin, &suffix, attrs).await {
                    Err(failure) if failure.class() == Class::NoSpace => {}
                    id => return Ok(id? + &suffix),
                }
            }
            origin.lone_id(shard, place)
        };
        unless_failed(shard, place, &origin, id.await).await
    }

    /// Finds an upload of any bucket by the ID that its client has.
    pub async fn find(shard: &Shard, place: &Place, id: &str) -> Result<Self, Failure> {
        let (local, origin) = match uploads::info(shard, place, id).await {
            Ok(local) => {
                let origin = at_origin(&local);
                (Some(local), origin)
            }
            Err(failure) => (None, Some(AtOrigin::in_id(shard, place, id).ok_or(failure)?)),
        };
        Ok(Self { local, origin })
    }

    /// The part at the origin that has this number. `None` if the upload exists only in the cluster.
    pub fn part(&self, number: u32) -> Option<PartOf> {
        self.origin.as_ref().map(|origin| PartOf::of(origin, number))
    }

    /// Whether the origin may have parts that this node does not know.
    pub fn may_have_other_parts(&self, place: &Place) -> bool {
        self.origin.is_some() && (self.local.is_none() || speaks_s3(place))
    }

    /// The origin's list of the parts, if it [may have other ones](Self::may_have_other_parts).
    pub async fn parts_at_origin(
        &self,
        shard: &Shard,
        place: &Place,
    ) -> Result<Option<Vec<ListedPart>>, Failure> {
        let Some(AtOrigin { id, .. }) = self.origin.as_ref().filter(|_| self.may_have_other_parts(place))
        else {
            return Ok(None);
        };
        if !speaks_s3(place) {
            return Err(Failure::Unsupported(
                "only S3 origins list the parts of an upload that began without its owner: complete it with the ETags of its parts",
            ));
        }
        let parts =
            cold::origins(shard, place)?.list_parts(&cold::remote_bucket(place), &place.name, id.clone());
        parts.await.map(Some).map_err(|error| of_upload(error.into(), id.clone()))
    }
}

/// Begins an upload on this target and, unless the name has write-back, at the origin. Returns the ID of the local upload.
pub async fn begin_upload(
    shard: &Rc<Shard>,
    place: &Place,
    headers: ObjectHeaders,
    mut attrs: Attrs,
) -> Result<String, Failure> {
    if Box::pin(writes_back(shard, place, &headers)).await? {
        return begin_back(shard, place, &headers, attrs).await;
    }
    let origin = begin_at_origin(shard, place, headers, &mut attrs).await?;
    unless_failed(shard, place, &origin, create_here(shard, place, &origin, "", attrs).await).await
}

async fn begin_back(
    shard: &Rc<Shard>,
    place: &Place,
    headers: &ObjectHeaders,
    mut attrs: Attrs,
) -> Result<String, Failure> {
    cold::origins(shard, place)?;
    admit_part(shard, place, None).await?;
    back::keep_request(&mut attrs.custom, headers, None).map_err(StoreError::from)?;
    uploads::create(shard, place, attrs).await
}

async fn begin_at_origin(
    shard: &Shard,
    place: &Place,
    headers: ObjectHeaders,
    attrs: &mut Attrs,
) -> Result<AtOrigin, Failure> {
    let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
    headers.fields().store_in(&mut attrs.custom);
    let checksum = uploads::checksum_of(&attrs.custom);
    let (id, is_checked) = match checksum {
        Some((kind, form)) => {
            let checksum =
                UploadChecksum { kind: kind.kind(), is_composite: form == ChecksumType::Composite };
            origins.begin_checked_upload(&remote, &place.name, headers, checksum).await?
        }
        None => (origins.begin_upload(&remote, &place.name, headers).await?, false),
    };
    Ok(AtOrigin { id, checksum, is_checked })
}

/// Creates the local upload that belongs to one at the origin.
async fn create_here(
    shard: &Shard,
    place: &Place,
    origin: &AtOrigin,
    suffix: &str,
    mut attrs: Attrs,
) -> Result<String, Failure> {
    let checked = if origin.is_checked { "1" } else { "" };
    let pairs = [
        (reserved::ORIGIN_UPLOAD, &*origin.id),
        (ORIGIN_CHECKSUM, checked),
        (reserved::UPLOAD_ID_SUFFIX, suffix),
    ];
    for (key, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        attrs.custom.set(key, value).map_err(StoreError::from)?;
    }
    uploads::create(shard, place, attrs).await
}

/// Aborts a new upload at the origin if its client gets no ID.
async fn unless_failed(
    shard: &Shard,
    place: &Place,
    origin: &AtOrigin,
    id: Result<String, Failure>,
) -> Result<String, Failure> {
    if id.is_err() {
        abort_at_origin(shard, place, origin).await?;
    }
    id
}

async fn abort_at_origin(shard: &Shard, place: &Place, origin: &AtOrigin) -> Result<(), Failure> {
    let remote = cold::remote_bucket(place);
    Ok(cold::origins(shard, place)?.abort_upload(&remote, &place.name, origin.id.clone()).await?)
}

/// Whether a new upload exists only in the cluster.
async fn writes_back(shard: &Rc<Shard>, place: &Place, headers: &ObjectHeaders) -> Result<bool, Failure> {
    let Some(back) = back::Back::begin(shard, place)? else { return Ok(false) };
    let risk = back::risk(place, headers, &ChangeConditions::default(), false);
    // S3 checks the headers when an upload begins. A write-through would wait behind all uploads that begin after it.
    if matches!(risk, Risk::Headers(_)) && !back.may_defer(risk) && speaks_s3(place) {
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

/// Receives a part. A large one with a checksum of its client is sent to the origin while it arrives.
pub async fn receive_part(
    shard: &Rc<Shard>,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    kinds: &[ChecksumKind],
    part: &PartOf,
) -> Result<(Writer<RingDisk>, Option<Outgoing>), Failure> {
    let early = streamed(body)
        .filter(|_| part.is_checked() || part.md5.is_some() && part.checksum.is_none())
        .map(|size| Target::Part { size, of: part.clone() });
    let kinds =
        put::kinds(place, kinds.iter().copied().chain((!part.is_checked()).then_some(ChecksumKind::Md5)));
    receive(shard, conn, body, place, &kinds, early, part.md5).await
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

/// Aborts an upload here and, for a remote bucket, at its origin.
pub async fn abort(shard: &Shard, place: &Place, id: String) -> Result<(), Failure> {
    if !place.bucket.is_remote() {
        return uploads::abort(shard, place, id).await;
    }
    let upload = Upload::find(shard, place, &id).await?;
    if upload.local.is_none() {
        // The origin client does not report that an upload has ended before its abort.
        if let Err(failure @ Failure::Store(StoreError::NoSuchUpload { .. })) =
            upload.parts_at_origin(shard, place).await
        {
            return Err(failure);
        }
    }
    if let Some(origin) = &upload.origin {
        abort_at_origin(shard, place, origin).await?;
    }
    match upload.local {
        Some(local) => uploads::abort(shard, place, local.id).await,
        None => Ok(()),
    }
}

/// Turns the origin's "not found" into `NoSuchUpload`, because the upload is missing and not the object.
pub(super) fn of_upload(failure: Failure, id: String) -> Failure {
    match failure {
        Failure::Origin(OriginError::NotFound { .. }) => StoreError::NoSuchUpload { id }.into(),
        other => other,
    }
}
