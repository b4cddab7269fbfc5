//! Errors of calls to origins, and how the node reports them to its own clients.

use weir_types::{Absent, Class, Classified, RangeError, Reason, Upstream};

use crate::verdict::{Row, Verdict, classify};

/// A call to an origin failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OriginError {
    /// The bucket exists, the object does not.
    #[error("{bucket}/{object} is not at the origin")]
    NotFound {
        /// Canonical bucket, `s3://b`.
        bucket: String,
        /// Object name.
        object: String,
    },
    /// The origin has no such bucket.
    #[error("bucket {bucket} is not at the origin")]
    BucketNotFound {
        /// Canonical bucket.
        bucket: String,
    },
    /// The origin refuses the credentials or the request. It would refuse the same request again.
    #[error("{place}: the origin refused with {status} {got}{}", advice(.code, *.status))]
    Denied {
        /// The bucket or object, and the endpoint.
        place: String,
        /// HTTP status, 300 to 599.
        status: u16,
        /// The origin's S3 code, such as `InvalidObjectState`. Empty if it sent none.
        code: String,
        /// The origin's code and message.
        got: String,
    },
    /// The object changed: its ETag is not that of If-Match, or differs between two pieces of one stream.
    #[error("{place} changed at the origin: expected ETag {expected:?}")]
    Changed {
        /// The object.
        place: String,
        /// The ETag that was expected.
        expected: String,
    },
    /// The range begins at or after the end of the object.
    #[error("{place}: range begins outside the object's {size} bytes")]
    Range {
        /// The object.
        place: String,
        /// The object's size in bytes.
        size: u64,
    },
    /// The origin did not answer, retries included: name resolution, connection or TLS failed, or the time
    /// limit for the response head passed.
    #[error("no response from origin {endpoint}: {got}")]
    Unreachable {
        /// URL of the endpoint.
        endpoint: String,
        /// The cause.
        got: String,
    },
    /// The body ended early or stalled, and resuming the stream did not help.
    #[error("{place}: the origin's stream broke after {at} bytes of {expected}: {got}")]
    Broken {
        /// The object.
        place: String,
        /// Bytes delivered.
        at: u64,
        /// Bytes expected.
        expected: u64,
        /// The cause.
        got: String,
    },
    /// All bytes arrived, but their checksum differs from the origin's. The caller must discard all of them.
    #[error("{place}: {kind} of the bytes is {got}, the origin says {expected}")]
    Checksum {
        /// The object.
        place: String,
        /// Kind of checksum.
        kind: &'static str,
        /// The computed value in hex.
        got: String,
        /// The origin's value, in hex.
        expected: String,
    },
    /// The origin asks for fewer requests, or has an internal error, and retries did not help.
    #[error("{place}: origin returned {status} {got}")]
    Failed {
        /// The bucket or object.
        place: String,
        /// HTTP status.
        status: u16,
        /// The origin's code and message.
        got: String,
        /// The origin's code, such as `SlowDown`. Empty if it sent none.
        code: String,
    },
    /// The hub takes no more requests with this token for a time that is too long to wait. Its clients wait themselves.
    #[error("{place}: the hub limits the rate of requests with this token: try again in {seconds} s")]
    Limited {
        /// The bucket or object.
        place: String,
        /// The time until the limit ends.
        seconds: u32,
    },
    /// The origin's answer does not follow the S3 protocol.
    #[error("{place}: expected {expected}, the origin sent {got}")]
    Protocol {
        /// The bucket or object.
        place: String,
        /// The part of the protocol that is missing.
        expected: &'static str,
        /// The answer, or the wrong part of it.
        got: String,
    },
    /// No origin is configured for this provider, or the bucket's own endpoint is not among the configured
    /// ones.
    #[error(
        "{bucket}: no origin is configured for {wanted}: give its endpoint in the configuration (--origin)"
    )]
    NotConfigured {
        /// The bucket in canonical form, or the provider.
        bucket: String,
        /// The provider or endpoint that is missing.
        wanted: String,
    },
    /// The configuration cannot work, or gives no credentials.
    #[error("origin configuration, {place}: got {got}")]
    Config {
        /// The setting.
        place: String,
        /// The value, and what was expected.
        got: String,
    },
    /// The change may have been carried out. The origin received the whole request at least once, and its answer was
    /// lost or was no clear refusal. The inner error is that of the last try.
    #[error("{0}; the origin may have carried out the change")]
    Unsure(Box<OriginError>),
    /// Too many calls are waiting or running: see [`weir_types::limits::ORIGIN_CALLS_WAITING_MAX`].
    #[error("{waiting} calls to origins are already waiting: try again later")]
    Busy {
        /// Calls that wait or run.
        waiting: usize,
    },
    /// The call needs more requests than its [`weir_types::RequestQuota`] allows.
    #[error("the listing needs more requests than its quota allows")]
    OverQuota,
    /// The origin threads have stopped.
    #[error("origins are stopped")]
    Stopped,
}

