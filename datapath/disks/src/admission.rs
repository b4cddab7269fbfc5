//! A committer's last check of each change: whether the name belongs to its disk, and whether the cluster still allows
//! the change ([`weir_replicas::admission`]).

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use weir_cluster::{ClusterView, Lease, hrw};
use weir_replicas::admission::{Refusal, admit, is_clients, judge};
use weir_store::{Change, Request, StoreError};

use crate::set::{DiskId, DiskSet, Disks};

/// Checks changes against the published cluster view, the disk set and the node's lease. [`Admission::heed`] supplies
/// these after construction, because the disks start before the control core. Clones share them.
#[derive(Clone, Default)]
pub struct Admission {
    heeded: Arc<OnceLock<Heeded>>,
    /// Whether clients' changes are refused until [`Admission::heed`] was called.
    waits: bool,
    /// The disk whose committer uses these checks.
    disk: Option<DiskId>,
}

struct Heeded {
    views: Arc<ArcSwap<ClusterView>>,
    lease: Lease,
    disks: Disks,
}

impl Admission {
    /// Refuses every client's change until [`Admission::heed`] was called. Without a view, the owners of names
    /// are unknown, and so is the map version that a commit ID needs.
    pub fn until_heeded() -> Self {
        Self { waits: true, ..Self::default() }
    }

    /// Supplies the views, the lease and the disks against which changes are checked. Only the first call has
    /// an effect.
    pub fn heed(&self, views: Arc<ArcSwap<ClusterView>>, lease: Lease, disks: Disks) {
        // A second call would bring the same values.
        let _ = self.heeded.set(Heeded { views, lease, disks });
    }

    /// Returns a clone that checks changes for the committer of `disk`.
    pub fn of(&self, disk: DiskId) -> Self {
        Self { disk: Some(disk), ..self.clone() }
    }

    /// The view against which changes are checked now.
    pub fn view(&self) -> Option<Arc<ClusterView>> {
        Some(self.heeded.get()?.views.load_full())
    }

    /// When the disks must be closed, if the node is shutting down.
    pub fn closes_by(&self) -> Option<Instant> {
        self.heeded.get()?.disks.closes_by()
    }

    /// Returns the requests that may be carried out, in order, and answers the others. Calls `version` with
    /// the map version that the commit IDs of this batch must have.
    pub fn admit<F>(&self, batch: Vec<Request<F>>, version: impl FnOnce(u64)) -> Vec<Request<F>> {
        let Some(Heeded { views, lease, disks }) = self.heeded.get() else {
            let is_early = |request: &Request<F>| self.waits && is_clients(&request.change);
            return admit(batch, |request| is_early(request).then_some(Refusal::Error(StoreError::NoLease)));
        };
        let (view, has_lease, set) = (views.load(), lease.holds(Instant::now()), disks.load());
        version(view.smap.version);
        admit(batch, |request| match self.disk.is_none_or(|disk| is_placed(&set, disk, request)) {
            true => judge(&view, has_lease, request),
            false => Some(Refusal::Misplaced),
        })
    }
}

/// Whether this disk must carry out the change. Every disk carries out changes that move a name between disks. A disk
/// carries out its part of a combined change only if the sender chose the disks under this disk set.
fn is_placed<F>(set: &DiskSet, disk: DiskId, Request { change, combined, .. }: &Request<F>) -> bool {
    if let Some(combined) = combined {
        return combined.set == set.version && set.has(disk);
    }
    let moves = match change {
        Change::Adopt { .. }
        | Change::SetCopies { .. }
        | Change::AdoptUpload { .. }
        | Change::DropUpload { .. } => true,
        Change::Delete { terms, .. } => terms.if_commit.is_some(),
        _ => false,
    };
    let (bucket, name) = change.key();
    moves || name.is_none_or(|name| set.takes(disk, hrw::object_digest(bucket, name.as_str())))
}
