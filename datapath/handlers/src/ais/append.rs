//! Appends to objects (AIS `ais/tgtobj.go`, `apndOI`).
//!
//! The appended data is a multipart upload of the store. If the object has content, the first part is a copy
//! of it. Each append adds a part, and a flush completes the upload.
//!
//! The client keeps the state between requests, in its handle: the number of acknowledged parts, and a digest
//! of their content. So **a flush makes an object of exactly the acknowledged data, or fails**. A repeated
//! append replaces the part of its first try. If several clients use the same handle, the flush is refused.
//!
//! The digest leaves out the object's old content, because the caller may have no right to read it.
//!
//! The old content keeps its tags, which a policy may guard it by, even if the object is replaced before the flush.
//!
//! The object remembers the flushed handle. A client that missed the answer may repeat the flush, and the handle
//! distinguishes that retry from a flush of another append.

use weir_ais::headers::names::APPEND_HANDLE;
use weir_ais::{AisError, AppendHandle, PutHeaders};
use weir_conn::Conn;
use weir_disks::RingFile;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::remote_write::{self, RemoteWrite};
use weir_shard::object::uploads::Seams;
use weir_shard::object::{get, opened, put, uploads};
use weir_shard::{Failure, Op};
use weir_store::{Attrs, Expected, PartChoice, PartInfo, Prepared, StoreError, Terms, UploadInfo};
use weir_types::checksum::Hasher;
use weir_types::limits::PARTS_MAX;
use weir_types::{Access, ByteRange, Checksum, ChecksumKind, reserved};

use super::Ais;
use super::errors::{Refusal, about};

/// The kind of part checksum that the handle's digest uses. A part keeps this checksum when it is moved.
const DIGESTED: ChecksumKind = ChecksumKind::Crc32c;

impl Ais<'_, '_> {
    /// Adds the next part. Without a handle, first creates an upload that starts with the object's current content.
    pub(super) async fn append(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        handle: Option<AppendHandle>,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        place.expect_body();
        put::room(place, body.announced()).await.map_err(named)?;
        if let Some(handle) = &handle {
            self.appending(place, handle).await?;
            if handle.parts >= PARTS_MAX {
                let object = format!("{}/{}", place.bucket, place.name);
                let text = format!("append to {object}: expected a flush after at most {PARTS_MAX} appends");
                return Err(AisError::Bad(text).into());
            }
        }
        let size = body.announced();
        let checksums: Vec<_> = self.stated()?.into_iter().chain(self.signed_hash()).collect();
        let mut kinds = vec![DIGESTED];
        for sum in &checksums {
            if !kinds.contains(&sum.kind) {
                kinds.push(sum.kind);
            }
        }
        let writer =
            put::receive(shard, conn, body, place, place.durability(), &kinds).await.map_err(named)?;
        let appended = writer.finish(&Expected { size, checksums }).await.map_err(|e| named(e.into()))?;
        let begins = handle.is_none();
        let handle = match handle {
            Some(handle) => handle,
            None => self.begin(place).await.map_err(named)?,
        };
        let next = match appended.size {
            // Empty data needs no part.
            0 => handle,
            _ => match add(self, place, &handle, appended).await {
                Err(failure) if begins => return Err(named(given_up(self, place, handle, failure).await)),
                added => added.map_err(named)?,
            },
        };
        self.answer(conn, Op::Put, Answer::new(200).header(APPEND_HANDLE, next.to_string())).await
    }

    /// Makes the appended data the object's content.
    pub(super) async fn flush(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        handle: AppendHandle,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let stated = self.stated()?;
        let bytes = self.message(conn, body).await?.len();
        if bytes > 0 {
            let text =
                format!("flush of an append came with {bytes} bytes: expected none, append them before");
            return Err(AisError::Bad(text).into());
        }
        put::room(place, None).await.map_err(named)?;
        let (old_parts, upload) = match self.appending(place, &handle).await {
            // A missing upload is no error if this handle was already flushed: the client may have missed the answer.
            Err(refusal) if !self.is_flushed(place, &handle).await => return Err(refusal),
            Err(_) => return self.answer(conn, Op::Put, Answer::new(200)).await,
            Ok(begun) => begun,
        };
        let parts = self.acknowledged(place, &handle, old_parts).await?;
        if let Some(stated) = stated {
            if old_parts > 0 && !self.grant.may_know(&place.bucket, place.name.as_str()) {
                let text = "a flush with a checksum needs permission to read the object's old content: send no checksum";
                return Err(AisError::Forbidden(text.into()).into());
            }
            check_whole(self, place, &handle, &parts, &stated).await.map_err(named)?;
        }
        let choice = parts
            .iter()
            .map(|part| PartChoice { number: part.number, etag: Some(part.record.etag_text()) })
            .collect();
        let prepared =
            uploads::assemble(shard, place, &handle.upload, choice, Seams::Forgotten).await.map_err(named)?;
        let mut attrs = attrs_now(self, place, &upload).await.map_err(named)?;
        let place = &place.extending();
        if place.bucket.is_remote() {
            Box::pin(flush_through(self, place, handle, prepared, attrs)).await.map_err(named)?;
            return self.answer(conn, Op::Put, Answer::new(200)).await;
        }
        // The handle may not fit beside the client's own metadata. Then the object does not remember this flush, and a
        // retry of the flush fails.
        let _ = attrs.custom.set(reserved::APPENDED, handle.acknowledged());
        let id = handle.upload;
        uploads::commit(shard, place, prepared, attrs, Terms::default(), id).await.map_err(named)?;
        self.answer(conn, Op::Put, Answer::new(200)).await
    }

