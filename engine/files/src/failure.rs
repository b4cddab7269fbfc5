//! Why a call in a mount fails.

/// The error that a program gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each is the error of that name in errno(3)")]
pub enum Errno {
    EACCES,
    EBADF,
    EDQUOT,
    EEXIST,
    EFBIG,
    EILSEQ,
    EINTR,
    EINVAL,
    EIO,
    ENAMETOOLONG,
    ENOENT,
    ENOLCK,
    ENOSPC,
    ENOSYS,
    ENOTEMPTY,
    EOPNOTSUPP,
    EPERM,
    EPROTO,
    /// Another host has renamed the directory of an open file.
    EREMCHG,
    EROFS,
    ESTALE,
    EXDEV,
}

/// The cause of a failure that a retry may overcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outage {
    /// A node is unavailable.
    Cluster,
    /// The origin is unavailable, and the cluster has neither a copy nor a pending change of the key.
    Origin,
    /// The cluster is renaming a directory above the path, recalls the path's delegation, or lets mounts reclaim their locks.
    Rename,
}

/// Why a call fails.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The error that the program gets.
    pub errno: Errno,
    /// The cause, for the log. It is empty if the error is a usual answer, such as an absent name.
    pub why: String,
    /// Set if the failure is temporary.
    pub outage: Option<Outage>,
    /// Whether an attempt got no clear response, so that the change may have been made.
    pub may_have_effect: bool,
}

/// The result of a call.
pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// A permanent failure without an effect.
    pub fn new(errno: Errno, why: impl Into<String>) -> Self {
        Self { errno, why: why.into(), outage: None, may_have_effect: false }
    }

    /// A temporary one.
    pub fn of_outage(outage: Outage, why: impl Into<String>) -> Self {
        Self { outage: Some(outage), ..Self::new(Errno::EIO, why) }
    }

    /// Whether a call must heed it even if it can do without the request: a running rename, or a signal.
    pub(crate) fn ends_optional_request(&self) -> bool {
        self.outage == Some(Outage::Rename) || self.errno == Errno::EINTR
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::new(errno, "")
    }
}
