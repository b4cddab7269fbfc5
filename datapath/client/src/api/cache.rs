//! The figures and rules of the cache, and the pending changes of write-back.

use weir_ais::{
    CacheBucketJson, CacheJson, CacheRuleMsg, DefaultTtlJson, DefaultTtlMsg, DiscardJson, PendingJson,
    PendingMsg, WaitsJson, WriteBackJson, WriteBacksJson,
};
use weir_types::Bucket;

use super::{Json, missing, without_nulls};
use crate::{Client, Method, Request, Result};

const PATH: &str = "/v1/cache";
const PENDING: &str = "/v1/cache/pending";

/// A write-back rule whose pending changes are known.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// The remote bucket.
    pub bucket: String,
    /// The rule's prefix.
    pub prefix: String,
    /// The pending changes of the whole rule.
    pub pending: PendingJson,
    index: u64,
    discard: Option<Json<DiscardJson>>,
}

impl Backlog {
    /// The effect of the discard, or of the preview, that returned this rule.
    pub fn discard(&self) -> Result<&Json<DiscardJson>> {
        self.discard.as_ref().ok_or_else(|| missing(PENDING, "the effect of the discard"))
    }

    /// The part of a request's prefix that selects only this rule.
    pub fn narrow<'p>(&'p self, prefix: &'p str) -> &'p str {
        std::cmp::max_by_key(prefix, &self.prefix, |prefix| prefix.len())
    }
}

impl Client {
    /// The figures and the rules of one remote bucket, or of all.
    pub fn cache(&self, bucket: Option<&Bucket>) -> Result<Json<CacheJson>> {
        let request = Request::new(Method::Get, PATH);
        self.json(&match bucket {
            Some(bucket) => request.query("bucket", bucket),
            None => request,
        })
    }

    /// The directories whose cache hits have waited longest for revalidation.
    pub fn revalidation_waits(&self) -> Result<Json<Vec<WaitsJson>>> {
        self.json(&Request::new(Method::Get, "/v1/cache/waits"))
    }

    /// Changes a rule, and returns all rules of its bucket.
    pub fn set_cache_rule(&self, rule: &CacheRuleMsg) -> Result<Json<CacheBucketJson>> {
        self.json(&Request::new(Method::Put, PATH).json(&without_nulls(rule)))
    }

    /// Sets the TTL of objects without a rule: a duration such as `1m`, or `none`.
    pub fn set_default_ttl(&self, max_age: String) -> Result<Json<DefaultTtlJson>> {
        self.json(&Request::new(Method::Put, "/v1/cache/default").json(&DefaultTtlMsg { max_age }))
    }

    /// Acts on pending changes, and returns the rules that have keys with the prefix.
    pub fn act_on_pending(&self, message: &PendingMsg) -> Result<Vec<Backlog>> {
        self.backlogs(&Request::new(Method::Post, PENDING).json(&without_nulls(message)))
    }

    /// The changes of an earlier response for this bucket and prefix that are still pending. `None` if the rule has
    /// ended, and the origin has them all.
    pub fn still_pending(
        &self,
        bucket: &Bucket,
        prefix: &str,
        earlier: &Backlog,
    ) -> Result<Option<PendingJson>> {
        let request = Request::new(Method::Get, PENDING)
            .query("bucket", bucket)
            .query("prefix", earlier.narrow(prefix))
            .query("until", earlier.pending.stamp)
            .query("since", earlier.index);
        Ok(self.backlogs(&request)?.pop().map(|rule| rule.pending))
    }

    /// A response without figures must not pass for one without pending changes.
    fn backlogs(&self, request: &Request<'_>) -> Result<Vec<Backlog>> {
        let WriteBacksJson { write_back } = self.json::<Json<WriteBacksJson<_>>>(request)?.into_inner();
        let known = |WriteBackJson { bucket, prefix, pending, index, discard, .. }| {
            let pending = pending.ok_or_else(|| missing(PENDING, "the number of pending changes"))?;
            Ok(Backlog { bucket, prefix, pending, index, discard })
        };
        write_back.into_iter().map(known).collect()
    }
}
