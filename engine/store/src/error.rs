//! Errors of the disk and of the store.

use weir_types::{Absent, Bucket, ChecksumKind, Class, Classified, CustomMetaError, ObjectName, Reason};

use crate::{DiskPath, IdentityError, PathError, RecordError};

/// The kind of failure that a disk reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskErrorKind {
    /// No such file or directory.
    NotFound,
    /// The name is taken.
    AlreadyExists,
    /// A directory where a file was expected.
    IsDirectory,
    /// A file where a directory was expected.
    NotDirectory,
    /// The directory is not empty.
    NotEmpty,
    /// No space: blocks, inodes or quota.
    NoSpace,
    /// The name or attribute is too long for this file system.
    TooLong,
    /// The process lacks descriptors, threads, memory or queue entries at the moment. The disk is healthy.
    Busy,
    /// The disk does not respond. The operation may still take effect.
    Stalled,
    /// The call is not allowed: permissions, or a symbolic link.
    Refused,
    /// An I/O error, a file system that has become read-only, or anything not named above.
    Io,
}

/// A disk operation that failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{operation} of {path}: {kind:?}{}", errno.map(|e| format!(" (errno {e})")).unwrap_or_default())]
pub struct DiskError {
    /// The operation's name, as in [`crate::Disk`].
    pub operation: &'static str,
    /// The path relative to the mountpath, or `(open file)`.
    pub path: String,
    /// The kind of failure.
    pub kind: DiskErrorKind,
    /// The kernel's error number, if there was one.
    pub errno: Option<i32>,
}

impl DiskError {
    /// The operation in a `NoSpace` error that another target has caused. The path is that target.
    pub const AT_REPLICA: &str = "replica";

    /// A `NoSpace` error in words, with its remedy.
    fn as_shortage(&self) -> String {
        match self.operation {
            Self::AT_REPLICA => format!(
                "{} has no room for a replica: delete objects, or add a disk there. `weir mountpath list` shows the \
                 free space",
                self.path
            ),
            _ => format!("{self}: free space on that disk, or add a disk"),
        }
    }

    /// An error about `path`.
    pub fn at(operation: &'static str, path: &DiskPath, kind: DiskErrorKind) -> Self {
        Self { operation, path: path.to_string(), kind, errno: None }
    }

    /// An error about an open file.
    pub fn of_file(operation: &'static str, kind: DiskErrorKind) -> Self {
        Self { operation, path: "(open file)".into(), kind, errno: None }
    }

    /// Makes an error from a Linux error number, and keeps the number.
    pub fn from_errno(operation: &'static str, path: impl Into<String>, errno: i32) -> Self {
        use DiskErrorKind as K;
        let kind = match errno {
            2 => K::NotFound,       // ENOENT
            17 => K::AlreadyExists, // EEXIST
            21 => K::IsDirectory,   // EISDIR
            // ENOTDIR, ELOOP: a file or a symbolic link is in the way. The store follows no links.
            20 | 40 => K::NotDirectory,
            39 => K::NotEmpty,         // ENOTEMPTY
            28 | 122 => K::NoSpace,    // ENOSPC, EDQUOT
            36 | 7 | 34 => K::TooLong, // ENAMETOOLONG, E2BIG, ERANGE
            // EAGAIN, ENOMEM, EBUSY, ENFILE, EMFILE, and ECANCELED from an io_uring that could not start a worker.
            11 | 12 | 16 | 23 | 24 | 125 => K::Busy,
            // EPERM, EACCES, EXDEV, EINVAL: the call was wrong or not allowed, but the disk is
            // healthy.
            1 | 13 | 18 | 22 => K::Refused,
            // This includes EROFS, because a file system becomes read-only after an error of its own.
            _ => K::Io,
        };
        Self { operation, path: path.into(), kind, errno: Some(errno) }
    }
}

