//! Writes to remote buckets. The origin checks their conditions and gives their ETags.

use std::sync::Arc;

use weir_conn::Conn;
use weir_origin::ChangeConditions;
use weir_s3::attrs::ObjectAttrs;
use weir_s3::conditions::{EtagMatch, WriteConditions};
use weir_s3::op::{DeleteObject, PutObject};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::serve::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::through::{self, Through};
use weir_shard::object::uploads;
use weir_shard::{Failure, Op};
use weir_store::{Attrs, Expected, Record, UploadInfo};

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
        self.unwrap(body, &op.body)?;
        let is_passed = through::is_passed(place, op.body.length).await?;
        let (attrs, write) = self.begin_through(place, &op.attrs, &op.conditions)?;
        let mut write = write.with_md5(op.body.md5);
        let encryption = op.attrs.encryption;
        let (checksum, record) = if is_passed {
            let passing = write.pass(conn, body, &through::kinds(place, op.body.kinds())).await?;
            let checksum = op.body.verify(passing.size, &passing.checksums, &body.aws_trailers()?)?;
            (checksum, passing.finish(attrs).await?)
        } else {
            let writer = write.receive(conn, body, op.body.kinds()).await?;
            let trailers = body.aws_trailers()?;
            let prepared = writer.finish(&Expected { size: op.body.length, checksums: Vec::new() }).await?;
            let checksum = op.body.verify(prepared.size, &prepared.checksums, &trailers)?;
            (checksum, write.finish(prepared, attrs).await?)
        };
        let mut answer = self.of_put(place, &record, checksum.as_ref());
        for (name, value) in encryption.fields() {
            answer = answer.header(name, value.as_str());
        }
        self.answer(conn, Op::Put, answer).await
    }

    /// Begins a write-through with these attributes. Also returns the attributes to store with the cached copy.
    pub(super) fn begin_through(
        &self,
        place: &Place,
        sent: &ObjectAttrs,
        conditions: &WriteConditions,
    ) -> Result<(Attrs, Through), Refusal> {
        let attrs = attrs_in(sent, None, None)?;
        let headers = headers(sent, &attrs);
        let write = Through::begin(self.request.shard, place, headers, conditions_out(conditions)?)?;
        Ok((attrs, write))
    }

    pub(super) async fn delete_through(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: &DeleteObject,
    ) -> Result<Handled, Refusal> {
        let deleted = match through::delete(self.request.shard, place, conditions_out(&op.conditions)?).await
        {
            // As in buckets of this cluster, an absent object counts as deleted, whatever the condition.
            Err(failure) if !failure.is_not_found() => return Err(failure.into()),
            deleted => deleted.unwrap_or_default(),
        };
        let answer = with_version(Answer::new(204), deleted.version.as_deref());
        self.answer(
            conn,
            Op::Delete,
            if deleted.is_marker { answer.header("x-amz-delete-marker", "true") } else { answer },
        )
        .await
    }

    /// Begins an upload at the origin and on this target. Returns the ID of the local upload.
    pub(super) async fn begin_upload_through(
        &self,
        place: &Place,
        sent: &ObjectAttrs,
        attrs: Attrs,
    ) -> Result<String, Refusal> {
        Ok(through::begin_upload(self.request.shard, place, headers(sent, &attrs), attrs).await?)
    }

    /// Completes an upload at the origin, then here. Returns the object's metadata.
    pub(super) async fn complete_through(
        &self,
        place: &Place,
        upload: &UploadInfo,
        origin: (String, Vec<(u32, String)>),
        conditions: &WriteConditions,
    ) -> Result<Arc<Record>, Refusal> {
        let conditions = conditions_out(conditions)?;
        let attrs = uploads::completed_attrs(&upload.record, None, None)?;
        Ok(through::complete(self.request.shard, place, upload, origin, conditions, attrs).await?)
    }
}

fn headers(sent: &ObjectAttrs, attrs: &Attrs) -> weir_origin::ObjectHeaders {
    let class = sent.storage_class.and_then(weir_s3::StorageClass::label).map(str::to_owned);
    let headers = through::headers(&attrs.custom, &attrs.content, sent.tags.to_text(), class);
    weir_origin::ObjectHeaders {
        encryption: sent.encryption.fields().to_vec(),
        acl: sent.acl.for_origin(),
        ..headers
    }
}

/// The conditions for the origin.
fn conditions_out(conditions: &WriteConditions) -> Result<ChangeConditions, Refusal> {
    if conditions.if_match_mtime.is_some() || conditions.if_match_size.is_some() {
        return Err(Failure::Unsupported("conditions on time or size are not passed on to an origin").into());
    }
    let text = |tags: &EtagMatch| match tags {
        EtagMatch::Any => "*".to_owned(),
        EtagMatch::List(tags) => {
            let tag = |tag: &weir_s3::conditions::Etag| {
                format!("{}\"{}\"", if tag.weak { "W/" } else { "" }, tag.tag)
            };
            tags.iter().map(tag).collect::<Vec<_>>().join(", ")
        }
    };
    Ok(ChangeConditions {
        if_match: conditions.if_match.as_ref().map(text),
        if_none_match: conditions.if_none_match.as_ref().map(text),
    })
}
