//! Errors of the rig itself. Findings of a checker are results, not errors.

use std::path::{Path, PathBuf};

/// An error of the rig: the attempted step, its place, and the reason.
#[derive(Debug, thiserror::Error)]
pub enum RigError {
    /// A system call on a file failed.
    #[error("{what} {path}: {source}", path = .path.display())]
    Io {
        /// The attempted step, as a verb.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// A helper program failed.
    #[error("`{command}` failed: {reason}")]
    Command {
        /// The command line.
        command: String,
        /// Exit status and output.
        reason: String,
    },
    /// The log is from another version, or its last record is incomplete.
    #[error("log {path}: at byte {at}: expected {expected}", path = .path.display())]
    Log {
        /// The log file.
        path: PathBuf,
        /// Byte offset of the damage.
        at: u64,
        /// The expected content.
        expected: &'static str,
    },
    /// An invalid line in a history or on the control socket.
    #[error("line {line:?}: expected {expected}")]
    Line {
        /// The line as received.
        line: String,
        /// The accepted form.
        expected: &'static str,
    },
    /// The run proves nothing and must not be taken as passed. For example, no operation was acknowledged.
    #[error("void run: {0}")]
    Void(String),
}

impl RigError {
    /// Returns the function that `map_err` needs after a failed step on `path`.
    pub fn io<E: Into<std::io::Error>>(what: &'static str, path: impl AsRef<Path>) -> impl FnOnce(E) -> Self {
        move |e| Self::Io { what, path: path.as_ref().to_owned(), source: e.into() }
    }
}
