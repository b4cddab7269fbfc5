//! Ends a thread's wait for a ring operation when the disk stalls.
//!
//! This applies only to threads that must not block. They write nothing but work files, so a late write changes no object.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::FutureExt as _;
use weir_ring::{Buf, DiskRing, Operation, sys};

use super::{RingDisk, Role};
use crate::faults::{DiskWatch, Wait};

/// The type of XFS in statfs(2).
const XFS_MAGIC: i64 = 0x5846_5342;

/// The cause of an `io::Error` for a stalled disk, with its mountpath.
#[derive(Debug, thiserror::Error)]
#[error("{0} is stalled")]
pub(super) struct Stalled(pub(super) String);

impl RingDisk {
    /// Reports the waits of a disk that was just opened, unless its thread may block.
    pub(crate) fn watch_with(&mut self, watch: Arc<DiskWatch>) {
        let inner = Rc::get_mut(&mut self.0).expect("a new disk has no clones");
        inner.watch = matches!(inner.role, Role::Shard { .. }).then_some(watch);
        // ext4 waits for its journal to update a file's mtime, even in a non-blocking write. XFS defers to a worker.
        let is_xfs = || sys::statfs(&inner.root).is_ok_and(|space| space.magic == XFS_MAGIC);
        inner.ring.offload_writes(inner.watch.is_some() && !is_xfs());
    }

    /// Fails if the disk takes no new operation of this kind.
    pub(super) fn admit(&self, wait: Wait) -> io::Result<()> {
        self.0
            .watch
            .as_deref()
            .filter(|watch| watch.refuses(wait))
            .map_or(Ok(()), |watch| Err(stalled(watch)))
    }

    /// Awaits an operation unless the disk stalls.
    pub(super) async fn watched<F: Future + Unpin + 'static>(
        &self,
        wait: Wait,
        mut operation: F,
    ) -> io::Result<F::Output> {
        let Some(watch) = &self.0.watch else { return Ok(operation.await) };
        let waited = watch.wait(wait, &mut operation).await;
        waited.map_err(|abandoned| {
            self.0.ring.strand(operation.map(move |_| drop(abandoned)));
            stalled(watch)
        })
    }

    /// Reads or writes. If the disk stalls, the kernel keeps the buffer, and the caller gets another one.
    pub(super) async fn transfer(
        &self,
        wait: Wait,
        buf: Buf,
        begin: impl FnOnce(&DiskRing, Buf) -> Operation<(io::Result<usize>, Buf)>,
    ) -> (io::Result<usize>, Buf) {
        if let Err(error) = self.admit(wait) {
            return (Err(error), buf);
        }
        let (capacity, len) = (buf.capacity(), buf.len());
        let done = self.watched(wait, begin(&self.0.ring, buf)).await;
        done.unwrap_or_else(|error| {
            let mut other = Buf::heap(capacity);
            other.set_len(len);
            (Err(error), other)
        })
    }
}

fn stalled(watch: &DiskWatch) -> io::Error {
    io::Error::other(Stalled(watch.path.clone()))
}
