//! The problems of whole hosts. A gateway and a target of one process have one problem.

use std::collections::BTreeSet;

use weir_ais::hosts::Host;
use weir_ais::live::{CertificateState, Kind, NodeRole, NodeState, Problem, Severity};

use super::live::Live;
use super::problems::{critical, warning};

pub(super) fn find(live: &Live, hosts: &[Host<'_>]) -> Vec<Problem> {
    let mut found = Vec::new();
    for host in hosts {
        let problems = [absence(host), certificate(host), panic(host)];
        found.extend(problems.into_iter().flatten().map(|problem| problem.on(&host.main.host)));
    }
    let gateways = live.nodes.iter().filter(|node| node.role == NodeRole::Gateway && !node.is_cache).count();
    if gateways == 2 {
        found.push(warning(
            Kind::FewVoters,
            "Two gateways: if either goes offline, the cluster loses quorum and becomes read-only".into(),
            "Add a third host with weir init --join, or a gateway with weir cluster add --role gateway",
        ));
    }
    found
}

/// Adds each host that fails the health check of load balancers, unless the list has the cause.
pub(super) fn add_unready(live: &Live, hosts: &[Host<'_>], found: &mut Vec<Problem>) {
    let critical_ones = found.iter().filter(|one| one.severity == Severity::Critical);
    let named = BTreeSet::from_iter(critical_ones.filter_map(|one| one.host.clone()));
    for host in hosts.iter().filter(|host| live.cluster.has_leader && !named.contains(&host.main.host)) {
        let has_lease = host.main.health.as_ref().is_none_or(|health| health.has_lease);
        if let Some(why) = host.main.vitals.unready.as_ref().filter(|_| has_lease) {
            let problem = format!("{} fails its health check: {why}", host.title());
            let action = format!("If that lasts, read its log: weir logs {} --errors", host.argument());
            found.push(critical(Kind::HostFaulty, problem, action).on(&host.main.host));
        }
    }
}

fn absence(host: &Host<'_>) -> Option<Problem> {
    let (node, title, argument) = (host.worst(), host.title(), host.argument());
    let since = node.away_since.as_deref().map_or("a moment ago".into(), to_the_second);
    Some(match (node.state, host.main.role) {
        // The module `faults` has the cause, and another remedy.
        (NodeState::Away, _) if node.fault.is_some() => return None,
        (NodeState::Away, NodeRole::Target) if host.main.is_drained => warning(
            Kind::HostOffline,
            format!("{title} is in maintenance, and offline since {since}. Its objects have moved"),
            format!(
                "When the work is done, start its process, and run weir cluster maintenance --stop {argument}"
            ),
        ),
        (NodeState::Away, NodeRole::Target) => critical(
            Kind::HostOffline,
            format!(
                "{title} is offline since {since}: its objects in local buckets return 503 unless they are replicated or erasure-coded. Reads of remote objects fail over to other targets"
            ),
            format!(
                "Start its process, or bring its pod back. If it runs, check its network and the disk of its state directory. Only if its disks are lost for good: weir cluster remove --lost {argument}"
            ),
        ),
        (NodeState::Away, _) => warning(
            Kind::HostOffline,
            format!("{title} is offline since {since}"),
            format!("Start its process. If the host is lost: weir cluster remove --lost {argument}"),
        ),
        (NodeState::Silent, _) => warning(
            Kind::HostOffline,
            format!("{title} does not respond in time"),
            format!("Check its host, its log, and the network path to {}", node.control),
        ),
        _ => return None,
    })
}

/// Drops the fraction of a time in RFC 3339.
fn to_the_second(time: &str) -> String {
    time.split_once('.').map_or(time.into(), |(whole, _)| format!("{whole}Z"))
}

fn certificate(host: &Host<'_>) -> Option<Problem> {
    let replace =
        "Run weir certificate renew there, or replace the files that [tls] names. It needs no restart";
    Some(match host.nodes.iter().find_map(|node| node.certificate)? {
        CertificateState::Expired => critical(
            Kind::CertificateExpiry,
            format!("The certificate of {} has expired: clients refuse it", host.name()),
            replace,
        ),
        CertificateState::Refused => warning(
            Kind::CertificateRefused,
            format!("{} refuses the files of its certificate, or they are not valid yet", host.title()),
            format!("weir logs {} --errors", host.argument()),
        ),
        _ => warning(
            Kind::CertificateExpiry,
            format!("The certificate of {} expires within two weeks", host.name()),
            replace,
        ),
    })
}

fn panic(host: &Host<'_>) -> Option<Problem> {
    host.main.vitals.has_panicked.then(|| {
        warning(
            Kind::Panic,
            format!("A request has panicked on {}, which is a bug", host.name()),
            format!("Report it with the log: weir logs {} --save DIR. This notice ends after a day, or at a restart", host.argument()),
        )
    })
}
