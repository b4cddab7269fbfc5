//! Multipart uploads.

use std::sync::Arc;
use std::time::SystemTime;

use weir_conn::Conn;
use weir_origin::{Completion, EarlyHead, ListedPart};
use weir_s3::attrs::checksum_headers;
use weir_s3::body::BodyPlan;
use weir_s3::documents::NamedPart;
use weir_s3::flexible::{ChecksumType, FlexibleKind, StoredChecksum, parts_to_text};
use weir_s3::op::{CompleteUpload, CreateUpload, UploadPart, UploadPartCopy};
use weir_s3::uploads::{ListParts, PartView, UploadView};
use weir_s3::{S3Code, S3Error, multipart, render};
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::remote_write::PartOf;
use weir_shard::object::uploads::{Seams, Upload};
use weir_shard::object::{put, remote_write, uploads};
use weir_store::{Attrs, Etag, Expected, PartChoice, Record, StoreError, is_replicated_upload};
use weir_types::limits::PART_CHECKSUMS_BYTES_MAX;
use weir_types::{Checksum, ChecksumKind, reserved};

use super::S3;
use super::copy::with_source_version;
use super::errors::Refusal;
use super::facts::{Facts, attrs_in, part_view, storage_class, terms};
use super::through::{conditions_out, lacks_room, refusal_under};
use super::write::{etag_kind, of_write};

const XML: &str = "application/xml";

impl S3<'_, '_> {
    pub(super) async fn create_upload(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: CreateUpload,
    ) -> Result<Handled, Refusal> {
        if !place.bucket.is_remote() {
            op.attrs.encryption.refuse(self.request.shard.shared.disks_encrypted)?;
        }
        self.admit_attrs(place, &op.attrs)?;
        if !place.bucket.is_remote() {
            put::room(place, None).await?;
        }
        let checksum = match op.checksum {
            Some(kind) => Some((kind, ChecksumType::resolve(kind, op.checksum_type)?)),
            None => None,
        };
        let mut attrs = uploads::of_user(attrs_in(&op.attrs, None, None)?, &self.grant)?;
        if let Some((kind, form)) = checksum {
            let text = format!("{}:{}", kind.as_str(), form.as_str());
            attrs.custom.set(reserved::UPLOAD_CHECKSUM, text).map_err(StoreError::from)?;
        }
        let id = match place.bucket.is_remote() {
            true => Box::pin(self.begin_upload_through(place, &op.attrs, attrs)).await?,
            false => uploads::create(self.request.shard, place, attrs).await?,
        };
        let body = render::initiate_multipart(place.bucket.name.as_str(), place.name.as_str(), &id);
        let mut answer = Answer::new(200).body(XML, body);
        for (name, value) in multipart::upload_headers(checksum) {
            answer = answer.header(&name, value);
        }
        self.answer(conn, Op::Multipart, answer).await
    }

    pub(super) async fn upload_part(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: UploadPart,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        self.unwrap(body, &op.body)?;
        let upload = self.upload_for_part(place, &op.upload_id, op.body.length).await?;
        let plan = match upload.checksum() {
            Some((kind, _)) => op.body.wanting(kind)?,
            None => op.body,
        };
        let to_origin = upload.part(op.part).map(|part| part.with_sums(&plan));
        let kept = match keeps_part(place, &upload, plan.length).await? {
            true => {
                Some(self.keep_part((conn, body), place, (&upload, op.part), &plan, to_origin.clone()).await)
            }
            false => None,
        };
        // Other writes may have taken the room meanwhile.
        let is_full = matches!(&kept, Some(Err(Refusal::Answer(error, _))) if error.code == S3Code::InsufficientStorage);
        let (etag, checksum) = match (kept, to_origin) {
            (_, Some(_)) if is_full && body.received() > 0 && plan.length.is_some() => {
                return Err(S3Error::new(S3Code::SlowDown, "the disk has just become full: try again").into());
            }
            (Some(kept), part) if !is_full || part.is_none() || plan.length.is_none() => kept?,
            (_, part) => {
                let part = part.ok_or(StoreError::Bug("an upload is neither here nor at its origin"))?;
                let passed = Box::pin(part.pass(shard, (conn, body), place, &plan)).await??;
                Box::pin(upload.note_passed(shard, place, &passed)).await?;
                (passed.etag, passed.checksum)
            }
        };
        let mut answer = Answer::new(200).header("etag", render::quoted(&etag));
        for (name, value) in checksum_headers(checksum.as_slice(), None) {
            // S3 sends no checksum type for a part.
            if name != "x-amz-checksum-type" {
                answer = answer.header(&name, value);
            }
        }
        self.answer(conn, Op::Multipart, answer).await
    }

