//! Chooses the node for a request. A node of the map gets requests only after it has responded to a probe, and it gets a
//! probe only when a request wants it. So the work follows the requests, and not the size of the cluster.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use weir_ais::mount::{KNOWN_ANY, KNOWN_PARAMETER};

use crate::map::MAP_TIMEOUT;
use crate::{Client, Error, Node, PerProcess, Result, Routing, To};

/// The longest time that a request waits for a probe.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);
/// Probes that run in the background at the same time.
const PROBES_MAX: usize = 16;
/// Gateways that one attempt probes if none is up.
const SEARCH_MAX: usize = 3;
/// Gateways that [`Client::tend`] keeps ready.
const STANDBY_MAX: usize = 8;

/// The client's experience with its network.
#[derive(Default)]
pub(crate) struct Reach {
    /// First probes that succeeded, less those that failed. Below zero the nodes seem to be behind a load balancer, and no
    /// request waits for a probe.
    balance: AtomicI32,
    /// Whether a redirect has led to an unreachable node.
    pub(crate) needs_relay: AtomicBool,
    has_response: AtomicBool,
    turn: AtomicUsize,
    seed: RandomState,
    /// Each probe in the background holds a reference.
    probes: PerProcess<()>,
}

impl Reach {
    /// All nodes, from a start that differs between clients, so that they do not all fail over to one gateway.
    fn rotated<'n>(&self, nodes: &'n [Node]) -> impl Iterator<Item = &'n Node> {
        let (before, after) = nodes.split_at(self.seed.hash_one(()) as usize % nodes.len().max(1));
        after.iter().chain(before)
    }

    /// Whether any node has ever responded.
    pub(crate) fn has_response(&self) -> bool {
        self.has_response.load(Relaxed)
    }

    pub(crate) fn note_response(&self) {
        if !self.has_response() {
            self.has_response.store(true, Relaxed);
        }
    }
}

impl Client {
    /// Whether requests can go to a node of the map. The first call for a node may wait for its probe.
    pub fn reaches(&self, node: &Node) -> bool {
        self.contact(node).unwrap_or(false)
    }

    /// Notes that a request to this node got no response. It gets no more until it has responded to a probe.
    pub fn note_failure(&self, node: &Node) {
        if node.is_up() {
            node.mark_down();
            self.shared.pool.get().close(node);
            self.doubt_map();
        }
    }

    /// The endpoint, or another gateway while the endpoint is down. `None` if none is known to be up.
    pub fn live_gateway(&self) -> Option<Node> {
        Some(self.shared.endpoint.clone()).filter(Node::is_up).or_else(|| self.next_gateway())
    }

    /// The same, but it searches for one if necessary.
    pub fn gateway(&self) -> Result<Node> {
        self.live_gateway().map_or_else(|| self.search_gateway(), Ok)
    }

    /// Closes old connections, and probes a few gateways ahead of a failover. A long-lived client may call it now and then.
    pub fn tend(&self) {
        drop(self.shared.pool.get().swept());
        let map = self.shared.maps.nodes.load();
        self.shared
            .reach
            .rotated(&map.gateways)
            .take(STANDBY_MAX)
            .for_each(|node| self.probe_in_background(node));
    }

    /// The node for an attempt, and whether it was chosen as an owner.
    pub(crate) fn choose(&self, to: &To<'_>, has_failed: bool) -> Result<(Node, bool)> {
        let owner = match to {
            To::Only(node) => return Ok((node.clone(), false)),
            _ if self.options.routing == Routing::Redirects => {
                return Ok((self.shared.endpoint.clone(), false));
            }
            _ if has_failed => None,
            To::Gateway => return Ok((self.gateway()?, false)),
            To::Near(node, ..) if self.contact(node)? => return Ok((node.clone(), false)),
            To::Near(_, bucket, key) | To::Owner(bucket, key) => self.owners(bucket)?.of(key),
            To::Routed(node) => Some(node.clone()),
        };
        match owner {
            Some(node) if self.contact(&node)? => Ok((node, true)),
            _ => Ok((self.any_gateway()?, false)),
        }
    }

    pub(crate) fn any_gateway(&self) -> Result<Node> {
        self.next_gateway().map_or_else(|| self.search_gateway(), Ok)
    }

    /// The gateways that are up take turns.
    fn next_gateway(&self) -> Option<Node> {
        let (map, endpoint) = (self.shared.maps.nodes.load(), &self.shared.endpoint);
        let up = Vec::from_iter([endpoint].into_iter().chain(&map.gateways).filter(|node| node.is_up()));
        let turn = self.shared.reach.turn.fetch_add(1, Relaxed).checked_rem(up.len())?;
        self.probe_in_background(endpoint);
        Some(up[turn].clone())
    }

    /// Probes a few gateways. If none responds, the request goes to the endpoint and reports its failure.
    fn search_gateway(&self) -> Result<Node> {
        let (map, endpoint) = (self.shared.maps.nodes.load_full(), &self.shared.endpoint);
        let others = || self.shared.reach.rotated(&map.gateways).filter(|node| *node != endpoint);
        // The endpoint is first, because a load balancer is still there after it has dropped a connection.
        let due = others().filter(|node| node.is_untried() || node.claim_probe(PROBE_WAIT_MAX));
        for node in [endpoint].into_iter().chain(due.take(SEARCH_MAX)) {
            if node.is_up() || self.probe(node, PROBE_WAIT_MAX)? {
                return Ok(node.clone());
            }
        }
        Ok(others().find(|node| node.is_up()).unwrap_or(endpoint).clone())
    }

    /// Whether a node is up, or worth the wait for its first probe.
    pub(crate) fn may_reach(&self, node: &Node) -> bool {
        let may_wait =
            || self.options.routing == Routing::Map && self.shared.reach.balance.load(Relaxed) >= 0;
        if node.is_untried() && may_wait() {
            return true;
        }
        self.probe_in_background(node);
        node.is_up()
    }

    pub(crate) fn contact(&self, node: &Node) -> Result<bool> {
        Ok(self.may_reach(node) && (node.is_up() || self.probe(node, PROBE_WAIT_MAX)?))
    }

    fn probe_in_background(&self, node: &Node) {
        if node.is_up() {
            return;
        }
        let running = self.shared.reach.probes.get();
        if Arc::strong_count(&running) <= PROBES_MAX + 1 && node.claim_probe(MAP_TIMEOUT) {
            let node = node.clone();
            self.in_background(move |client| drop((client.probe(&node, MAP_TIMEOUT), running)));
        }
    }

    /// Whether a node responds as a member of the cluster. The connection then serves the next request.
    fn probe(&self, node: &Node, timeout: Duration) -> Result<bool> {
        let Some(bucket) = self.shared.maps.nodes.load().bucket.clone() else { return Ok(false) };
        let (is_first, balance) = (node.is_untried(), &self.shared.reach.balance);
        match self.waiting(timeout).fetch_map(node, &bucket, &[(KNOWN_PARAMETER, KNOWN_ANY.into())]) {
            Ok(_) => balance.fetch_add(is_first.into(), Relaxed),
            Err(Error::Cancelled) => return Err(Error::Cancelled),
            Err(error) => {
                tracing::debug!("a probe failed: {error}");
                let is_first = node.is_untried();
                node.mark_down();
                balance.fetch_sub(is_first.into(), Relaxed)
            }
        };
        Ok(node.is_up())
    }
}
