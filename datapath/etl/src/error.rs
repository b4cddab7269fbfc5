//! Errors of transformers.

use weir_types::{Absent, Class, Classified, Reason};

/// Why a transformer does not run, or an object was not transformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtlError {
    /// The configuration of this node does not allow it.
    #[error("{0}")]
    Refused(String),
    /// This node has no transformer of that name.
    #[error("etl job {0} does not run here")]
    NotFound(String),
    /// The transformer is starting, or too many objects wait for it. The same call may succeed shortly.
    #[error("{0}")]
    Busy(String),
    /// The transformer refused the object, or died while it worked on the object.
    #[error("{0}")]
    Failed(String),
    /// The transformer took too long for the object.
    #[error("timeout: etl {name} did not finish the object in {seconds} s")]
    Timeout {
        /// The transformer.
        name: String,
        /// Seconds that it may take.
        seconds: u64,
    },
    /// The node could not start or reach a process.
    #[error("{what}: {why}")]
    System {
        /// The operation.
        what: String,
        /// The system's error.
        why: String,
    },
}

impl EtlError {
    pub(crate) fn system(what: impl Into<String>, why: impl std::fmt::Display) -> Self {
        Self::System { what: what.into(), why: why.to_string() }
    }
}

impl Classified for EtlError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::NotFound(name) => Absent::Transformer(name.clone()).into(),
            Self::Busy(_) => Class::Busy,
            Self::Refused(_) | Self::Failed(_) | Self::Timeout { .. } | Self::System { .. } => {
                Reason::Transform.into()
            }
        }
    }
}
