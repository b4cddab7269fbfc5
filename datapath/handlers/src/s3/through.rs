//! Writes to remote buckets. The origin checks their conditions and gives their ETags.

use weir_conn::Conn;
use weir_origin::{ChangeConditions, OriginError, OriginFields};
use weir_s3::attrs::ObjectAttrs;
use weir_s3::conditions::{EtagMatch, WriteConditions, precondition_failed};
use weir_s3::flexible::FlexibleKind;
use weir_s3::op::{DeleteObject, PutObject};
use weir_s3::{S3Code, S3Error, StorageClass};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::remote_write::{self, RemoteWrite};
use weir_shard::object::uploads::Upload;
use weir_shard::{Failure, Op};
use weir_store::{Attrs, Expected};
use weir_types::Deleted;

use super::S3;
use super::errors::Refusal;
use super::facts::attrs_in;
use super::versions::with_version;

impl S3<'_, '_> {
    pub(super) async fn put_through(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: PutObject,
    ) -> Result<Handled, Refusal> {
        self.admit_attrs(place, &op.attrs)?;
        self.unwrap(body, &op.body)?;
        let is_passed = remote_write::is_passed(place, op.body.length).await?;
        let write = self.begin_through(place, &op.attrs, &op.conditions)?;
        let mut write =
            write.with_md5(op.body.md5).with_checksum(op.body.declared_kind().map(FlexibleKind::kind));
        let refusal = |failure| refusal_under(&op.conditions, failure);
        let (checksum, written) = if is_passed {
            let passing = write
                .pass(conn, body, &remote_write::kinds(place, op.body.kinds()))
                .await
                .map_err(refusal)?;
            let checksum = op.body.verify(passing.size, &passing.checksums, &body.aws_trailers()?)?;
            let attrs = attrs_in(&op.attrs, checksum.as_ref(), None)?;
            (checksum, passing.finish(attrs).await)
        } else {
            let writer = write.receive(conn, body, op.body.kinds()).await?;
            let trailers = body.aws_trailers()?;
            let prepared = writer.finish(&Expected { size: op.body.length, checksums: Vec::new() }).await?;
            let checksum = op.body.verify(prepared.size, &prepared.checksums, &trailers)?;
            let attrs = attrs_in(&op.attrs, checksum.as_ref(), None)?;
            (checksum, write.finish(prepared, attrs).await)
        };
        let record = written.map_err(refusal)?;
        let mut answer = self.of_put(place, &record, checksum.as_ref());
        // Some clients expect their own fields back, also from an origin that does not repeat them.
        let stated = OriginFields::stored(&record.custom);
        for (name, value) in op.attrs.encryption.fields() {
            if stated.of_encryption().all(|(other, _)| other != name) {
                answer = answer.header(name, value.as_str());
            }
        }
        self.answer(conn, Op::Put, answer).await
    }

    /// Fails if a write asks for a lock, an ACL or a storage class that it cannot get. Nobody can lift some locks for
    /// years, and an ACL can publish an object at its origin. So the right to write is not enough for these.
    pub(super) fn admit_attrs(&self, place: &Place, attrs: &ObjectAttrs) -> Result<(), Refusal> {
        let is_shared = place.bucket.is_remote() && attrs.acl.is_shared();
        if !place.bucket.has_s3_origin() {
            attrs.lock.refuse()?;
            attrs.storage_class.iter().try_for_each(StorageClass::expect_general)?;
            if is_shared {
                return Err(S3Error::not_implemented("an ACL at an origin other than S3").into());
            }
        }
        if (is_shared || !attrs.lock.fields().is_empty()) && !self.administers(&place.bucket, &place.name) {
            let what = if is_shared { "an ACL for other accounts" } else { "an object lock" };
            let why = format!("{what} needs the admin permission on the bucket");
            return Err(S3Error::new(S3Code::AccessDenied, why).into());
        }
        Ok(())
    }

