//! Questions about a node, and actions on nodes. Their names are those of AIS.

use serde::{Deserialize, Serialize};

/// AIS's `what=`. Nodes send it to each other: add variants and fields only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is AIS's query of that name")]
pub enum What {
    Smap,
    Bmd,
    Config,
    ClusterConfig,
    Snode,
    SysInfo,
    NodeStats,
    NodeStatus,
    Metrics,
    Mountpaths,
    Disk,
    Remote,
    Backends,
    TargetIps,
    SoftwareVersion,
    TlsCertificate,
    Log {
        severity: char,
        offset: u64,
        all: bool,
    },
    JobStatus,
    JobStatusAll,
    JobSnaps,
    JobsRunning,
    /// Not a query: the request changes the node, and its body is the action message. Nodes forward it to each other as
    /// they forward queries.
    Change,
    /// A query about the transformers of a target, with its details in the body. Only nodes send it.
    Etl,
    /// A query about the cache or the requests of a process, with its details in the body. Only nodes send it.
    Cache,
}

/// The kinds of actions on nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeActionKind {
    /// Start maintenance: until it ends, the node owns no names.
    StartMaintenance,
    /// End maintenance.
    StopMaintenance,
    /// Remove the node from the cluster for good.
    Decommission,
    /// Stop the process; the node stays on the cluster map.
    Shutdown,
    /// Remove the node from the map at once. For nodes that are gone.
    RemoveUnsafe,
}

/// An action on nodes. AIS's `keep_initial_config` is ignored, because a node's configuration file is never
/// removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAction {
    /// The kind of action.
    pub kind: NodeActionKind,
    /// IDs of the nodes, at least one.
    pub nodes: Vec<String>,
    /// Do not start a rebalance.
    pub skip_rebalance: bool,
    /// Delete the objects of a node that leaves.
    pub rm_user_data: bool,
    /// Do not stop the node's process.
    pub no_shutdown: bool,
}
