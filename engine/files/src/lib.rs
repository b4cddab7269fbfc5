//! A bucket as a tree of files: the state of `weir mount` and its rules. No socket, no file, no clock.
//!
//! | file | job |
//! |---|---|
//! | `fs/` | carries out the calls of programs |
//! | `ports.rs` | the cluster, the staging files and the host, as those calls see them |
//! | `path.rs` | turns the names of objects into paths, and back |
//! | `page.rs` | one page of a directory's listing |
//! | `listings.rs` | keeps pages and the mount's own changes, and says what a name means |
//! | `reader.rs` | the position of a program in a directory |
//! | `tree.rs` | the inodes and handles that the kernel knows |
//! | `holders.rs` | the open directories, and the processes in a replaced prefix |
//! | `shown.rs` | the cached sizes that programs have got |
//! | `check_budget.rs` | how often an open from the cache may ask whether its directory was replaced |
//! | `draft.rs` | a file that is being written, and when it is stored |
//! | `log.rs` | the records from which a new process gets the tree |
//!
//! Times with the suffix `_ns` that are not times of change come from the caller's monotonic clock.
//! [Decision 91](../../../docs/decisions/0091-mount.md) has the reasons.

mod check_budget;
mod draft;
mod failure;
mod flocks;
mod fs;
mod holders;
mod inode;
mod listings;
mod log;
mod modes;
mod object;
mod page;
pub mod path;
mod path_locks;
mod ports;
mod reader;
mod shown;
mod tree;

use serde::{Deserialize, Serialize};

pub use draft::Draft;
pub use failure::{Errno, Failure, Outage, Result};
pub use fs::{Fetcher, FileSystem, Named, Names, OpenFlags, Options, Request, Stat, TreeGuard, Way, Write};
pub use inode::{Inode, Use};
pub use listings::{Found, Lifetimes, Listings, PageQuery};
pub use log::LogError;
pub use modes::Modes;
pub use object::{Expect, LogId, Source, Stored};
pub use page::Page;
pub use ports::{Allowance, Cluster, Creator, DirCheck, DirStamp, Host, Retry, Staging, Transfer, Upload};
pub use reader::{Next, Reader};
pub use tree::{Freed, Handle, ROOT, Tree};

/// One content of an object.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Version {
    /// Size in bytes.
    pub size: u64,
    /// The time of its last change, in nanoseconds since 1970. 0 if it is unknown.
    pub modified_ns: u64,
    /// Tells it from the other contents of its name.
    pub tag: u64,
}

impl Version {
    /// An object of the cluster. Its time of change is exact, and listings and reads both show it.
    pub fn of_cluster(size: u64, modified_ns: u64) -> Self {
        Self { size, modified_ns, tag: modified_ns }
    }

    /// An object of an origin.
    pub fn of_origin(size: u64, modified_ns: u64, etag: &str) -> Self {
        Self { size, modified_ns, tag: weir_types::checksum::etag_digest(etag) }
    }

    /// Whether both have the same bytes.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.size, self.tag) == (other.size, other.tag)
    }
}

/// The meaning of a name in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry {
    /// Objects exist below it. They hide an object of the same name.
    Dir,
    /// An object.
    File(Version),
}
