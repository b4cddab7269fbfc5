//! The class of an error. Retries, HTTP statuses and S3 codes depend only on the class.
//!
//! Each crate keeps its own error enum, and implements [`Classified`] for it with a match that has no wildcard.
//! [`Error`] carries a class and its cause to a layer that does not know that enum.

use std::fmt::Display;

use crate::{Bucket, ChecksumKind, RangeError};

/// The kind of a failure. The fields are the values that an API repeats in its answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Class {
    /// The request names something that does not exist.
    Absent(Absent),
    /// The request is wrong or not allowed, and would be refused again.
    Refused(Reason),
    /// A queue of this node is full.
    Busy,
    /// The caller has reached a limit, and must slow down.
    Limited {
        /// Seconds to wait before a retry.
        retry_s: u32,
    },
    /// Another operation must end first, such as the removal of a bucket.
    Conflict,
    /// The cluster cannot serve the request at the moment: an owner changes, or a node does not answer.
    Unavailable,
    /// The cluster cannot serve the request until something is repaired, such as a disk.
    Blocked,
    /// The origin of a remote bucket failed.
    Origin(Upstream),
    /// The disks have no space left.
    NoSpace,
    /// Stored data is not as it was written.
    Damaged,
    /// A disk failed, or the program broke one of its own invariants.
    Internal,
}

/// The thing that does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Absent {
    /// An object, with its name if the error knows it.
    Object(Option<String>),
    /// A bucket. `None` if the error does not know it.
    Bucket(Option<Bucket>),
    /// The multipart upload with this ID.
    Upload(String),
    /// The node with this ID.
    Node(String),
    /// The transformer with this name.
    Transformer(String),
}

/// Why a request is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    /// A value of the request is not valid.
    Invalid,
    /// Weir does not have the feature, or this node is not configured for it.
    Unsupported,
    /// An access mask or an origin does not allow the request.
    Forbidden,
    /// The caller's credential is not accepted, or lacks a right.
    Credential {
        /// The HTTP status in the AIS API.
        status: u16,
        /// The code in the S3 API.
        code: &'static str,
    },
    /// The bucket's quota does not allow the object.
    Quota,
    /// The bucket exists already.
    BucketExists(Bucket),
    /// The name cannot identify a bucket.
    BucketName,
    /// The cluster has this many buckets, which is the limit.
    TooManyBuckets(usize),
    /// The object's name is too long to be stored.
    NameTooLong,
    /// The object's metadata is too large or not valid.
    Metadata,
    /// This precondition, such as `If-Match`, is not met.
    Precondition(&'static str),
    /// The range cannot be served.
    Range(RangeError),
    /// The part with this number is missing, or has another ETag.
    Part(u32),
    /// The content's length is not the stated one.
    Length {
        /// The stated length in bytes.
        expected: u64,
        /// The number of bytes received.
        got: u64,
    },
    /// The content's checksum is not the stated one.
    Checksum {
        /// The kind of checksum.
        kind: ChecksumKind,
        /// The stated checksum, in hex.
        expected: String,
        /// The computed checksum, in hex.
        got: String,
    },
    /// A transformer refused the object, or died.
    Transform,
    /// The origin refused the request for an object.
    ByOrigin {
        /// The HTTP status for this node's client, 400 or above.
        status: u16,
        /// The S3 code for this node's client. Empty if the origin sent none.
        code: String,
    },
}

/// How an origin failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upstream {
    /// The origin does not answer, or is overloaded.
    Down,
    /// The object changed at the origin during the request.
    Changed,
    /// The origin's answer is wrong, or the request must not be repeated.
    Failed,
}

impl Class {
    /// Whether the same request may succeed soon, without any action by a person.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Busy | Self::Limited { .. } | Self::Conflict | Self::Unavailable => true,
            Self::Origin(Upstream::Down) => true,
            Self::Origin(Upstream::Changed | Upstream::Failed) => false,
            Self::Absent(_) | Self::Refused(_) | Self::Blocked => false,
            Self::NoSpace | Self::Damaged | Self::Internal => false,
        }
    }

    /// Whether a read at an origin failed without a decision by the origin, so that a cache may serve stale data. That
    /// includes a malformed response, and an origin that was removed from the configuration. The origin's client gives
    /// each response its class by one table, in `datapath/origin/src/verdict.rs`.
    pub fn is_outage(&self) -> bool {
        self.is_temporary()
            || matches!(self, Self::Origin(Upstream::Failed) | Self::Refused(Reason::Unsupported))
    }
}

impl From<Absent> for Class {
    fn from(absent: Absent) -> Self {
        Self::Absent(absent)
    }
}

impl From<Reason> for Class {
    fn from(reason: Reason) -> Self {
        Self::Refused(reason)
    }
}

impl From<Upstream> for Class {
    fn from(upstream: Upstream) -> Self {
        Self::Origin(upstream)
    }
}

/// An error that has a class.
pub trait Classified: Display {
    /// The class. An implementation names every variant, so that a new variant does not compile without a class.
    fn class(&self) -> Class;

    /// See [`Class::is_temporary`].
    fn is_temporary(&self) -> bool {
        self.class().is_temporary()
    }
}

/// An error of any crate: its class and its cause. `?` converts every [`Classified`] error into this type.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The kind of failure.
    pub class: Class,
    /// The cause, for people. No code may depend on this text.
    pub message: String,
}

impl Error {
    /// An error of a class, or of the class that an [`Absent`], a [`Reason`] or an [`Upstream`] stands for.
    pub fn new(class: impl Into<Class>, cause: impl Display) -> Self {
        Self { class: class.into(), message: cause.to_string() }
    }

    /// An error of [`Class::Busy`].
    pub fn busy(cause: impl Display) -> Self {
        Self::new(Class::Busy, cause)
    }

    /// An error of [`Class::Unavailable`].
    pub fn unavailable(cause: impl Display) -> Self {
        Self::new(Class::Unavailable, cause)
    }

    /// An error of [`Class::Internal`].
    pub fn internal(cause: impl Display) -> Self {
        Self::new(Class::Internal, cause)
    }

    /// A refusal for [`Reason::Invalid`].
    pub fn invalid(cause: impl Display) -> Self {
        Self::new(Reason::Invalid, cause)
    }

    /// Puts the name of the thing that failed before the cause.
    #[must_use]
    pub fn about(self, subject: impl Display) -> Self {
        Self::new(self.class, format_args!("{subject}: {}", self.message))
    }

    /// See [`Class::is_temporary`].
    pub fn is_temporary(&self) -> bool {
        self.class.is_temporary()
    }

    /// Whether the error means that there is no such object.
    pub fn is_not_found(&self) -> bool {
        matches!(self.class, Class::Absent(Absent::Object(_)))
    }
}

impl<E: Classified> From<E> for Error {
    fn from(error: E) -> Self {
        Self::new(error.class(), error)
    }
}
