//! Groups the nodes of the cluster map into processes, and chooses the voters among them.

use std::collections::{BTreeMap, BTreeSet};

use weir_cluster::{ClusterView, Node, NodeFlags, NodeId, Role, Smap};
use weir_types::limits::VOTERS_MAX;

use crate::raft::types::RaftId;
use crate::runtime::{Bug, injected};

/// A process of the cluster: the nodes that share a control listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Process {
    /// The ID under which the process answers: the gateway's ID, if it has a gateway.
    pub id: NodeId,
    /// `host:port` of the control listener.
    pub endpoint: String,
    /// IDs of the process's nodes.
    pub nodes: Vec<NodeId>,
    /// Whether the map marks any of the nodes as away.
    pub(crate) away: bool,
}

impl Process {
    /// The process's number in Raft.
    pub(crate) fn raft_id(&self) -> RaftId {
        self.id.digest()
    }
}

/// All processes of the map, gateways before targets. A gateway and a target that share a listener are one
/// process. Two nodes of the same role at one listener are two processes. One of them is dead, and messages
/// of the live one must not count for it.
pub(crate) fn processes(smap: &Smap) -> Vec<Process> {
    processes_with(smap, |_| true)
}

/// The processes that belong in the Raft group. Cache nodes follow a gateway instead.
pub(super) fn members(view: &ClusterView) -> Vec<Process> {
    processes_with(&view.smap, |_| false)
}

/// Like [`processes`], with only some of the cache nodes.
pub(super) fn processes_with(smap: &Smap, has_cache: impl Fn(&Node) -> bool) -> Vec<Process> {
    let mut at = BTreeMap::<_, usize>::new();
    let mut has = BTreeSet::new();
    let mut found: Vec<Process> = Vec::new();
    for node in
        smap.gateways.values().filter(|node| !node.is_cache() || has_cache(node)).chain(smap.targets.values())
    {
        let endpoint = (node.intra_control.port, node.intra_control.host.as_str());
        let is_first = has.insert((endpoint, node.role == Role::Target));
        match at.get(&endpoint).filter(|_| is_first).and_then(|i| found.get_mut(*i)) {
            Some(process) => {
                process.nodes.push(node.id.clone());
                process.away |= !node.is_here();
            }
            None => {
                at.entry(endpoint).or_insert(found.len());
                found.push(Process {
                    id: node.id.clone(),
                    endpoint: node.intra_control.authority(),
                    nodes: vec![node.id.clone()],
                    away: !node.is_here(),
                });
            }
        }
    }
    found
}

/// Number of processes that are not marked away.
pub fn process_count(smap: &Smap) -> usize {
    let caches = smap.gateways.values().filter(|node| node.is_cache() && node.is_here());
    processes_with(smap, |_| false).iter().filter(|process| !process.away).count() + caches.count()
}

/// Number of Raft members that are not marked away.
pub fn member_count(view: &ClusterView) -> usize {
    members(view).iter().filter(|process| !process.away).count()
}

/// Chooses the voters: an odd number of gateways, at most [`VOTERS_MAX`], always with the leader. Gateways
/// that are present come before those that are away, then they spread over their `domains`, and then current
/// voters come before others. Three vote instead of five if only that lets the quorum survive the loss of any domain.
pub(crate) fn voters(
    smap: &Smap,
    domains: &BTreeMap<RaftId, String>,
    now: &BTreeSet<RaftId>,
    leader: RaftId,
) -> BTreeSet<RaftId> {
    let votes = |n: &Node| n.is_active() && !n.flags.any(NodeFlags::NON_ELECTABLE);
    let digest = |n: &Node| n.id.digest();
    let mut able: Vec<&Node> = smap
        .gateways
        .values()
        .filter(|n| digest(n) == leader || votes(n) && (n.is_here() || now.contains(&digest(n))))
        .collect();
    able.sort_by_key(|n| (digest(n) != leader, !n.is_here(), !now.contains(&digest(n)), n.id.clone()));
    let domain = |n: &Node| domains.get(&digest(n)).filter(|_| !injected(Bug::VotersInOneDomain));
    // Each gateway gets its rank within its domain, from 1. All domains take a seat before any takes another.
    let mut seats = BTreeMap::new();
    let rank =
        |n: &Node| (!n.is_here(), *seats.entry(domain(n)).and_modify(|s| *s += 1).or_insert(1), digest(n));
    let mut ranked: Vec<(bool, usize, RaftId)> = able.into_iter().map(rank).collect();
    ranked.sort_by_key(|(is_away, rank, id)| (*id != leader, *is_away, *rank));
    let mut counts = (1..=ranked.len().min(VOTERS_MAX)).rev().filter(|count| count % 2 == 1);
    // The leader is always in the list, so there is at least one voter.
    let most = counts.clone().next().unwrap_or(0);
    let survives_a_domain = |count: &usize| ranked[..*count].iter().all(|(_, rank, _)| *rank <= count / 2);
    let count = counts.find(survives_a_domain).unwrap_or(most);
    ranked[..count].iter().map(|(.., id)| *id).collect()
}