/// The reason why a request to the store failed. Cheap to clone, so that one failure can answer many
/// requests.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// No such object.
    #[error("{bucket}/{name} does not exist")]
    NotFound {
        /// The bucket.
        bucket: Bucket,
        /// The name.
        name: ObjectName,
    },
    /// No such object on the disks in service, but a disk that is out of service may hold it.
    #[error("{name}: mountpath {disk}, which may hold it, is out of service")]
    Away {
        /// The name.
        name: ObjectName,
        /// Root of the mountpath.
        disk: String,
    },
    /// A precondition is not met: HTTP 412.
    #[error("{what} does not hold for {name}: the object's ETag is {got}")]
    Precondition {
        /// The precondition: `If-Match`, `If-None-Match`, ...
        what: &'static str,
        /// The name.
        name: ObjectName,
        /// The present ETag, or `(absent)`.
        got: String,
    },
    /// The content's checksum is not the stated one.
    #[error("{} checksum mismatch: expected {expected}, got {got}", kind.as_str())]
    ChecksumMismatch {
        /// The kind of checksum.
        kind: ChecksumKind,
        /// The stated checksum, in hex.
        expected: String,
        /// The computed checksum, in hex.
        got: String,
    },
    /// The content's length is not the stated one.
    #[error("length mismatch: expected {expected} bytes, got {got}")]
    SizeMismatch {
        /// The stated length in bytes.
        expected: u64,
        /// The number of bytes written.
        got: u64,
    },
    /// A stored block does not match its checksum. Its bytes were not returned.
    #[error(
        "{name}: block {block} (at byte {offset}) is corrupt: expected crc32c {expected:08x}, got {got:08x}"
    )]
    Corrupt {
        /// The object.
        name: ObjectName,
        /// Number of the block.
        block: u64,
        /// Its first byte.
        offset: u64,
        /// The checksum in the record.
        expected: u32,
        /// The checksum of the block.
        got: u32,
    },
    /// File and record disagree about the size.
    #[error("{name}: file has {got} bytes, its record says {expected}")]
    Truncated {
        /// The object.
        name: ObjectName,
        /// The size in the record.
        expected: u64,
        /// The size of the file.
        got: u64,
    },
    /// The metadata record or the sidecar cannot be read.
    #[error("{path}: {error}")]
    Record {
        /// The path of the file.
        path: String,
        /// The error.
        error: RecordError,
    },
    /// The metadata is too large for this store: names, custom metadata and headers together.
    #[error("metadata record has {got} bytes: expected at most {max}")]
    RecordTooLarge {
        /// The size of the record in bytes.
        got: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// No space on the disk: HTTP 507. Nothing of the change is kept.
    #[error("no space on mountpath: {}", .0.as_shortage())]
    NoSpace(DiskError),
    /// The disk failed.
    #[error("disk failed: {0}")]
    Disk(DiskError),
    /// The mountpath had an I/O error, and accepts no more changes until the node restarts.
    #[error("mountpath takes no changes after an I/O error: {0}")]
    Poisoned(String),
    /// The disk of this mountpath does not respond. A change that had reached it may still take effect.
    #[error("mountpath {0} is stalled: its disk does not respond; try again")]
    Stalled(String),
    /// No such multipart upload, or it belongs to another name.
    #[error("upload {id} does not exist")]
    NoSuchUpload {
        /// Its ID.
        id: String,
    },
    /// A part is missing, or has another ETag than the caller named.
    #[error("part {number} of upload {id}: expected ETag {expected}, got {got}")]
    Part {
        /// The upload.
        id: String,
        /// Number of the part.
        number: u32,
        /// The ETag that the caller named, or `any`.
        expected: String,
        /// The ETag of the stored part, or `(absent)`.
        got: String,
    },
    /// The bucket accepts no objects, because it does not exist or is being removed.
    #[error("bucket \"{bucket}\" {}", if *removing { "is being removed: try again shortly" } else { "does not exist" })]
    BucketClosed {
        /// The bucket.
        bucket: Bucket,
        /// Whether the removal is still under way. If it fails, the bucket stays.
        removing: bool,
    },
    /// The node accepts no changes, because it has no lease.
    #[error("this node is read-only: it has lost contact with a quorum of gateways")]
    NoLease,
    /// The name now belongs to another target.
    #[error("another target has become the owner of the object: try again")]
    NotOwner,
    /// An object that was moved here is not newer than the present one.
    #[error("{name}: the moved object is not newer than the one here (commit {present})")]
    Outdated {
        /// The object.
        name: ObjectName,
        /// The commit ID of the present object.
        present: crate::CommitId,
    },
    /// A limit of the store is reached.
    #[error("too many {what}: at most {max}")]
    TooMany {
        /// The things that are limited.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// The custom metadata is invalid.
    #[error(transparent)]
    Custom(#[from] CustomMetaError),
    /// The mountpath's identity is not the expected one.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A text cannot be a path.
    #[error(transparent)]
    Path(#[from] PathError),
    /// A shared download of a remote object failed.
    #[error("cold read failed: {0}")]
    Flight(#[from] crate::FlightError),
    /// The disk that the change needs is not in service, or is leaving it. Another try may find another disk.
    #[error("the disk cannot take this request: {0}")]
    Unavailable(&'static str),
    /// The process lacks descriptors, threads or memory. That says nothing about the disk or its data.
    #[error("the disk cannot take this request: {0}")]
    Shortage(&'static str),
    /// A request for a protected object failed because of its other targets. For example, one did not make the change,
    /// the owners are changing, or no replica has the data.
    #[error("the bucket's objects are on several targets: {0}")]
    Replicas(String),
    /// Other requests changed the object each time that this one tried to. Another try may succeed.
    #[error("too many changes of one object: {0}")]
    Contended(&'static str),
    /// The sender of the data went away before the commit. Nothing of the change is kept.
    #[error("the change was given up: {0}")]
    GivenUp(&'static str),
    /// An internal error: the program broke one of its own invariants. Nothing was changed.
    #[error("internal error, please report it: {0}")]
    Bug(&'static str),
}

const NO_DESCRIPTORS: &str = "too many open files: raise the node's limit (`ulimit -n`, LimitNOFILE)";
pub(crate) const NO_RESOURCES: &str =
    "the node is out of memory, threads or open files: try again, and raise its limits if this persists";

impl From<DiskError> for StoreError {
    fn from(error: DiskError) -> Self {
        match error.kind {
            DiskErrorKind::NoSpace => Self::NoSpace(error),
            DiskErrorKind::Stalled => Self::Stalled(error.path),
            // ENFILE and EMFILE.
            _ if matches!(error.errno, Some(23 | 24)) => Self::Shortage(NO_DESCRIPTORS),
            DiskErrorKind::Busy => Self::Shortage(NO_RESOURCES),
            _ => Self::Disk(error),
        }
    }
}

impl StoreError {
    /// Whether the error means that there is no such object.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }

    /// Whether the stored data is not as it was written. A retry cannot help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Truncated { .. } | Self::Record { .. })
    }

    /// Whether the disk does not respond.
    pub fn is_stall(&self) -> bool {
        matches!(self, Self::Stalled(_))
    }

    /// Whether the process lacked descriptors, threads or memory. That says nothing about the disk or its data.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Shortage(_))
    }

    /// Whether this is an I/O error of the disk. After it, nobody knows which writes are durable.
    pub fn is_io(&self) -> bool {
        matches!(self, Self::Disk(e) if e.kind == DiskErrorKind::Io)
    }
}

impl Classified for StoreError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::NotFound { name, .. } => Absent::Object(Some(name.to_string())).into(),
            Self::NoSuchUpload { id } => Absent::Upload(id.clone()).into(),
            Self::BucketClosed { bucket, removing: false } => Absent::Bucket(Some(bucket.clone())).into(),
            Self::Precondition { what, .. } => Reason::Precondition(what).into(),
            Self::Outdated { .. } => Reason::Precondition("a newer commit").into(),
            Self::ChecksumMismatch { kind, expected, got } => {
                Reason::Checksum { kind: *kind, expected: expected.clone(), got: got.clone() }.into()
            }
            Self::SizeMismatch { expected, got } => Reason::Length { expected: *expected, got: *got }.into(),
            Self::Part { number, .. } => Reason::Part(*number).into(),
            Self::Custom(_) | Self::RecordTooLarge { .. } => Reason::Metadata.into(),
            Self::Path(_) => Reason::NameTooLong.into(),
            Self::TooMany { .. } => Class::Limited { retry_s: 1 },
            // The bucket's removal may still be refused, so the caller should retry.
            Self::BucketClosed { removing: true, .. }
            | Self::NoLease
            | Self::NotOwner
            | Self::Unavailable(_)
            | Self::Shortage(_)
            | Self::Stalled(_)
            | Self::Replicas(_)
            | Self::Contended(_)
            | Self::GivenUp(_) => Class::Unavailable,
            Self::Away { .. } | Self::Poisoned(_) => Class::Blocked,
            Self::Flight(error) => error.class(),
            Self::NoSpace(_) => Class::NoSpace,
            Self::Corrupt { .. } | Self::Truncated { .. } | Self::Record { .. } => Class::Damaged,
            Self::Disk(_) | Self::Identity(_) | Self::Bug(_) => Class::Internal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_replica_names_its_target_and_the_remedy() {
        let error = DiskError::of_file(DiskError::AT_REPLICA, DiskErrorKind::NoSpace);
        let text = StoreError::NoSpace(DiskError { path: "t[a] on weir2".into(), ..error }).to_string();
        assert!(
            text.starts_with("no space on mountpath: t[a] on weir2 has no room for a replica: delete"),
            "{text}"
        );
    }
}
