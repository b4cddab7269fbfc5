//! Why a call fails.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::Headers;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call fails. `node` is the URL of the node that was asked last.
#[derive(Clone, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message shows the meaning of its fields")]
pub enum Error {
    /// A setting or an argument is invalid.
    #[error("{0}")]
    Config(String),
    /// A file with a credential cannot be read.
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: Arc<io::Error> },
    /// A request got no response.
    #[error("no node responds at {node}: {error}")]
    Unreachable { node: String, error: Arc<io::Error> },
    /// The TLS handshake failed.
    #[error("no secure connection to {node}: {got}")]
    Handshake { node: String, got: String },
    /// The connection failed within the body of a response.
    #[error("the response of {node} broke off: {error}")]
    Broken { node: String, error: Arc<io::Error> },
    /// The node responded with an error. The message may contain control characters.
    #[error("{message}")]
    Refused { status: u16, message: String, headers: Headers },
    /// The response does not follow the API.
    #[error("{what}: expected {expected}, the node sent {got}")]
    Protocol { what: String, expected: &'static str, got: String },
    /// The body of the request cannot be read.
    #[error("the source cannot be read: {0}")]
    Source(Arc<io::Error>),
    /// The body of the response cannot be written.
    #[error("the destination cannot be written: {0}")]
    Output(Arc<io::Error>),
    /// The bytes have changed between this program and the node.
    #[error("{what}: {kind} is {got}, expected {expected}")]
    Checksum { what: String, kind: &'static str, got: String, expected: String },
    /// The version that was being read is gone.
    #[error("{0} was replaced or deleted while it was being read")]
    Changed(String),
    /// The caller's hook has ended the wait.
    #[error("the request was cancelled")]
    Cancelled,
}

impl Error {
    /// A refusal without headers.
    pub fn refused(status: u16, message: impl Into<String>) -> Self {
        Self::Refused { status, message: message.into(), headers: Headers::default() }
    }

    /// The error of a request without a response. If the cause is one of TLS, it says what to do.
    pub fn unanswered(node: &str, error: io::Error) -> Self {
        match crate::tls::advice(&error) {
            Some(advice) => Self::Handshake { node: node.into(), got: format!("{error}; {advice}") },
            None if error.kind() == ErrorKind::Interrupted => Self::Cancelled,
            None => Self::Unreachable { node: node.into(), error: error.into() },
        }
    }

    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File { path: path.into(), error: error.into() }
    }

    /// The HTTP status of a refusal.
    pub fn status(&self) -> Option<u16> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// A header of a refusal.
    pub fn header(&self, name: &str) -> Option<&str> {
        if let Self::Refused { headers, .. } = self { headers.get(name) } else { None }
    }

    /// Whether a node said that the thing does not exist.
    pub fn is_absence(&self) -> bool {
        self.status() == Some(404)
    }

    /// Whether that thing is an object, and not its bucket.
    pub fn is_missing_object(&self) -> bool {
        matches!(self, Self::Refused { status: 404, message, .. }
            if !message.starts_with("bucket ") && !message.starts_with("remote bucket "))
    }

    /// Whether a quota has refused a write. Its status is that of a missing permission.
    pub fn is_over_quota(&self) -> bool {
        matches!(self, Self::Refused { status: 403, message, .. } if message.contains("and its quota "))
    }

    /// Whether a later attempt, or one at another node, may succeed.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Handshake { .. } | Self::Broken { .. })
            || matches!(self.status(), Some(408 | 423 | 429 | 502..=504))
    }
}
