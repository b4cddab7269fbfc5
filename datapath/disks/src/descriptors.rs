//! Keeps descriptors in reserve for disks, origins and peers, so that idle connections and cached files cannot take them all.
//!
//! The kernel gives out the lowest free number. So a high number shows that all lower ones are in use, and nothing is counted.

use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use weir_ring::{Fd, sys};

/// The limit of open files. A node has raised it before it starts its shards.
static LIMIT: LazyLock<u64> = LazyLock::new(sys::open_files_max);

/// Whether a new descriptor is in the last quarter, which no client's connection and no cache may hold.
pub fn is_reserved(fd: &Fd) -> bool {
    is_among_last(fd, *LIMIT / 4)
}

/// The same for a peer's connection. Peers may take half of the reserve, because they relay for other clients.
pub fn is_reserved_from_peers(fd: &Fd) -> bool {
    is_among_last(fd, *LIMIT / 8)
}

fn is_among_last(fd: &Fd, reserve: u64) -> bool {
    u64::try_from(fd.as_raw_fd()).is_ok_and(|number| number >= *LIMIT - reserve)
}

/// Whether a node with this many connections takes another one even from the reserve. Files hold the lower numbers then.
pub fn are_few(connections: usize) -> bool {
    (connections as u64) < *LIMIT / 16
}
