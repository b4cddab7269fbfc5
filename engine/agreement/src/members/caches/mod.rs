//! A cache node follows one gateway instead of the leader. It gets the log from that gateway, and
//! a *sublease*: a lease that ends no later than the gateway's own.
//!
//! | file | its part |
//! |---|---|
//! | `follower` | the cache node chooses a gateway, and polls it |
//! | `gateway` | the gateway answers, and reports its cache nodes in its own keepalives |
//! | `subleases` | the gateway's table of them, without I/O |
//! | `leader` | the leader admits them, marks them offline and removes them, in batches |
//!
//! [Decision 113](../../../../../docs/decisions/0113-large-clusters.md) has the reasons.

mod follower;
mod gateway;
mod leader;
mod subleases;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterView, Node};

pub(super) use subleases::Subleases;

use super::keepalive_server::is_mapped;
use crate::raft::admission::Admission;
use crate::raft::feed::{Feed, Position};
use crate::raft::types::RaftId;

/// A gateway with less of its lease left is out of contact with the leader, and its cache nodes try another one.
const LEASE_LEFT_MIN: Duration = Duration::from_secs(1);

/// A cache node's request for the log and a sublease.
#[derive(Debug, Serialize, Deserialize)]
pub struct Follow {
    /// The cache node as the map should show it.
    pub node: Node,
    /// Its public key.
    key: Option<[u8; 32]>,
    /// A random number that changes with each restart and each change of the gateway.
    session: u64,
    position: Position,
    /// Whether it asks for admission if it is not online on the map.
    may_join: bool,
}

/// The gateway's response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Followed {
    feed: Feed,
    /// The log index that the cache node must apply before the sublease takes effect.
    index: u64,
    /// The duration of the sublease, counted from the request.
    sublease: Option<Duration>,
    /// Whether the gateway is in contact with the leader, and is not stopping.
    is_healthy: bool,
}

/// The part of a gateway's keepalive that speaks for its cache nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CacheReport {
    /// Every holder of a sublease has applied the log up to this index. `None` without holders.
    pub(super) applied: Option<u64>,
    /// The digests of the IDs of those that are online.
    online: Vec<RaftId>,
    /// Those that ask for admission.
    joining: Vec<Admission>,
}

/// Whether the map shows the node as it is, and as an online cache node.
fn is_admitted(view: &ClusterView, node: &Node) -> bool {
    view.smap.gateways.get(&node.id).is_some_and(|known| known.is_cache() && known.is_here())
        && is_mapped(view, node)
}
