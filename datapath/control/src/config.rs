//! Configuration of a node's control core.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use weir_agreement::{
    AllowedGaps, MemberConfig, Network, OwnKeys, Published, RecoveryError, Restored, Saved,
};
use weir_auth::{AuthParity, Gate, IntraTls, NodeKey, Opener, PeerKey, PeerTls, PublicKey, SharedDirectory};
use weir_cache::Cache;
use weir_cluster::Me;
use weir_s3::S3Config;

use crate::Certificate;
use crate::users::Follower;

/// The settings with which the control core of a node starts.
#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// The process's roles, addresses and state directory.
    pub member: MemberConfig,
    /// Settings for the connection to other nodes; `None` if the cluster is this process alone.
    pub peers: Option<PeersConfig>,
    /// The certificate that clients get there; `None` without TLS.
    pub certificate: Option<Arc<dyn Certificate>>,
    /// The limits that follow the hardware.
    pub sizes: weir_types::limits::Sizes,
    /// The knowledge of this process about the objects at origins. Its shards share it.
    pub cache: Arc<Cache>,
    /// Region and owner that the S3 API reports.
    pub s3: S3Config,
    /// The directory from which this process's gates read the cluster's users.
    pub users: SharedDirectory,
    /// The gate of this process's clients. A job stops if it no longer trusts the job's caller.
    pub gate: Gate,
    /// Keys that decrypt the secrets of the users' access keys. Empty if this process requires no credentials.
    pub openers: Vec<Opener>,
    /// The fingerprints of the settings that should be the same on all hosts, by their names.
    pub fingerprints: BTreeMap<String, String>,
    /// Whether this process takes the nodes that had its address off the map.
    pub replaces_predecessors: bool,
    /// How long this process admits clients without a lease; `None` for no limit.
    pub stale_max: Option<std::time::Duration>,
    /// The identity provider by which people log in to the console.
    pub login: Option<Login>,
    /// Whether the process has been asked to stop.
    pub is_stop_asked: fn() -> bool,
}

/// The console as a public client of an identity provider.
#[derive(Clone, Debug)]
pub struct Login {
    /// The provider's URL.
    pub issuer: String,
    /// The client's ID there.
    pub client_id: String,
    /// The scopes that it asks for, with spaces between them.
    pub scopes: String,
}

impl ControlConfig {
    /// Defaults for a cluster of one process.
    pub fn new(member: MemberConfig) -> Self {
        let sizes = weir_types::limits::Sizes::default();
        Self {
            member,
            peers: None,
            certificate: None,
            sizes,
            cache: Self::new_cache(sizes),
            s3: S3Config::default(),
            users: SharedDirectory::default(),
            gate: Gate::anonymous_loopback_only(),
            openers: Vec::new(),
            fingerprints: BTreeMap::new(),
            replaces_predecessors: false,
            is_stop_asked: || false,
            stale_max: None,
            login: None,
        }
    }

    /// An empty cache with these limits, on the clocks of the host.
    pub fn new_cache(sizes: weir_types::limits::Sizes) -> Arc<Cache> {
        Arc::new(Cache::new(std::time::Instant::now, weir_agreement::runtime::now_ns(), sizes.spans_bytes))
    }

    /// Gives this stopped gateway the state with which its cluster goes on: see [`weir_agreement::restore`].
    pub fn restore(
        &self,
        own: Saved,
        files: Vec<(String, Saved)>,
        allowed: &AllowedGaps,
    ) -> Result<Restored, RecoveryError> {
        let node = self.peers.as_ref().and_then(|peers| peers.tls.as_ref()).map(|(key, _)| key.public());
        let follower = Follower::new(self.users.clone(), self.openers.clone());
        let keys = OwnKeys { node, opens_secrets: &|users| follower.secrets_key(users).is_some() };
        weir_agreement::restore(&self.member, &keys, own, files, allowed)
    }

    /// The way to other nodes; `None` if the cluster is this process alone.
    pub(crate) fn network(&self) -> Option<&dyn Network> {
        self.peers.as_ref().map(|peers| peers as _)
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
    /// Whether this process requires credentials of its clients, and whether its peers differ in that.
    pub parity: AuthParity,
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

    /// Like [`Self::tls`], with the keys of the latest published view.
    pub(crate) fn published_tls(&self, published: &Published) -> Option<PeerTls> {
        let latest = published.clone();
        self.tls(published.me(), move |id| latest.views()?.load().smap.key_of(id))
    }
}
