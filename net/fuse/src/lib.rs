//! The messages between Linux and a FUSE file system, version 7.40 (`include/uapi/linux/fuse.h`). No I/O.
//!
//! The crate has only the messages that `weir mount` needs. Numbers have the byte order of the host.

mod reply;
mod request;

pub use reply::{Attributes, Entries, Entry, Opened, Reply, Started, head};
pub use request::{Call, FuseError, Lock, Request};

/// Bytes of a WRITE request before its data.
pub const WRITE_HEAD_BYTES: usize = 80;

/// The abilities on which kernel and file system agree at the start.
pub mod ability {
    /// The kernel may have several reads of one file's pages in flight.
    pub const ASYNC_READ: u64 = 1;
    /// The file system keeps the locks of `fcntl`.
    pub const POSIX_LOCKS: u64 = 1 << 1;
    /// OPEN carries `O_TRUNC`, in place of a separate truncation.
    pub const ATOMIC_TRUNCATE: u64 = 1 << 3;
    /// A write may be longer than a page.
    pub const BIG_WRITES: u64 = 1 << 5;
    /// The file system keeps the locks of `flock`.
    pub const FLOCK: u64 = 1 << 10;
    /// A listing may carry attributes.
    pub const READDIR_PLUS: u64 = 1 << 13;
    /// The kernel asks for them only if the program looks at the files.
    pub const READDIR_PLUS_AUTO: u64 = 1 << 14;
    /// Lookups in one directory may run at the same time.
    pub const PARALLEL_LOOKUPS: u64 = 1 << 18;
    /// The file system chooses the size of requests.
    pub const MAX_PAGES: u64 = 1 << 22;
    /// The message has the upper half of these bits.
    pub const EXTENDED: u64 = 1 << 30;
    /// A file with direct I/O may have shared maps. Linux 6.6.
    pub const DIRECT_MAPS: u64 = 1 << 36;
    /// The kernel can read another file in place of an open one. Linux 6.9.
    pub const PASSTHROUGH: u64 = 1 << 37;
    /// The kernel can send unanswered requests again. Linux 6.9.
    pub const RESEND: u64 = 1 << 39;
}
