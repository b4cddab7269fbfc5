//! The problems of clients' requests: throttled users, failing origins, slow disks and origins, and totals that are incomplete.

use std::collections::{BTreeMap, BTreeSet};

use weir_ais::activity::Wait;
use weir_ais::live::{NodeState, Problem};
use weir_types::usage::Totals;

use super::faults::listed;
use super::live::Live;
use super::problems::{critical, warning};
use crate::cache::OriginProblems;

/// Most throttled users that are named.
const USERS_MAX: usize = 5;

pub(super) fn find(live: &Live) -> Vec<Problem> {
    let mut found = Vec::new();
    origins(live, &mut found);
    throttled(&live.activity.throttled, &mut found);
    found.extend(slow("disk", &live.activity.slow_disks, "Check the device and its load"));
    found.extend(slow("origin of", &live.activity.slow_origins, "Check the origin and the path to it"));
    // A node that is offline or unreachable has a problem of its own.
    let down = live.nodes.iter().filter(|node| matches!(node.state, NodeState::Away | NodeState::Silent));
    let down = BTreeSet::from_iter(down.map(|node| &node.id));
    let missing = live.activity.report.missing.iter().filter(|one| !down.contains(&one.node));
    found.extend(hosts_by(missing.map(|one| (&one.why, &one.host))).map(|(why, hosts)| {
        warning(
            format!("The requests of a node on {hosts} are unknown: {why}"),
            "Finish the upgrade, if one is under way. Otherwise check the node's log",
        )
    }));
    let errors = &live.activity.save_errors;
    found.extend(errors.values().next().map(|why| {
        let hosts = listed(&errors.keys().map(String::as_str).collect());
        warning(
            format!("Nodes on {hosts} cannot save their daily totals: {why}"),
            "Check the disk of `dir` there",
        )
    }));
    found
}

fn origins(live: &Live, found: &mut Vec<Problem>) {
    let by_url = |kind: fn(&OriginProblems) -> &BTreeMap<String, String>| {
        let causes = BTreeMap::from_iter(live.origins.iter().flat_map(|(_, problems)| kind(problems)));
        let urls = live.origins.iter().flat_map(|(host, all)| kind(all).keys().map(move |url| (url, host)));
        Vec::from_iter(hosts_by(urls).map(|(url, hosts)| (url, hosts, causes[url])))
    };
    for (url, hosts, why) in by_url(|all| &all.unauthenticated_origins) {
        found.push(critical(
            format!("Nodes on {hosts} have no valid credentials for origin {url}: {why}"),
            "Renew the credentials in [[origins]] there. After replacing a static key, restart the nodes",
        ));
    }
    for (url, hosts, why) in by_url(|all| &all.silent_origins) {
        found.push(critical(
            format!("Origin {url} is unreachable from {hosts}, so only cached objects can be read: {why}"),
            "Check the origin, and the network path to it from the nodes: weir logs --errors",
        ));
    }
    for (url, hosts, why) in by_url(|all| &all.failing_origins) {
        found.push(warning(
            format!("Origin {url} fails requests from {hosts}: {why}"),
            "Check the origin, and any proxy on the way to it. For the affected clients: weir trace --errors",
        ));
    }
}

/// The remedy has a placeholder, because operators paste it into a shell, and a token may have any subject.
fn throttled(users: &[(String, Totals)], found: &mut Vec<Problem>) {
    found.extend(users.iter().take(USERS_MAX).map(|(user, Totals { throttled, requests, .. })| {
        warning(
            format!("User {user:?} is throttled: a rate limit refused or delayed {throttled} of {requests} requests in the last minute"),
            "Compare demand and limit with weir rate ls. To raise the limit: weir rate set USER --requests N",
        )
    }));
    if users.len() > USERS_MAX {
        found.push(warning(format!("{} more users are throttled", users.len() - USERS_MAX), "weir rate ls"));
    }
}

/// One problem for all slow disks or origins, which names the slowest.
fn slow(kind: &str, waits: &[Wait], remedy: &str) -> Option<Problem> {
    let (wait @ Wait { name, host, waited }, others) = waits.split_first()?;
    let (requests, ms) = (waited.requests, wait.mean_micros() / 1000);
    let more = if others.is_empty() { "" } else { ". It is not the only one" };
    Some(warning(
        format!(
            "Slow {kind} {name} on {host}: {requests} requests of the last minute waited {ms} ms on average{more}"
        ),
        format!("{remedy}. For all waits: weir top --by wait"),
    ))
}

/// Groups pairs of a subject and a host by their subjects.
fn hosts_by<'l>(
    pairs: impl Iterator<Item = (&'l String, &'l String)>,
) -> impl Iterator<Item = (&'l String, String)> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (subject, host) in pairs {
        all.entry(subject).or_default().insert(host.as_str());
    }
    all.into_iter().map(|(subject, hosts)| (subject, listed(&hosts)))
}

#[cfg(test)]
mod tests {
    use weir_ais::activity::Missing;
    use weir_ais::live::NodeRow;

    use super::*;

    fn check(change: impl FnOnce(&mut Live), count: usize, last: &str) {
        let mut live = Live::default();
        change(&mut live);
        let found = find(&live);
        assert!(found.len() == count && found[count - 1].problem.contains(last), "{found:?}");
    }

    #[test]
    fn problems_of_requests_name_their_users_hosts_and_origins() {
        let user = ("a\n".to_owned(), Totals { requests: 9, throttled: 1, ..Totals::default() });
        check(|live| live.activity.throttled = vec![user.clone()], 1, r#""a\n" is throttled"#);
        check(|live| live.activity.throttled = vec![user; 99], 6, "94 more users");
        let rejected = |host: &str| {
            let unauthenticated_origins = [("http://o".into(), format!("the key of {host}"))].into();
            (host.to_owned(), OriginProblems { unauthenticated_origins, ..OriginProblems::default() })
        };
        let text = "h1, h2 have no valid credentials for origin http://o";
        check(|live| live.origins = ["h2", "h1"].map(rejected).into(), 1, text);
        check(|live| live.activity.save_errors = [("h1".into(), "EIO".into())].into(), 1, "h1 cannot save");
        let two_missing = |live: &mut Live| {
            let missing = |n| Missing { node: format!("n{n}"), host: format!("h{n}"), why: "old".into() };
            live.activity.report.missing = vec![missing(1), missing(2)];
            live.nodes = vec![NodeRow { id: "n1".into(), state: NodeState::Away, ..NodeRow::default() }];
        };
        check(two_missing, 1, "on h2 are unknown: old");
    }
}