    /// Begins a write-through with these attributes.
    pub(super) fn begin_through(
        &self,
        place: &Place,
        sent: &ObjectAttrs,
        conditions: &WriteConditions,
    ) -> Result<RemoteWrite<'_>, Refusal> {
        let headers = headers(sent, &attrs_in(sent, None, None)?);
        Ok(RemoteWrite::begin(self.request.shard, place, headers, conditions_out(conditions)?)?)
    }

    /// Deletes an object or a version at its origin. As in buckets of this cluster, an absent one counts as deleted,
    /// whatever the condition.
    pub(super) async fn delete_at_origin(
        &self,
        place: &Place,
        conditions: &WriteConditions,
    ) -> Result<Deleted, Refusal> {
        match remote_write::delete(self.request.shard, place, conditions_out(conditions)?).await {
            Err(failure) if !failure.is_not_found() => Err(refusal_under(conditions, failure)),
            deleted => Ok(deleted.unwrap_or_default()),
        }
    }

    pub(super) async fn delete_through(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: &DeleteObject,
    ) -> Result<Handled, Refusal> {
        let deleted = self.delete_at_origin(place, &op.conditions).await?;
        let answer = with_version(Answer::new(204), deleted.version.as_deref());
        self.answer(
            conn,
            Op::Delete,
            if deleted.is_marker { answer.header("x-amz-delete-marker", "true") } else { answer },
        )
        .await
    }

    /// Begins an upload to a remote bucket, and returns its ID.
    pub(super) async fn begin_upload_through(
        &self,
        place: &Place,
        sent: &ObjectAttrs,
        attrs: Attrs,
    ) -> Result<String, Refusal> {
        Ok(Upload::begin(self.request.shard, place, headers(sent, &attrs), attrs).await?)
    }
}

/// Whether this many bytes go to the origin without a local copy.
pub(super) async fn lacks_room(place: &Place, bytes: Option<u64>) -> Result<bool, Refusal> {
    Ok(place.stands_in() || remote_write::is_passed(place, bytes).await?)
}

/// The refusal of a change that had these conditions. If one has failed at the origin, the refusal names it.
pub(super) fn refusal_under(conditions: &WriteConditions, failure: Failure) -> Refusal {
    let if_match = conditions.if_match.as_ref().map(|_| "If-Match");
    match (failure, if_match.or(conditions.if_none_match.as_ref().map(|_| "If-None-Match"))) {
        (Failure::Origin(OriginError::Changed { .. }), Some(name)) => precondition_failed(name).into(),
        (failure, _) => failure.into(),
    }
}

fn headers(sent: &ObjectAttrs, attrs: &Attrs) -> weir_origin::ObjectHeaders {
    let class = sent.storage_class.as_ref().and_then(StorageClass::label).map(str::to_owned);
    let headers = remote_write::headers(&attrs.custom, &attrs.content, sent.tags.to_text(), class);
    weir_origin::ObjectHeaders {
        encryption: sent.encryption.fields().to_vec(),
        acl: sent.acl.for_origin(),
        lock: sent.lock.fields().to_vec(),
        ..headers
    }
}

/// The conditions for the origin.
pub(super) fn conditions_out(conditions: &WriteConditions) -> Result<ChangeConditions, Refusal> {
    if conditions.if_match_mtime.is_some() || conditions.if_match_size.is_some() {
        return Err(Failure::Unsupported("conditions on time or size are not passed on to an origin").into());
    }
    Ok(ChangeConditions {
        if_match: conditions.if_match.as_ref().map(etags_out),
        if_none_match: conditions.if_none_match.as_ref().map(etags_out),
    })
}

/// The value of a condition's header field.
pub(super) fn etags_out(tags: &EtagMatch) -> String {
    let tag =
        |tag: &weir_s3::conditions::Etag| format!("{}\"{}\"", if tag.weak { "W/" } else { "" }, tag.tag);
    match tags {
        EtagMatch::Any => "*".to_owned(),
        EtagMatch::List(tags) => tags.iter().map(tag).collect::<Vec<_>>().join(", "),
    }
}