    /// Finds the upload of a part. If the origin has no such upload, the part must fit into the cluster.
    async fn upload_for_part(&self, place: &Place, id: &str, bytes: Option<u64>) -> Result<Upload, Refusal> {
        let (shard, is_remote) = (self.request.shard, place.bucket.is_remote());
        if !is_remote {
            put::room(place, bytes).await?;
        }
        let upload = Upload::find(shard, place, id).await?;
        if is_remote && !upload.is_at_origin() {
            put::room(place, bytes).await?;
            remote_write::admit_part(shard, place, bytes).await?;
        }
        Ok(upload)
    }

    /// Stores a part here, and at the origin if that has the upload. Returns its ETag and its checksum.
    async fn keep_part(
        &self,
        (conn, body): (&mut Conn, &mut Body),
        place: &Place,
        (upload, number): (&Upload, u32),
        plan: &BodyPlan,
        to_origin: Option<PartOf>,
    ) -> Result<(String, Option<StoredChecksum>), Refusal> {
        // The origin gives a part its ETag.
        let kinds = if to_origin.is_some() { plan.kinds() } else { part_kinds(place, plan.kinds()) };
        let shard = self.request.shard;
        let (writer, outgoing) = match &to_origin {
            Some(part) => {
                Box::pin(remote_write::receive_part(shard, conn, body, place, &kinds, part)).await?
            }
            None => (put::receive(shard, conn, body, place, place.durability(), &kinds).await?, None),
        };
        let trailers = body.aws_trailers()?;
        let expected = Expected { size: plan.length, checksums: Vec::new() };
        let prepared = place.or_failover(writer.finish(&expected).await).await?;
        let checksum = plan.verify(prepared.size, &prepared.checksums, &trailers)?;
        let etag = match to_origin {
            Some(part) => {
                Box::pin(remote_write::finish_part(shard, place, &prepared, outgoing, part)).await?
            }
            None => prepared.md5_etag(),
        };
        let part = upload.put_part((shard, place), number, prepared, etag).await?;
        Ok((part.record.etag_text(), checksum))
    }

    pub(super) async fn upload_part_copy(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: UploadPartCopy,
    ) -> Result<Handled, Refusal> {
        let early = EarlyHead::default();
        let copy = async {
            let upload = self.upload_for_part(place, &op.upload_id, None).await?;
            let (part, version) =
                match Box::pin(self.copy_part_at_origin(place, &upload, &op, &early)).await? {
                    Some(made) => {
                        let (etag, modified) = (made.written.etag.unwrap_or_default(), made.written.modified);
                        let part =
                            ListedPart { number: op.part, size: 0, etag, modified, checksum: made.checksum };
                        (listed_view(part), made.source_version)
                    }
                    None => (self.copy_part_bytes(place, &upload, &op).await?, None),
                };
            let checksum = part.checksum.filter(|_| upload.checksum().is_some());
            let body = render::copy_part_result(&part.etag, part.mtime_ns, checksum.as_ref());
            Ok(with_source_version(Answer::new(200).body(XML, body), version.as_deref()))
        };
        self.answer_when_done(conn, (Op::Multipart, place), &early, copy).await
    }

    /// Reads the source's range, and writes it as UploadPart does.
    async fn copy_part_bytes(
        &self,
        place: &Place,
        upload: &Upload,
        op: &UploadPartCopy,
    ) -> Result<PartView, Refusal> {
        let (shard, kind) = (self.request.shard, upload.checksum().map(|(kind, _)| kind));
        let (source, _) = self.source(&op.source, &op.source_conditions, op.range, place).await?;
        let range = multipart::resolve_copy_range(op.range, source.size())?;
        let to_origin = match (keeps_part(place, upload, Some(range.len)).await?, upload.part(op.part)) {
            (true, to_origin) => to_origin,
            (false, part) => {
                let part = part.ok_or(StoreError::Bug("an upload is neither here nor at its origin"))?;
                let passed = Box::pin(part.pass_copy(shard, place, (source, range), kind)).await?;
                Box::pin(upload.note_passed(shard, place, &passed)).await?;
                return Ok(passed);
            }
        };
        if to_origin.is_none() {
            put::room(place, Some(range.len)).await?;
        }
        let kinds = part_kinds(place, kind.map(FlexibleKind::kind));
        let prepared = place.or_failover(source.copy_in(range, place, &kinds).await).await?;
        let etag = match to_origin {
            Some(part) => Box::pin(remote_write::finish_part(shard, place, &prepared, None, part)).await?,
            None => prepared.md5_etag(),
        };
        Ok(part_view(&upload.put_part((shard, place), op.part, prepared, etag).await?, kind))
    }

