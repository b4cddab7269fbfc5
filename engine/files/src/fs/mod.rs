//! Carries out the calls of programs in one mount.
//!
//! Each may come a second time, after a worker has died in the middle of it. So a handle has the number of the request that
//! made it, and a repeated change succeeds if its result is there.
//!
//! A thread locks a path first, then the tree, then the listings. It holds only the path during a request to a node.
//!
//! Each module adds methods to [`FileSystem`], and calls only those of the modules above it. The numbers are points of the contract.
//!
//! | module | job | point |
//! |---|---|---|
//! | `state` | the tables and their locks | |
//! | `swaps` | readers while another host swaps a directory | 1 |
//! | `dirs` | tells a directory from its successor in a writable mount | 5 |
//! | `pages` | fetches listings | |
//! | `recent` | reuses an answer of the last second, if no host has written the key since | 1 |
//! | `large_dirs` | notices changes beyond the first page of a directory | |
//! | `dir_times` | derives the time of a directory | |
//! | `file_times` | finds the write times that listings lack | |
//! | `versions` | when an inode takes a new version, and when it is replaced | 1, 2 |
//! | `staging` | fills staging files, and writes their manifests | |
//! | `merge` | combines updates in place with those of other hosts | 2, 3 |
//! | `moved` | open files follow the renames of other hosts | 2 |
//! | `upload` | sends a draft, and detects conflicts | 3 |
//! | `backlog` | uploads in the background, and keeps refused files | 3, 4 |
//! | `locking` | `flock` and `fcntl` locks, among all hosts | 1 |
//! | `lookup` | the meaning of a name, also during an outage | 1 |
//! | `listing` | `opendir` and `readdir` | 1 |
//! | `stat` | the kernel's lookups, and attributes | 1 |
//! | `names` | `mkdir`, `unlink` and `rmdir` | 4, 5 |
//! | `rename` | `rename` and `link` | 4, 5 |
//! | `close` | `close` and `fsync` | 3 |
//! | `open` | opens for writing | 4, 5 |
//! | `read` | opens for reading, and reads | 2 |
//! | `write` | `write`, `truncate`, `fallocate` and `touch` | 4 |

mod backlog;
mod close;
mod dir_times;
mod dirs;
mod file_times;
mod large_dirs;
mod listing;
mod locking;
mod lookup;
mod merge;
mod moved;
mod names;
mod open;
mod pages;
mod read;
mod recent;
mod rename;
mod staging;
mod stat;
mod state;
mod swaps;
#[cfg(test)]
mod tests;
mod upload;
mod versions;
mod write;

pub use listing::Names;
pub use lookup::{Named, Stat};
pub use open::OpenFlags;
pub use read::{Fetcher, Way};
pub use state::{FileSystem, Options, Request, TreeGuard};
pub use write::Write;