/// Advice for the operator after a refusal. Empty if the origin's message is clear enough.
fn advice(code: &str, status: u16) -> &'static str {
    match code {
        "RequestTimeTooSkewed" => "; set this node's clock",
        "SignatureDoesNotMatch" => "; check the secret key and the region of this origin",
        "" | "AccessDenied" | "AllAccessDisabled" if matches!(status, 401 | 403) => {
            "; check the access key of this origin and its policy"
        }
        _ if classify(status, code).rejects_credentials => "; check the access key of this origin",
        _ => "",
    }
}

/// See [`OriginError::refusal`].
fn for_client(status: u16, code: &str) -> (u16, &str) {
    match code {
        "" | "EACCES" if status == 403 => (403, "AccessDenied"),
        // The node's clients would take such a code for one about their own credentials.
        code if classify(status, code).rejects_credentials => (403, "AccessDenied"),
        _ if status == 501 => (501, "NotImplemented"),
        // A redirect that this node does not follow. The node's client could not follow it either.
        _ if status < 400 => (400, "InvalidRequest"),
        code => (status, code),
    }
}

impl OriginError {
    /// The error for a response that says nothing more specific, such as that an object is absent.
    pub(crate) fn of_response(place: String, status: u16, code: String, got: String) -> Self {
        match classify(status, &code).read {
            Verdict::Refusal => Self::Denied { place, status, code, got },
            Verdict::Outage | Verdict::Unclear => Self::Failed { place, status, got, code },
        }
    }

    /// The table's row, if the error has the status of a response.
    pub(crate) fn row(&self) -> Option<Row> {
        match self {
            Self::Denied { status, code, .. } | Self::Failed { status, code, .. } => {
                Some(classify(*status, code))
            }
            _ => None,
        }
    }

    /// Whether the origin refuses this node's credentials, for any request.
    pub(crate) fn is_about_credentials(&self) -> bool {
        self.row().is_some_and(|row| row.rejects_credentials)
    }

    /// Whether the origin knows this node's credentials, but their policy does not allow the request.
    pub fn is_denied_by_policy(&self) -> bool {
        matches!(self, Self::Denied { status: 403, .. }) && !self.is_about_credentials()
    }

    /// Whether this answer to a change proves that the origin has not carried it out.
    pub(crate) fn is_clear_refusal(&self) -> bool {
        self.is_absence()
            || matches!(self, Self::Changed { .. } | Self::Range { .. })
            || self.row().is_some_and(|row| row.write != Verdict::Unclear)
    }

    /// Whether the origin may have carried out a whole request that ended with this error. If so, the caller is told.
    pub(crate) fn may_be_carried_out(&self) -> bool {
        let is_open = !self.is_clear_refusal();
        if is_open {
            crate::watch::note_unanswered();
        }
        is_open
    }

    /// Marks the error as one after which the origin may have carried out a change.
    pub(crate) fn unsure(self) -> Self {
        match self {
            Self::Unsure(_) => self,
            other => Self::Unsure(Box::new(other)),
        }
    }

    /// The status and code that a client of this node gets for a refusal by the origin. A refusal of this
    /// node's credentials becomes `AccessDenied`. `None` if the origin did not refuse.
    pub fn refusal(&self) -> Option<(u16, &str)> {
        match self {
            Self::Denied { status, code, .. } => Some(for_client(*status, code)),
            _ => None,
        }
    }

    /// Whether the origin says that the object or bucket does not exist. False if the origin could not
    /// answer.
    pub fn is_absence(&self) -> bool {
        matches!(self, Self::NotFound { .. } | Self::BucketNotFound { .. })
    }
}

impl Classified for OriginError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::NotFound { object, .. } => Absent::Object(Some(object.clone())).into(),
            Self::BucketNotFound { .. } => Absent::Bucket(None).into(),
            Self::Denied { status, code, .. } => {
                let (status, code) = for_client(*status, code);
                Reason::ByOrigin { status, code: code.into() }.into()
            }
            Self::Range { size, .. } => Reason::Range(RangeError::Unsatisfiable { size: *size }).into(),
            Self::NotConfigured { .. } => Reason::Unsupported.into(),
            Self::Busy { .. } | Self::OverQuota => Class::Busy,
            Self::Limited { seconds, .. } => Class::Limited { retry_s: *seconds },
            Self::Changed { .. } => Upstream::Changed.into(),
            Self::Unreachable { .. } | Self::Broken { .. } | Self::Failed { .. } | Self::Unsure(_) => {
                Upstream::Down.into()
            }
            Self::Config { .. } => Class::Blocked,
            Self::Checksum { .. } | Self::Protocol { .. } | Self::Stopped => Upstream::Failed.into(),
        }
    }
}
