//! All processes of one cluster: sends them commands, reads their state, and waits until it is as expected.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use crate::error::ChaosError;
use crate::http::{Answer, Client, LIVE_PAGE, Request};
use crate::network::Network;
use crate::node::{Common, Node, Ports, Role};
use crate::ports::{PORTS, free_ports};

/// Gateways of a cluster.
pub const GATEWAYS: usize = 3;
/// Buckets of a cluster. Objects of the second have copies on two mountpaths.
pub const BUCKETS: [&str; 2] = ["plain", "mirrored"];
/// Longest time to wait for a state. A state that is not reached by then counts as never reached.
pub const WAIT: Duration = Duration::from_secs(180);
/// Pause between two checks while waiting.
const LOOK: Duration = Duration::from_millis(20);
/// Time limit for the answer to a command.
const COMMAND: Duration = Duration::from_secs(15);
/// The key that signs tokens. Clients need tokens if the cluster does not listen on loopback.
const TOKEN_KEY: &str = "the key of tokens of a cluster under chaos";
/// Flags of a target in maintenance that has moved all its objects away: maintenance (4) and rebalanced (16).
const RESTED: u64 = 4 + 16;

/// Calls `look` until it returns something. Fails after [`WAIT`]; `what` says what was expected.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> Result<T, ChaosError> {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return Ok(found);
        }
        if begun.elapsed() > WAIT {
            return Err(ChaosError::InVain { what: what.to_owned(), seconds: WAIT.as_secs() });
        }
        std::thread::sleep(LOOK);
    }
}

/// A cluster: the gateways, then the targets. The last target is a spare one, which does not run at first.
pub struct Cluster {
    common: Common,
    nodes: Vec<Mutex<Node>>,
    ports: Vec<Ports>,
    /// Which nodes should be on the cluster map.
    members: Mutex<Vec<bool>>,
    /// Number of starts of each process.
    starts: Vec<AtomicU64>,
    bearer: Option<String>,
    network: Option<Network>,
}

/// The settings of a cluster.
pub struct Plan<'a> {
    /// The binary.
    pub weir: &'a Path,
    /// The directory for all files of the cluster.
    pub dir: &'a Path,
    /// Shards of each node.
    pub shards: usize,
    /// A bug to inject into every node.
    pub injected: Option<&'a str>,
    /// Whether each node has a network namespace of its own.
    pub namespaces: bool,
    /// How both buckets are protected against the loss of targets.
    pub protection: Option<Protection>,
}

/// A scheme of protected buckets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Protection {
    /// Two whole replicas, on three or four targets.
    Replicas,
    /// Three data and two parity slices, on seven or eight targets.
    Slices,
}

impl Cluster {
    /// Starts a cluster, waits until all members know each other, and creates the buckets.
    pub fn start(plan: &Plan<'_>) -> Result<Self, ChaosError> {
        // One of the targets is the spare one, which joins later.
        let count = GATEWAYS + if plan.protection == Some(Protection::Slices) { 8 } else { 4 };
        let network = if plan.namespaces { Some(Network::new(count)?) } else { None };
        let ports: Vec<Ports> = match &network {
            Some(network) => (0..count).map(|i| Ports::at(network.address(i), PORTS.start)).collect(),
            None => {
                let first = free_ports(3 * count as u16);
                let at = |i: usize| Ports::at(IpAddr::V4(Ipv4Addr::LOCALHOST), first + 3 * i as u16);
                (0..count).map(at).collect()
            }
        };
        fs::create_dir_all(plan.dir).map_err(ChaosError::io("create", plan.dir))?;
        let secret = plan.dir.join("secret");
        fs::write(&secret, "the secret of a cluster under chaos\n")
            .map_err(ChaosError::io("write", &secret))?;
        let common = Common {
            weir: plan.weir.to_owned(),
            dir: plan.dir.to_owned(),
            seeds: ports.iter().take(GATEWAYS).map(|ports| ports.control).collect(),
            shards: plan.shards,
            injected: plan.injected.map(str::to_owned),
            token_key: network.as_ref().map(|_| TOKEN_KEY.to_owned()),
        };
        let role = |i: usize| if i < GATEWAYS { Role::Gateway } else { Role::Target };
        let namespace = |i: usize| network.as_ref().map(|network| network.namespace(i));
        let nodes: Result<Vec<_>, ChaosError> = ports
            .iter()
            .enumerate()
            .map(|(i, ports)| Node::new(&common, i, role(i), *ports, namespace(i)).map(Mutex::new))
            .collect();
        let nodes = nodes?;
        let bearer = match network {
            Some(_) => Some(token(&common, &nodes[0].lock())?),
            None => None,
        };
        let mut members = vec![true; nodes.len()];
        members[count - 1] = false;
        let starts = nodes.iter().map(|_| AtomicU64::new(0)).collect();
        let members = Mutex::new(members);
        let cluster = Self { common, nodes, ports, members, starts, bearer, network };
        for i in cluster.members() {
            cluster.start_node(i)?;
        }
        cluster.whole()?;
        for bucket in BUCKETS {
            cluster.create(bucket, plan.protection)?;
        }
        let mirror = json!({"action": "set-bprops", "value": {"mirror": {"enabled": true, "copies": 2}}});
        cluster.command("PATCH", &format!("/v1/buckets/{}?provider=ais", BUCKETS[1]), &mirror, |_| false)?;
        Ok(cluster)
    }