    /// The checksum that the request states.
    fn stated(&self) -> Result<Option<Checksum>, AisError> {
        let head = &self.request.head;
        let (kind, value) = (head.header("ais-checksum-type"), head.header("ais-checksum-value"));
        Ok(PutHeaders::read(kind, value, std::iter::empty())?.checksum)
    }

    /// Checks that the handle belongs to an upload that an append created. First takes that upload from other targets
    /// that may hold it. Returns the number of parts with the object's old content, and the upload.
    async fn appending(&self, place: &Place, handle: &AppendHandle) -> Result<(u32, UploadInfo), Refusal> {
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let upload = uploads::info(self.request.shard, place, &handle.upload).await.map_err(named)?;
        match parts_at_first(&upload) {
            Some(first) if handle.parts >= first => Ok((first, upload)),
            Some(first) => Err(AisError::Bad(format!(
                "invalid append handle \"{handle}\": expected one of {first} parts or more"
            ))
            .into()),
            None => Err(named(StoreError::NoSuchUpload { id: upload.id }.into())),
        }
    }

    /// Creates the upload. If the object has content, copies it into the first part.
    async fn begin(&self, place: &Place) -> Result<AppendHandle, Failure> {
        let shard = self.request.shard;
        let open = async {
            // The flush replaces the origin's object, so the append must not start from an outdated copy.
            weir_shard::object::source::check(shard, place, &place.bucket).await?;
            get::open_whole(shard, place).await
        };
        let present = match open.await {
            Err(failure) if failure.is_not_found() => {
                not_moved(self, place)?;
                None
            }
            opened => Some(opened?).filter(|object| object.record().size > 0),
        };
        let mut attrs = uploads::of_user(Attrs::default(), &self.grant)?;
        let present = match present {
            Some(object) => {
                let base = object.record();
                attrs
                    .custom
                    .set(reserved::APPEND_BASE, base.modified_ns.to_string())
                    .map_err(StoreError::from)?;
                set_tags(&mut attrs, base.custom.tags())?;
                let all = ByteRange { start: 0, len: object.record().size };
                put::room(place, Some(all.len)).await?;
                Some(put::copy_in(&object, all, place, &[DIGESTED]).await?)
            }
            None => None,
        };
        let first = u32::from(present.is_some()).to_string();
        attrs.custom.set(reserved::APPEND, first).map_err(StoreError::from)?;
        let upload = uploads::create(shard, place, attrs).await?;
        let handle = AppendHandle::new(shard.shared.identity.target.clone(), upload);
        match present {
            None => Ok(handle),
            Some(copy) => match add(self, place, &handle, copy).await {
                Err(failure) => Err(given_up(self, place, handle, failure).await),
                Ok(_) => Ok(handle.with_part(0, &Checksum::NONE)),
            },
        }
    }

    /// The parts that the handle acknowledges.
    async fn acknowledged(
        &self,
        place: &Place,
        handle: &AppendHandle,
        old_parts: u32,
    ) -> Result<Vec<PartInfo>, Refusal> {
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let mut parts = uploads::parts(self.request.shard, place, &handle.upload).await.map_err(named)?;
        // Ignore parts beyond the handle's count: they were not acknowledged, or the client does not rely on them.
        parts.retain(|part| part.number <= handle.parts);
        let begun = AppendHandle::new(handle.node.clone(), handle.upload.clone());
        let there = parts.iter().fold(begun, |seen, part| match part.record.checksum_of(DIGESTED) {
            _ if part.number <= old_parts => seen.with_part(0, &Checksum::NONE),
            sum => seen.with_part(part.record.size, sum.unwrap_or(&Checksum::NONE)),
        });
        if there != *handle {
            let text = format!(
                "the appended data does not match the handle: expected \"{handle}\", got \"{there}\""
            );
            return Err(AisError::Bad(text).into());
        }
        Ok(parts)
    }

    async fn is_flushed(&self, place: &Place, handle: &AppendHandle) -> bool {
        let record = opened::head(self.request.shard, place).await;
        record.is_ok_and(|record| {
            let flushed = reserved::value(&record.custom, reserved::APPENDED);
            uploads::upload_of(&record) == Some(&handle.upload) && flushed == Some(&handle.acknowledged())
        })
    }
}

