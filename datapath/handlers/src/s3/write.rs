//! Writes: PutObject, DeleteObject, tags and ACLs.

use weir_cluster::EtagKind;
use weir_conn::Conn;
use weir_origin::OriginFields;
use weir_s3::attrs::checksum_headers;
use weir_s3::body::BodyPlan;
use weir_s3::flexible::StoredChecksum;
use weir_s3::lifecycle::EXPIRATION;
use weir_s3::op::{DeleteObject, PutObject};
use weir_s3::tags::{OBJECT_TAGS_MAX, Tags};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::{put, remote_write};
use weir_shard::{Failure, Op};
use weir_store::{Change, Expected, Record};
use weir_types::policy::{Action, Need};
use weir_types::{Access, ChecksumKind, reserved};

use super::S3;
use super::errors::Refusal;
use super::facts::{attrs_in, terms};
use super::versions::with_version;
use crate::custom;

/// AWS's SDKs send the same random value in all attempts of one call.
const INVOCATION_HEADER: &str = "amz-sdk-invocation-id";

impl S3<'_, '_> {
    pub(super) async fn put(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: PutObject,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        op.attrs.encryption.refuse(self.request.shard.shared.disks_encrypted)?;
        self.admit_attrs(place, &op.attrs)?;
        self.unwrap(body, &op.body)?;
        put::admit(place, op.body.length).await?;
        let kinds = put::kinds(place, op.body.kinds().into_iter().chain(etag_kind(place)));
        let (writer, mut transfers) = put::receive_object(shard, conn, body, place, &kinds).await?;
        let trailers = body.aws_trailers()?;
        let expected = Expected { size: op.body.length, checksums: Vec::new() };
        let prepared = place.or_failover(put::finish(writer, &mut transfers, &expected).await).await?;
        let checksum = op.body.verify(prepared.size, &prepared.checksums, &trailers)?;
        let etag = etag_kind(place).and_then(|_| prepared.md5_etag());
        let attrs = attrs_in(&op.attrs, checksum.as_ref(), etag)?;
        let terms = terms(&op.conditions);
        let token = (!terms.is_empty()).then(|| self.request.head.header(INVOCATION_HEADER)).flatten();
        let record = match token {
            Some(token) => Box::pin(put::commit_once(shard, place, prepared, attrs, terms, token)).await?,
            None => put::commit(shard, place, prepared, attrs, terms, None).await?.record,
        };
        transfers.end();
        self.answer(conn, Op::Put, self.of_put(place, &record, checksum.as_ref())).await
    }

    /// The answer to a PUT that has stored this object.
    pub(super) fn of_put(&self, place: &Place, record: &Record, checksum: Option<&StoredChecksum>) -> Answer {
        let etag = record.etag_text();
        let mut answer = of_write(place, record).header("etag", weir_s3::render::quoted(&etag));
        for (name, value) in checksum_headers(checksum.map_or(&[], std::slice::from_ref), None) {
            answer = answer.header(&name, value);
        }
        self.for_form(answer, place, &etag)
    }

    pub(super) async fn delete(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: &DeleteObject,
    ) -> Result<Handled, Refusal> {
        let mut terms = terms(&op.conditions);
        // This is the only S3 condition that asks for an exact time. It has whole seconds, so allow all of that second.
        if let Some(second) = op.conditions.if_match_mtime {
            terms.if_unmodified_since_ns = Some(second * 1_000_000_000 + 999_999_999);
            terms.if_modified_since_ns = Some((second * 1_000_000_000).saturating_sub(1));
        }
        let change = Change::Delete {
            bucket: place.bucket.clone(),
            name: place.name.clone(),
            terms,
            durability: place.durability(),
        };
        match place.change(self.request.shard, change).await.map_err(Failure::from) {
            Ok(_) => {}
            // An absent object counts as deleted, whatever the condition (S3, DeleteObject, If-Match). So a
            // client gets the same answer again if it missed the first one and repeats the request.
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => return Err(failure.into()),
        }
        self.answer(conn, Op::Delete, Answer::new(204)).await
    }

    pub(super) async fn put_tagging(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        plan: &BodyPlan,
    ) -> Result<Handled, Refusal> {
        let document = self.document(conn, body, plan).await?;
        let tags = weir_s3::documents::parse_tagging(&document, OBJECT_TAGS_MAX)?;
        // A policy may test the new tags, which are known only now.
        let mut grant = self.grant.clone();
        grant.set_new_tags(|| weir_auth::NewTags::These(tags.to_text()));
        let permit = S3 { grant, ..*self }.permit(
            Need::of(Access::UPDATE_OBJECT, Action::PutObjectTagging),
            &place.bucket,
            &place.name,
        )?;
        if permit.is_provisional() {
            self.request.shard.place(&place.bucket, &place.name, permit).await.map_err(Failure::from)?;
        }
        self.set_tags(conn, place, Some(tags), 200).await
    }

    pub(super) async fn set_tags(
        &self,
        conn: &mut Conn,
        place: &Place,
        tags: Option<Tags>,
        status: u16,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if place.bucket.is_remote() {
            Box::pin(remote_write::set_tags(shard, place, &tags.unwrap_or_default())).await?;
            return self.answer(conn, Op::Head, Answer::new(status)).await;
        }
        let tags = tags.filter(|t| !t.is_empty()).map(|t| t.to_text());
        let with_tags = |record: &Record| {
            let mut custom = record.custom.without_tags();
            if let Some(tags) = &tags {
                custom.set(reserved::TAGS, tags.clone())?;
            }
            Ok(custom)
        };
        custom::replace(shard, place, with_tags).await?;
        self.answer(conn, Op::Head, Answer::new(status)).await
    }

    pub(super) async fn put_acl(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        plan: &BodyPlan,
    ) -> Result<Handled, Refusal> {
        let document = self.document(conn, body, plan).await?;
        weir_s3::documents::parse_acl(&document, &self.request.shard.s3.owner)?;
        self.record(place).await?;
        self.answer(conn, Op::Head, Answer::new(200)).await
    }
}

/// The answer to any write of an object, with its version and its encryption at the origin, and its end.
pub(super) fn of_write(place: &Place, record: &Record) -> Answer {
    let mut answer =
        with_version(Answer::new(200), record.remote.as_ref().and_then(|remote| remote.version.as_deref()));
    for (name, value) in OriginFields::stored(&record.custom).of_encryption() {
        answer = answer.header(name, value.as_str());
    }
    place.expiration(record).into_iter().fold(answer, |answer, end| answer.header(EXPIRATION, end))
}

/// The checksum that the bucket's ETags need, if any.
pub(super) fn etag_kind(place: &Place) -> Option<ChecksumKind> {
    (place.info().props.etag == EtagKind::Md5 || place.writes_back()).then_some(ChecksumKind::Md5)
}
