//! A network namespace for each node, connected to a bridge by a virtual cable. A partition moves the cables
//! of some nodes to a second bridge. Those nodes reach each other but not the rest. Clients run beside the
//! bridges and reach both sides. A packet filter in a node's namespace blocks single ports or directions.

use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use crate::error::ChaosError;
use crate::node::Ports;

/// The network 10.77.77.0/24. The host has address 1, and the nodes have addresses from `FIRST_NODE` on.
const NET: [u8; 3] = [10, 77, 77];
const FIRST_NODE: u8 = 10;

/// The connections between a node and its peers whose packets are dropped.
#[derive(Clone, Copy, Debug)]
pub enum Blocked {
    /// Those to its control port.
    ControlPort,
    /// Those to its data port.
    DataPort,
    /// All that its peers open.
    Incoming,
    /// All that it opens.
    Outgoing,
    /// Those that it opens to this peer.
    OutgoingTo(usize),
}

/// The namespaces, bridges and cables. Dropping this value removes them.
#[derive(Debug)]
pub struct Network {
    prefix: String,
    nodes: usize,
}

impl Network {
    /// The privilege or kernel feature that this machine lacks, if any.
    pub fn missing() -> Option<String> {
        if !nix::unistd::geteuid().is_root() {
            return Some("root".into());
        }
        let probe = format!("wc{}x", std::process::id());
        for kind in ["bridge", "veth"] {
            if let Err(e) = ip(&format!("link add {probe} type {kind}")) {
                return Some(format!("network links of type {kind}: {e}"));
            }
            // If the test link cannot be deleted, it does no harm.
            let _ = ip(&format!("link del {probe}"));
        }
        if let Err(e) = ip(&format!("netns add {probe}")) {
            return Some(format!("network namespaces: {e}"));
        }
        let _ = ip(&format!("netns del {probe}"));
        None
    }

    /// The program that [`Self::block`] needs, if this machine lacks it.
    pub fn missing_filter() -> Option<String> {
        Command::new("nft").arg("--version").output().err().map(|_| "the program nft".into())
    }

    /// Creates the namespaces of `nodes` nodes, all connected to the first bridge. The calling thread moves into a new
    /// namespace with the bridges, because other runs on this machine use the same addresses.
    pub fn new(nodes: usize) -> Result<Self, ChaosError> {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|e| ChaosError::Program { command: "unshare".into(), got: e.to_string() })?;
        let network = Self { prefix: format!("wc{}", std::process::id()), nodes };
        let Self { prefix, .. } = &network;
        let [a, b, c] = NET;
        // The second bridge has no subnet. Nodes that move to it get a route each.
        for (bridge, address) in [("a", format!("{a}.{b}.{c}.1/24")), ("b", format!("{a}.{b}.{c}.1/32"))] {
            ip(&format!("link add {prefix}{bridge} type bridge"))?;
            ip(&format!("addr add {address} dev {prefix}{bridge}"))?;
            ip(&format!("link set {prefix}{bridge} up"))?;
        }
        for i in 0..nodes {
            let (namespace, address) = (network.namespace(i), network.address(i));
            ip(&format!("netns add {namespace}"))?;
            ip(&format!("link add {prefix}v{i} type veth peer name eth0 netns {namespace}"))?;
            ip(&format!("link set {prefix}v{i} master {prefix}a up"))?;
            ip(&format!("-n {namespace} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {namespace} link set eth0 up"))?;
            ip(&format!("-n {namespace} link set lo up"))?;
        }
        Ok(network)
    }

    /// A node's address.
    pub fn address(&self, node: usize) -> IpAddr {
        let [a, b, c] = NET;
        IpAddr::V4(Ipv4Addr::new(a, b, c, FIRST_NODE + node as u8))
    }

    /// A node's namespace.
    pub fn namespace(&self, node: usize) -> String {
        format!("{}n{node}", self.prefix)
    }

    /// Separates the nodes of `minority` from the others.
    pub fn cut(&self, minority: &[usize]) -> Result<(), ChaosError> {
        for node in minority {
            let (prefix, address) = (&self.prefix, self.address(*node));
            ip(&format!("link set {prefix}v{node} master {prefix}b"))?;
            ip(&format!("route replace {address}/32 dev {prefix}b"))?;
        }
        self.flush_neighbours()
    }

    /// Connects all nodes again.
    pub fn heal(&self) -> Result<(), ChaosError> {
        let prefix = &self.prefix;
        for node in 0..self.nodes {
            // This fails for nodes that were not cut off, because they have no such route.
            let _ = ip(&format!("route del {}/32 dev {prefix}b", self.address(node)));
            ip(&format!("link set {prefix}v{node} master {prefix}a"))?;
        }
        self.flush_neighbours()
    }

    /// Drops packets at a node until [`Self::unblock`]. All nodes have the same port numbers.
    pub fn block(&self, node: usize, ports: Ports, blocked: Blocked) -> Result<(), ChaosError> {
        let (control, data) = (ports.control.port(), ports.data.port());
        let packets = match blocked {
            Blocked::ControlPort => format!("tcp dport {control}"),
            Blocked::DataPort => format!("tcp dport {data}"),
            Blocked::Incoming => format!("tcp dport {{ {control}, {data} }}"),
            Blocked::Outgoing => format!("tcp sport {{ {control}, {data} }}"),
            Blocked::OutgoingTo(peer) => {
                format!("ip saddr {} tcp sport {{ {control}, {data} }}", self.address(peer))
            }
        };
        let chain = "add table ip fault; add chain ip fault in { type filter hook input priority 0; }";
        self.nft(node, &format!("{chain}; add rule ip fault in iifname eth0 {packets} drop"))
    }

    /// Removes a node's packet filter.
    pub fn unblock(&self, node: usize) -> Result<(), ChaosError> {
        self.nft(node, "delete table ip fault")
    }

    fn nft(&self, node: usize, script: &str) -> Result<(), ChaosError> {
        let namespace = format!("--net=/run/netns/{}", self.namespace(node));
        weir_faultdisk::rig::run(Command::new("nsenter").args([&namespace, "nft", script]))?;
        Ok(())
    }

    /// Makes the host forget the hardware addresses of the nodes, because they may have moved to the other
    /// bridge.
    fn flush_neighbours(&self) -> Result<(), ChaosError> {
        ["a", "b"].iter().try_for_each(|bridge| ip(&format!("neigh flush dev {}{bridge}", self.prefix)))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Deleting a namespace deletes both ends of its cable. Errors mean that something does not exist.
        for node in 0..self.nodes {
            let _ = ip(&format!("netns del {}", self.namespace(node)));
        }
        for bridge in ["a", "b"] {
            let _ = ip(&format!("link del {}{bridge}", self.prefix));
        }
    }
}

/// Runs `ip` with these arguments, separated by spaces.
fn ip(words: &str) -> Result<(), ChaosError> {
    let failed = |got: String| ChaosError::Program { command: format!("ip {words}"), got };
    let output = Command::new("ip").args(words.split(' ')).output().map_err(|e| failed(e.to_string()))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}
