//! Errors that end a run, and failures of single requests.

use std::io;
use std::path::{Path, PathBuf};

/// Why a run could not start or produced no report. A single failed request is a [`Failure`], and is only counted.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Flags that cannot work together.
    #[error("{0}")]
    Usage(String),
    /// An endpoint does not answer at all.
    #[error("{endpoint}: expected a server there, got {error}")]
    Unreachable {
        /// The endpoint as the user gave it.
        endpoint: String,
        /// The connection's error.
        error: io::Error,
    },
    /// A thread of the load generator did not start, or failed.
    #[error("thread {thread} of the loader: {got}")]
    Thread {
        /// Its number.
        thread: usize,
        /// The error.
        got: String,
    },
    /// The working set could not be written before the measurement.
    #[error(
        "writing the set of {names} objects before the measurement: {failed} requests failed; the first: {first}"
    )]
    Prefill {
        /// Objects of the set.
        names: u64,
        /// Failed requests.
        failed: u64,
        /// The first failure.
        first: String,
    },
    /// A server's process does not exist, or its statistics have an unexpected format.
    #[error("process {pid}: expected a running process, got: {error}")]
    Process {
        /// The ID of the process.
        pid: i32,
        /// The cause.
        error: procfs::ProcError,
    },
    /// The host's statistics could not be read.
    #[error("the host's statistics: {0}")]
    Host(#[from] procfs::ProcError),
    /// A file could not be read or written.
    #[error("{path}: {error}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The kernel's error.
        error: io::Error,
    },
    /// A plot could not be drawn.
    #[error("a plot of the report: {0}")]
    Plot(String),
    /// Requests of a benchmark failed.
    #[error("{measurement}: expected all requests to succeed, but {got}")]
    Bench {
        /// The name of the measurement.
        measurement: String,
        /// The failures.
        got: String,
    },
    /// A signal ended a benchmark.
    #[error("a signal stopped the benchmark")]
    Stopped,
}

impl LoadError {
    /// Returns a function for `map_err` that adds the path to an error.
    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File { path: path.to_owned(), error }
    }
}

/// Why a request did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Failures are counted by kind.
    pub kind: FailureKind,
    /// The expected answer, the actual one, and the place.
    pub message: String,
}

/// Kinds of failures. Each kind has its own counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// No connection.
    Connect,
    /// The connection ended or broke before the answer was whole.
    Broken,
    /// No answer within the time for a request.
    Timeout,
    /// The answer is not HTTP, or does not follow the API.
    Protocol,
    /// Too many redirects, or a redirect without a usable destination.
    Redirect,
    /// An object's content differs from the content that was written.
    Content,
    /// A status other than success.
    Status(u16),
}

impl FailureKind {
    /// The name of the kind in reports.
    pub fn label(self) -> String {
        match self {
            Self::Connect => "connect".into(),
            Self::Broken => "broken".into(),
            Self::Timeout => "timeout".into(),
            Self::Protocol => "protocol".into(),
            Self::Redirect => "redirect".into(),
            Self::Content => "content".into(),
            Self::Status(status) => format!("status {status}"),
        }
    }

    pub(crate) fn with(self, message: impl Into<String>) -> Failure {
        Failure { kind: self, message: message.into() }
    }
}
