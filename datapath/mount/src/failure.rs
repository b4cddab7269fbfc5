//! Why a mount does not start, and the error numbers of its calls.

use std::io;

use weir_ais::mount::ORIGIN_HEADER;
use weir_client::Error;
use weir_files::{Errno, Failure, Outage};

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

/// A request that has failed.
pub(crate) fn of_request(error: Error) -> Failure {
    let why = error.to_string();
    match error {
        Error::Refused { status: 423, .. } => Failure::of_outage(Outage::Rename, why),
        _ if error.is_temporary() => {
            Failure::of_outage(error.header(ORIGIN_HEADER).map_or(Outage::Cluster, |_| Outage::Origin), why)
        }
        _ if error.is_over_quota() => Failure::new(Errno::EDQUOT, why),
        Error::Refused { status, .. } => of_status(status, why),
        Error::Changed(_) => Failure::new(Errno::ESTALE, why),
        Error::Cancelled => Failure::new(Errno::EINTR, why),
        _ => Failure::new(Errno::EIO, why),
    }
}

fn of_status(status: u16, why: String) -> Failure {
    let errno = match status {
        400 => Errno::EINVAL,
        401 | 403 => Errno::EACCES,
        404 => Errno::ENOENT,
        410 => Errno::EREMCHG,
        412 | 416 => Errno::ESTALE,
        413 => Errno::EFBIG,
        414 => Errno::ENAMETOOLONG,
        501 => Errno::EOPNOTSUPP,
        507 => Errno::ENOSPC,
        _ => Errno::EIO,
    };
    Failure::new(errno, why)
}

/// An error of a staging file.
pub(crate) fn of_staging(error: io::Error) -> Failure {
    let is_full = matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT));
    Failure::new(if is_full { Errno::ENOSPC } else { Errno::EIO }, format!("staging file: {error}"))
}

pub(crate) fn number(errno: Errno) -> nix::errno::Errno {
    macro_rules! same {
        ($($name:ident)*) => { match errno { $(Errno::$name => nix::errno::Errno::$name,)* } };
    }
    same!(EACCES EBADF EDQUOT EEXIST EFBIG EILSEQ EINTR EINVAL EIO ENAMETOOLONG ENOENT ENOLCK ENOSPC ENOSYS
        ENOTEMPTY EOPNOTSUPP EPERM EPROTO EREMCHG EROFS ESTALE EXDEV)
}
