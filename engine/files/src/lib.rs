//! A bucket as a tree of files: the state of `weir mount` and its rules. No socket, no file, no clock.
//!
//! The rules are those of the [contract](../../../docs/reference/mount.md#contract). Where that is silent, the mount does what
//! Linux's NFS client does. [Decision 91](../../../docs/decisions/0091-mount.md) has the reasons.
//!
//! A module uses only those above it in this table. `tests/layers.rs` checks that.
//!
//! | module | job |
//! |---|---|
//! | `path` | turns object keys into paths, and back |
//! | `failure` | why a call fails |
//! | `modes` | the permission bits |
//! | `path_locks` | orders the calls that concern one path |
//! | `object` | an object and its version, as a node shows them |
//! | `page` | one page of a directory's listing |
//! | `listings` | keeps pages and the mount's own changes, and says what a name means |
//! | `reader` | the position of a program in a directory |
//! | `callers` | the last calls of each thread, which tell a scan from a single `stat` |
//! | `check_budget` | how often an open from the cache may ask whether its directory was replaced |
//! | `patches` | the ranges of a file that were updated in place |
//! | `draft` | a file that is being written |
//! | `inode` | a file or a directory that the kernel knows |
//! | `locks` | the locks of open files |
//! | `tree` | all inodes and handles, and their invariants |
//! | `log` | the records from which a new process gets the tree |
//! | `ports` | the cluster, the staging files and the host, as the calls see them |
//! | `fs` | carries out the calls of programs |
//!
//! Times with the suffix `_ns` that are not times of change come from the caller's monotonic clock.

mod callers;
mod check_budget;
mod draft;
mod failure;
mod fs;
mod inode;
mod listings;
mod locks;
mod log;
mod modes;
mod object;
mod page;
mod patches;
pub mod path;
mod path_locks;
mod ports;
mod reader;
mod tree;

pub use draft::Draft;
pub use failure::{Errno, Failure, Outage, Result};
pub use fs::{Fetcher, FileSystem, Named, Names, OpenFlags, Options, Request, Stat, TreeGuard, Way, Write};
pub use inode::{Handle, Inode, Use};
pub use listings::{Found, Lifetimes, Listings, PageQuery};
pub use locks::FileLock;
pub use log::LogError;
pub use modes::Modes;
pub use object::{DirStamp, Entry, Expect, LogId, Source, Stored, Version};
pub use page::Page;
pub use ports::{Allowance, Cluster, Creator, DirCheck, Host, Retry, Staging, Transfer, Upload};
pub use reader::{Next, Reader};
pub use tree::{Freed, ROOT, Tree};

const SECOND_NS: u64 = 1_000_000_000;
