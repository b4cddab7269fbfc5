//! The cluster map: the nodes, the leader, and the owners of names (AIS: `core/meta/smap.go`).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ClusterUuid, NodeId, hrw};

/// The role of a node. A process with both roles has two nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Accepts client requests and redirects them to the owner (AIS: proxy).
    Gateway,
    /// Stores objects.
    Target,
}

impl Role {
    /// AIS's name for the role: `proxy` or `target`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Gateway => "proxy",
            Self::Target => "target",
        }
    }
}

/// One endpoint of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NetInfo {
    /// Host name or address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether the endpoint uses TLS.
    pub tls: bool,
}

impl NetInfo {
    /// An endpoint without TLS.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port, tls: false }
    }
}

impl NetInfo {
    /// `host:port`, as in a URL.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// The endpoint's URL: `http://10.0.0.5:8081`.
impl fmt::Display for NetInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority())
    }
}

/// A node's flags in the map, with AIS's bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeFlags(pub u64);

impl NodeFlags {
    /// The node never becomes leader.
    pub const NON_ELECTABLE: Self = Self(1);
    /// The node keeps the job registry (AIS: information center).
    pub const IC: Self = Self(1 << 1);
    /// The node is in maintenance and owns no names.
    pub const MAINTENANCE: Self = Self(1 << 2);
    /// The node is being decommissioned and owns no names.
    pub const DECOMMISSION: Self = Self(1 << 3);
    /// The node is in maintenance, and its objects have been moved away.
    pub const MAINTENANCE_REBALANCED: Self = Self(1 << 4);
    /// The leader has lost contact with the node. The node keeps its names, and requests for them are
    /// answered with 503. This flag is Weir's own, and AIS clients do not see it.
    pub const AWAY: Self = Self(1 << 32);
    /// Together with [`Self::AWAY`]: the target announced its stop a moment ago, and is expected back. Requests that
    /// need it wait. This flag is Weir's own too.
    pub const RESTARTING: Self = Self(1 << 33);
    /// The gateway is a cache node: it has disks for extra copies, and never votes. This flag is Weir's own too.
    pub const CACHE: Self = Self(1 << 34);
    /// The target's disks end with its host. It declares that when it joins. This flag is Weir's own too.
    pub const EPHEMERAL: Self = Self(1 << 48);

    /// The bits that AIS clients know.
    pub fn of_ais(self) -> u64 {
        self.0 & 0xffff_ffff
    }

    /// The union of both sets of flags.
    #[must_use]
    pub fn with(self, flags: Self) -> Self {
        Self(self.0 | flags.0)
    }

    /// These flags without those in the argument.
    #[must_use]
    pub fn without(self, flags: Self) -> Self {
        Self(self.0 & !flags.0)
    }

    /// Whether any bit of `flags` is set.
    pub fn any(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }
}

/// A node of the cluster (AIS: Snode).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Node {
    /// The node's ID.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
    /// Address for clients.
    pub public: NetInfo,
    /// Address for control messages of other nodes.
    pub intra_control: NetInfo,
    /// Address for data of other nodes.
    pub intra_data: NetInfo,
    /// Further addresses for clients.
    pub public_extra: Vec<NetInfo>,
    /// The node's flags.
    pub flags: NodeFlags,
}

impl Node {
    /// A node with a single address for everything.
    pub fn new(id: NodeId, role: Role, net: NetInfo) -> Self {
        let (public, intra_control, intra_data) = (net.clone(), net.clone(), net);
        Self {
            id,
            role,
            public,
            intra_control,
            intra_data,
            public_extra: Vec::new(),
            flags: NodeFlags::default(),
        }
    }

    /// The host by which people know the node: its name if it advertises one, or else its address.
    pub fn host(&self) -> &str {
        let mut hosts = [&self.public.host, &self.intra_control.host].into_iter();
        hosts.find(|host| host.parse::<std::net::IpAddr>().is_err()).unwrap_or(&self.public.host)
    }

    /// Whether the leader has contact with the node.
    pub fn is_here(&self) -> bool {
        !self.flags.any(NodeFlags::AWAY)
    }

    /// Whether the node is away for a planned stop, and is expected back.
    pub fn is_restarting(&self) -> bool {
        !self.is_here() && self.flags.any(NodeFlags::RESTARTING)
    }

    /// Whether the node is a cache node.
    pub fn is_cache(&self) -> bool {
        self.flags.any(NodeFlags::CACHE)
    }

