//! Names the hosts, disks and links that half work: from the leader's marks, and from each node's own report.
//!
//! The reports also show the faults that have no mark, because there is no quorum or protection could not bear one.

use std::collections::{BTreeMap, BTreeSet};

use weir_ais::NodeHealth;
use weir_ais::hosts::Host;
use weir_ais::live::{DiskRow, DiskState, Kind, NodeRow, NodeState, Problem};
use weir_cluster::{Fault, NodeId};

use super::live::Live;
use super::problems::{critical, warning};

/// Most hosts that one problem names.
const NAMED_MAX: usize = 5;

/// Gives a disk the state that its target reports.
pub(super) fn with_symptoms(disk: DiskRow, target: &NodeRow) -> DiskRow {
    match target.health.as_ref().filter(|_| disk.state != DiskState::Out).map(|health| &health.symptoms) {
        Some(symptoms) if symptoms.stalled_disks.contains(&disk.path) => {
            DiskRow { state: DiskState::Stalled, ..disk }
        }
        Some(symptoms) if symptoms.full_disks.contains(&disk.path) => {
            DiskRow { state: DiskState::Full, ..disk }
        }
        _ => disk,
    }
}

pub(super) fn find(live: &Live, hosts: &[Host<'_>]) -> Vec<Problem> {
    let mut found = Vec::from_iter(leases(live));
    found.extend(hosts.iter().filter_map(|host| Some(mark(live, host)?.on(&host.main.host))));
    links(live, hosts, &mut found);
    found.extend(live.quorum_domain.iter().map(|domain| {
        warning(
            Kind::QuorumAtRisk,
            format!("The loss of the failure domain {domain} would take the quorum, and stop all writes"),
            "Run gateways in at least three failure domains. The votes move by themselves",
        )
    }));
    found
}

fn leases(live: &Live) -> Option<Problem> {
    let with = |has_lease| {
        live.nodes
            .iter()
            .filter(move |node| node.health.as_ref().is_some_and(|health| health.has_lease == has_lease))
    };
    if !live.cluster.has_leader && (with(true).next().is_none() || with(false).next().is_none()) {
        return Some(critical(
            Kind::NoQuorum,
            "The gateways have no quorum: the cluster is read-only, and the state shown may be stale".into(),
            "Start the other gateways before reads stop too (`stale_seconds`). If they run, check the network between their control ports",
        ));
    }
    let hosts =
        BTreeSet::from_iter(with(false).filter(|node| node.fault.is_none()).map(|node| node.host.as_str()));
    (!hosts.is_empty()).then(|| {
        let stale = if live.cluster.has_leader { "" } else { ". The state shown may be stale too" };
        critical(
            Kind::NoLease,
            format!(
                "Nodes on {} get no lease from the leader: they refuse writes, and soon reads too{stale}",
                listed(&hosts)
            ),
            "Check the disk of `dir` there, and the network between their control port and the leader's",
        )
    })
}

fn mark(live: &Live, host: &Host<'_>) -> Option<Problem> {
    let (NodeRow { id, control, data, .. }, title) = (host.main, host.title());
    let has_disk = |state| live.disks.iter().any(|disk| disk.node == *id && disk.state == state);
    Some(match host.worst().fault.or(host.main.fault)? {
        // The disk's own problem says more.
        Fault::DiskStalled if has_disk(DiskState::Stalled) => return None,
        Fault::DiskFull if has_disk(DiskState::Full) => return None,
        Fault::Lagging => critical(
            Kind::HostFaulty,
            format!("{title} is offline, because it does not keep up with the Raft log"),
            format!(
                "Check the disk of its `dir`, and the network path to its control port {control}. It returns by itself"
            ),
        ),
        Fault::Unreachable => critical(
            Kind::HostFaulty,
            format!("{title} is offline, because data connections to or from it fail"),
            format!(
                "Check the firewall and the network of that host, and its data port {data}. It returns by itself"
            ),
        ),
        Fault::DiskStalled => warning(
            Kind::HostFaulty,
            format!("{title} takes no replicas, because a disk has stalled"),
            "Repair or replace the disk. The target returns by itself",
        ),
        Fault::DiskFull => warning(
            Kind::HostFaulty,
            format!("{title} takes no replicas, because a disk has filled up"),
            "Free space on the disk, or add one. The target returns by itself",
        ),
    })
}

fn links(live: &Live, all: &[Host<'_>], found: &mut Vec<Problem>) {
    let data = reporters(live, |health| &health.symptoms.unreachable);
    let control = reporters(live, |health| &health.broken_control_links);
    // A host that is offline or silent has a problem of its own.
    for host in all.iter().filter(|host| !matches!(host.main.state, NodeState::Away | NodeState::Silent)) {
        let (target, id, name) = (host.main, host.main.id.as_str(), host.name());
        let check = |port: &str| format!("Check the firewall and the network path from there to {port}");
        if let Some(hosts) = data.get(id) {
            let problem = format!(
                "{} cannot reach the data port of {name}, which is still in service: requests may fail",
                listed(hosts)
            );
            found.push(critical(Kind::LinkBroken, problem, check(&target.data)).on(&target.host));
        }
        if let Some(hosts) = control.get(id) {
            let problem = format!(
                "{} cannot reach the control port of {name}: listings go through the leader, and jobs may wait",
                listed(hosts)
            );
            found.push(warning(Kind::LinkBroken, problem, check(&target.control)).on(&target.host));
        }
    }
}

/// For each target that some reports name, the hosts of those reports.
fn reporters<'l, T: IntoIterator<Item = &'l NodeId>>(
    live: &'l Live,
    targets: impl Fn(&'l NodeHealth) -> T,
) -> BTreeMap<&'l str, BTreeSet<&'l str>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    // A node that reaches nobody must not make all others look faulty.
    for node in live.nodes.iter().filter(|node| node.state != NodeState::Away) {
        for target in node.health.iter().flat_map(&targets) {
            all.entry(target.as_str()).or_default().insert(node.host.as_str());
        }
    }
    all
}

pub(super) fn listed(hosts: &BTreeSet<&str>) -> String {
    let named = Vec::from_iter(hosts.iter().copied().take(NAMED_MAX)).join(", ");
    match hosts.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more hosts"),
    }
}

#[cfg(test)]
mod tests {
    use weir_ais::live::NodeRole;

    use super::*;

    /// Changes a healthy cluster of three hosts, and expects one problem for each pair of a text and a remedy.
    fn check(change: impl Fn(&mut Live), expected: &[(&str, &str)]) {
        let node = |n| NodeRow {
            id: format!("target0{n}"),
            host: format!("h{n}"),
            control: format!("h{n}:8081"),
            data: format!("h{n}:8082"),
            role: NodeRole::Target,
            state: NodeState::Ok,
            health: Some(NodeHealth { has_lease: true, ..NodeHealth::default() }),
            ..NodeRow::default()
        };
        let mut live = Live { nodes: (0..3).map(node).collect(), ..Live::default() };
        live.cluster.has_leader = true;
        change(&mut live);
        let disk = DiskRow {
            node: "target02".into(),
            path: "/d".into(),
            state: DiskState::Ok,
            ..DiskRow::default()
        };
        live.disks.push(with_symptoms(disk, &live.nodes[2]));
        let found = Vec::from_iter(super::super::problems::find(&live).iter().map(|one| format!("{one:?}")));
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, (problem, action)) in found.iter().zip(expected) {
            assert!(found.contains(problem) && found.contains(action), "{found}");
        }
    }

    fn health(live: &mut Live, node: usize) -> &mut NodeHealth {
        live.nodes[node].health.as_mut().unwrap()
    }

    fn third() -> NodeId {
        NodeId::new("target02").unwrap()
    }

    #[test]
    fn a_mark_has_its_cause_and_no_advice_to_remove_the_host() {
        for (fault, state, remedy) in [
            (Fault::Lagging, NodeState::Away, "h2:8081"),
            (Fault::Unreachable, NodeState::Away, "h2:8082"),
            (Fault::DiskStalled, NodeState::Degraded, "replace"),
            (Fault::DiskFull, NodeState::Degraded, "Free space"),
        ] {
            check(
                |live| (live.nodes[2].fault, live.nodes[2].state) = (Some(fault), state),
                &[("Target h2", remedy)],
            );
        }
    }

    #[test]
    fn faults_without_a_mark_are_named_too() {
        check(|_| (), &[]);
        let blocked =
            |live: &mut Live| (0..2).for_each(|n| health(live, n).symptoms.unreachable = [third()].into());
        check(blocked, &[("h0, h1 cannot reach the data port", "h2:8082")]);
        let dead = |live: &mut Live| {
            blocked(live);
            live.nodes[2].state = NodeState::Away;
        };
        check(dead, &[("is offline", "Start its process")]);
        let silent = |live: &mut Live| {
            blocked(live);
            live.nodes[2].state = NodeState::Silent;
        };
        check(silent, &[("does not respond", "h2:8081")]);
        check(|live| health(live, 1).broken_control_links.push(third()), &[("h1 cannot", "h2:8081")]);
        check(
            |live| health(live, 2).symptoms.stalled_disks = ["/d".into()].into(),
            &[("hangs", "disable --no-resilver /d")],
        );
        check(
            |live| health(live, 2).symptoms.full_disks = ["/d".into()].into(),
            &[("is full", "add a disk")],
        );
        check(|live| live.quorum_domain = Some("rack1".into()), &[("rack1", "three failure domains")]);
        for has_leader in [true, false] {
            let lags =
                |live: &mut Live| (health(live, 2).has_lease, live.cluster.has_leader) = (false, has_leader);
            check(lags, &[("on h2 get no lease", "`dir`")]);
        }
    }
}
