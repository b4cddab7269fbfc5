//! Mountpaths, as the control core sees them: their state, their space, and changes of them.

use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use weir_store::Watch;
use weir_types::{Bucket, Error};

/// Changes a node's set of disks, and places objects on them.
#[async_trait]
pub trait Mountpaths: Send + Sync {
    /// Adds or removes a disk. Resolves once the change is in force. A resilver then moves the objects.
    async fn change_mountpath(&self, change: &MountpathChange) -> Result<(), Error>;

    /// Begins a health check of a mountpath in service, which reads and writes `files` files. A mountpath
    /// with `errors` errors has failed, and is taken out of service.
    async fn check_mountpath(&self, path: &str, files: usize, errors: usize) -> Result<(), Error>;

    /// The number of the current disk set, if objects still have to move because of it.
    fn wants_resilver(&self) -> Option<u64>;

    /// Moves every object to the mountpath where it belongs. Then completes the removal or the return of
    /// mountpaths.
    async fn resilver(&self, watch: Arc<dyn Watch>) -> Result<(), Error>;

    /// The number of the disk that a new object would go to. Jobs use it to keep all disks busy.
    fn disk_of(&self, bucket: &Bucket, name: &str) -> usize;
}

/// The reason shown for a mountpath that a user took out of service.
pub const BY_COMMAND: &str = "by command";
/// The name of the statistic that counts the disks which a target has found empty and taken in again.
pub const EMPTIED_DISKS: &str = "disk.emptied.n";
/// The name of a statistic that exists while objects may be on the wrong disk of a target.
pub const UNSETTLED: &str = "disk.unsettled.n";
/// The name of the statistic that counts the requests which have panicked. It is absent while there are none.
pub const PANICS: &str = "err.panic.n";
/// The counter that a node has only while it runs without io_uring.
pub const IO_FALLBACK: &str = "io.fallback";

/// State and space of a mountpath.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountpathFacts {
    /// Path of its root directory.
    pub path: String,
    /// The operator's label; usually empty.
    pub label: String,
    /// Device of the file system, such as `/dev/nvme0n1p1`.
    pub device: String,
    /// Type of the file system, such as `xfs`.
    pub fs_type: String,
    /// Numbers of the file system's device. Two mountpaths on one file system have the same numbers.
    pub fs_id: [i32; 2],
    /// Disks under the file system, such as `nvme0n1`.
    pub disks: Vec<String>,
    /// Bytes in use.
    pub used: u64,
    /// Bytes free.
    pub free: u64,
    /// Why the mountpath accepts no requests; `None` while it is in service.
    pub disabled: Option<String>,
    /// Whether its objects are being moved away before it leaves.
    pub leaving: bool,
    /// Blocks that did not match their checksum, since it was attached.
    #[serde(skip)]
    pub corrupt_blocks: u64,
}

impl MountpathFacts {
    /// Total size in bytes, used and free.
    pub fn total(&self) -> u64 {
        self.used.saturating_add(self.free)
    }
}

/// `part` of `whole` in percent, rounded down.
pub fn percent(part: u64, whole: u64) -> u64 {
    let percent = u128::from(part) * 100 / u128::from(whole.max(1));
    u64::try_from(percent).unwrap_or(100).min(100)
}

/// A change of a mountpath.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountpathAction {
    /// Adds the mountpath to the node, so that placement assigns names to it.
    Attach,
    /// Puts it back in service.
    Enable,
    /// Takes it out of service. Objects on it are not given up.
    Disable,
    /// Removes it from the node.
    Detach,
    /// Looks again for the disks under it.
    Rescan,
    /// Checks its health.
    Check,
}

impl MountpathAction {
    /// The action's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Attach => "attach",
            Self::Enable => "enable",
            Self::Disable => "disable",
            Self::Detach => "detach",
            Self::Rescan => "rescan",
            Self::Check => "check",
        }
    }
}

/// A request to change a mountpath.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountpathChange {
    /// The change to make.
    pub action: MountpathAction,
    /// Path of the mountpath.
    pub path: String,
    /// For a removal: whether the mountpath's objects are moved to other mountpaths first.
    pub resilver: bool,
    /// For a new mountpath: the operator's label.
    pub label: String,
}
