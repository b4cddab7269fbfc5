//! Puts batches of processes on the map, within the limits of the cluster's size.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterView, Node, NodeFlags, NodeId, Role};
use weir_types::limits::{CACHE_NODES_MAX, NODES_MAX, UNFINALIZED_NODES_MAX};

use super::pure_cache;
use crate::runtime::{Bug, injected};

/// A process that joins the cluster or returns to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Admission {
    /// Its nodes as it describes them, the gateway first.
    pub nodes: Vec<Node>,
    /// Whether nodes that the map lacks are added. Otherwise they were removed, and their objects are outdated.
    pub(crate) is_new: bool,
    /// The public key of new nodes.
    pub(crate) key: Option<[u8; 32]>,
    /// The failure domain of a new target; empty for none.
    pub(crate) domain: String,
}

/// Whether a node describes itself as a cache node. Only its admission sets [`NodeFlags::CACHE`].
pub(crate) fn asks_to_cache(node: &Node) -> bool {
    node.flags.any(NodeFlags::NON_ELECTABLE)
}

/// The limit that the nodes of one process would exceed, and what it counts.
pub(super) fn exceeded_limit(view: &ClusterView, nodes: &[Node]) -> Option<(usize, &'static str)> {
    let new = nodes.iter().filter(|node| view.smap.node(node.id.as_str()).is_none()).count();
    if new == 0 || view.smap.len() + new <= UNFINALIZED_NODES_MAX {
        return None;
    }
    if super::migrate::is_positional(view) {
        return Some((UNFINALIZED_NODES_MAX, "nodes before `weir cluster finalize`"));
    }
    let caches = view.smap.gateways.values().filter(|node| node.is_cache()).count();
    if nodes.iter().any(asks_to_cache) {
        (caches + new > CACHE_NODES_MAX).then_some((CACHE_NODES_MAX, "cache nodes"))
    } else {
        (view.smap.len() - caches + new > NODES_MAX).then_some((NODES_MAX, "gateways and targets together"))
    }
}

/// Fails with the message for the operator if the map has no room for the nodes of a process.
pub(crate) fn expect_room(view: &ClusterView, nodes: &[Node]) -> Result<(), String> {
    exceeded_limit(view, nodes).map_or(Ok(()), |(max, what)| {
        Err(format!("it is full, with at most {max} {what}. Make room with `weir cluster remove`"))
    })
}

/// Admits a process, unless the state forbids that. Its next keepalive then gets the reason.
pub(super) fn admit(view: &mut ClusterView, Admission { nodes, is_new, key, domain }: Admission) {
    if is_new && exceeded_limit(view, &nodes).is_some()
        || nodes.iter().any(|node| pure_cache::admit(view, node).is_err())
    {
        return;
    }
    let smap = Arc::make_mut(&mut view.smap);
    for mut node in nodes {
        let is_cache = asks_to_cache(&node);
        match smap.node(node.id.as_str()) {
            Some(known) => node.flags = known.flags.without(NodeFlags::AWAY),
            None if is_new || injected(Bug::ReturnAfterRemoval) => {
                smap.keys.extend(key.map(|key| (node.id.clone(), key)));
                if node.role == Role::Target {
                    smap.domains.set(&node.id, domain.clone());
                }
            }
            None => continue,
        }
        if is_cache {
            node.flags = NodeFlags::NON_ELECTABLE.with(NodeFlags::CACHE);
        }
        smap.put(node);
    }
}

/// Marks cache nodes offline, and removes others unless they have returned meanwhile.
pub(super) fn drop_caches(view: &mut ClusterView, offline: &[NodeId], removed: &[NodeId]) {
    let smap = Arc::make_mut(&mut view.smap);
    for id in offline {
        smap.set_flags(id.as_str(), NodeFlags::AWAY, NodeFlags::FAULTS);
    }
    for id in removed {
        if smap.gateways.get(id).is_some_and(|node| node.is_cache() && !node.is_here()) {
            smap.remove(id.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_cluster::{Bmd, ClusterUuid, Format, NetInfo, Smap};
    use weir_types::limits::{ADMISSIONS_MAX, COMMAND_BYTES_MAX};

    use super::*;
    use crate::{Command, State};

    fn node(name: &str, number: usize, role: Role) -> Node {
        let at = NetInfo::new(format!("weir-{number}.weir.storage.svc.cluster.local"), 8081);
        Node::new(NodeId::new(format!("{name}{number:05}")).unwrap(), role, at)
    }

    fn host(number: usize) -> Admission {
        let nodes = vec![node("gate", number, Role::Gateway), node("disk", number, Role::Target)];
        Admission { nodes, is_new: true, key: Some([200; 32]), domain: "rack".into() }
    }

    fn cache(number: usize) -> Admission {
        let flags = NodeFlags::NON_ELECTABLE.with(NodeFlags::CACHE);
        Admission { nodes: vec![Node { flags, ..node("cache", number, Role::Gateway) }], ..host(0) }
    }

    fn view(hosts: usize, caches: usize) -> ClusterView {
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let mut smap = Smap::new(uuid.clone(), 0, node("gate", 0, Role::Gateway));
        for node in (0..hosts).map(host).chain((0..caches).map(cache)).flat_map(|process| process.nodes) {
            smap.keys.insert(node.id.clone(), [200; 32]);
            smap.put(node);
        }
        ClusterView::new(smap, Bmd::new(uuid))
    }

    #[test]
    fn hosts_and_cache_nodes_have_limits_of_their_own() {
        let mut view = view(NODES_MAX / 2 - 1, CACHE_NODES_MAX - 1);
        for process in [cache(90_000), cache(90_001), host(90_000), host(90_001)] {
            admit(&mut view, process);
        }
        assert_eq!(view.smap.len(), NODES_MAX + CACHE_NODES_MAX);
        assert!(expect_room(&view, &host(90_001).nodes).unwrap_err().contains("2048 gateways and targets"));
        assert!(expect_room(&view, &cache(90_001).nodes).unwrap_err().contains("16384 cache nodes"));
        assert_eq!(expect_room(&view, &host(90_000).nodes), Ok(()), "a member may return");
        let bytes = State::from(view).encode().unwrap().len();
        assert!(bytes < 8 << 20, "cluster-size.md states the size of a full map: {bytes}");
    }

    #[test]
    fn a_cluster_that_is_not_finalized_keeps_the_limit_of_earlier_releases() {
        let view = ClusterView { format: Format::POSITIONAL, ..view(200, 623) };
        assert_eq!(expect_room(&view, &cache(623).nodes), Ok(()));
        assert!(expect_room(&view, &host(200).nodes).unwrap_err().contains("finalize"));
    }

    #[test]
    fn only_a_new_process_brings_its_nodes_key_and_domain() {
        let mut view = view(1, 0);
        admit(&mut view, Admission { is_new: false, ..host(1) });
        assert_eq!(view.smap.len(), 2);
        admit(&mut view, host(1));
        admit(&mut view, Admission { key: Some([1; 32]), domain: "other".into(), ..host(1) });
        assert_eq!(view.smap.key_of("disk00001"), Some([200; 32]));
        assert_eq!(view.smap.domains.stated("disk00001"), "rack");
    }

    #[test]
    fn a_batch_with_the_longest_host_names_fits_one_entry() {
        let mut process = host(0);
        for node in &mut process.nodes {
            *node = Node::new(node.id.clone(), node.role, NetInfo::new("h".repeat(253), 8081));
        }
        let batch = Command::Join(vec![process; ADMISSIONS_MAX]);
        assert!(batch.encode().unwrap().len() < COMMAND_BYTES_MAX);
    }
}
