//! The place of a name on another target.

use std::sync::Arc;

use weir_cluster::{ClusterView, Node, NodeId};
use weir_types::Bucket;

/// Another target that owns a name or may hold its object, under one cluster view.
#[derive(Clone, Debug)]
pub struct There {
    /// The view.
    pub view: Arc<ClusterView>,
    /// The bucket of the name.
    pub bucket: Bucket,
    /// ID of the target. In a request for blocks it may be that of a cache node.
    pub owner: NodeId,
}

impl There {
    /// The owner of a name, also if the cluster does not know its bucket. `None` if no target is in service.
    pub fn of(view: Arc<ClusterView>, bucket: &Bucket, name: &weir_types::ObjectName) -> Option<Self> {
        let owner = view.owner(bucket, name.as_str())?.id.clone();
        Some(Self { view, bucket: bucket.clone(), owner })
    }

    /// Whether the target is this node. That happens after a failover.
    pub fn is_this_node(&self) -> bool {
        self.view.me.has(self.owner.as_str())
    }

    /// The owner's entry in the cluster map.
    pub fn node(&self) -> Option<&Node> {
        self.view.smap.node(self.owner.as_str())
    }
}
