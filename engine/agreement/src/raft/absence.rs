//! Notes how long nodes have been silent, as far as this process knows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cluster::{NodeId, Smap};

use crate::members::AWAY_AFTER;

/// The time since when each away node has been silent. The map says that a node is away, but not since when. So
/// each process notes when it first saw the node marked away. A process that started later knows only an upper
/// bound: its own start.
#[derive(Default)]
pub struct Absences {
    /// Since when each node is silent, when this process has noted that, and how long the silence had lasted then.
    silent: Mutex<BTreeMap<NodeId, (u64, Instant, Duration)>>,
    /// The same for targets that hold no replicas, for whichever reason.
    excluded: Mutex<BTreeMap<NodeId, u64>>,
}

impl Absences {
    /// Notes the nodes that are away by the map in force at `now_ns`, and forgets those that are back.
    pub fn note(&self, smap: &Smap, now_ns: u64) {
        let mut since = self.silent.lock();
        since.retain(|id, _| smap.node(id.as_str()).is_some_and(|node| !node.is_here()));
        let nodes = smap.gateways.values().chain(smap.targets.values());
        for node in nodes.filter(|node| !node.is_here()) {
            if !since.contains_key(&node.id) {
                // The leader marks a node away after it was silent for this long, unless it announces its stop.
                let silent = if node.is_restarting() { Duration::ZERO } else { AWAY_AFTER };
                let silent_ns = u64::try_from(silent.as_nanos()).unwrap_or(u64::MAX);
                since.insert(
                    node.id.clone(),
                    (now_ns.saturating_sub(silent_ns), crate::runtime::now(), silent),
                );
            }
        }
        let mut excluded = self.excluded.lock();
        excluded.retain(|id, _| smap.targets.get(id).is_some_and(|node| !node.holds_replicas()));
        for node in smap.targets.values().filter(|node| !node.holds_replicas()) {
            excluded.entry(node.id.clone()).or_insert(since.get(&node.id).map_or(now_ns, |(ns, ..)| *ns));
        }
    }

    /// Like [`Self::since_ns`], for a target that is away or has a faulty disk.
    pub(crate) fn excluded_since_ns(&self, id: &NodeId) -> Option<u64> {
        self.excluded.lock().get(id).copied()
    }

    /// The time since when a node has been silent, in nanoseconds since 1970. `None` if it is not away.
    pub fn since_ns(&self, id: &NodeId) -> Option<u64> {
        self.silent.lock().get(id).map(|(ns, ..)| *ns)
    }

    /// For how long this process has seen a node marked offline. A step of the wall clock does not change it.
    pub fn offline_for(&self, id: &NodeId) -> Duration {
        self.silent.lock().get(id).map_or(Duration::ZERO, |(_, noted, _)| crate::runtime::since(*noted))
    }

    /// Like [`Self::offline_for`], with the silence that led to the mark.
    pub fn silent_for(&self, id: &NodeId) -> Duration {
        self.silent
            .lock()
            .get(id)
            .map_or(Duration::ZERO, |(_, noted, before)| crate::runtime::since(*noted) + *before)
    }
}