    fn create(&self, bucket: &str, protection: Option<Protection>) -> Result<(), ChaosError> {
        let props = match protection {
            None => json!({"ec": {"enabled": false}, "mirror": {"enabled": false}}),
            Some(Protection::Replicas) => {
                json!({"ec": {"enabled": true, "objsize_limit": -1, "parity_slices": 1}})
            }
            Some(Protection::Slices) => {
                json!({"ec": {"enabled": true, "data_slices": 3, "parity_slices": 2}})
            }
        };
        let target = format!("/v1/buckets/{bucket}?provider=ais");
        self.command("POST", &target, &json!({"action": "create-bck", "value": props}), |answer| {
            answer.status == 409
        })
        .map(drop)
    }

    /// Settings that all nodes share.
    pub fn common(&self) -> &Common {
        &self.common
    }

    /// Locks a node.
    pub fn node(&self, i: usize) -> MutexGuard<'_, Node> {
        self.nodes[i].lock()
    }

    /// The address of a node for clients.
    pub fn public(&self, i: usize) -> SocketAddr {
        self.ports[i].public
    }

    /// Number of nodes, including the spare one.
    pub fn count(&self) -> usize {
        self.ports.len()
    }

    /// The node with this public address.
    pub fn at(&self, public: SocketAddr) -> Option<usize> {
        self.ports.iter().position(|ports| ports.public == public)
    }

    /// The nodes that should be on the cluster map.
    pub fn members(&self) -> Vec<usize> {
        let members = self.members.lock();
        (0..members.len()).filter(|i| members[*i]).collect()
    }

    /// The targets that should be on the cluster map.
    pub fn targets(&self) -> Vec<usize> {
        self.members().into_iter().filter(|i| *i >= GATEWAYS).collect()
    }

    /// The target that is not on the cluster map, if there is one.
    pub fn spare(&self) -> Option<usize> {
        let members = self.members.lock();
        members.iter().position(|is| !is)
    }

    /// Records whether a node should be on the cluster map.
    pub fn set_member(&self, i: usize, is: bool) {
        self.members.lock()[i] = is;
    }

    /// The network between the nodes. `None` if they use the host's.
    pub fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    /// The `Authorization` header value with the operator's token, if clients need one.
    pub fn bearer(&self) -> Option<String> {
        self.bearer.clone()
    }

    /// Starts a node's process.
    pub fn start_node(&self, i: usize) -> Result<(), ChaosError> {
        self.starts[i].fetch_add(1, Ordering::Relaxed);
        self.node(i).start(&self.common)
    }

    /// Number of starts of a node's process.
    pub fn starts(&self, i: usize) -> u64 {
        self.starts[i].load(Ordering::Relaxed)
    }

    /// Sends a request to a node on a new connection. `None` if no whole answer arrived.
    pub fn ask(&self, i: usize, method: &str, target: &str, body: &[u8]) -> Option<Answer> {
        let mut client = Client::new(COMMAND, self.bearer());
        let request = Request { method, target, body };
        client.ask(self.public(i), &request).ok().filter(|answer| answer.whole)
    }

    /// Sends a request to the gateways in turn, until one answers with a status below 500.
    pub fn ask_any(&self, method: &str, target: &str, body: &[u8]) -> Option<Answer> {
        let answers = (0..GATEWAYS).filter(|i| self.node(*i).runs());
        answers.filter_map(|i| self.ask(i, method, target, body)).find(|answer| answer.status < 500)
    }

    /// The JSON document that a gateway answers with status 200.
    pub fn json(&self, target: &str, body: &Value) -> Option<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.ask_any("GET", target, body.as_bytes()).filter(|answer| answer.status == 200)?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// Sends a command to the gateways until one of them carries it out. `done` returns true if a refusal shows that an
    /// earlier try has succeeded.
    pub fn command(
        &self,
        method: &str,
        target: &str,
        body: &Value,
        done: impl Fn(&Answer) -> bool,
    ) -> Result<Answer, ChaosError> {
        let text = body.to_string();
        let mut last = String::new();
        let found = until(&format!("{method} {target} {text}"), || {
            let answer = self.ask_any(method, target, text.as_bytes())?;
            last = format!("{} {}", answer.status, answer.text());
            (answer.status == 200 || done(&answer)).then_some(answer)
        });
        found.map_err(|e| ChaosError::Program { command: e.to_string(), got: last })
    }

    /// Whether a node reports that it is ready.
    pub fn is_ready(&self, i: usize) -> bool {
        self.ask(i, "GET", "/v1/health?prr=true", b"").is_some_and(|answer| answer.status == 200)
    }

    /// Waits until a node is ready.
    pub fn ready(&self, i: usize) -> Result<(), ChaosError> {
        until(&format!("n{i} is ready"), || self.is_ready(i).then_some(()))
    }

    /// Waits until a node is ready, and `weir top` shows it and its disks in service. `after` names the preceding event.
    pub fn in_service(&self, i: usize, after: &str) -> Result<(), ChaosError> {
        let id = self.node(i).id();
        until(&format!("n{i} returns to service ({after})"), || {
            // The page asks every node, so it is not requested as often as other states.
            std::thread::sleep(25 * LOOK);
            let live = self.json(LIVE_PAGE, &Value::Null)?;
            let parts = live["nodes"].as_array()?.iter().chain(live["disks"].as_array()?);
            let mut own = parts.filter(|part| part["id"] == id || part["node"] == id);
            (own.all(|part| part["state"] == "ok" || part["state"] == "high") && self.is_ready(i))
                .then_some(())
        })
    }

    /// The cluster map from the first gateway that answers.
    pub fn map(&self) -> Option<Value> {
        self.json("/v1/cluster?what=smap", &Value::Null)
    }

    /// The leader according to the map, if its process is one of this cluster.
    pub fn leader(&self) -> Option<usize> {
        let map = self.map()?;
        let id = map["proxy_si"]["daemon_id"].as_str()?;
        (0..GATEWAYS).find(|i| self.node(*i).id() == id)
    }

    /// A target's flags on the map. `None` if the target is not on the map, or no gateway answers.
    pub fn flags(&self, id: &str) -> Option<u64> {
        let map = self.map()?;
        map["tmap"][id].as_object().map(|node| node.get("flags").and_then(Value::as_u64).unwrap_or(0))
    }

    /// Waits until a target is on the map with these flags.
    pub fn flagged(&self, id: &str, flags: u64) -> Result<(), ChaosError> {
        until(&format!("{id} has flags {flags}"), || (self.flags(id) == Some(flags)).then_some(()))
    }

    /// Waits until a target is in maintenance and has moved all its objects away.
    pub fn rested(&self, id: &str) -> Result<(), ChaosError> {
        self.flagged(id, RESTED)
    }

    /// Waits until a node is off the map.
    pub fn off_the_map(&self, id: &str) -> Result<(), ChaosError> {
        until(&format!("{id} is off the map"), || {
            let map = self.map()?;
            map["tmap"].as_object().filter(|all| !all.is_empty() && !all.contains_key(id)).map(drop)
        })
    }

    /// Whether this gateway reports that all gateways vote. A gateway that is new on the map becomes a voter
    /// a moment later.
    fn all_vote(&self, gateway: usize) -> bool {
        let voters = format!("weir_raft_voters {GATEWAYS}");
        let figures = self.ask(gateway, "GET", "/metrics", b"");
        figures.is_some_and(|figures| figures.text().lines().any(|line| line == voters))
    }

    /// Waits until all members are ready and have the same map. The map must contain exactly the members, all
    /// active, and every gateway must vote.
    pub fn whole(&self) -> Result<Value, ChaosError> {
        until("all members are ready and agree on one map", || {
            let members = self.members();
            let mut maps = Vec::new();
            for i in &members {
                if !self.is_ready(*i) || (*i < GATEWAYS && !self.all_vote(*i)) {
                    return None;
                }
                let map = self.ask(*i, "GET", "/v1/daemon?what=smap", b"").filter(|map| map.status == 200)?;
                maps.push(serde_json::from_slice::<Value>(&map.body).ok()?);
            }
            let first = maps.first()?.clone();
            let named = |name: &str| first[name].as_object().cloned().unwrap_or_default();
            let mut on_map: Vec<String> =
                [named("pmap"), named("tmap")].iter().flat_map(|m| m.keys().cloned()).collect();
            let mut wanted: Vec<String> = members.iter().map(|i| self.node(*i).id()).collect();
            on_map.sort();
            wanted.sort();
            let active = named("tmap").values().all(|node| node["flags"].as_u64().unwrap_or(0) == 0);
            (on_map == wanted && active && maps.iter().all(|map| *map == first)).then_some(first)
        })
    }

    /// All known rebalances by ID, and whether each has ended.
    pub fn rebalances(&self) -> Option<BTreeMap<String, bool>> {
        let all = self.json("/v1/cluster?what=status_all", &json!({"kind": "rebalance"}))?;
        let job = |job: &Value| Some((job["uuid"].as_str()?.to_owned(), job["end_time"] != 0));
        Some(all.as_array().into_iter().flatten().filter_map(job).collect())
    }

    /// Waits until no rebalance runs and at least one has ended that is not in `before`.
    pub fn rebalanced(&self, before: &BTreeMap<String, bool>) -> Result<(), ChaosError> {
        until("all objects are at their owners", || {
            let all = self.rebalances()?;
            let new = all.keys().any(|id| !before.contains_key(id));
            (new && all.values().all(|ended| *ended)).then_some(())
        })
    }

    /// Waits until no object is being moved, neither between targets nor between the mountpaths of a target.
    pub fn at_rest(&self) -> Result<(), ChaosError> {
        until("no rebalance runs", || self.rebalances()?.values().all(|ended| *ended).then_some(()))?;
        self.targets()
            .into_iter()
            .try_for_each(|i| self.settled(i).and_then(|()| self.shows(i, "weir_replicas_settled 1")))
    }

    /// Waits until every object of a target is on the mountpath that placement gives.
    pub fn settled(&self, i: usize) -> Result<(), ChaosError> {
        self.shows(i, "weir_disks_settled 1")
    }

    /// Waits until the metrics of a node have this line.
    fn shows(&self, i: usize, figure: &str) -> Result<(), ChaosError> {
        until(&format!("n{i} shows {figure}"), || {
            let metrics = self.ask(i, "GET", "/metrics", b"")?;
            metrics.text().lines().any(|line| line == figure).then_some(())
        })
    }

    /// Reports the nodes whose processes ended unexpectedly.
    pub fn died(&self) -> Vec<String> {
        (0..self.count()).filter_map(|i| self.node(i).died()).collect()
    }
}

/// Runs `weir token`, and returns the `Authorization` header value with the operator's token.
fn token(common: &Common, node: &Node) -> Result<String, ChaosError> {
    let key = node.dir().join("node/token.key");
    let mut command = Command::new(&common.weir);
    command.args(["token", "--days", "7", "--key-file"]).arg(&key);
    let line = format!("{command:?}");
    let failed = |got: String| ChaosError::Program { command: line.clone(), got };
    let output = command.output().map_err(|e| failed(e.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if !output.status.success() || text.is_empty() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(format!("Bearer {text}"))
}
