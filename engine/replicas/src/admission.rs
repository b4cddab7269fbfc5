//! Decides which changes a committer may still carry out.
//!
//! A shard checks a request against the cluster view under which it arrived, but receiving the body may take
//! minutes. So the committer checks each change again, against the current view, right before it carries the
//! change out. Once a view without the bucket is published and the changes in progress are done, no change in
//! that bucket is acknowledged any more.

use weir_cluster::{ClusterError, ClusterView};
use weir_store::{Change, CombinedChange, FlightError, Outcome, Request, StoreError};

use crate::state::plan_of;

/// Why a committer does not carry out a change.
pub enum Refusal {
    /// The name belongs to another disk, or the replica plan has changed. The sender begins again.
    Misplaced,
    /// The change is of one copy, but the object has copies or replicas that must change together.
    HasCopies,
    /// The change fails.
    Error(StoreError),
}

/// Returns the requests that `judge` does not refuse, in order, and answers the others.
pub fn admit<F>(
    mut batch: Vec<Request<F>>,
    judge: impl Fn(&Request<F>) -> Option<Refusal>,
) -> Vec<Request<F>> {
    if batch.iter().all(|request| judge(request).is_none()) {
        return batch;
    }
    for request in std::mem::take(&mut batch) {
        let Some(refusal) = judge(&request) else {
            batch.push(request);
            continue;
        };
        let Request { change, reply, .. } = request;
        let answer = match refusal {
            // The readers of the download continue directly from the origin. None of them needs the discarded copy.
            Refusal::Misplaced if is_download(&change) => {
                drop(change);
                Err(StoreError::Flight(FlightError::Abandoned))
            }
            Refusal::Misplaced => Ok(Outcome::Misplaced(Box::new(change))),
            Refusal::HasCopies => Ok(Outcome::HasCopies(Box::new(change))),
            Refusal::Error(error) => Err(error),
        };
        reply(answer);
    }
    batch
}

/// Checks a change against the current view and the lease.
pub fn judge<F>(view: &ClusterView, has_lease: bool, request: &Request<F>) -> Option<Refusal> {
    if !is_planned(plan_of(view), request) {
        return Some(Refusal::Misplaced);
    }
    let Request { change, combined, .. } = request;
    if combined.is_none() && has_copies(view, change) {
        return Some(Refusal::HasCopies);
    }
    let error = match is_clients(change) {
        // The sender owns the name, and has already checked its own lease and ownership.
        _ if is_ordered(combined) => refusal(view, change),
        true if !has_lease => Some(StoreError::NoLease),
        true if !is_owners(view, change) => Some(StoreError::NotOwner),
        false if is_taken_back(view, change) => Some(StoreError::NotOwner),
        // Another target owns the name and may be writing a newer object to the origin, so this download may be stale.
        false if is_download(change) && !is_owners(view, change) => Some(StoreError::NotOwner),
        _ => refusal(view, change),
    };
    error.map(Refusal::Error)
}

/// Whether a change concerns an object with mirror copies or replicas. This applies also to changes that began under an
/// earlier view. So once those are done, every object of the bucket has all its copies.
fn has_copies<F>(view: &ClusterView, change: &Change<F>) -> bool {
    let changes = match change {
        Change::Put(put) => put.flight.is_none(),
        Change::Delete { terms, .. } => terms.if_commit.is_none(),
        Change::SetCustom { .. } | Change::Release { .. } => true,
        _ => false,
    };
    let bucket = change.key().0;
    changes
        && (view.bmd.get(bucket).is_some_and(|info| info.props.copies() > 1) || view.bmd.is_protected(bucket))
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

/// Whether a client asked for the change. Only then must this node have a lease and own the name, because the client
/// may ask another node next. Other changes need neither: the node's own, the leader's, and the caching of a remote
/// object.
pub fn is_clients<F>(change: &Change<F>) -> bool {
    match change {
        Change::Put(put) => put.flight.is_none(),
        Change::Delete { terms, .. } => terms.if_commit.is_none(),
        Change::SetCustom { .. }
        | Change::CreateUpload { .. }
        | Change::PutPart { moved: None, .. }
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
    // The only target of a cluster needs no hash. A block has no owner, because its bytes are never outdated.
    let targets = &view.smap.targets;
    targets.len() == 1 && targets.keys().next() == view.me.target.as_ref()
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
    taken_by.is_some_and(|version| is_owners(view, change) || view.has_moves_since(version))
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
    use std::sync::Arc;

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
            format: weir_cluster::Format::NEWEST,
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
            documents: Arc::default(),
            write_back: Default::default(),
            bypasses: Default::default(),
            cache: Arc::default(),
            ledger: Arc::default(),
            health: Arc::default(),
            me: Arc::new(Me { gateway: None, target: Some(id("target02")) }),
        }
    }

    #[test]
    fn a_target_that_has_left_a_cluster_of_two_owns_nothing() {
        let (bucket, name) =
            (Bucket::global(Provider::Ais, BucketName::new("b").unwrap()), ObjectName::new("o").unwrap());
        let change =
            Change::<()>::Delete { bucket, name, terms: Default::default(), durability: Default::default() };
        for (left, owns) in
            [(&["target01"][..], true), (&["target02"], false), (&["target01", "target02"], false)]
        {
            let mut view = view(None);
            Arc::make_mut(&mut view.smap).targets.retain(|id, _| !left.contains(&id.as_str()));
            assert_eq!(is_owners(&view, &change), owns, "{left:?}");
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
