//! Makes one store of all disks of a node: finds the disk of an object name, and carries out changes of the name.
//!
//! Every such change goes through [`change::change`]. A committer owns the names of each disk, and the walkers move
//! objects between disks and repair copies. This crate knows no HTTP, no credentials and no origin.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod admission;
pub mod background;
pub mod backoff;
mod blocks;
pub mod change;
pub mod committer;
mod count;
pub mod descriptors;
mod early;
pub mod faults;
pub mod handles;
mod health;
mod inbox;
#[cfg(debug_assertions)]
pub mod injected;
mod mirror;
pub mod page_cache;
mod promote_dirs;
pub mod relocate;
pub mod resilver;
pub mod room;
mod root;
pub mod set;
mod state;
mod target;
pub mod uring;
mod usage;

pub use admission::Admission;
pub use background::{WalkerPort, Walkers};
pub use committer::{CommitError, CommitPort, CommitterConfig, CommitterThread, serve_changes};
pub use count::count_all;
pub use early::EarlyAnswer;
pub use health::{HealthBounds, check_disk, is_shortage};
pub use inbox::Inbox;
pub use promote_dirs::{PromotableDir, PromoteDirs, PromoteError};
pub use resilver::Pass;
pub use root::RootId;
pub use set::{Away, Disk, DiskId, DiskSet, Disks, Duty};
pub use state::{Delivery, DiskState, TargetPort};
pub use target::ThisTarget;
pub use uring::{RingDisk, RingFile, Role};

/// Why a shard or one of its helper threads cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// io_uring is missing or forbidden.
    #[error(transparent)]
    Ring(#[from] weir_ring::RingError),
    /// An operation on a file, directory or socket failed.
    #[error("{what}: {error}")]
    Io {
        /// The operation.
        what: String,
        /// The system's error.
        error: std::io::Error,
    },
    /// Another committer has locked the directory of a mountpath.
    #[error("is in use by another node, or by this node under another path: expected one user of each disk")]
    InUse {
        /// Its directory.
        path: String,
    },
    /// A mountpath was refused or could not be recovered.
    #[error("mountpath {path}: {error}")]
    Mountpath {
        /// Its directory.
        path: String,
        /// Why.
        error: Box<weir_store::StoreError>,
    },
}

/// The future of a code path that few requests take. It is boxed, so that connections do not hold its state. A function
/// that returns it is never inlined. So its code is compiled once here, and not in each crate that awaits it.
type Rare<'a, T> = futures_util::future::LocalBoxFuture<'a, T>;