    pub(super) async fn complete_upload(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: CompleteUpload,
    ) -> Result<Handled, Refusal> {
        let document = self.document(conn, body, &op.body).await?;
        let named = weir_s3::documents::parse_complete(&document)?;
        let early = EarlyHead::default();
        let complete =
            async { Ok(self.of_completion(place, &*self.complete(place, &op, &named, &early).await?)) };
        self.answer_when_done(conn, (Op::Multipart, place), &early, complete).await
    }

    async fn complete(
        &self,
        place: &Place,
        op: &CompleteUpload,
        named: &[NamedPart],
        early: &EarlyHead,
    ) -> Result<Arc<Record>, Refusal> {
        let (shard, id) = (self.request.shard, uploads::local_id(&op.upload_id));
        let upload = Upload::find(shard, place, &op.upload_id).await;
        let is_open = upload.as_ref().is_ok_and(|upload| upload.local.is_some());
        if (!is_open || is_replicated_upload(id))
            && !place.stands_in()
            && let Some(record) = uploads::completed(shard, place, id).await?
        {
            return Ok(record);
        }
        let upload = upload?;
        let stored = self.local_parts(place, &upload).await?;
        let known = match multipart::check_parts(named, &stored) {
            Err(error) if error.code == S3Code::InvalidPart && upload.may_have_other_parts(place) => None,
            parts => Some(parts?),
        };
        if known.is_none() && op.expected.is_some() && !upload.is_checked_at_origin() {
            let why = "the object's checksum cannot be verified: this node lacks some parts, and the origin keeps no \
                       checksum of this upload. Complete the upload without it";
            return Err(S3Error::new(S3Code::NotImplemented, why).into());
        }
        let attrs = completed_attrs(&upload, op, known.as_deref())?;
        let refusal = |failure| refusal_under(&op.conditions, failure);
        let local = match &upload.local {
            Some(local) if !upload.is_at_origin() => local,
            _ => {
                let completion =
                    Completion { early: early.clone(), ..completion(&upload, op, named, known.as_deref()) };
                let done = upload.complete(shard, place, completion, conditions_out(&op.conditions)?, attrs);
                return Box::pin(done).await.map_err(refusal);
            }
        };
        let etag =
            etag_kind(place).map(|_| Etag::Text(multipart::etag(named.iter().map(|p| p.etag.as_str()))));
        let attrs = Attrs { etag, ..attrs };
        let choice =
            named.iter().map(|p| PartChoice { number: p.number, etag: Some(p.etag.clone()) }).collect();
        if place.bucket.is_remote() {
            let conditions = conditions_out(&op.conditions)?;
            let done =
                remote_write::complete_here(shard, place, local, (choice, Seams::Kept), conditions, attrs);
            return Box::pin(done).await.map_err(refusal);
        }
        let prepared = uploads::assemble(shard, place, id, choice, Seams::Kept).await?;
        Ok(uploads::commit(shard, place, prepared, attrs, terms(&op.conditions), id.to_owned()).await?)
    }

    fn of_completion(&self, place: &Place, record: &Record) -> Answer {
        let facts = Facts::of(record);
        let (bucket, key) = (place.bucket.name.as_str(), place.name.as_str());
        let sum = facts.checksums.first();
        let body = render::complete_multipart(&self.location(), bucket, key, &facts.etag, sum);
        of_write(place, record).body(XML, body)
    }

    pub(super) async fn abort_upload(
        &self,
        conn: &mut Conn,
        place: &Place,
        id: String,
    ) -> Result<Handled, Refusal> {
        remote_write::abort(self.request.shard, place, id).await?;
        self.answer(conn, Op::Multipart, Answer::new(204)).await
    }

    pub(super) async fn list_parts(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: &ListParts,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let upload = Upload::find(shard, place, &op.upload_id).await?;
        let mut parts = self.local_parts(place, &upload).await?;
        if let Some(listed) = Box::pin(upload.parts_at_origin(shard, place)).await? {
            // A local part also has the checksum that its origin may not keep.
            let view = |part: ListedPart| {
                let local =
                    parts.binary_search_by_key(&part.number, |local| local.number).ok().map(|at| &parts[at]);
                local.filter(|local| local.etag == part.etag).cloned().unwrap_or_else(|| listed_view(part))
            };
            parts = listed.into_iter().map(view).collect();
        }
        if upload.checksum().is_none() {
            parts.iter_mut().for_each(|part| part.checksum = None);
        }
        let storage_class = upload.local.as_ref().and_then(|local| storage_class(&local.record));
        let of = UploadView { checksum: upload.checksum(), storage_class };
        let body = op.render(place.bucket.name.as_str(), place.name.as_str(), &parts, of, &shard.s3.owner);
        self.answer(conn, Op::Multipart, Answer::new(200).body(XML, body)).await
    }

