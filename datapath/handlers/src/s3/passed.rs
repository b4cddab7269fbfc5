//! Gives the place of a remote object the headers that its origin judges. [`weir_s3::passed`] chooses them.
//!
//! A change carries them in its own request. A read may need no request, or share one with other clients. So the origin
//! first judges the expected owner by a HEAD, and the read goes on without that header.

use weir_s3::ObjectOp;
use weir_s3::op::CopySource;
use weir_shard::object::cold;
use weir_shard::object::place::{Located, Place};
use weir_shard::peers::Intent;
use weir_types::{Access, Bucket, ObjectName, PassedHeaders};

use super::errors::Refusal;
use super::{S3, intent};

impl S3<'_, '_> {
    /// Whether the caller has the admin permission for this key.
    pub(super) fn administers(&self, bucket: &Bucket, key: &ObjectName) -> bool {
        self.grant.require_below(Access::PATCH, bucket, key.as_str()).is_ok()
    }

    /// The place for an operation, with the request's headers for the origin.
    pub(super) async fn with_passed(&self, place: Place, op: &ObjectOp) -> Result<Place, Refusal> {
        let (shard, is_admin) = (self.request.shard, || self.administers(&place.bucket, &place.name));
        let passed = weir_s3::passed(&self.request.head, &shard.s3, &place.bucket, is_admin)?;
        if passed.is_empty() {
            return Ok(place);
        }
        let is_read = intent(op) == Intent::Read;
        // Under write-back, the origin gets none of the requests about an upload's parts.
        if passed.has(PassedHeaders::OWNER) && (is_read || place.writes_back()) {
            Box::pin(cold::expect_accepted(shard, &place.view, (&place.bucket, &place.name), passed.clone()))
                .await?;
        }
        let of_reads = [PassedHeaders::PAYER, PassedHeaders::UNSIGNED];
        Ok(place.passing(if is_read { passed.only(&of_reads) } else { passed }))
    }

    /// The same for the source of a copy that this node reads.
    pub(super) async fn source_with_passed(
        &self,
        source: &CopySource,
        located: Located,
    ) -> Result<Located, Refusal> {
        let (view, bucket) = match &located {
            Located::Here(place) => (&place.view, &place.bucket),
            Located::There(there) => (&there.view, &there.bucket),
        };
        let (shard, is_admin) = (self.request.shard, || self.administers(bucket, &source.key));
        let passed = weir_s3::passed_for_source(&self.request.head, &shard.s3, bucket, is_admin)?;
        if passed.has(PassedHeaders::OWNER) {
            Box::pin(cold::expect_accepted(shard, view, (bucket, &source.key), passed.clone())).await?;
        }
        Ok(match located {
            Located::Here(place) => Located::Here(place.passing(passed.only(&[PassedHeaders::PAYER]))),
            there => there,
        })
    }

    /// The caller's consent to pay for requests about this key, if it counts.
    pub(super) fn payer(&self, bucket: &Bucket, key: &ObjectName) -> PassedHeaders {
        let (head, config) = (&self.request.head, &self.request.shard.s3);
        let passed = weir_s3::passed_for_source(head, config, bucket, || self.administers(bucket, key));
        passed.unwrap_or_default().only(&[PassedHeaders::PAYER])
    }

    /// The request's headers that may be passed on, for a peer that judges them itself.
    pub(super) fn passed_fields(&self) -> impl Iterator<Item = (&'static str, String)> {
        let field = |name: &'static str| Some((name, self.request.head.header(name)?.to_owned()));
        weir_s3::PASSED_HEADERS.into_iter().filter_map(field)
    }
}
