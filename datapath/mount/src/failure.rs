//! Why a mount does not start, and why a call in it fails.

use std::io;

use nix::errno::Errno;

/// Why a mount does not start, or ends.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MountError(pub(crate) String);

impl MountError {
    /// For `map_err`: an error of the system, with the step at which it came.
    pub(crate) fn at<E: Into<io::Error>>(step: impl std::fmt::Display) -> impl FnOnce(E) -> Self {
        move |error| Self(format!("{step}: {}", error.into()))
    }
}

/// Why a call fails.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The error that the program gets.
    pub(crate) errno: Errno,
    /// The status of the node's answer, or 0.
    pub(crate) status: u16,
    /// The cause, for the log. It is empty if the error is a usual answer, such as an absent name.
    pub(crate) why: String,
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    pub(crate) fn new(errno: Errno, why: impl Into<String>) -> Self {
        Self { errno, status: 0, why: why.into() }
    }

    /// A node's refusal.
    pub(crate) fn of_status(status: u16, why: String) -> Self {
        let errno = match status {
            403 if why.contains("quota") => Errno::EDQUOT,
            401 | 403 => Errno::EACCES,
            404 => Errno::ENOENT,
            412 | 416 => Errno::ESTALE,
            413 => Errno::EFBIG,
            501 => Errno::EOPNOTSUPP,
            507 => Errno::ENOSPC,
            _ => Errno::EIO,
        };
        Self { errno, status, why }
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::new(errno, "")
    }
}

/// An error of a staging file.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(error.raw_os_error().map_or(Errno::EIO, Errno::from_raw), format!("staging file: {error}"))
    }
}
