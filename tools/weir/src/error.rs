//! Errors of commands, with their hints and exit statuses.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::output::printable;

/// Exit status of a command line that cannot be understood.
pub(crate) const STATUS_OF_WRONG_CALL: u8 = 2;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ToolError {
    /// No node answers.
    #[error("no node responds at {endpoint}: {got}")]
    Unreachable { endpoint: String, got: String },
    /// A node answers, but the handshake of TLS fails.
    #[error("no secure connection to {endpoint}: {got}")]
    Handshake { endpoint: String, got: String },
    /// The node refused or failed.
    #[error("{message}")]
    Refused { status: u16, message: String },
    /// The node's answer does not follow the API.
    #[error("{what}: expected {expected}, the node sent {got}")]
    Protocol { what: String, expected: &'static str, got: String },
    /// The bytes that arrived differ from those that were sent.
    #[error("{what}: {kind} is {got}, expected {expected}")]
    Checksum { what: String, kind: &'static str, got: String, expected: String },
    /// An argument cannot work.
    #[error("{0}")]
    Usage(String),
    /// The command line cannot be understood: exit status 2, as for an unknown flag.
    #[error("{0}")]
    Call(String),
    /// An operation on a local file or directory failed.
    #[error("{}: {}", shown(path), plain(error))]
    File { path: PathBuf, error: io::Error },
    /// The content to send could not be read. Callers that know the file turn this into [`ToolError::File`].
    #[error("the source cannot be read: {}", plain(.0))]
    Source(io::Error),
    /// Writing to standard output failed.
    #[error("standard output: {}", plain(.0))]
    Output(io::Error),
    /// Some of many transfers failed.
    #[error("{failed} of {all} failed{}; the first: {}", not_tried(*untried), first_of(errors))]
    Some {
        failed: usize,
        /// Number of transfers that were tried.
        all: usize,
        /// Number of transfers that were not tried, because they would have failed in the same way.
        untried: usize,
        /// The first failures, never empty.
        errors: Vec<ToolError>,
    },
    /// A job that the command waited for failed, or did not end in time.
    #[error("job {id}: {state}")]
    Job { id: String, state: String },
    /// An origin has not got the changes that the command waited for.
    #[error("{0}")]
    Pending(String),
    /// The node does not start.
    #[error("{0}")]
    Node(String),
}

impl From<weir_client::Error> for ToolError {
    fn from(error: weir_client::Error) -> Self {
        use weir_client::Error;
        let owned = |error: Arc<io::Error>| io::Error::new(error.kind(), error);
        match error {
            Error::Unreachable { node, error } | Error::Broken { node, error } => {
                Self::Unreachable { endpoint: node, got: format!("io: {error}") }
            }
            Error::Handshake { node, got } => Self::Handshake { endpoint: node, got: format!("io: {got}") },
            Error::Refused { status, message, .. } => Self::Refused { status, message: printable(&message) },
            Error::Protocol { what, expected, got } => Self::Protocol { what, expected, got },
            Error::File { path, error } => Self::File { path, error: owned(error) },
            Error::Source(error) => Self::Source(owned(error)),
            Error::Output(error) => Self::Output(owned(error)),
            Error::Checksum { what, kind, got, expected } => Self::Checksum { what, kind, got, expected },
            Error::Config(_) | Error::Changed(_) | Error::Cancelled => Self::Usage(error.to_string()),
        }
    }
}

impl ToolError {
    /// A local file's error, with its path.
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |error| Self::File { path, error }
    }

    /// Advice, where the cause is known.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Unreachable { endpoint, .. } if !is_plain_and_local(endpoint) => {
                Some("check that the node runs there, or name another with --endpoint or WEIR_ENDPOINT")
            }
            Self::Unreachable { .. } => Some(
                "check the node, start one with `weir playground`, or name another with --endpoint or WEIR_ENDPOINT",
            ),
            Self::Refused { status, message } => hint_to(*status, message),
            Self::Checksum { .. } => {
                Some("nothing of it was kept; try again, and check memory and network if it happens again")
            }
            Self::Some { errors, .. } => errors.first()?.hint(),
            _ => None,
        }
    }

    /// The failures after the first, where there are several.
    pub(crate) fn others(&self) -> &[ToolError] {
        match self {
            Self::Some { errors, .. } => errors.get(1..).unwrap_or_default(),
            _ => &[],
        }
    }

    /// Whether a retry may succeed shortly: no node answered, or a node is busy or starting.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Refused { status: 429 | 503, .. })
    }

    /// Whether a node said that the thing is not there.
    pub(crate) fn is_absence(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Whether a node said that there is no such object, in a bucket that is there.
    pub(crate) fn is_missing_object(&self) -> bool {
        matches!(self, Self::Refused { status: 404, message } if !is_of_bucket(message))
    }

    /// Whether every further transfer of the same command would fail as well: the local disk is full.
    pub(crate) fn ends_all(&self) -> bool {
        matches!(self, Self::File { error, .. }
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// The exit status of a command that ends with this error.
    pub(crate) fn exit_status(&self) -> u8 {
        if matches!(self, Self::Call(_)) { STATUS_OF_WRONG_CALL } else { 1 }
    }
}

/// A hint for a refusal whose cause is known. A 503 needs none, because its message names the cause: a disk out of
/// service, a node that is away, or no majority.
fn hint_to(status: u16, message: &str) -> Option<&'static str> {
    Some(match status {
        400 if message.starts_with("unknown property ") && !message.ends_with('?') => {
            "`weir config show` lists the settings, `weir bucket props show BUCKET` the properties"
        }
        400 if message.ends_with("is expected to be redirected") => {
            "this node is a target: name a gateway with --endpoint; `weir show cluster` lists them"
        }
        // The origin refused the node's credentials, not the caller's. The message has the advice.
        401 | 403 if message.contains("the origin refused") => return None,
        401 => "give a token with --token or WEIR_TOKEN; `weir token` issues one on the node's machine",
        403 if message.starts_with("bucket ") => {
            "the bucket's property `access` forbids it: `weir show bucket` shows it"
        }
        403 if message.contains("Host") => {
            "name the node as http://127.0.0.1:PORT, or list this name in auth.hosts of its configuration"
        }
        403 if message.contains(", and its quota ") => "`weir quota ls` shows the quotas and their usage",
        // A denial binds administrators too.
        403 if message.contains("the bucket's policy") => return None,
        403 if message.contains("access denied") => {
            "a token by `weir token` on the node's machine allows it, unless made with --read-only"
        }
        404 if message.starts_with("remote bucket ") => {
            "`weir ls` lists the buckets, those of the origin too"
        }
        404 if is_of_bucket(message) => "`weir ls` lists the buckets, `weir create ais://NAME` makes one",
        409 if message.contains("already exists") => {
            "use the bucket as it is (--exists-ok), or choose another name"
        }
        429 => "try fewer requests at a time (--jobs)",
        507 => "the node's disks are full: delete or evict objects, or add a disk",
        _ => return None,
    })
}

/// Whether a playground could have this URL.
fn is_plain_and_local(endpoint: &str) -> bool {
    ["http://127.", "http://localhost", "http://[::1]"].iter().any(|start| endpoint.starts_with(start))
}

/// Whether the message of a 404 is about a bucket, and not about an object.
fn is_of_bucket(message: &str) -> bool {
    message.starts_with("bucket ") || message.starts_with("remote bucket ")
}

/// Formats a path for display. Object names in it may contain control characters, which are escaped.
fn shown(path: &std::path::Path) -> String {
    printable(&path.to_string_lossy())
}

/// The system's error message without the suffix `(os error N)`.
fn plain(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error ").next().unwrap_or(&text).to_owned()
}

fn not_tried(count: usize) -> String {
    if count == 0 { String::new() } else { format!(", {count} more were not tried") }
}

fn first_of(errors: &[ToolError]) -> String {
    errors.first().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_fits_the_cause() {
        let check = |status, message: &str, words: Option<&str>| {
            let error = ToolError::Refused { status, message: message.into() };
            assert_eq!(error.hint().is_some(), words.is_some(), "{status} {message}");
            assert!(error.hint().unwrap_or_default().contains(words.unwrap_or_default()), "{error}");
        };
        check(400, "unknown property \"a\"", Some("weir config show"));
        check(400, "unknown property \"a.b\": did you mean \"a.c\"?", None);
        check(401, "a credential is required", Some("weir token"));
        check(403, "access denied: the token of ann may not write objects here", Some("--read-only"));
        check(403, "access denied: the bucket's policy does not let ann delete objects here", None);
        check(403, "the Host header names another", Some("auth.hosts"));
        check(403, "bucket ais://b: PUT access denied", Some("`access`"));
        check(403, "s3://b/o at http://h: the origin refused with 403 AccessDenied", None);
        check(403, "promote: t[a]: /x is under no directory of this node's setting promote_dirs", None);
        check(403, "ais://b has 4 objects, and its quota allows 4: delete some first", Some("weir quota ls"));
        check(400, "t[a]: PUT(obj) is expected to be redirected", Some("gateway"));
        check(404, "bucket \"ais://b\" does not exist", Some("weir create"));
        check(404, "remote bucket \"s3://b\" does not exist", Some("origin"));
        check(404, "ais://bucket/o does not exist", None);
        check(503, "/disks/0 is out of service", None);
        check(507, "out of space", Some("full"));
    }
}
