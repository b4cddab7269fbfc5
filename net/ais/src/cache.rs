//! Requests about the rules and the figures of the cache. AIS has neither, so the path and the messages are Weir's.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::units::{parse_duration, print_duration};
use weir_cluster::{CacheChange, CacheRule, Edit, IMMUTABLE};
use weir_http::Method;
use weir_types::Bucket;

use crate::budgets::size;
use crate::users::{json, place};
use crate::{AisError, Query};

/// A request to `/v1/cache`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheOp {
    /// Show the figures and the rules of one bucket, or of all remote buckets.
    Show(Option<Bucket>),
    /// Show only the waits for revalidation. Unlike [`CacheOp::Show`], this has no target count its cached objects.
    Waits,
    /// Change a rule, as the body says ([`CacheOrder`]).
    Set,
    /// Change the greatest age of the copies for which no rule states one ([`CacheOp::default_in`]).
    SetDefault,
    /// Check the objects that an event message of S3 names.
    Events,
    /// Show the changes that an origin does not have yet.
    Pending(crate::PendingQuery),
    /// Act on such changes, as the body says ([`crate::PendingOrder`]).
    ActOnPending,
}

/// The body of [`CacheOp::SetDefault`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct DefaultTtlMsg {
    pub max_age: String,
}

impl CacheOp {
    /// Reads the body of [`CacheOp::SetDefault`]. The word `none` stands for no limit.
    pub fn default_in(body: &[u8]) -> Result<Option<Duration>, AisError> {
        let DefaultTtlMsg { max_age } = json(body)?;
        (max_age != "none").then(|| duration(&max_age)).transpose()
    }
}

/// The body of [`CacheOp::Set`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheOrder {
    /// The change, without sizes.
    pub change: CacheChange,
    /// The bytes of the pinned prefix, if the user states them. The origin is not listed then.
    pub size: Option<u64>,
    /// The change of the prefix's write-back.
    pub write_back: WriteBackOrder,
}

/// The part of a [`CacheOrder`] about write-back. Limits that it does not state stay as they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WriteBackOrder {
    /// Switches it on or off.
    pub switch: Edit<()>,
    /// Most pending bytes.
    pub bytes: Option<u64>,
    /// Most pending changes.
    pub changes: Option<u64>,
    /// The number of targets that have each pending change of the bucket.
    pub replicas: Option<u8>,
}

/// A rule in an answer. Settings that the rule does not state are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct CacheRuleJson {
    pub prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_bytes: Option<u64>,
    /// For a pin: the bytes with its prefix that are cached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_cache: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub immutable: bool,
}

impl From<&CacheRule> for CacheRuleJson {
    fn from(rule: &CacheRule) -> Self {
        Self {
            prefix: rule.prefix.clone(),
            pin: rule.pin,
            pinned_bytes: (rule.pin == Some(true)).then_some(rule.pinned_bytes),
            budget: rule.budget,
            no_cache: rule.no_cache,
            cached_bytes: None,
            max_age: rule.max_age.filter(|age| *age != IMMUTABLE).map(print_duration),
            immutable: rule.max_age == Some(IMMUTABLE),
        }
    }
}

/// A [`CacheOrder`] as clients write it.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct CacheRuleMsg {
    pub bucket: String,
    #[serde(default)]
    pub prefix: String,
    pub pin: Option<bool>,
    /// A number, or a size such as `10TiB`. So is `size`.
    pub budget: Option<Value>,
    pub no_cache: Option<bool>,
    pub max_age: Option<String>,
    /// Takes the place of `max_age`.
    pub immutable: Option<bool>,
    pub metadata_ttl: Option<String>,
    pub size: Option<Value>,
    pub write_back: Option<bool>,
    pub max_pending: Option<Value>,
    pub max_pending_changes: Option<u64>,
    pub pending_replicas: Option<u8>,
    /// Names of the settings to remove.
    #[serde(default)]
    pub unset: Vec<String>,
}

/// Recognises a request to `/v1/cache`.
pub(crate) fn route(method: Method, rest: &str, query: &Query<'_>) -> Result<CacheOp, AisError> {
    match (method, rest) {
        (Method::Get, "") => Ok(CacheOp::Show(query.text("bucket").map(|text| bucket(&text)).transpose()?)),
        (Method::Put, "") => Ok(CacheOp::Set),
        (Method::Get, "waits") => Ok(CacheOp::Waits),
        (Method::Put, "default") => Ok(CacheOp::SetDefault),
        (Method::Post, "events") => Ok(CacheOp::Events),
        (Method::Get, "pending") => Ok(CacheOp::Pending(crate::PendingQuery::read(query)?)),
        (Method::Post, "pending") => Ok(CacheOp::ActOnPending),
        (_, "pending") => Err(AisError::Method { method: method.as_str(), allow: "GET, POST" }),
        (_, "waits") => Err(AisError::Method { method: method.as_str(), allow: "GET" }),
        (_, "default") => Err(AisError::Method { method: method.as_str(), allow: "PUT" }),
        (_, "events") => Err(AisError::Method { method: method.as_str(), allow: "POST" }),
        (_, "") => Err(AisError::Method { method: method.as_str(), allow: "GET, PUT" }),
        _ => Err(AisError::Path { path: format!("/v1/cache/{rest}") }),
    }
}

