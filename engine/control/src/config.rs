//! Configuration and identity of a node's control core.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use weir_auth::{IntraTls, NodeKey, Opener, PeerKey, PeerTls, PublicKey, SharedDirectory};
use weir_cluster::{ClusterConfig, ClusterUuid, Me, NetInfo, NodeId, Roles};
use weir_s3::S3Config;

use crate::Certificate;

/// Log entries between two snapshots of the replicated state.
pub const SNAPSHOT_ENTRIES: u64 = 2000;

/// The settings with which the control core of a node starts.
#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// Directory of the replicated state. It is created if absent, and only its owner can read it.
    pub state_dir: PathBuf,
    /// The roles of this process.
    pub roles: Roles,
    /// Settings for the connection to other nodes; `None` if the cluster is this process alone.
    pub peers: Option<PeersConfig>,
    /// ID of this node's gateway. `None` means the stored ID, which the first start creates.
    pub gateway: Option<NodeId>,
    /// ID of this node's target. `None` means the stored ID, which the first start creates.
    pub target: Option<NodeId>,
    /// Address for clients.
    pub public: NetInfo,
    /// The certificate that clients get there; `None` without TLS.
    pub certificate: Option<Arc<dyn Certificate>>,
    /// Address for control messages of other nodes.
    pub intra_control: NetInfo,
    /// Address for data of other nodes.
    pub intra_data: NetInfo,
    /// The failure domain of this target; empty for none.
    pub domain: String,
    /// The limits that follow the hardware.
    pub sizes: weir_types::limits::Sizes,
    /// Configuration for a new cluster. An existing cluster keeps its own.
    pub cluster: ClusterConfig,
    /// Region and owner that the S3 API reports.
    pub s3: S3Config,
    /// The directory from which this process's gates read the cluster's users.
    pub users: SharedDirectory,
    /// Keys that decrypt the secrets of the users' access keys. Empty if this process requires no credentials.
    pub openers: Vec<Opener>,
    /// Log entries between two snapshots; [`SNAPSHOT_ENTRIES`] by default.
    pub snapshot_entries: u64,
}

impl ControlConfig {
    /// Defaults for a node whose three listeners share one endpoint.
    pub fn new(state_dir: impl Into<PathBuf>, net: NetInfo) -> Self {
        Self {
            state_dir: state_dir.into(),
            roles: Roles::default(),
            peers: None,
            gateway: None,
            target: None,
            public: net.clone(),
            certificate: None,
            intra_control: net.clone(),
            intra_data: net,
            domain: String::new(),
            sizes: Default::default(),
            cluster: ClusterConfig::default(),
            s3: S3Config::default(),
            users: SharedDirectory::default(),
            openers: Vec::new(),
            snapshot_entries: SNAPSHOT_ENTRIES,
        }
    }
}

/// How a process finds and authenticates the other nodes.
#[derive(Clone, Debug)]
pub struct PeersConfig {
    /// Address of the intra-control listener.
    pub listen: SocketAddr,
    /// `host:port` of the intra-control listeners to ask for the cluster. If no seed knows a cluster, the
    /// first one on the list creates it. A process with an empty list does the same.
    pub seeds: Vec<String>,
    /// Key derived from the join secret.
    pub key: PeerKey,
    /// The key of this process, and whether it encrypts. `None` if it neither opens nor accepts encrypted connections.
    pub tls: Option<(NodeKey, IntraTls)>,
}

impl PeersConfig {
    /// The settings of TLS for the process `me`. `mapped` finds the key of an ID in the current cluster map.
    pub fn tls(
        &self,
        me: &Me,
        mapped: impl Fn(&str) -> Option<PublicKey> + Send + Sync + 'static,
    ) -> Option<PeerTls> {
        let (own, mode) = self.tls.as_ref()?;
        Some(PeerTls::new(*mode, own, &self.key, me.ids(), mapped))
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
