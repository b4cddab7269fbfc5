//! The problems of clients' requests: errors, throttled users, failing origins, slow disks and origins, and totals that are incomplete.

use std::collections::{BTreeMap, BTreeSet};

use weir_ais::activity::Wait;
use weir_ais::live::{Kind, NodeState, Problem};
use weir_types::usage::Totals;

use super::faults::listed;
use super::live::Live;
use super::problems::{critical, warning};
use crate::activity::Gathered;
use crate::cache::OriginProblems;

/// Most throttled users that are named.
const USERS_MAX: usize = 5;
/// Failed or slow requests in a minute that make a problem, if they are also this percentage of all requests.
const BAD_REQUESTS_MIN: u64 = 10;
const BAD_PERCENT_MIN: u64 = 1;

pub(super) fn find(live: &Live) -> Vec<Problem> {
    let mut found = Vec::new();
    origins(live, &mut found);
    throttled(&live.activity.throttled, &mut found);
    let Gathered { slow_disks, slow_origins, .. } = &live.activity;
    found.extend(slow((Kind::DiskSlow, "disk"), slow_disks, "Check the device and its load"));
    // The waits for an origin that fails are its retries.
    if !found.iter().any(|problem| matches!(problem.kind, Kind::OriginDown | Kind::OriginCredentials)) {
        found.extend(slow(
            (Kind::OriginSlow, "origin of"),
            slow_origins,
            "Check the origin and the path to it",
        ));
    }
    found.extend(failures(&live.activity));
    found.extend(slow_requests(&live.activity).filter(|_| slow_disks.is_empty() && slow_origins.is_empty()));
    // A node that is offline or unreachable has a problem of its own.
    let down = live.nodes.iter().filter(|node| matches!(node.state, NodeState::Away | NodeState::Silent));
    let down = BTreeSet::from_iter(down.map(|node| &node.id));
    let missing = live.activity.report.missing.iter().filter(|one| !down.contains(&one.node));
    found.extend(hosts_by(missing.map(|one| (&one.why, &one.host))).map(|(why, hosts)| {
        warning(
            Kind::TotalsIncomplete,
            format!("The requests of a node on {hosts} are unknown: {why}"),
            "Finish the upgrade, if one is under way. Otherwise check the node's log",
        )
    }));
    let errors = &live.activity.save_errors;
    found.extend(errors.values().next().map(|why| {
        let hosts = listed(&errors.keys().map(String::as_str).collect());
        warning(
            Kind::TotalsIncomplete,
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
            Kind::OriginCredentials,
            format!("Nodes on {hosts} have no valid credentials for origin {url}: {why}"),
            "Renew the credentials in [[origins]] there. After replacing a static key, restart the nodes",
        ));
    }
    for (url, hosts, why) in by_url(|all| &all.silent_origins) {
        found.push(critical(
            Kind::OriginDown,
            format!("Origin {url} is unreachable from {hosts}, so only cached objects can be read: {why}"),
            "Check the origin, and the network path to it from the nodes: weir logs --errors",
        ));
    }
    for (url, hosts, why) in by_url(|all| &all.failing_origins) {
        found.push(warning(
            Kind::OriginDown,
            format!("Origin {url} fails requests from {hosts}: {why}"),
            "Check the origin, and any proxy on the way to it. For the affected clients: weir trace --errors",
        ));
    }
}

/// The remedy has a placeholder, because operators paste it into a shell, and a token may have any subject.
fn throttled(users: &[(String, Totals)], found: &mut Vec<Problem>) {
    found.extend(users.iter().take(USERS_MAX).map(|(user, Totals { throttled, requests, .. })| {
        warning(
            Kind::Throttled,
            format!("User {user:?} is throttled: a rate limit refused or delayed {throttled} of {requests} requests in the last minute"),
            "Compare demand and limit with weir rate ls. To raise the limit: weir rate set USER --requests N",
        )
        .redacted("A rate limit throttles a user. An administrator sees which")
    }));
    if users.len() > USERS_MAX {
        found.push(warning(
            Kind::Throttled,
            format!("{} more users are throttled", users.len() - USERS_MAX),
            "weir rate ls",
        ));
    }
}

/// One problem for all slow disks or origins, which names the slowest.
fn slow((kind, noun): (Kind, &str), waits: &[Wait], remedy: &str) -> Option<Problem> {
    let (wait @ Wait { name, host, waited, .. }, others) = waits.split_first()?;
    let (requests, ms) = (waited.requests, wait.mean_micros() / 1000);
    let hosts =
        listed(&waits.iter().filter(|other| other.name == *name).map(|other| other.host.as_str()).collect());
    let others = BTreeSet::from_iter(others.iter().map(|other| &other.name).filter(|other| *other != name));
    let more =
        if others.is_empty() { String::new() } else { format!(". {} more are slow too", others.len()) };
    Some(warning(
        kind,
        format!(
            "Slow {noun} {name} on {hosts}: {requests} requests to {host} in the last minute waited {ms} ms on average{more}"
        ),
        format!("{remedy}. For all waits: weir top --by wait"),
    ))
}

fn are_many(bad: u64, requests: u64) -> bool {
    bad >= BAD_REQUESTS_MIN && bad.saturating_mul(100) >= requests.saturating_mul(BAD_PERCENT_MIN)
}

/// Names the most frequent error.
fn failures(Gathered { failures, requests, .. }: &Gathered) -> Option<Problem> {
    let failed = failures.values().fold(0, |sum, one| one.requests.saturating_add(sum));
    let (code, most) =
        failures.iter().max_by_key(|(_, one)| one.requests).filter(|_| are_many(failed, *requests))?;
    let problem = warning(
        Kind::RequestErrors,
        format!(
            "{failed} of {requests} requests failed in the last minute, {} of them with {code}",
            most.requests
        ),
        "weir trace --errors shows the user, the object and the cause of each further one",
    );
    let example =
        if most.cause.is_empty() { String::new() } else { format!(". For example: {}", most.cause) };
    Some(Problem { problem: problem.problem.clone() + &example, ..problem.clone() }.redacted(problem.problem))
}

fn slow_requests(Gathered { slow_requests, requests, .. }: &Gathered) -> Option<Problem> {
    are_many(*slow_requests, *requests).then(|| {
        warning(
            Kind::SlowRequests,
            format!("{slow_requests} of {requests} requests in the last minute were slow"),
            "weir top --by wait shows what they waited for, and weir logs --errors has examples",
        )
    })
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
    use weir_types::usage::Failed;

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
        let failing = |requests, count: u64| {
            move |live: &mut Live| {
                let failed = |requests| Failed { requests, cause: "why".into() };
                live.activity.failures = [("A".into(), failed(1)), ("B".into(), failed(count - 1))].into();
                live.activity.requests = requests;
            }
        };
        check(failing(1000, 10), 1, "10 of 1000 requests failed in the last minute, 9 of them with B");
        for (requests, failed) in [(1001, 10), (9, 9)] {
            let mut live = Live::default();
            failing(requests, failed)(&mut live);
            assert_eq!(find(&live), []);
        }
        check(|live| (live.activity.slow_requests, live.activity.requests) = (10, 20), 1, "10 of 20");
        let two_missing = |live: &mut Live| {
            let missing = |n| Missing { node: format!("n{n}"), host: format!("h{n}"), why: "old".into() };
            live.activity.report.missing = vec![missing(1), missing(2)];
            live.nodes = vec![NodeRow { id: "n1".into(), state: NodeState::Away, ..NodeRow::default() }];
        };
        check(two_missing, 1, "on h2 are unknown: old");
    }
}
