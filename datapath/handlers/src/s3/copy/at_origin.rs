//! Copies that the origin makes, because it has both keys. The caller needs the same permissions as for any other copy.

use weir_origin::{CopyCall, EarlyHead, Made};
use weir_s3::attrs::ObjectAttrs;
use weir_s3::conditions::ReadConditions;
use weir_s3::flexible::FlexibleKind;
use weir_s3::http_date;
use weir_s3::op::{CopyObject, CopySource, UploadPartCopy};
use weir_s3::tags::{OBJECT_TAGS_MAX, Tags};
use weir_shard::http::answer::Answer;
use weir_shard::object::place::{Located, Place};
use weir_shard::object::source;
use weir_shard::object::uploads::Upload;
use weir_types::PassedHeaders;

use super::{attrs_of_copy, need_to_read, of_copy};
use crate::s3::errors::Refusal;
use crate::s3::facts::Facts;
use crate::s3::through::{etags_out, refusal_under};
use crate::s3::{S3, versions};

/// The end of the year 2500, in seconds since 1970. A later date has the same effect, but no time in nanoseconds.
const DATE_SECONDS_MAX: u64 = 16_756_761_599;

impl S3<'_, '_> {
    /// `None` if nothing has changed, and this node must copy the bytes.
    pub(super) async fn copy_at_origin(
        &self,
        place: &Place,
        op: &CopyObject,
        early: &EarlyHead,
    ) -> Result<Option<Answer>, Refusal> {
        let Some(source) = self.source_at_origin(&op.source, &op.source_conditions, place).await? else {
            return Ok(None);
        };
        let mut attrs = attrs_of_copy(op, ObjectAttrs::default());
        // The request names the tags that the policy has seen, because the source's tags may change meanwhile.
        let is_judged = op.replace_tags.is_none() && place.judges_tags();
        if is_judged {
            let Ok(pairs) = source::tags_at_origin(self.request.shard, &source).await else {
                return Ok(None);
            };
            attrs.tags = Tags::new(pairs, OBJECT_TAGS_MAX)?;
        }
        let call = CopyCall {
            replaces_metadata: op.replace.is_some(),
            replaces_tags: op.replace_tags.is_some() || is_judged,
            copies_annotations: op.copies_annotations,
            checksum: op.checksum.map(FlexibleKind::kind),
            early: early.clone(),
            ..CopyCall::of(source)
        };
        let copied = self.begin_through(place, &attrs, &op.conditions)?.copy_at_origin(call, None).await;
        Ok(copied.map_err(|failure| refusal_under(&op.conditions, failure))?.map(|(record, version)| {
            of_copy(place, &record, Facts::of(&record).checksums.first(), version.as_deref())
        }))
    }

    /// The same for a part.
    pub(in crate::s3) async fn copy_part_at_origin(
        &self,
        place: &Place,
        upload: &Upload,
        op: &UploadPartCopy,
        early: &EarlyHead,
    ) -> Result<Option<Made>, Refusal> {
        let Some(part) = upload.part(op.part) else { return Ok(None) };
        let Some(source) = self.source_at_origin(&op.source, &op.source_conditions, place).await? else {
            return Ok(None);
        };
        let call = CopyCall { range: op.range, early: early.clone(), ..CopyCall::of(source) };
        Ok(part.copy_at_origin(self.request.shard, place, call).await?)
    }

    /// The source as the kind of origin that `to` has knows it, if the caller may read it and it has no pending change.
    async fn source_at_origin(
        &self,
        source: &CopySource,
        conditions: &ReadConditions,
        to: &Place,
    ) -> Result<Option<weir_origin::CopySource>, Refusal> {
        let Some(kind) = to.bucket.origin_kind() else { return Ok(None) };
        let located = self.locate(&source.bucket, &source.key, need_to_read(source)).await?;
        let bucket = match &located {
            Located::Here(place) => &place.bucket,
            Located::There(there) => &there.bucket,
        };
        // The origin would charge for the source too, and cannot judge the owner of a bucket that is not S3's.
        let pays_for_more = self.payer(&to.bucket, &to.name) != self.payer(bucket, &source.key);
        let lacks_judge =
            !kind.speaks_s3() && self.request.head.header(PassedHeaders::SOURCE_OWNER).is_some();
        if bucket.origin_kind() != Some(kind) || pays_for_more || lacks_judge {
            return Ok(None);
        }
        let version = versions::at_origin(bucket, source.version.as_deref())?;
        let caller = (&self.grant, self.permit(need_to_read(source), bucket, &source.key)?);
        let found =
            source::at_origin(self.request.shard, caller, located, (&source.bucket, &source.key, version));
        let (name, conditions) = (source.key.clone(), conditions_out(conditions));
        Ok(found.await?.map(|bucket| weir_origin::CopySource { bucket, name, conditions }))
    }
}

fn conditions_out(conditions: &ReadConditions) -> Vec<(&'static str, String)> {
    let date = |seconds: u64| http_date(seconds.min(DATE_SECONDS_MAX) * 1_000_000_000);
    let fields = [
        ("x-amz-copy-source-if-match", conditions.if_match.as_ref().map(etags_out)),
        ("x-amz-copy-source-if-none-match", conditions.if_none_match.as_ref().map(etags_out)),
        ("x-amz-copy-source-if-modified-since", conditions.if_modified_since.map(date)),
        ("x-amz-copy-source-if-unmodified-since", conditions.if_unmodified_since.map(date)),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
