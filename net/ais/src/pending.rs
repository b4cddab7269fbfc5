//! Requests about the changes that origins do not have yet. AIS has no write-back, so the messages are Weir's.

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::cache::bucket;
use crate::users::json;
use crate::{AisError, Query};

/// A question about the pending changes of some names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingQuery {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The beginning of the names. The answer is about all rules that have such names.
    pub prefix: String,
    /// Only changes up to this stamp count.
    pub until: Option<u64>,
    /// With `until`: the [`WriteBackJson::index`] of the response that had the stamp.
    pub since: Option<u64>,
}

/// The body of a request that acts on pending changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOrder {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The beginning of the names.
    pub prefix: String,
    /// The action.
    pub action: PendingAction,
    /// Whether the prefix is a whole key.
    pub exact: bool,
    /// For a discard: the greatest stamp of its changes.
    pub until: Option<u64>,
    /// For a discard: `false` if its preview showed no loss, so that it accepts none. A resume accepts a loss only
    /// with `true`.
    pub accepts_loss: Option<bool>,
}

/// A [`PendingOrder`] as clients write it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "the fields are those of PendingOrder")]
pub struct PendingMsg {
    pub bucket: String,
    #[serde(default)]
    pub prefix: String,
    pub action: PendingAction,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    pub until: Option<u64>,
    pub accepts_loss: Option<bool>,
}

/// The actions on pending changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PendingAction {
    /// Try the failed ones again at once.
    Retry,
    /// Accept a possible loss, and hold the pending deletions.
    AcceptLoss,
    /// Accept a possible loss, and confirm the held deletions.
    Resume,
    /// Show the effect of a discard.
    PreviewDiscard,
    /// Drop them.
    Discard,
}

/// The response to a [`PendingQuery`] or a [`PendingOrder`].
#[derive(Debug, Serialize, Deserialize)]
pub struct WriteBacksJson<D = DiscardJson> {
    /// The rules that have keys with the request's prefix.
    pub write_back: Vec<WriteBackJson<D>>,
}

/// A rule with write-back in an answer. `D` lets a client keep the JSON of a discard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteBackJson<D = DiscardJson> {
    /// The remote bucket.
    pub bucket: String,
    /// The rule's prefix.
    pub prefix: String,
    /// Most pending bytes.
    pub max_pending: u64,
    /// Most pending changes.
    pub max_pending_changes: u64,
    /// The number of targets that have each pending change.
    pub pending_replicas: u8,
    /// Whether the rule takes no new changes.
    pub ending: bool,
    /// The log index of the cluster state from before the figures.
    pub index: u64,
    /// Set while acknowledged changes may be lost.
    pub loss: Option<StuckJson>,
    /// The effect of a discard, in the response to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discard: Option<D>,
    /// The figures. `None` if some target does not answer.
    pub pending: Option<PendingJson>,
    /// Why there are no figures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The pending changes of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingJson {
    /// Their number.
    pub changes: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The part of those that the origin has as parts of uploads.
    pub staged_bytes: u64,
    /// The age of the oldest one.
    pub oldest_seconds: u64,
    /// No acknowledged change has a greater stamp.
    pub stamp: u64,
    /// A change that has failed.
    pub stuck: Option<StuckJson>,
    /// The pending bytes of all rules, with their replicas.
    pub cluster_bytes: Option<u64>,
    /// The number of those at which this rule takes no more.
    pub cluster_max_bytes: Option<u64>,
}

/// The effect of a discard on one rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardJson {
    /// The greatest stamp that it covers.
    pub until: u64,
    /// The changes that it drops.
    pub dropped: ChangesJson,
    /// The deletions that wait for a confirmation afterwards.
    pub held: ChangesJson,
    /// Whether it also accepts a possible loss.
    pub accepts_loss: bool,
}

/// Some pending changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesJson {
    /// Their number.
    pub changes: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The first of them whose keys the caller may see.
    pub first: Vec<ChangeJson>,
}

/// One pending change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJson {
    /// The object key.
    pub key: String,
    /// The size of the new object. `None` for a deletion.
    pub size: Option<u64>,
}

/// A change that its origin has not taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckJson {
    /// The name of the object, and the cause.
    pub problem: String,
    /// Whether a person must act.
    pub lasting: bool,
    /// A command, or a sentence.
    pub action: String,
}

impl PendingQuery {
    pub(crate) fn read(query: &Query<'_>) -> Result<Self, AisError> {
        let number = |name: &str| {
            let parse = |text: &str| {
                text.parse().map_err(|_| AisError::Bad(format!("{name}={text:?}: expected a number")))
            };
            query.text(name).map(|text| parse(&text)).transpose()
        };
        Ok(Self {
            bucket: bucket(&query.text("bucket").unwrap_or_default())?,
            prefix: query.text("prefix").unwrap_or_default().to_string(),
            until: number("until")?,
            since: number("since")?,
        })
    }
}

impl PendingMsg {
    /// An action on all pending changes under a prefix.
    pub fn new(bucket: &Bucket, prefix: &str, action: PendingAction) -> Self {
        let (bucket, prefix) = (bucket.to_string(), prefix.to_owned());
        Self { bucket, prefix, action, exact: false, until: None, accepts_loss: None }
    }
}

impl PendingOrder {
    /// Reads a request's body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        let PendingMsg { bucket: name, prefix, action, exact, until, accepts_loss } = json(body)?;
        Ok(Self { bucket: bucket(&name)?, prefix, action, exact, until, accepts_loss })
    }
}
