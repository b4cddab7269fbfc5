//! Errors that end a measurement.

/// A measurement failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PerfError {
    /// This machine or its user cannot run the measurement. The text says what would help.
    #[error("{0}")]
    Refused(String),
    /// SIGINT or SIGTERM ended the measurement. Everything was cleaned up.
    #[error("stopped")]
    Stopped,
    /// An operation on a file or a system call failed.
    #[error("{what}: {error}")]
    Io {
        /// The operation and its object.
        what: String,
        /// The kernel's error.
        error: std::io::Error,
    },
    /// A program ended with an error.
    #[error("{command}: {status}: {output}")]
    Command {
        /// The command line.
        command: String,
        /// Its exit status.
        status: String,
        /// The end of its output.
        output: String,
    },
    /// Text or JSON has an unexpected form.
    #[error("{what}: expected {expected}, got {got:?}")]
    Parse {
        /// The source of the text.
        what: String,
        /// The expected form.
        expected: &'static str,
        /// The beginning of the text.
        got: String,
    },
    /// A server under test failed.
    #[error("{name}: {got}")]
    Server {
        /// The server.
        name: String,
        /// The failure.
        got: String,
    },
    /// A measurement of the load generator's library failed.
    #[error(transparent)]
    Load(#[from] weir_load::LoadError),
    /// A file of /proc could not be read.
    #[error(transparent)]
    Proc(#[from] procfs::ProcError),
    /// A plot could not be drawn.
    #[error("plot {0}")]
    Plot(String),
}

impl PerfError {
    /// Returns a function for `map_err` that adds the operation to an I/O error.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |error| Self::Io { what, error }
    }

    /// The error for a text that does not have the expected form. It keeps the first 200 characters.
    pub(crate) fn parse(what: impl Into<String>, expected: &'static str, got: &str) -> Self {
        Self::Parse { what: what.into(), expected, got: got.chars().take(200).collect() }
    }
}

/// The result type of this crate.
pub(crate) type Result<T> = std::result::Result<T, PerfError>;
