//! The settings of a mount.

use std::path::PathBuf;
use std::time::Duration;

use weir_client::Profile;
use weir_types::Bucket;

/// The smallest budget of memory, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 32 << 20;
/// Memory of an inode with a usual path, and of its records in the log, in bytes.
const INODE_BYTES: u64 = 1024;

/// How a bucket is mounted.
#[derive(Clone)]
pub struct Settings {
    /// The bucket.
    pub bucket: Bucket,
    /// The beginning of the names in the mount: empty, or with a slash at its end.
    pub prefix: String,
    /// The cluster, and the caller of all requests.
    pub profile: Profile,
    /// The socket of a node on this host.
    pub socket: Option<PathBuf>,
    /// A directory of this mount alone for the files that are being written. `None` for a read-only mount.
    pub staging: Option<PathBuf>,
    /// How long a change by others may stay hidden. `None` if the objects never change.
    pub lifetime: Option<Duration>,
    /// The budget for read-ahead, listings and inodes, in bytes.
    pub memory_bytes: u64,
    /// The user and the group that all files show.
    pub owner: (u32, u32),
    /// The permissions that all files show.
    pub file_mode: u32,
    /// Whether the worker enforces them.
    pub checks_modes: bool,
    /// The mount point.
    pub dir: PathBuf,
}

impl Settings {
    /// Tells a writable mount from all others: its staging directory has a random name.
    pub(crate) fn id(&self) -> u64 {
        self.staging.as_ref().map_or(0, |dir| weir_cluster::hrw::digest(dir.as_os_str().as_encoded_bytes()))
    }

    pub(crate) fn ahead_bytes_max(&self) -> usize {
        usize::try_from(self.memory_bytes / 4).unwrap_or(usize::MAX)
    }

    pub(crate) fn listing_bytes_max(&self) -> usize {
        self.ahead_bytes_max()
    }

    /// Inodes get three eighths of the budget. The last eighth is for threads and connections.
    pub(crate) fn inodes_max(&self) -> usize {
        usize::try_from(self.memory_bytes / 8 * 3 / INODE_BYTES).unwrap_or(usize::MAX)
    }

    /// The most threads that answer the kernel. Half as many read ahead.
    pub(crate) fn threads_max(&self) -> usize {
        usize::try_from(self.memory_bytes >> 23).unwrap_or(usize::MAX).clamp(8, 512)
    }
}
