//! Chooses the *stand-in*: the node that reads or writes a remote object at its origin while the owner is away.
//!
//! A stand-in ignores its disks and keeps nothing, so it is right whatever the owner does meanwhile. Nodes therefore
//! need not agree on it, and need no quorum. A target that a peer asks for a remote
//! object of another owner always stands in. A write needs a quorum for its [bypass](weir_cache::bypass).

use std::time::Duration;

pub use weir_cache::bypass::is_needed;
use weir_cluster::{ClusterView, Features, Node, NodeId, failover, hrw};
use weir_types::{Bucket, Error, ObjectName};

use super::{Intent, LinkError, is_reachable};
use crate::fail::Failure;
use crate::shard::Shard;
use crate::there::There;

/// The longest wait for a probe to deliver a report. A healthy owner has it after one step of the prober.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The longest wait for the control core to deliver a report, or to find the owner silent.
const REPORT_WAIT_MAX: Duration = failover::OWNER_SILENCE_MAX.saturating_add(Duration::from_secs(2));

/// Whether an object may have a stand-in.
pub fn is_allowed(view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
    let reads_cold = |info: &weir_cluster::BucketInfo| !info.props.features.has(Features::DISABLE_COLD_GET);
    bucket.is_remote()
        && view.bmd.get(bucket).is_some_and(reads_cold)
        && weir_cache::back::may_stand_in(view, bucket, name.as_str())
}

/// Whether a stand-in may change an object.
pub fn may_write(view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
    weir_cache::bypass::is_allowed(view, bucket, name.as_str())
}

/// Whether the owner is known to be down, and this node can change the object in its place.
pub fn writes_here(shard: &Shard, There { view, bucket, .. }: &There, name: &ObjectName) -> bool {
    is_needed(view, bucket, name.as_str()) && can_stand_in(shard, view, bucket, Intent::Write)
}

fn can_stand_in(shard: &Shard, view: &ClusterView, bucket: &Bucket, intent: Intent) -> bool {
    bucket.origin_kind().is_some_and(|kind| shard.shared.origins.serves(kind))
        && (intent == Intent::Read || failover::is_write_logged(view, bucket))
}

/// Whether a peer gave no answer. An error that it answered with does not count.
pub fn is_unanswered(failure: &Failure) -> bool {
    matches!(failure, Failure::Peer { error: LinkError::Away(_) | LinkError::Conn(_), .. })
}

/// The next stand-in after the nodes in `failed`, which may be this node. `None` if there is none, or the object may have none.
pub(super) fn next(
    shard: &Shard,
    (bucket, name): (&Bucket, &ObjectName),
    intent: Intent,
    failed: &[NodeId],
) -> Option<There> {
    let view = Some(shard.view()).filter(|view| intent.allows_stand_in(view, bucket, name))?;
    let has_origin = can_stand_in(shard, &view, bucket, intent);
    let owner =
        failover::stand_in(&view, hrw::object_digest(bucket, name.as_str()), failed, has_origin)?.clone();
    Some(There { view, bucket: bucket.clone(), owner })
}

/// A stand-in for a name of `owner` that accepts connections, so that a client can be redirected to it. It may be this node.
pub async fn choose(shard: &Shard, owner: &There, name: &ObjectName, intent: Intent) -> Option<There> {
    let mut failed = vec![owner.owner.clone()];
    loop {
        let there = next(shard, (&owner.bucket, name), intent, &failed)?;
        if there.is_this_node() || is_reachable(shard, &there).await {
            report(shard, &there.bucket, name);
            return Some(there);
        }
        failed.push(there.owner);
    }
}

/// Has the owner revalidate a key that a stand-in reads. Both the stand-in and the node that chose it call this.
pub fn report(shard: &Shard, bucket: &Bucket, name: &ObjectName) {
    let (view, digest) = (shard.view(), hrw::object_digest(bucket, name.as_str()));
    match view.owner_of(bucket, name.as_str(), digest) {
        Some(owner) if !view.me.is(owner) => shard.shared.reports.bypasses.note(&owner.id, digest),
        _ => shard.shared.cache.doubt_copy(digest),
    }
}

/// Whether an owner may still trust its cache. One that is marked for a fault may hold a lease, and not know of the mark.
pub(super) fn needs_reports(owner: &Node) -> bool {
    owner.is_here() || owner.fault().is_some()
}

/// Waits a moment until the owner has this node's [`report`] of a key, unless it is down.
pub(crate) async fn wait_for_report(shard: &Shard, bucket: &Bucket, name: &ObjectName) {
    wait(shard, (bucket, name), PROBE_WAIT_MAX, failover::is_down).await;
}

/// Reports a key that this node has read from its origin, and waits until the owner can serve no older version: it has the
/// report, or it revalidates every read because it is marked offline or has no lease.
pub(crate) async fn fence_owner(shard: &Shard, bucket: &Bucket, name: &ObjectName) -> Result<(), Failure> {
    report(shard, bucket, name);
    if !wait(shard, (bucket, name), REPORT_WAIT_MAX, |_, owner| !needs_reports(owner)).await {
        return Err(Error::unavailable("cannot report a failed-over read to the key's owner").into());
    }
    Ok(())
}

/// Waits while a key's report is pending, unless its owner `is_exempt`. Returns `false` if it gives up.
async fn wait(
    shard: &Shard,
    (bucket, name): (&Bucket, &ObjectName),
    most: Duration,
    is_exempt: fn(&ClusterView, &Node) -> bool,
) -> bool {
    let (bypasses, digest) = (&shard.shared.reports.bypasses, hrw::object_digest(bucket, name.as_str()));
    let view = shard.view();
    let Some(Node { id, .. }) = view.owner_of(bucket, name.as_str(), digest) else { return true };
    let Some(read) = bypasses.unreported(id, digest) else { return true };
    let is_due = |view: &ClusterView| {
        bypasses.is_pending(id, read)
            && view.smap.targets.get(id).is_some_and(|owner| !is_exempt(view, owner))
    };
    shard.wait_while(most, is_due).await
}
