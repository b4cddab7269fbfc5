//! Decides which changes a committer may still carry out.
//!
//! A shard checks a request against the cluster view under which it arrived, but receiving the body may take
//! minutes. So the committer checks each change again, against the current view, right before it carries the
//! change out. Once a view without the bucket is published and the changes in progress are done, no change in
//! that bucket is acknowledged any more.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use weir_cluster::{ClusterError, ClusterView, Lease, hrw};
use weir_store::{Change, CombinedChange, FlightError, Outcome, Request, StoreError};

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

    /// When the disks must be closed, if the node is shutting down.
    pub fn closes_by(&self) -> Option<Instant> {
        self.heeded.get()?.disks.closes_by()
    }

    /// Returns the requests that may be carried out, in order, and answers the others. Calls `version` with
    /// the map version that the commit IDs of this batch must have.
    pub fn admit<F>(&self, batch: Vec<Request<F>>, version: impl FnOnce(u64)) -> Vec<Request<F>> {
        let Some(Heeded { views, lease, disks }) = self.heeded.get() else {
            let early = |request: &Request<F>| {
                (self.waits && is_clients(&request.change)).then_some(StoreError::NoLease)
            };
            return admitted(batch, early);
        };
        let (view, has_lease) = (views.load(), lease.holds(Instant::now()));
        let plan = view.bmd.replicas().map(|replicas| replicas.plan);
        let batch = keep_with_copies(&view, self.keep_placed(&disks.load(), plan, batch));
        version(view.smap.version);
        let refusal = |Request { change, combined, .. }: &Request<F>| match is_clients(change) {
            // The sender owns the name, and has already checked its own lease and ownership.
            _ if is_ordered(combined) => refusal(&view, change),
            true if !has_lease => Some(StoreError::NoLease),
            true if !is_owners(&view, change) => Some(StoreError::NotOwner),
            false if is_taken_back(&view, change) => Some(StoreError::NotOwner),
            // Another target owns the name and may be writing a newer object to the origin, so this download may be
            // stale.
            false if is_download(change) && !is_owners(&view, change) => Some(StoreError::NotOwner),
            _ => refusal(&view, change),
        };
        admitted(batch, refusal)
    }

    /// Returns the requests whose names belong to this disk. Gives the other changes back to their senders.
    fn keep_placed<F>(&self, set: &DiskSet, plan: Option<u64>, batch: Vec<Request<F>>) -> Vec<Request<F>> {
        let Some(disk) = self.disk else { return batch };
        let is_placed = |request: &Request<F>| is_planned(plan, request) && is_placed(set, disk, request);
        if batch.iter().all(is_placed) {
            return batch;
        }
        let keep = |request: Request<F>| match is_placed(&request) {
            true => Some(request),
            false => give_back(request),
        };
        batch.into_iter().filter_map(keep).collect()
    }
}

/// Whether the targets of a combined change were chosen under `plan`, the current replica plan. Also true for
/// a change that involves no other targets.
fn is_planned<F>(plan: Option<u64>, Request { combined, .. }: &Request<F>) -> bool {
    let targets = combined.and_then(|combined| combined.targets);
    targets.is_none_or(|targets| Some(targets.plan) == plan)
}

/// Whether another target owns the name and has sent this change for the replica on this target.
fn is_ordered(combined: &Option<CombinedChange>) -> bool {
    combined.and_then(|combined| combined.targets).is_some_and(|targets| targets.given.is_some())
}

/// Returns a change to its sender: the name does not belong to this disk.
fn give_back<F>(Request { change, reply, .. }: Request<F>) -> Option<Request<F>> {
    match change {
        // The readers of the download continue directly from the origin. None of them needs the discarded copy.
        Change::Put(put) if put.flight.is_some() => {
            drop(put);
            reply(Err(StoreError::Flight(FlightError::Abandoned)));
        }
        change => reply(Ok(Outcome::Misplaced(Box::new(change)))),
    }
    None
}

