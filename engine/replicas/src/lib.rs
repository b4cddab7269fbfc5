//! Replicas: the objects of a protected bucket on several targets (docs/decisions/0044-replicas.md).
//!
//! The owner of a name gives each change to the other targets first, and commits it last. It holds the name's lock
//! meanwhile ([`NameLocks::turn`]).
//!
//! | file | its part |
//! |---|---|
//! | `owner` | gives a change to the other targets |
//! | `sync` | brings the other targets in line with the owner |
//! | `restore` | gives the owner the bytes of an object that is damaged there, or only a stub |
//! | `missing` | gives the owner an object whose file it has lost |
//! | `slices` | places, joins and removes the slices of large objects |
//! | `arrivals` | carries out the owner's changes at the other targets, in the owner's order |
//! | `port` | the messages between them; the shards send these |

mod arrivals;
mod missing;
mod owner;
mod port;
mod restore;
mod slices;
mod sync;

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use weir_cluster::{ClusterView, Lease};
use weir_store::{AmongTargets, StoreError};
use weir_types::Bucket;

use crate::locks::NameLocks;
use crate::mirror::dirty::OutOfSync;
pub use arrivals::{Arrival, Arrivals};
pub use missing::recover;
pub(crate) use owner::Others;
pub use port::{Answer, Delivery, Letter, Order, TargetPort, Undelivered};
pub use restore::restore;
pub use sync::{settle_doubt, sync};

/// The state of this node that all changes of protected objects share. Clones share it.
#[derive(Clone, Default)]
pub struct ReplicaState {
    port: Arc<OnceLock<Arc<dyn TargetPort>>>,
    pub(crate) lease: Arc<OnceLock<Lease>>,
    /// The changes in progress that the owners of names have sent to this target.
    pub arrivals: Arrivals,
    /// Whether this node has lost objects and the cluster does not know that yet. Until the cluster does, this node
    /// may own names whose objects it has lost.
    pub loss: OutOfSync,
    undone: missing::Undone,
}

impl ReplicaState {
    /// Sends messages to other targets through this port from now on. Only the first call counts.
    pub fn connect(&self, port: Arc<dyn TargetPort>) {
        // A second call would bring the same port.
        let _ = self.port.set(port);
    }

    /// Fails unless this node has a lease at `now`. Without one, another target may own its names.
    pub(crate) fn require_lease(&self, now: Instant) -> Result<(), StoreError> {
        self.lease.get().is_some_and(|lease| lease.holds(now)).then_some(()).ok_or(StoreError::NoLease)
    }

    /// Fails while this node may own names whose objects it has lost.
    pub fn refuse_after_loss(&self) -> Result<(), StoreError> {
        match self.loss.due() {
            None => Ok(()),
            Some(_) => Err(StoreError::Replicas(
                "this target has lost a disk, and others are about to take its names over: try again".into(),
            )),
        }
    }
}

/// Describes how a change of a name involves other targets.
#[derive(Clone, Copy, Default)]
pub(crate) struct Beyond<'b> {
    /// The replica plan, and the commit ID if another target chose it. `None` if the bucket is not protected.
    pub(crate) targets: Option<AmongTargets>,
    /// The other targets, if this one owns the name.
    pub(crate) others: Option<&'b Others<'b>>,
}

impl NameLocks {
    /// The current view. `None` before the first one.
    pub fn view(&self) -> Option<Arc<ClusterView>> {
        Some(self.views.get()?.load_full())
    }

    /// Whether requests for a name may ignore disks that are out of service. In a protected bucket they may, unless
    /// such a disk may have the only replica. A target that is in sync has all its objects on the disks in service. A
    /// target that is not in sync gets its objects from the name's witnesses.
    pub(crate) fn ignores_away(&self, bucket: &Bucket, digest: u64) -> bool {
        let Some(view) = self.view() else { return false };
        let me = view.me.target.as_ref().map_or("", |id| id.as_str());
        let is_in_sync = view.bmd.replicas().is_some_and(|replicas| replicas.has_all(me));
        // Buckets of slices always qualify, because a missing slice is rebuilt.
        bucket.slices_of().is_some()
            || view
                .bmd
                .protected(bucket, digest)
                .is_some_and(|name| is_in_sync || !name.witnesses().is_empty())
    }

    /// Whether the cluster has a protected bucket. `None` before the first view.
    pub fn has_any_replicas(&self) -> Option<bool> {
        Some(self.view()?.bmd.replicas().is_some())
    }

    /// Whether the bucket is protected. Fails for a protected bucket while this node has lost objects and the
    /// cluster does not know of the loss yet.
    pub fn has_replicas(&self, bucket: &Bucket) -> Result<bool, StoreError> {
        let is_protected = self.spread(bucket).1;
        if is_protected {
            self.replicas.refuse_after_loss()?;
        }
        Ok(is_protected)
    }
}

/// The number of the view's replica plan. The plan decides which targets hold the replicas of each name.
fn plan_of(view: &ClusterView) -> Option<u64> {
    view.bmd.replicas().map(|replicas| replicas.plan)
}
