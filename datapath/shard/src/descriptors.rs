//! Keeps descriptors in reserve for disks, origins and peers, so that idle connections and cached files cannot take them all.
//!
//! The kernel gives out the lowest free number. So a high number shows that all lower ones are in use, and nothing is counted.

use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use weir_ring::{Fd, sys};

use crate::shard::Side;

/// The limit of open files. A node has raised it before it starts its shards.
static LIMIT: LazyLock<u64> = LazyLock::new(sys::open_files_max);

/// Whether a new descriptor is in the last quarter. Peers may take half of that, because they relay for other clients.
pub(crate) fn is_reserved(fd: &Fd, side: Side) -> bool {
    let reserve = match side {
        Side::Public => *LIMIT / 4,
        Side::Peers => *LIMIT / 8,
    };
    u64::try_from(fd.as_raw_fd()).is_ok_and(|number| number >= *LIMIT - reserve)
}

/// Whether a node with this many connections takes another one even from the reserve. Files hold the lower numbers then.
pub(crate) fn are_few(connections: usize) -> bool {
    (connections as u64) < *LIMIT / 16
}
