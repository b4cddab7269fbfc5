//! The rules by which a node routes requests around a faulty owner (decision 101).
//!
//! | key | while its owner is down |
//! |---|---|
//! | remote, without write-back | a request goes to a stand-in, which asks the origin. A write first opens a [`Bypass`] |
//! | protected, or with write-back | a request waits until the leader has given the key to a replica |
//! | any other | a request fails |
//!
//! No rule lets a replica answer before the failover, because it may hold a write that was never acknowledged.

mod bypasses;
mod detector;
mod retry;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use weir_types::Bucket;
use weir_types::limits::{
    FAILOVER_NODES_MAX, FAILOVER_WAIT_SECONDS_MAX, LEASE_MILLIS, LEASE_WAIT_SECONDS_MAX,
};

use crate::{ClusterView, Lease, Node, NodeId, hrw};
pub use bypasses::{Bypass, BypassChange, Bypasses};
pub use detector::{Detector, Evidence};
pub use retry::{OutageWatch, RetryBudget, VERDICT_WITHIN};

/// The longest wait for a failover.
pub const WAIT_MAX: Duration = Duration::from_secs(FAILOVER_WAIT_SECONDS_MAX);

/// An owner that neither a stand-in nor the leader can call for this long has lost its lease, or knows that it is lagging.
pub const OWNER_SILENCE_MAX: Duration = Duration::from_millis(LEASE_MILLIS + 1000);

/// In a stand-in's report, in place of a digest: all keys.
pub const ALL_KEYS: u64 = 0;

/// Whether a node is marked offline, or does not answer this process.
pub fn is_down(view: &ClusterView, node: &Node) -> bool {
    !node.is_here() || view.health.is_unreachable(&node.id)
}

/// Whether a replica can take the key over from its present owner.
pub fn has_successor(view: &ClusterView, bucket: &Bucket, key: &str) -> bool {
    view.witnessed(bucket, key, hrw::object_digest(bucket, key)).is_some_and(|key| key.witnesses().len() > 1)
}

/// Whether the cluster may still decide a failover, as far as this node's lease shows.
pub fn may_have_quorum(lease: &Lease, now: Instant) -> bool {
    lease.stale_for(now).is_none_or(|stale| stale < WAIT_MAX)
}

/// Whether a request should wait, because its key is about to get another owner. `outage` tells when a target went
/// down, as [`Detector::outages`] does.
pub fn awaits_failover(
    view: &ClusterView,
    (bucket, key): (&Bucket, &str),
    lease: &Lease,
    outage: impl FnOnce(&NodeId) -> Option<Instant>,
    now: Instant,
) -> bool {
    let Some(owner) = view.owner(bucket, key) else { return false };
    // The leader may refuse to mark an unreachable target, whereas a failover always follows a mark.
    let may_be_marked = view.health.is_unreachable(&owner.id)
        && outage(&owner.id).is_none_or(|since| now.saturating_duration_since(since) < WAIT_MAX);
    (may_be_marked || !owner.holds_replicas())
        && has_successor(view, bucket, key)
        && may_have_quorum(lease, now)
}

/// Whether a write should wait for this node's next lease.
pub fn awaits_lease(lease: &Lease, now: Instant) -> bool {
    lease.stale_for(now).is_some_and(|stale| stale < Duration::from_secs(LEASE_WAIT_SECONDS_MAX))
}

/// Whether a write that has waited for a lease may go on. Its permission may have been revoked meanwhile. And if this
/// node was marked offline, the client has got 503 and may have sent newer data. A mark and its removal are two versions
/// of the map.
pub fn may_write_after_wait(before: &ClusterView, after: &ClusterView) -> bool {
    let is_online =
        |view: &ClusterView| view.me.ids().filter_map(|id| view.smap.node(id.as_str())).all(Node::is_here);
    is_online(before)
        && is_online(after)
        && after.smap.version <= before.smap.version + 1
        && (&before.users, &before.documents, &before.bmd) == (&after.users, &after.documents, &after.bmd)
}

/// The node that reads or writes a remote object at its origin after the nodes in `failed` could not serve it. The first choice
/// goes by rank, which spreads an owner's keys over all targets. If that one fails too, this node may be the one that is
/// cut off. So it comes next, provided that it `has_origin`.
pub fn stand_in<'v>(
    view: &'v ClusterView,
    digest: u64,
    failed: &[NodeId],
    has_origin: bool,
) -> Option<&'v NodeId> {
    let own = view.me.ids().last().filter(|id| has_origin && !failed.contains(id));
    let mut ranked = view.smap.owners(digest, view.smap.targets.len()).into_iter();
    let next = ranked.find(|node| !failed.contains(&node.id) && (view.me.is(node) || !is_down(view, node)));
    match failed.len() {
        ..=1 => next.map(|node| &node.id).or(own),
        FAILOVER_NODES_MAX.. => None,
        _ => own.or(next.map(|node| &node.id)),
    }
}

/// Whether listings would reflect a write that this process sends as a stand-in. Cached ones ask only targets for their writes.
pub fn is_write_logged(view: &ClusterView, bucket: &Bucket) -> bool {
    view.me.target.is_some() || view.cache.metadata_ttl(bucket).is_none()
}
