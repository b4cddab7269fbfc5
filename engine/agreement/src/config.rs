//! The settings and the identity of a member of the cluster.

use std::path::PathBuf;

use weir_cluster::{ClusterConfig, ClusterUuid, Me, NetInfo, NodeId, Roles};

use crate::Intent;

/// Log entries between two snapshots of the replicated state.
pub const SNAPSHOT_ENTRIES: u64 = 2000;

/// The settings with which a process takes part in its cluster.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// Directory of the replicated state. It is created if absent, and only its owner can read it.
    pub state_dir: PathBuf,
    /// The roles of this process.
    pub roles: Roles,
    /// Whether this process may create a cluster, and which one it may join.
    pub intent: Intent,
    /// ID of this node's gateway. `None` means the stored ID, which the first start creates.
    pub gateway: Option<NodeId>,
    /// ID of this node's target. `None` means the stored ID, which the first start creates.
    pub target: Option<NodeId>,
    /// Address for clients.
    pub public: NetInfo,
    /// Address for control messages of other nodes.
    pub intra_control: NetInfo,
    /// Address for data of other nodes.
    pub intra_data: NetInfo,
    /// The failure domain of this target; empty for its host.
    pub domain: String,
    /// Whether this target's disks end with its host.
    pub is_ephemeral: bool,
    /// Configuration for a new cluster. An existing cluster keeps its own.
    pub cluster: ClusterConfig,
    /// Log entries between two snapshots; [`SNAPSHOT_ENTRIES`] by default.
    pub snapshot_entries: u64,
}

impl MemberConfig {
    /// Defaults for a node whose three listeners share one endpoint.
    pub fn new(state_dir: impl Into<PathBuf>, net: NetInfo) -> Self {
        Self {
            state_dir: state_dir.into(),
            roles: Roles::default(),
            intent: Intent::MayCreate,
            gateway: None,
            target: None,
            public: net.clone(),
            intra_control: net.clone(),
            intra_data: net,
            domain: String::new(),
            is_ephemeral: false,
            cluster: ClusterConfig::default(),
            snapshot_entries: SNAPSHOT_ENTRIES,
        }
    }
}

/// The IDs of a node. They stay the same for the life of its state directory.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Identity {
    /// The cluster that the node belongs to, or creates at its first start.
    pub cluster: ClusterUuid,
    /// ID of its gateway role.
    pub gateway: NodeId,
    /// ID of its target role.
    pub target: NodeId,
}

impl Identity {
    /// The IDs that a process with these roles uses.
    pub fn me(&self, roles: Roles) -> Me {
        Me {
            gateway: roles.has_gateway().then(|| self.gateway.clone()),
            target: roles.has_target().then(|| self.target.clone()),
        }
    }
}
