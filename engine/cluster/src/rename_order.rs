//! The rename of a directory, as the replicated state records it (decision 99).

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

/// Moves all objects from one prefix to another. Both end with a slash, and neither contains the other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RenameOrder {
    /// The bucket.
    pub bucket: Bucket,
    /// ID of the bucket.
    pub bid: u64,
    /// The source.
    pub from: String,
    /// The destination.
    pub to: String,
    /// How far the job is.
    pub phase: RenamePhase,
    /// The log index at which the destination became complete, or 0.
    #[serde(default)]
    pub copied_index: u64,
}

/// The phases of a rename. Each can be repeated from its beginning.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RenamePhase {
    /// The prefixes are locked, and nothing has changed yet.
    Checking,
    /// The check has failed.
    Refused(RenameRefusal),
    /// The source is complete, and the destination is growing.
    Copying,
    /// The copies are deleted again, because of this error.
    RollingBack(String),
    /// The destination is complete, and the source is shrinking.
    Deleting,
}

/// Why a directory cannot be renamed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum RenameRefusal {
    /// No key has the source's prefix.
    #[error("the source does not exist")]
    NoSource,
    /// The destination has a key besides its marker.
    #[error("the destination is not empty")]
    NotEmpty,
    /// A key would become too long.
    #[error("a new key would be invalid: {0}")]
    BadKey(String),
    /// A listing has failed, or the job was stopped.
    #[error("{0}")]
    Failed(String),
}

impl RenameOrder {
    /// Whether a key or a prefix is at or below the source or the destination.
    pub fn covers(&self, bucket: &Bucket, key: &str) -> bool {
        let has = |dir: &str| key.starts_with(dir) || dir.strip_suffix('/') == Some(key);
        self.bucket == *bucket && (has(&self.from) || has(&self.to))
    }

    /// Whether two renames have a key in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        let contains = |a: &Self, b: &Self| a.covers(&b.bucket, &b.from) || a.covers(&b.bucket, &b.to);
        contains(self, other) || contains(other, self)
    }

    /// Enters a phase if it can follow the present one. Of two workers that disagree, the first one decides.
    pub(crate) fn advance(&mut self, next: RenamePhase, is_stopped: bool, index: u64) {
        use RenamePhase::{Checking, Copying, Deleting, Refused, RollingBack};
        match (&self.phase, &next) {
            (Checking, Refused(_)) | (Copying, RollingBack(_)) => self.phase = next,
            (Checking, Copying) if !is_stopped => self.phase = next,
            (Copying, Deleting) if !is_stopped => (self.phase, self.copied_index) = (next, index),
            _ => {}
        }
    }
}
