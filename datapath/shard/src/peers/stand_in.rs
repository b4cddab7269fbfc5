//! Chooses the *stand-in*: the target that reads a remote object from its origin while the owner is away.
//!
//! A stand-in ignores its disks and keeps nothing, so it is right whatever the owner does meanwhile. Nodes therefore
//! need not agree on it, and need not wait until the owner is marked away. A target that a peer asks for a remote
//! object of another owner always stands in. Changes of the name still need the owner.

use weir_cluster::{ClusterView, Features, hrw};
use weir_types::{Bucket, ObjectName};

use super::{LinkError, is_reachable};
use crate::fail::Failure;
use crate::shard::Shard;
use crate::there::There;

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

/// The stand-in for a name of `owner`, which may be this node. It is the next target by rank that is reachable, so the
/// owner's names spread over all others. `None` if there is none, or the bucket may have none.
pub async fn choose(shard: &Shard, owner: &There, name: &ObjectName) -> Option<There> {
    let view = shard.view();
    if !is_allowed(&view, &owner.bucket, name) {
        return None;
    }
    let ranked = view.smap.owners(hrw::object_digest(&owner.bucket, name.as_str()), view.smap.targets.len());
    for target in ranked.into_iter().filter(|target| target.id != owner.owner) {
        let there = There { view: view.clone(), bucket: owner.bucket.clone(), owner: target.id.clone() };
        if there.is_this_node() || is_reachable(shard, &there).await {
            return Some(there);
        }
    }
    None
}
