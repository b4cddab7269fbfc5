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
}

/// The actions on pending changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PendingAction {
    /// Try the failed ones again at once.
    Retry,
    /// Send those that wait for an operator.
    Resume,
    /// Drop them.
    Discard,
}

/// A rule with write-back in an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WriteBackJson {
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
    /// The figures. `None` if some target does not answer.
    pub pending: Option<PendingJson>,
    /// Why there are no figures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The pending changes of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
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
}

/// A change that its origin has not taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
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
        let stamp =
            |text: &str| text.parse().map_err(|_| AisError::Bad(format!("until={text:?}: expected a stamp")));
        Ok(Self {
            bucket: bucket(&query.text("bucket").unwrap_or_default())?,
            prefix: query.text("prefix").unwrap_or_default().to_string(),
            until: query.text("until").map(|text| stamp(&text)).transpose()?,
        })
    }
}

impl PendingOrder {
    /// Reads a request's body.
    pub fn read(body: &[u8]) -> Result<Self, AisError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Msg {
            bucket: String,
            #[serde(default)]
            prefix: String,
            action: PendingAction,
        }
        let Msg { bucket: name, prefix, action } = json(body)?;
        Ok(Self { bucket: bucket(&name)?, prefix, action })
    }
}
