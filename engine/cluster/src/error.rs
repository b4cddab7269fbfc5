//! Errors of this crate.

use weir_types::{Absent, Bucket, Class, Classified, Reason};

/// Why a value or an operation is refused: the expected value, the actual one, and the place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// An identifier breaks AIS's rules.
    #[error("{what} {got:?} is invalid: expected {expected}")]
    Id {
        /// The kind of identifier.
        what: &'static str,
        /// The given text.
        got: String,
        /// The rule that it breaks.
        expected: &'static str,
    },
    /// No property or configuration key has this name.
    #[error("unknown property {key:?}{}", suggestion(.nearest.as_deref()))]
    UnknownKey {
        /// The given dotted name.
        key: String,
        /// The most similar known name.
        nearest: Option<String>,
    },
    /// The setting exists in AIS, but has no effect here.
    #[error("cannot set {key:?} to {value:?}: it would have no effect; {instead}")]
    NoEffect {
        /// The dotted name.
        key: String,
        /// The given value.
        value: String,
        /// An alternative, or how Weir behaves.
        instead: &'static str,
    },
    /// The value is not valid for its key.
    #[error("property {key:?}: invalid value {got:?}, expected {expected}")]
    BadValue {
        /// The dotted name.
        key: String,
        /// The given value.
        got: String,
        /// The valid values.
        expected: String,
    },
    /// The values are valid by themselves, but not together or not for this bucket.
    #[error("{what}")]
    Conflict {
        /// The values, and the rule that they break.
        what: String,
    },
    /// Erasure coding needs more targets than the cluster has.
    #[error("not enough targets: expected at least {needed}, have {have}{}", fitting(*have))]
    NotEnoughTargets {
        /// Number of targets that the slices need.
        needed: usize,
        /// Number of active targets.
        have: usize,
    },
    /// A user or key does not exist.
    #[error("{what} {name:?} does not exist")]
    Absent {
        /// The kind of thing.
        what: &'static str,
        /// The given name.
        name: String,
    },
    /// A user or key exists already.
    #[error("{what} {name:?} exists already")]
    Taken {
        /// The kind of thing.
        what: &'static str,
        /// The given name.
        name: String,
    },
    /// The bucket exists already.
    #[error("bucket \"{0}\" already exists")]
    BucketExists(Bucket),
    /// The bucket does not exist.
    #[error("bucket \"{0}\" does not exist")]
    BucketNotFound(Bucket),
    /// The bucket is being removed: it takes no new objects, and its name is not free yet.
    #[error("bucket \"{0}\" is being removed: try again shortly")]
    BucketBeingRemoved(Bucket),
    /// The name is reserved, because it is a path of the server.
    #[error("bucket name {name:?} is reserved: it collides with a path of the server")]
    ReservedName {
        /// The given name.
        name: String,
    },
    /// The cluster has the maximum number of buckets.
    #[error("too many buckets: at most {max}")]
    TooManyBuckets {
        /// The limit.
        max: usize,
    },
}

fn suggestion(nearest: Option<&str>) -> String {
    nearest.map(|name| format!(": did you mean {name:?}?")).unwrap_or_default()
}

/// The protection that a cluster with this many targets can have, as the end of a message.
fn fitting(targets: usize) -> String {
    match targets {
        0 | 1 => String::new(),
        _ => {
            let parity = (targets / 2).min(2);
            format!(
                "; whole replicas fit: ec.objsize_limit=-1 ec.parity_slices={parity}, or --replicas {}",
                parity + 1
            )
        }
    }
}

impl Classified for ClusterError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::BucketNotFound(bucket) => Absent::Bucket(Some(bucket.clone())).into(),
            Self::BucketExists(bucket) => Reason::BucketExists(bucket.clone()).into(),
            Self::BucketBeingRemoved(_) => Class::Unavailable,
            Self::ReservedName { .. } => Reason::BucketName.into(),
            Self::TooManyBuckets { max } => Reason::TooManyBuckets(*max).into(),
            Self::NoEffect { .. } => Reason::Unsupported.into(),
            Self::Id { .. }
            | Self::UnknownKey { .. }
            | Self::BadValue { .. }
            | Self::Conflict { .. }
            | Self::NotEnoughTargets { .. }
            | Self::Absent { .. }
            | Self::Taken { .. } => Reason::Invalid.into(),
        }
    }
}
