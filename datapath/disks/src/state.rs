//! The state that all threads share which change names on this node's disks.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use weir_replicas::{Answer, Message, NameGuard, ReplicaState, Undelivered, Views};
use weir_store::StoreError;

use crate::background::{Crew, To};
use crate::blocks::BlockOrders;
use crate::mirror::Repairs;
use crate::mirror::delayed::DelayedCopies;
use crate::set::{DiskSet, Disks};
use crate::uring::RingFile;

/// Sends messages to other targets. Any thread may use it.
pub trait TargetPort: Send + Sync {
    /// Sends a message. If too many messages are in flight, the returned [`Delivery`] is cancelled.
    fn send(&self, message: Message<RingFile>) -> Delivery;
}

/// Receives the answer to a message. Dropping it ends the delivery.
pub type Delivery = oneshot::Receiver<Result<Answer<RingFile>, Undelivered>>;

/// The state of a node's disks that shards and walkers share. Clones share it.
#[derive(Clone)]
pub struct DiskState {
    /// The state of the protocols between targets, with the locks on names.
    pub replicas: ReplicaState,
    /// The walkers' work on the blocks of partial objects.
    pub blocks: BlockOrders,
    /// Repairs of copies in progress.
    pub(crate) repairs: Repairs,
    /// The queue of copies that are made after the PUT was answered.
    pub(crate) delayed: DelayedCopies,
    pub(crate) crew: Crew,
    pub(crate) port: Arc<OnceLock<Arc<dyn TargetPort>>>,
}

impl DiskState {
    pub(crate) fn new(disks: Disks) -> Self {
        let (replicas, repairs, delayed, port) = Default::default();
        let crew = Crew::new(disks);
        Self { replicas, blocks: BlockOrders::new(crew.clone()), repairs, delayed, crew, port }
    }

    /// The published views of the cluster.
    pub fn views(&self) -> &Views {
        &self.replicas.views
    }

    /// Waits for the lock on a name, unless its disk stalls. That disk's walker may hold the lock while it hangs.
    pub async fn lock(&self, digest: u64) -> Result<NameGuard<'_>, StoreError> {
        let mut lock = pin!(self.replicas.locks.lock(digest));
        if let Some(guard) = lock.as_mut().now_or_never() {
            return Ok(guard);
        }
        let Some(watch) = self.crew.watch(To::Name(digest)) else { return Ok(lock.await) };
        watch.unless_stalled(lock).await
    }

    /// Sends messages to other targets through this port from now on. Only the first call counts.
    pub fn connect(&self, port: Arc<dyn TargetPort>) {
        // A second call would bring the same port.
        let _ = self.port.set(port);
    }

    /// Whether a reader may rely on the copy on the first disk of a name. While names move, a change in progress may
    /// have written to that disk as a secondary disk, under an earlier set. That copy must not be visible yet, because
    /// the change may still be undone. After a crash, another disk may have an interrupted change, which preconditions,
    /// listings and the repair treat as done.
    #[inline]
    pub fn first_decides(&self, set: &DiskSet, copies: usize) -> bool {
        copies <= 1 || (set.settled && !self.replicas.out_of_sync.is_recovering())
    }

    /// Whether all copies of all objects are in sync, as far as is known.
    pub fn are_even(&self) -> bool {
        self.replicas.out_of_sync.due().is_none() && self.delayed.is_empty()
    }
}