    /// Whether the node is a target whose disks end with its host.
    pub fn is_ephemeral(&self) -> bool {
        self.flags.any(NodeFlags::EPHEMERAL)
    }

    /// Whether the node may own names.
    pub fn is_active(&self) -> bool {
        const AWAY: NodeFlags = NodeFlags(NodeFlags::MAINTENANCE.0 | NodeFlags::DECOMMISSION.0);
        !self.flags.any(AWAY)
    }
}

/// AIS's form for messages: `t[ID]` or `p[ID]`.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = if self.role == Role::Target { 't' } else { 'p' };
        write!(f, "{letter}[{}]", self.id)
    }
}

/// The cluster map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Smap {
    /// Number of changes, starting with 1. Those of cache nodes do not count. They change no owner, and a new version
    /// would cancel the downloads in progress.
    pub version: u64,
    /// The cluster's UUID. It never changes.
    pub uuid: ClusterUuid,
    /// Time at which the cluster was created, nanoseconds since 1970.
    pub created_ns: u64,
    /// ID of the leader.
    pub primary: NodeId,
    /// Gateways by ID.
    pub gateways: BTreeMap<NodeId, Node>,
    /// Targets by ID.
    pub targets: BTreeMap<NodeId, Node>,
    /// Their failure domains. The snapshot stores them separately, so that older snapshots can still be read.
    #[serde(skip)]
    pub domains: crate::Domains,
    /// The public keys of the nodes that encrypt their traffic. The snapshot stores them separately too.
    #[serde(skip)]
    pub keys: BTreeMap<NodeId, [u8; 32]>,
    /// The version at which the set of active targets last changed. `None` if that was before the finalization.
    #[serde(default, with = "weir_types::tagged::added")]
    pub targets_changed: Option<u64>,
}

impl Smap {
    /// A map with version 1 and a single gateway, which is the leader.
    pub fn new(uuid: ClusterUuid, created_ns: u64, primary: Node) -> Self {
        let id = primary.id.clone();
        let gateways = BTreeMap::from([(id.clone(), primary)]);
        Self {
            version: 1,
            targets_changed: None,
            uuid,
            created_ns,
            primary: id,
            gateways,
            targets: BTreeMap::new(),
            domains: crate::Domains::default(),
            keys: BTreeMap::new(),
        }
    }

    /// Adds a node, or replaces the node with the same ID and role. The version increases if this changes
    /// anything.
    pub fn put(&mut self, node: Node) {
        let map = if node.role == Role::Target { &mut self.targets } else { &mut self.gateways };
        if map.get(&node.id) != Some(&node) {
            self.version += u64::from(!node.is_cache());
            map.insert(node.id.clone(), node);
        }
    }

    /// Sets and clears flags of the node with this ID. The version increases if this changes anything.
    /// Returns whether the node exists.
    pub fn set_flags(&mut self, id: &str, set: NodeFlags, clear: NodeFlags) -> bool {
        let Some(node) = self.targets.get_mut(id).or_else(|| self.gateways.get_mut(id)) else { return false };
        let flags = node.flags.without(clear).with(set);
        if flags != node.flags {
            node.flags = flags;
            self.version += u64::from(!node.is_cache());
        }
        true
    }

    /// Makes a gateway the leader. The version increases if another one led before. Returns whether the
    /// gateway exists.
    pub fn set_primary(&mut self, id: &str) -> bool {
        let Some(node) = self.gateways.get(id) else { return false };
        if self.primary != node.id {
            self.primary = node.id.clone();
            self.version += 1;
        }
        true
    }

    /// Removes a node, unless it is the leader. Returns whether a node was removed.
    pub fn remove(&mut self, id: &str) -> bool {
        if self.primary.as_str() == id {
            return false;
        }
        let Some(node) = self.targets.remove(id).or_else(|| self.gateways.remove(id)) else { return false };
        self.keys.remove(id);
        self.version += u64::from(!node.is_cache());
        true
    }

    /// Number of nodes.
    pub fn len(&self) -> usize {
        self.gateways.len() + self.targets.len()
    }

    /// Whether the map is empty. A published map never is.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The node with this ID, whatever its role.
    pub fn node(&self, id: &str) -> Option<&Node> {
        self.targets.get(id).or_else(|| self.gateways.get(id))
    }