impl CacheOrder {
    /// Reads a request's body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let msg: CacheRuleMsg = json(body)?;
        if msg.immutable == Some(false) {
            return Err(AisError::Bad(
                r#"immutable cannot be false: expected a max_age, or "unset": ["immutable"]"#.into(),
            ));
        }
        if msg.immutable.is_some() && msg.max_age.is_some() {
            return Err(AisError::Bad("expected immutable or max_age, not both".into()));
        }
        let same = |name: String| if name == "immutable" { "max_age".to_owned() } else { name };
        let mut unset = Vec::from_iter(msg.unset.into_iter().map(same));
        let times = |text: Option<String>| text.as_deref().map(duration).transpose();
        let change = CacheChange {
            bucket: bucket(&msg.bucket)?,
            prefix: msg.prefix,
            pin: edit("pin", msg.pin, &mut unset),
            budget: edit("budget", msg.budget.as_ref().map(size).transpose()?, &mut unset),
            no_cache: edit("no_cache", msg.no_cache, &mut unset),
            max_age: edit("max_age", times(msg.max_age)?.or(msg.immutable.and(Some(IMMUTABLE))), &mut unset),
            metadata_ttl: edit("metadata_ttl", times(msg.metadata_ttl)?, &mut unset),
            sizes: None,
        };
        if msg.write_back == Some(false) {
            return Err(AisError::Bad(
                r#"write_back cannot be false: expected "unset": ["write_back"]"#.into(),
            ));
        }
        let write_back = WriteBackOrder {
            switch: edit("write_back", msg.write_back.map(drop), &mut unset),
            bytes: msg.max_pending.as_ref().map(size).transpose()?,
            changes: msg.max_pending_changes,
            replicas: msg.pending_replicas,
        };
        if let Some(name) = unset.first() {
            return Err(AisError::Bad(format!(
                "cannot unset {name:?}: expected pin, budget, no_cache, max_age, immutable, metadata_ttl or write_back, without a new value"
            )));
        }
        Ok(Self { change, write_back, size: msg.size.as_ref().map(size).transpose()? })
    }
}

/// The change of one setting. Takes its name out of `unset`, unless the setting also gets a value.
fn edit<T>(name: &str, value: Option<T>, unset: &mut Vec<String>) -> Edit<T> {
    match value {
        Some(value) => Edit::Set(value),
        None if unset.extract_if(.., |other| other == name).count() > 0 => Edit::Unset,
        None => Edit::Keep,
    }
}

pub(crate) fn bucket(text: &str) -> Result<Bucket, AisError> {
    let alone = place(text).ok().flatten().filter(|(_, prefix)| prefix.is_empty());
    alone
        .map(|(bucket, _)| bucket)
        .ok_or_else(|| AisError::Bad(format!("{text:?}: expected a bucket as in s3://data")))
}

/// Reads a duration. A number needs its unit, because nobody means the nanoseconds that it stands for elsewhere.
fn duration(text: &str) -> Result<Duration, AisError> {
    let read = parse_duration(text).filter(|time| time.is_zero() || text.contains(char::is_alphabetic));
    read.ok_or_else(|| {
        AisError::Bad(format!("invalid duration {text:?}: expected one as in 30s, 10m or 24h"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_read() {
        let read = |fields: &str| CacheOrder::read(format!(r#"{{"bucket":"s3://b"{fields}}}"#).as_bytes());
        let order =
            read(r#","prefix":"p/","pin":true,"budget":"1K","max_age":"1m","size":7,"unset":["no_cache"]"#);
        let CacheOrder { change, size, .. } = order.unwrap();
        assert_eq!((change.prefix.as_str(), size), ("p/", Some(7)));
        assert_eq!(
            (change.pin, change.budget, change.no_cache),
            (Edit::Set(true), Edit::Set(1024), Edit::Unset)
        );
        assert_eq!((change.max_age, change.metadata_ttl), (Edit::Set(Duration::from_secs(60)), Edit::Keep));
        for wrong in [
            r#"/p"#,
            r#","pins":true"#,
            r#","budget":-1"#,
            r#","max_age":"5""#,
            r#","max_age":"5s","immutable":true"#,
            r#","immutable":false"#,
            r#","metadata_ttl":"soon""#,
            r#","unset":["size"]"#,
            r#","pin":true,"unset":["pin"]"#,
        ] {
            assert_eq!(read(wrong).map_err(|error| error.status()), Err(400), "{wrong}");
        }
    }
}