/// Writes the whole object to its origin, which knows no appends.
async fn flush_through(
    ais: &Ais<'_, '_>,
    place: &Place,
    handle: AppendHandle,
    prepared: Prepared<RingFile>,
    attrs: Attrs,
) -> Result<(), Failure> {
    let shard = ais.request.shard;
    let tags = crate::archive::kept::tags_at_origin(shard, place).await?;
    let headers = remote_write::headers(&reserved::visible(&attrs.custom), &attrs.content, tags, None);
    RemoteWrite::begin(shard, place, headers, weir_origin::ChangeConditions::default())?
        .finish(prepared, attrs)
        .await?;
    uploads::abort(shard, place, handle.upload).await
}

/// The number of parts that hold the object's old content. `None` if no append created the upload.
pub(crate) fn parts_at_first(upload: &UploadInfo) -> Option<u32> {
    reserved::value(&upload.record.custom, reserved::APPEND)?.parse().ok()
}

/// Fails if an object that is missing here may be elsewhere.
fn not_moved(ais: &Ais<'_, '_>, place: &Place) -> Result<(), Failure> {
    if place.may_be_elsewhere(ais.request) {
        return Err(Failure::Behind);
    }
    Ok(())
}

/// Adds a part, and returns the handle that acknowledges it.
async fn add(
    ais: &Ais<'_, '_>,
    place: &Place,
    handle: &AppendHandle,
    prepared: Prepared<RingFile>,
) -> Result<AppendHandle, Failure> {
    let sum = prepared.checksum(DIGESTED).unwrap_or(Checksum::NONE);
    let mut next = handle.with_part(prepared.size, &sum);
    next.node = ais.request.shard.shared.identity.target.clone();
    uploads::put_part(ais.request.shard, place, &handle.upload, next.parts, prepared, None).await?;
    Ok(next)
}

/// Removes an upload whose handle was never sent to a client.
async fn given_up(ais: &Ais<'_, '_>, place: &Place, handle: AppendHandle, why: Failure) -> Failure {
    if let Err(left) = uploads::abort(ais.request.shard, place, handle.upload).await {
        tracing::debug!(bucket = %place.bucket, name = %place.name, "a failed append could not be removed: {left}");
    }
    why
}

/// Verifies the stated checksum of the whole content. Reads the parts again, because the checksum may be of
/// any kind.
async fn check_whole(
    ais: &Ais<'_, '_>,
    place: &Place,
    handle: &AppendHandle,
    parts: &[PartInfo],
    stated: &Checksum,
) -> Result<(), Failure> {
    let place = place.again(ais.request.shard, Some(&handle.upload)).await?;
    let mut hasher = Hasher::new(stated.kind);
    for part in parts {
        let (bucket, name) = (&place.bucket, &place.name);
        let part = place.volume().part_object(bucket, name, &handle.upload, part.number).await?;
        let part = part.ok_or_else(|| StoreError::NoSuchUpload { id: handle.upload.clone() })?;
        for chunk in part.chunks(part.all()) {
            hasher.update(part.read(chunk).await?.bytes());
        }
    }
    let got = hasher.finish();
    if got == *stated {
        return Ok(());
    }
    // The checksum tells about the old content, and a caller who may only list must not choose its kind.
    let may_read = ais.grant.require_object(Access::GET, &place.bucket, place.name.as_str()).is_ok();
    let (expected, got) = (stated.hex(), if may_read { got.hex() } else { "another".into() });
    Err(StoreError::ChecksumMismatch { kind: stated.kind, expected, got }.into())
}

/// The object's current metadata, which an append does not change. If the object is no longer the one that the upload
/// began with, the tags are those of that one.
async fn attrs_now(ais: &Ais<'_, '_>, place: &Place, upload: &UploadInfo) -> Result<Attrs, Failure> {
    // `open_whole` downloads a remote object again if it was evicted after the first append.
    let (mut attrs, written) =
        match get::open_whole(ais.request.shard, place).await.map(|whole| whole.record().clone()) {
            Ok(record) => {
                let (custom, content) = (reserved::without_content(&record.custom), record.content.clone());
                (Attrs { custom, content, ..Attrs::default() }, record.modified_ns)
            }
            Err(error) if error.is_not_found() => not_moved(ais, place).map(|()| (Attrs::default(), 0))?,
            Err(error) => return Err(error),
        };
    let begun = &upload.record.custom;
    if reserved::value(begun, reserved::APPEND_BASE).is_some_and(|base| base != written.to_string()) {
        set_tags(&mut attrs, begun.tags())?;
    }
    Ok(attrs)
}

fn set_tags(attrs: &mut Attrs, tags: &str) -> Result<(), StoreError> {
    attrs.custom = attrs.custom.without_tags();
    if !tags.is_empty() {
        attrs.custom.set(reserved::TAGS, tags)?;
    }
    Ok(())
}