#[cfg(test)]
mod tests {
    use weir_cluster::{ClusterUuid, NetInfo};

    use super::*;

    fn node(id: &str, role: Role, port: u16) -> Node {
        Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", port))
    }

    fn map(gateways: usize) -> Smap {
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let mut smap = Smap::new(uuid, 0, node("gateway0", Role::Gateway, 0));
        for i in 1..gateways {
            smap.put(node(&format!("gateway{i}"), Role::Gateway, i as u16));
        }
        smap
    }

    #[test]
    fn two_targets_of_one_listener_are_two_processes() {
        let mut smap = map(1);
        smap.put(node("target01", Role::Target, 9));
        smap.put(node("target02", Role::Target, 9));
        let found: Vec<_> = processes(&smap).into_iter().map(|p| p.id.to_string()).collect();
        assert_eq!(found, ["gateway0", "target01", "target02"]);
    }

    #[test]
    fn nodes_of_one_listener_are_one_process() {
        let mut smap = map(2);
        smap.put(node("target00", Role::Target, 0));
        smap.put(node("target09", Role::Target, 9));
        smap.set_flags("target09", NodeFlags::AWAY, NodeFlags::default());
        let found: Vec<_> = processes(&smap)
            .into_iter()
            .map(|p| (p.id.to_string(), p.endpoint, p.nodes.len(), p.away))
            .collect();
        let want =
            [("gateway0", "h:0", 2, false), ("gateway1", "h:1", 1, false), ("target09", "h:9", 1, true)];
        assert_eq!(found, want.map(|(id, at, n, away)| (id.to_owned(), at.to_owned(), n, away)));
    }

    #[test]
    fn voters_spread_over_failure_domains_and_then_stay() {
        let id = |i: usize| NodeId::new(format!("gateway{i}")).unwrap().digest();
        let check = |racks: &str, want: &[usize]| {
            let domains = racks.chars().enumerate().map(|(i, rack)| (id(i), rack.to_string())).collect();
            let (smap, want) = (map(racks.len()), want.iter().map(|i| id(*i)).collect());
            assert_eq!(voters(&smap, &domains, &(0..5).map(id).collect(), id(0)), want, "{racks}");
            want.iter()
                .for_each(|leader| assert_eq!(voters(&smap, &domains, &want, *leader), want, "{racks}"));
        };
        check("aaabbcc", &[0, 1, 3, 4, 5]);
        check("aaaaabcde", &[0, 5, 6, 7, 8]);
        check("aaaabc", &[0, 4, 5]);
        check("aaaaabb", &[0, 1, 2, 5, 6]);
        check("aaaaaa", &[0, 1, 2, 3, 4]);
    }

    #[test]
    fn an_odd_number_of_gateways_votes() {
        let id = |i: usize| NodeId::new(format!("gateway{i}")).unwrap().digest();
        let ids = |all: &[usize]| all.iter().map(|i| id(*i)).collect::<BTreeSet<_>>();
        let check = |smap: &Smap, now: &[usize], leader: usize, want: &[usize]| {
            assert_eq!(voters(smap, &BTreeMap::new(), &ids(now), id(leader)), ids(want), "{now:?} {leader}");
        };
        check(&map(1), &[0], 0, &[0]);
        check(&map(2), &[0], 0, &[0]);
        check(&map(3), &[0], 0, &[0, 1, 2]);
        check(&map(4), &[0, 1, 3], 3, &[0, 1, 3]);
        check(&map(7), &[0, 1, 2, 3, 4], 6, &[6, 0, 1, 2, 3]);
        let mut away = map(3);
        away.set_flags("gateway1", NodeFlags::AWAY, NodeFlags::default());
        check(&away, &[0, 1, 2], 0, &[0, 1, 2]);
        // A gateway that is away gets no vote. A voter that is away loses its vote only to a gateway that is
        // present.
        check(&away, &[0], 0, &[0]);
        let mut four = map(4);
        four.set_flags("gateway1", NodeFlags::AWAY, NodeFlags::default());
        check(&four, &[0, 1, 2], 0, &[0, 2, 3]);
        let mut resting = map(3);
        resting.set_flags("gateway1", NodeFlags::MAINTENANCE, NodeFlags::default());
        check(&resting, &[0, 1, 2], 2, &[2]);
        let mut never = map(3);
        never.set_flags("gateway1", NodeFlags::NON_ELECTABLE, NodeFlags::default());
        check(&never, &[0], 0, &[0]);
    }
}