    /// The parts that this node knows.
    async fn local_parts(&self, place: &Place, upload: &Upload) -> Result<Vec<PartView>, Refusal> {
        let (parts, kind) = (upload.local_parts(self.request.shard, place).await?, upload.checksum());
        let view =
            |part| uploads::passed_part(part).unwrap_or_else(|| part_view(part, kind.map(|(kind, _)| kind)));
        Ok(parts.iter().map(view).collect())
    }
}

/// Whether this node is to keep a part of this size.
async fn keeps_part(place: &Place, upload: &Upload, bytes: Option<u64>) -> Result<bool, Refusal> {
    Ok(match &upload.local {
        Some(_) if upload.is_cache_only() => !lacks_room(place, bytes).await?,
        Some(_) if upload.is_at_origin() => !remote_write::must_be_passed(place, bytes).await?,
        local => local.is_some(),
    })
}

fn listed_view(part: ListedPart) -> PartView {
    let since_1970 = part.modified.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    PartView {
        number: part.number,
        size: part.size,
        mtime_ns: since_1970.map_or(0, |time| time.as_nanos() as u64),
        etag: part.etag,
        checksum: part.checksum.and_then(StoredChecksum::stated),
    }
}

/// The metadata of the completed object. If this node `knows` all parts, it checks the client's expectations.
fn completed_attrs(
    upload: &Upload,
    op: &CompleteUpload,
    known: Option<&[&PartView]>,
) -> Result<Attrs, Refusal> {
    let Some(local) = &upload.local else { return Ok(Attrs::default()) };
    let Some(parts) = known else { return Ok(uploads::completed_attrs(&local.record, None, None)?) };
    let checksum = upload.checksum().and_then(|(kind, form)| multipart::checksum(kind, form, parts));
    op.check(parts.iter().map(|part| part.size).sum(), checksum.as_ref())?;
    let mut attrs =
        uploads::completed_attrs(&local.record, checksum.as_ref().map(StoredChecksum::to_text), None)?;
    let of_parts =
        checksum.and_then(|sum| parts_to_text(sum.kind, parts.iter().map(|p| p.checksum.as_ref())));
    if let Some(text) = of_parts.filter(|text| text.len() <= PART_CHECKSUMS_BYTES_MAX) {
        // Checksums of parts are optional: if the server's other pairs leave no room, the object is stored without.
        let _ = attrs.custom.set(reserved::PART_CHECKSUMS, text);
    }
    Ok(attrs)
}

/// The origin's request. Unless all parts are `known` here, it has the client's checksums and expectations.
fn completion(
    upload: &Upload,
    op: &CompleteUpload,
    named: &[NamedPart],
    known: Option<&[&PartView]>,
) -> Completion {
    let parts = named.iter().map(|part| (part.number, part.etag.clone())).collect();
    let mut completion = Completion { parts, ..Completion::default() };
    if known.is_none() {
        completion.expected.extend(op.size.map(|size| ("x-amz-mp-object-size", size.to_string())));
    }
    let Some((kind, form)) = upload.checksum().filter(|_| upload.is_checked_at_origin()) else {
        return completion;
    };
    let of_part = |(at, part): (usize, &NamedPart)| {
        let sum = match known {
            Some(known) => known.get(at)?.checksum.clone(),
            None => part.checksums.iter().find(|sum| sum.kind == kind)?.decode(),
        };
        Some(Checksum { kind: kind.kind(), value: sum?.value })
    };
    // If a part lacks a checksum that the origin demands, its refusal says so.
    completion.checksums = named.iter().enumerate().map_while(of_part).collect();
    if let Some(sum) = op.expected.as_ref().filter(|_| known.is_none()) {
        completion.expected.push((sum.kind.header(), sum.wire.clone()));
        completion.expected.push(("x-amz-checksum-type", form.as_str().to_owned()));
    }
    completion
}

/// The checksums that are computed for a part: MD5 for its ETag, and the one that was asked for. The bucket's
/// own kind is computed when the upload is completed.
fn part_kinds(place: &Place, more: impl IntoIterator<Item = ChecksumKind>) -> Vec<ChecksumKind> {
    let mut kinds: Vec<ChecksumKind> = etag_kind(place).into_iter().collect();
    for kind in more {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}