    /// The public key of a node, if the node has published one.
    pub fn key_of(&self, id: &str) -> Option<[u8; 32]> {
        self.keys.get(id).copied()
    }

    /// The leader.
    pub fn primary_node(&self) -> Option<&Node> {
        self.gateways.get(&self.primary)
    }

    /// Targets that may own names.
    pub fn active_targets(&self) -> impl Iterator<Item = &Node> {
        self.targets.values().filter(|t| t.is_active())
    }

    fn claims(&self) -> impl Iterator<Item = (u64, &Node)> {
        self.active_targets().map(|t| (t.id.digest(), t))
    }

    /// The target that owns the name with digest `object_digest`; `None` if no target is active.
    pub fn owner(&self, object_digest: u64) -> Option<&Node> {
        hrw::pick(self.claims(), object_digest)
    }

    /// The first `count` targets for a name, ordered by weight. The first one is the owner.
    pub fn owners(&self, object_digest: u64, count: usize) -> Vec<&Node> {
        hrw::pick_many(self.claims(), object_digest, count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(id: &str) -> Node {
        Node::new(NodeId::new(id).unwrap(), Role::Target, NetInfo::new("h", 1))
    }

    fn smap(targets: &[&str]) -> Smap {
        let gateway = Node::new(NodeId::new("p1p1p1p1").unwrap(), Role::Gateway, NetInfo::new("h", 1));
        let mut map = Smap::new(ClusterUuid::new("Yx3l2Jk9p").unwrap(), 0, gateway);
        targets.iter().for_each(|id| map.put(target(id)));
        map
    }

    #[test]
    fn owners_are_active() {
        let mut map = smap(&["t1t1t1t1", "t2t2t2t2", "t3t3t3t3"]);
        assert_eq!(map.version, 4);
        let digest = hrw::digest(b"ais/@#/mybucket/dir/obj1");
        assert_eq!(map.owner(digest).unwrap().to_string(), "t[t3t3t3t3]");
        let mut away = target("t3t3t3t3");
        away.flags = NodeFlags::MAINTENANCE;
        map.put(away.clone());
        map.put(away);
        assert_eq!(map.version, 5);
        assert_eq!(map.owner(digest).unwrap().id.as_str(), "t2t2t2t2");
        assert_eq!(map.owners(digest, 9).len(), 2);
        assert!(smap(&[]).owner(digest).is_none());
        assert_eq!(map.primary_node().unwrap().to_string(), "p[p1p1p1p1]");
    }

    #[test]
    fn states_leaders_and_removals_count_as_changes() {
        let mut map = smap(&["t1t1t1t1", "t2t2t2t2"]);
        let none = NodeFlags::default();
        assert!(
            map.set_flags("t1t1t1t1", NodeFlags::AWAY, none)
                && map.set_flags("t1t1t1t1", NodeFlags::AWAY, none)
        );
        assert_eq!((map.version, map.active_targets().count()), (4, 2));
        assert!(!map.targets["t1t1t1t1"].is_here() && map.targets["t1t1t1t1"].flags.of_ais() == 0);
        map.set_flags("t1t1t1t1", NodeFlags::MAINTENANCE, NodeFlags::AWAY);
        assert_eq!((map.version, map.active_targets().count()), (5, 1));
        assert!(!map.set_flags("t9t9t9t9", NodeFlags::AWAY, none) && !map.set_primary("t1t1t1t1"));
        map.put(Node::new(NodeId::new("p2p2p2p2").unwrap(), Role::Gateway, NetInfo::new("h", 2)));
        assert!(map.set_primary("p2p2p2p2") && !map.remove("p2p2p2p2") && map.remove("p1p1p1p1"));
        assert!(map.remove("t1t1t1t1") && !map.remove("t1t1t1t1"));
        assert_eq!((map.version, map.len(), map.is_empty()), (9, 2, false));
    }

    #[test]
    fn urls() {
        for (host, tls, url) in [
            ("10.0.0.5", false, "http://10.0.0.5:8"),
            ("::1", false, "http://[::1]:8"),
            ("h", true, "https://h:8"),
        ] {
            assert_eq!(NetInfo { host: host.into(), port: 8, tls }.to_string(), url);
        }
    }

    #[test]
    fn survives_postcard() {
        let map = smap(&["t1t1t1t1"]);
        let bytes = postcard::to_stdvec(&map).unwrap();
        assert_eq!(postcard::from_bytes::<Smap>(&bytes).unwrap(), map);
    }
}
