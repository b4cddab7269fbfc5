//! Multipart uploads.

use weir_conn::Conn;
use weir_s3::attrs::checksum_headers;
use weir_s3::flexible::{ChecksumType, FlexibleKind, StoredChecksum, parts_to_text};
use weir_s3::op::{CompleteUpload, CreateUpload, UploadPart, UploadPartCopy};
use weir_s3::uploads::{ListParts, PartView, UploadView};
use weir_s3::{multipart, render};
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::uploads::Seams;
use weir_shard::object::{put, remote_write, uploads};
use weir_store::{Etag, Expected, PartChoice, Record, StoreError, UploadInfo, is_replicated_upload};
use weir_types::limits::PART_CHECKSUMS_BYTES_MAX;
use weir_types::{ChecksumKind, reserved};

use super::S3;
use super::errors::Refusal;
use super::facts::{Facts, attrs_in, part_view, storage_class, terms};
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
        self.admit_lock(place, &op.attrs.lock)?;
        put::room(place, None).await?;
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
        put::room(place, op.body.length).await?;
        remote_write::admit_part(shard, place, op.body.length).await?;
        let upload = self.upload(place, &op.upload_id).await?;
        let plan = match uploads::checksum_of(&upload.record.custom) {
            Some((kind, _)) => op.body.wanting(kind)?,
            None => op.body,
        };
        let kinds = part_kinds(place, plan.kinds());
        let to_origin = remote_write::part_of(&upload, op.part).map(|part| part.with_md5(plan.md5));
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
        let part = uploads::put_part(shard, place, &op.upload_id, op.part, prepared, etag).await?;
        let mut answer = Answer::new(200).header("etag", render::quoted(&part.record.etag_text()));
        for (name, value) in checksum_headers(checksum.as_slice(), None) {
            // S3 sends no checksum type for a part.
            if name != "x-amz-checksum-type" {
                answer = answer.header(&name, value);
            }
        }
        self.answer(conn, Op::Multipart, answer).await
    }

    pub(super) async fn upload_part_copy(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: UploadPartCopy,
    ) -> Result<Handled, Refusal> {
        put::room(place, None).await?;
        let upload = self.upload(place, &op.upload_id).await?;
        let (source, _) = self.source(&op.source, &op.source_conditions, op.range, place).await?;
        let range = multipart::resolve_copy_range(op.range, source.size())?;
        put::room(place, Some(range.len)).await?;
        let asked = uploads::checksum_of(&upload.record.custom);
        let kinds = part_kinds(place, asked.map(|(kind, _)| kind.kind()));
        let prepared = place.or_failover(source.copy_in(range, place, &kinds).await).await?;
        let etag = match remote_write::part_of(&upload, op.part) {
            Some(part) => {
                Box::pin(remote_write::finish_part(self.request.shard, place, &prepared, None, part)).await?
            }
            None => prepared.md5_etag(),
        };
        let part =
            uploads::put_part(self.request.shard, place, &op.upload_id, op.part, prepared, etag).await?;
        let view = part_view(&part, asked.map(|(kind, _)| kind));
        let checksum = view.checksum.filter(|_| asked.is_some());
        let body = render::copy_part_result(&view.etag, view.mtime_ns, checksum.as_ref());
        self.answer(conn, Op::Multipart, Answer::new(200).body(XML, body)).await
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
        let upload = self.upload(place, &op.upload_id).await;
        if (upload.is_err() || is_replicated_upload(&op.upload_id))
            && let Some(record) = uploads::completed(self.request.shard, place, &op.upload_id).await?
        {
            return self.answer_completed(conn, place, &record).await;
        }
        let upload = upload?;
        let asked = uploads::checksum_of(&upload.record.custom);
        let stored = self.part_views(place, &op.upload_id, asked.map(|(kind, _)| kind)).await?;
        let parts = multipart::check_parts(&named, &stored)?;
        let size: u64 = parts.iter().map(|p| p.size).sum();
        let checksum = asked.and_then(|(kind, form)| multipart::checksum(kind, form, &parts));
        op.check(size, checksum.as_ref())?;
        let mut attrs =
            uploads::completed_attrs(&upload.record, checksum.as_ref().map(StoredChecksum::to_text), None)?;
        let of_parts =
            checksum.and_then(|sum| parts_to_text(sum.kind, parts.iter().map(|p| p.checksum.as_ref())));
        if let Some(text) = of_parts.filter(|text| text.len() <= PART_CHECKSUMS_BYTES_MAX) {
            // Checksums of parts are optional: if the server's other pairs leave no room, the object is stored without.
            let _ = attrs.custom.set(reserved::PART_CHECKSUMS, text);
        }
        if let Some(origin) = remote_write::origin_upload(&upload) {
            let parts = parts.iter().map(|p| (p.number, p.etag.clone())).collect();
            let done = self.complete_through(place, &upload, (origin, parts), &op.conditions, attrs);
            let record = Box::pin(done).await?;
            return self.answer_completed(conn, place, &record).await;
        }
        let tags = parts.iter().map(|p| p.etag.as_str());
        attrs.etag = etag_kind(place).map(|_| Etag::Text(multipart::etag(tags)));
        let choice =
            parts.iter().map(|p| PartChoice { number: p.number, etag: Some(p.etag.clone()) }).collect();
        if place.bucket.is_remote() {
            let conditions = super::through::conditions_out(&op.conditions)?;
            let done = remote_write::complete_here(
                self.request.shard,
                place,
                &upload,
                (choice, Seams::Kept),
                conditions,
                attrs,
            );
            let record = Box::pin(done)
                .await
                .map_err(|failure| super::through::refusal_under(&op.conditions, failure))?;
            return self.answer_completed(conn, place, &record).await;
        }
        let prepared =
            uploads::assemble(self.request.shard, place, &op.upload_id, choice, Seams::Kept).await?;
        let terms = terms(&op.conditions);
        let record = uploads::commit(self.request.shard, place, prepared, attrs, terms, op.upload_id).await?;
        self.answer_completed(conn, place, &record).await
    }

    async fn answer_completed(
        &self,
        conn: &mut Conn,
        place: &Place,
        record: &Record,
    ) -> Result<Handled, Refusal> {
        let facts = Facts::of(record);
        let (bucket, key) = (place.bucket.name.as_str(), place.name.as_str());
        let sum = facts.checksums.first();
        let body = render::complete_multipart(&self.location(), bucket, key, &facts.etag, sum);
        self.answer(conn, Op::Multipart, of_write(place, record).body(XML, body)).await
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
        let upload = self.upload(place, &op.upload_id).await?;
        let asked = uploads::checksum_of(&upload.record.custom);
        let mut parts = self.part_views(place, &op.upload_id, asked.map(|(kind, _)| kind)).await?;
        if asked.is_none() {
            parts.iter_mut().for_each(|part| part.checksum = None);
        }
        let owner = &self.request.shard.s3.owner;
        let of = UploadView { checksum: asked, storage_class: storage_class(&upload.record) };
        let body = op.render(place.bucket.name.as_str(), place.name.as_str(), &parts, of, owner);
        self.answer(conn, Op::Multipart, Answer::new(200).body(XML, body)).await
    }

    async fn upload(&self, place: &Place, id: &str) -> Result<UploadInfo, Refusal> {
        Ok(uploads::info(self.request.shard, place, id).await?)
    }

    async fn part_views(
        &self,
        place: &Place,
        id: &str,
        kind: Option<FlexibleKind>,
    ) -> Result<Vec<PartView>, Refusal> {
        let parts = uploads::parts(self.request.shard, place, id).await?;
        Ok(parts.iter().map(|part| part_view(part, kind)).collect())
    }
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