/// Gives back each request that changes only one copy of an object with mirror copies or replicas, because those must
/// change together. Returns the other requests.
///
/// This applies also to changes that began under an earlier view. So once those are done, every object of the
/// bucket has all its copies.
fn keep_with_copies<F>(view: &ClusterView, batch: Vec<Request<F>>) -> Vec<Request<F>> {
    let is_alone = |request: &Request<F>| {
        let changes = match &request.change {
            Change::Put(put) => put.flight.is_none(),
            Change::Delete { terms, .. } => terms.if_commit.is_none(),
            Change::SetCustom { .. } | Change::Release { .. } => true,
            _ => false,
        };
        let copies = |bucket| view.bmd.get(bucket).map_or(1, |info| info.props.copies());
        let bucket = request.change.key().0;
        changes && request.combined.is_none() && (copies(bucket) > 1 || view.bmd.is_protected(bucket))
    };
    if !batch.iter().any(is_alone) {
        return batch;
    }
    let keep = |request: Request<F>| match is_alone(&request) {
        false => Some(request),
        true => {
            (request.reply)(Ok(Outcome::HasCopies(Box::new(request.change))));
            None
        }
    };
    batch.into_iter().filter_map(keep).collect()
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

/// Returns the requests that are not refused, and answers the others with their refusal.
fn admitted<F>(
    batch: Vec<Request<F>>,
    refusal: impl Fn(&Request<F>) -> Option<StoreError>,
) -> Vec<Request<F>> {
    if batch.iter().all(|request| refusal(request).is_none()) {
        return batch;
    }
    let admit = |request: Request<F>| match refusal(&request) {
        None => Some(request),
        Some(error) => {
            (request.reply)(Err(error));
            None
        }
    };
    batch.into_iter().filter_map(admit).collect()
}

/// Whether a client asked for the change. Only then must this node have a lease and own the name, because the client
/// may ask another node next. Other changes need neither: the node's own, the leader's, and the caching of a remote
/// object.
fn is_clients<F>(change: &Change<F>) -> bool {
    match change {
        Change::Put(put) => put.flight.is_none(),
        Change::Delete { terms, .. } => terms.if_commit.is_none(),
        Change::SetCustom { .. }
        | Change::CreateUpload { .. }
        | Change::PutPart { .. }
        | Change::AbortUpload { .. } => true,
        _ => false,
    }
}

/// Whether the change stores a copy that was read from an origin.
fn is_download<F>(change: &Change<F>) -> bool {
    matches!(change, Change::Put(put) if put.flight.is_some())
}

/// Whether this target owns the name under the current view. Once a new owner may have begun to serve the name, this
/// target must not change it, even for a request that arrived earlier.
fn is_owners<F>(view: &ClusterView, change: &Change<F>) -> bool {
    let (bucket, name) = change.key();
    // A cluster with one target needs no hash. A block has no owner, because its bytes are never outdated.
    view.smap.targets.len() <= 1
        || bucket.holds_blocks()
        || name.is_none_or(|name| view.is_own(bucket, name.as_str()))
}

/// Whether the change removes the local copy of a moved object that the receiving target may have lost since.
///
/// That is possible if this target owns the name again, or if the owners have changed. Then the copy here may
/// be the only one.
fn is_taken_back<F>(view: &ClusterView, change: &Change<F>) -> bool {
    let taken_by = match change {
        Change::Release { map_version, .. } => Some(*map_version),
        Change::DropUpload { map_version, .. } => *map_version,
        _ => None,
    };
    taken_by.is_some_and(|version| is_owners(view, change) || view.owners_changed_since(version))
}

/// The error for a change that the state of its bucket forbids, if any. Cached copies of remote objects are
/// allowed: their flights end by themselves when the bucket's data is removed.
fn refusal<F>(view: &ClusterView, change: &Change<F>) -> Option<StoreError> {
    let bucket = change.key().0;
    let makes = match change {
        // The view does not list the buckets of blocks.
        _ if bucket.holds_blocks() => false,
        Change::Put(put) => put.flight.is_none(),
        Change::CreateUpload { .. }
        | Change::PutPart { .. }
        | Change::Adopt { .. }
        | Change::AdoptUpload { .. } => true,
        // This deletion is part of a move: the object stays in the bucket.
        Change::Delete { terms, .. } if terms.if_commit.is_some() => false,
        // Objects that were copied for a rename of the bucket must stay as they were copied.
        Change::Delete { .. } | Change::SetCustom { .. } => {
            view.bmd.removing().contains(bucket) && view.jobs.renaming(bucket).is_some()
        }
        _ => false,
    };
    let error = makes.then(|| view.bmd.takes_objects(bucket).err()).flatten()?;
    let removing = matches!(error, ClusterError::BucketBeingRemoved(_));
    Some(StoreError::BucketClosed { bucket: bucket.clone(), removing })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use weir_cluster::{Bmd, ClusterUuid, Me, NetInfo, Node, NodeId, PendingMoves, Role, Smap};
    use weir_store::CommitId;
    use weir_types::{Bucket, BucketName, ObjectName, Provider};

    use super::*;

    fn id(id: &str) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn node(role: Role, name: &str) -> Node {
        Node::new(id(name), role, NetInfo::new("h", 1))
    }

    /// A cluster of two targets, as the second one sees it. The owners last changed with map version `changed`.
    fn view(changed: Option<u64>) -> ClusterView {
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let mut smap = Smap::new(uuid.clone(), 1, node(Role::Gateway, "gateway0"));
        ["target01", "target02"].into_iter().for_each(|id| smap.put(node(Role::Target, id)));
        let all: BTreeSet<NodeId> = smap.targets.keys().cloned().collect();
        let moving = changed.and_then(|version| PendingMoves::begin(None, version, all.clone(), all));
        ClusterView {
            index: 9,
            smap: Arc::new(smap),
            bmd: Arc::new(Bmd::new(uuid)),
            config: Arc::default(),
            config_version: 1,
            config_updated_ns: 1,
            jobs: Arc::default(),
            moving: moving.map(Arc::new),
            etls: Arc::default(),
            users: Arc::default(),
            budgets: Arc::default(),
            cache: Arc::default(),
            ledger: Arc::default(),
            me: Arc::new(Me { gateway: None, target: Some(id("target02")) }),
        }
    }

    #[test]
    fn release_is_refused_after_owners_change() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let commit = CommitId { map_version: 3, sequence: 1 };
        let name = |is_own| {
            let mut names = (0..).map(|n| format!("o{n}"));
            ObjectName::new(names.find(|n| view(None).is_own(&bucket, n) == is_own).unwrap()).unwrap()
        };
        let refused = |changed, is_own, map_version| {
            let (bucket, name, upload) = (bucket.clone(), name(is_own), "u".to_owned());
            let release =
                Change::<()>::Release { bucket: bucket.clone(), name: name.clone(), commit, map_version };
            let drop = Change::<()>::DropUpload { bucket, name, upload, map_version: Some(map_version) };
            let refused = [release, drop].map(|change| is_taken_back(&view(changed), &change));
            assert_eq!(refused[0], refused[1]);
            refused[0]
        };
        assert!(!refused(None, false, 7) && !refused(Some(7), false, 7) && !refused(Some(7), false, 8));
        assert!(refused(Some(8), false, 7), "it may have been taken from there since, and be only here");
        assert!(refused(None, true, 7) && refused(Some(7), true, 7), "this target owns it");
        let moved_here = Change::<()>::DropUpload {
            bucket: bucket.clone(),
            name: name(true),
            upload: "u".into(),
            map_version: None,
        };
        assert!(!is_taken_back(&view(Some(8)), &moved_here), "from one mountpath to another");
    }
}
