//! Chooses the *stand-in*: the node that reads a remote object from its origin while the owner is away.
//!
//! A stand-in ignores its disks and keeps nothing, so it is right whatever the owner does meanwhile. Nodes therefore
//! need not agree on it, and need not wait until the owner is marked away. A target that a peer asks for a remote
//! object of another owner always stands in. Changes of the name still need the owner.

use std::time::Duration;

use weir_cluster::{ClusterView, Features, NodeId, failover, hrw};
use weir_types::{Bucket, ObjectName};

use super::{LinkError, is_reachable};
use crate::fail::Failure;
use crate::shard::Shard;
use crate::there::There;

/// The longest wait of a read for a report to the owner. A healthy owner has it after one step of the prober.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);

/// Whether an object may have a stand-in.
pub fn is_allowed(view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
    let reads_cold = |info: &weir_cluster::BucketInfo| !info.props.features.has(Features::DISABLE_COLD_GET);
    bucket.is_remote()
        && view.bmd.get(bucket).is_some_and(reads_cold)
        && weir_cache::back::may_stand_in(view, bucket, name.as_str())
}

/// Whether a peer gave no answer. An error that it answered with does not count.
pub fn is_unanswered(failure: &Failure) -> bool {
    matches!(failure, Failure::Peer { error: LinkError::Away(_) | LinkError::Conn(_), .. })
}

/// The next stand-in after the nodes in `failed`, which may be this node. `None` if there is none, or the object may have none.
pub(super) fn next(shard: &Shard, bucket: &Bucket, name: &ObjectName, failed: &[NodeId]) -> Option<There> {
    let view = Some(shard.view()).filter(|view| is_allowed(view, bucket, name))?;
    let has_origin = bucket.origin_kind().is_some_and(|kind| shard.shared.origins.serves(kind));
    let owner =
        failover::stand_in(&view, hrw::object_digest(bucket, name.as_str()), failed, has_origin)?.clone();
    Some(There { view, bucket: bucket.clone(), owner })
}

/// A stand-in for a name of `owner` that accepts connections, so that a client can be redirected to it. It may be this node.
pub async fn choose(shard: &Shard, owner: &There, name: &ObjectName) -> Option<There> {
    let mut failed = vec![owner.owner.clone()];
    loop {
        let there = next(shard, &owner.bucket, name, &failed)?;
        if there.is_this_node() || is_reachable(shard, &there).await {
            report(shard, &there.bucket, name);
            return Some(there);
        }
        failed.push(there.owner);
    }
}

/// Has the owner revalidate a key that a stand-in reads. Both the stand-in and the node that chose it call this.
pub(crate) fn report(shard: &Shard, bucket: &Bucket, name: &ObjectName) {
    let (view, digest) = (shard.view(), hrw::object_digest(bucket, name.as_str()));
    match view.owner_of(bucket, name.as_str(), digest) {
        Some(owner) if !view.me.is(owner) => shard.shared.reports.bypasses.note(&owner.id, digest),
        _ => shard.shared.cache.doubt_copy(digest),
    }
}

/// Waits until the owner has this node's [`report`] of a key, unless it is down.
pub(crate) async fn wait_for_report(shard: &Shard, bucket: &Bucket, name: &ObjectName) {
    let (bypasses, digest) = (&shard.shared.reports.bypasses, hrw::object_digest(bucket, name.as_str()));
    if let Some(owner) = shard.view().owner_of(bucket, name.as_str(), digest)
        && let Some(read) = bypasses.unreported(&owner.id, digest)
    {
        let is_due =
            |view: &ClusterView| !bypasses.is_reported(&owner.id, read) && !failover::is_down(view, owner);
        shard.wait_while(REPORT_WAIT_MAX, is_due).await;
    }
}
