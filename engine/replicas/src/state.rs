//! The state that all threads of a target share.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::{ArcSwap, Guard};
use weir_cluster::{ClusterView, Lease};
use weir_store::StoreError;
use weir_types::Bucket;

use crate::arrivals::Arrivals;
use crate::injected::{Bug, injected};
use crate::missing::Undone;
use crate::uploads::SyncedUploads;
use crate::{NameLocks, OutOfSync};

/// The state of a target that all changes of its names share. Clones share it.
#[derive(Clone, Default)]
pub struct ReplicaState {
    /// The cluster's state, and this node's lease.
    pub views: Views,
    /// The locks on names.
    pub locks: NameLocks,
    /// Whether a change may have reached only some copies or replicas.
    pub out_of_sync: OutOfSync,
    /// Whether this node has lost objects and the cluster does not know that yet. Until the cluster does, this node
    /// may own names whose objects it has lost.
    pub loss: OutOfSync,
    /// Whether that loss may include all copies of a mirrored object. It is marked before `loss`.
    pub mirror_loss: OutOfSync,
    /// The open uploads that need no further sync.
    pub synced_uploads: SyncedUploads,
    pub(crate) arrivals: Arrivals,
    pub(crate) undone: Undone,
}

impl ReplicaState {
    /// The mark of a loss that the cluster must be told of.
    pub fn unreported_loss(&self) -> Option<u64> {
        self.loss.due().filter(|_| !injected(Bug::LossUnreported))
    }

    /// Fails while this node may own names whose objects it has lost.
    pub fn refuse_after_loss(&self) -> Result<(), StoreError> {
        match self.unreported_loss() {
            None => Ok(()),
            Some(_) => Err(StoreError::Replicas(
                "this target has lost a disk, and its objects are about to fail over: try again".into(),
            )),
        }
    }

    /// Whether the bucket is protected. Fails for a protected bucket while the cluster does not know of a loss.
    pub fn has_replicas(&self, bucket: &Bucket) -> Result<bool, StoreError> {
        let is_protected = self.views.spread(bucket).1;
        if is_protected {
            self.refuse_after_loss()?;
        }
        Ok(is_protected)
    }
}

/// The published views of the cluster, and the node's lease. The disks start before the control core, so both arrive
/// later. Until then every object has one copy. Clones share them.
#[derive(Clone, Default)]
pub struct Views(Arc<OnceLock<(Arc<ArcSwap<ClusterView>>, Lease)>>);

impl Views {
    /// Supplies the views and the lease. Only the first call has an effect.
    pub fn heed(&self, views: Arc<ArcSwap<ClusterView>>, lease: Lease) {
        // A second call would bring the same values.
        let _ = self.0.set((views, lease));
    }

    /// The current view, for a short look that writes no count which other threads share.
    #[inline]
    pub fn load(&self) -> Option<Guard<Arc<ClusterView>>> {
        Some(self.0.get()?.0.load())
    }

    /// The current view. `None` before the first one.
    pub fn now(&self) -> Option<Arc<ClusterView>> {
        self.load().map(Guard::into_inner)
    }

    pub(crate) fn lease(&self) -> Option<&Lease> {
        Some(&self.0.get()?.1)
    }

    /// Whether this node has a lease at `now`. Without one, another target may own its names.
    pub fn has_lease(&self, now: Instant) -> bool {
        self.lease().is_some_and(|lease| lease.holds(now))
    }

    /// The number of the current replica plan.
    pub(crate) fn plan(&self) -> Option<u64> {
        plan_of(&*self.load()?)
    }

    /// The number of disks that an object of this bucket must be on.
    pub fn copies(&self, bucket: &Bucket) -> usize {
        self.spread(bucket).0
    }

    /// Returns [`Views::copies`], and whether the bucket also keeps replicas on other targets.
    pub fn spread(&self, bucket: &Bucket) -> (usize, bool) {
        let Some(view) = self.load() else { return (1, false) };
        let Some(info) = view.bmd.get(bucket) else { return (1, false) };
        (info.props.copies(), view.bmd.replicas().is_some_and(|replicas| replicas.has(info.bid)))
    }

    /// Whether requests for a name may ignore disks that are out of service. In a protected bucket they may, unless
    /// such a disk may have the only replica. A target that is in sync has all its objects on the disks in service. A
    /// target that is not in sync gets its objects from the name's witnesses.
    pub fn ignores_away(&self, bucket: &Bucket, digest: u64) -> bool {
        let Some(view) = self.load() else { return false };
        let me = view.me.target.as_ref().map_or("", |id| id.as_str());
        let is_in_sync = view.bmd.replicas().is_some_and(|replicas| replicas.has_all(me));
        // Buckets of slices always qualify, because a missing slice is rebuilt. So do pending changes: their loss is
        // cluster state, and a disk drops its stale ones before it returns.
        bucket.slices_of().is_some()
            || bucket.holds_entries()
            || view
                .bmd
                .protected(bucket, digest)
                .is_some_and(|name| is_in_sync || !name.witnesses().is_empty())
    }
}

/// The number of the view's replica plan. The plan decides which targets hold the replicas of each name.
pub(crate) fn plan_of(view: &ClusterView) -> Option<u64> {
    view.bmd.replicas().map(|replicas| replicas.plan)
}
