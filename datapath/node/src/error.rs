//! Errors that stop a node or keep it from starting.

/// Why a node does not start or run.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The configuration cannot work.
    #[error("configuration, {place}: got {got}")]
    Config {
        /// The setting.
        place: String,
        /// The value, and what was expected.
        got: String,
    },
    /// The node cannot read a file that it needs.
    #[error("cannot read {path}: {why}")]
    Unreadable {
        /// The file.
        path: String,
        /// The reason, and what to do.
        why: String,
    },
    /// The configuration file has a syntax error.
    #[error("{path}: {why}")]
    Syntax {
        /// The file.
        path: String,
        /// The place, and what was expected.
        why: String,
    },
    /// Another process uses the directory or the port.
    #[error("{what} is in use by another process: stop it, or choose another {choose}")]
    Locked {
        /// The directory or address.
        what: String,
        /// The setting to change.
        choose: &'static str,
    },
    /// A file or socket operation failed.
    #[error("{what}: {error}")]
    Io {
        /// The operation.
        what: String,
        /// The system's error.
        error: std::io::Error,
    },
    /// io_uring is missing or not allowed.
    #[error("{0}")]
    Ring(String),
    /// A mountpath cannot be used.
    #[error("mountpath {path}: {why}")]
    Mountpath {
        /// Its directory.
        path: String,
        /// The reason, and what to do.
        why: String,
    },
    /// The cluster refuses this node.
    #[error("{0}")]
    NotTaken(String),
    /// A backup, a salvage or a restore is refused.
    #[error("{0}")]
    Recovery(String),
    /// The control core did not start.
    #[error("control: {0}")]
    Control(String),
    /// The origin thread did not start.
    #[error("origin: {0}")]
    Origin(String),
}
