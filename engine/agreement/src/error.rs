//! Errors of the control core.

use std::path::PathBuf;

use weir_cluster::{ClusterError, NodeId};
use weir_types::{Absent, Class, Classified, Error, Reason};

use crate::raft::command::Refused;

/// Why the control core could not carry out a request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ControlError {
    /// The state file cannot be used.
    #[error("control state {path}: {what}")]
    State {
        /// Path of the file.
        path: PathBuf,
        /// The cause.
        what: String,
    },
    /// Another process has the state file open.
    #[error("control state {path} is in use by another process: one node per directory")]
    Locked {
        /// Path of the file.
        path: PathBuf,
    },
    /// The state directory belongs to another node.
    #[error("state directory belongs to {role} {expected}, not to {got}: give each node its own directory")]
    Identity {
        /// `gateway` or `target`.
        role: &'static str,
        /// The stored ID.
        expected: NodeId,
        /// The configured ID.
        got: NodeId,
    },
    /// The control thread could not be started.
    #[error("control thread: {0}")]
    Thread(String),
    /// The replicated state does not allow the change.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The listener for other nodes could not be opened.
    #[error("intra-control: {0}")]
    Peers(String),
    /// The cluster refuses this node permanently.
    #[error("the cluster refuses this node: {0}")]
    NotTaken(String),
    /// There is no majority or no leader. Either nothing was changed, or the outcome is unknown.
    #[error("no consensus: {0}")]
    NoAgreement(String),
    /// A target that the request needs is offline or does not respond.
    #[error("{0}")]
    Unreachable(String),
    /// Another node failed to carry out a request.
    #[error("{0}")]
    Elsewhere(String),
    /// A value that is invalid by itself.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The store or the origin failed.
    #[error(transparent)]
    Backend(#[from] Error),
    /// [`weir_types::limits::CONTROL_QUEUE_MAX`] requests are in progress already.
    #[error("control core is overloaded: try again shortly")]
    Overloaded,
    /// The control core has been stopped.
    #[error("control core is stopped")]
    Stopped,
}

impl Classified for ControlError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Refused(refused) => refused.class(),
            Self::Cluster(error) => error.class(),
            Self::Backend(error) => error.class.clone(),
            Self::NoAgreement(_) | Self::Unreachable(_) => Class::Unavailable,
            Self::Overloaded => Class::Busy,
            Self::Stopped => Class::Blocked,
            Self::State { .. }
            | Self::Locked { .. }
            | Self::Identity { .. }
            | Self::Peers(_)
            | Self::NotTaken(_)
            | Self::Elsewhere(_)
            | Self::Thread(_) => Class::Internal,
        }
    }
}

impl Classified for Refused {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::BucketNotFound(bucket) => Absent::Bucket(Some(bucket.clone())).into(),
            Self::NodeNotFound(node) => Absent::Node(node.to_string()).into(),
            Self::BucketExists(bucket) => Reason::BucketExists(bucket.clone()).into(),
            Self::TooManyBuckets(max) => {
                Reason::TooManyBuckets(usize::try_from(*max).unwrap_or(usize::MAX)).into()
            }
            Self::Invalid(_) | Self::NotEnoughTargets(_) | Self::TooManyNodes(_) => Reason::Invalid.into(),
            Self::BucketBeingRemoved(_) | Self::TooManyJobs(_) | Self::Renaming(_) => Class::Conflict,
            Self::Formed(_) | Self::NotFormed => Class::Unavailable,
        }
    }
}
