//! Names the hosts whose clocks are wrong, or have stepped.

use std::collections::{BTreeMap, BTreeSet};

use weir_ais::live::{Kind, Problem};
use weir_cluster::{Clocks, ClusterView};
use weir_types::limits::PEER_SKEW_SECONDS_MAX;

use super::faults::listed;
use super::live::Live;
use super::problems::{critical, warning};
use crate::core::ControlCore;

/// The clocks of the hosts, as this node has read them.
#[derive(Default, Debug)]
pub(super) struct Skews {
    /// The hosts with a notable skew, and the milliseconds by which each is ahead of the cluster.
    ahead_ms: BTreeMap<String, i64>,
    /// Whether no majority tells which clocks are right.
    is_tied: bool,
    /// The hosts that this node cannot ask anything else.
    refusing: BTreeSet<String>,
    /// Whether so many refuse this node that it knows nothing of the cluster.
    is_own_refused: bool,
}

impl From<Clocks<'_>> for Skews {
    fn from(clocks: Clocks<'_>) -> Self {
        Self {
            ahead_ms: clocks.skews().into_iter().map(|(host, ms)| (host.to_owned(), ms)).collect(),
            is_tied: clocks.is_tied(),
            refusing: clocks.refusing().map(str::to_owned).collect(),
            is_own_refused: clocks.is_own_refused(),
        }
    }
}

/// Call it after the other requests, whose responses tell the time. It asks only the remaining nodes.
pub(super) async fn skews(core: &ControlCore, view: &ClusterView) -> Skews {
    crate::clock::read(core, view, view.smap.targets.values().chain(view.smap.gateways.values())).await;
    crate::clock::clocks(view).into()
}

/// Adds the problems of clocks, and removes those that only follow from them and have the wrong remedy.
pub(super) fn explain(live: &Live, found: &mut Vec<Problem>) {
    let Skews { ahead_ms, is_tied, refusing, is_own_refused } = &live.clocks;
    let is_refused = |host: &String| {
        refusing.contains(host) || ahead_ms.get(host).is_some_and(|ms| Clocks::is_excessive(*ms))
    };
    found.retain(|one| match one.kind {
        Kind::HostOffline | Kind::HostFaulty => !one.host.as_ref().is_some_and(is_refused),
        Kind::NoQuorum | Kind::NoLease | Kind::RedundancyAtRisk => !is_own_refused,
        _ => true,
    });
    let skewed = match is_tied {
        true => vec![tie(ahead_ms)],
        false => Vec::from_iter(ahead_ms.iter().map(|(host, ms)| skew(host, *ms))),
    };
    found.splice(..0, skewed);
    let steps =
        live.nodes.iter().filter_map(|node| Some((&node.host, node.health.as_ref()?.clock_step_seconds)));
    let steps =
        BTreeMap::from_iter(steps.filter(|(host, seconds)| *seconds > 0 && !ahead_ms.contains_key(*host)));
    found.extend(steps.into_iter().map(|(host, seconds)| step(host, seconds)));
}

fn skew(host: &str, ms: i64) -> Problem {
    let way = if ms > 0 { "ahead of" } else { "behind" };
    let text = format!("The clock of {host} is {} s {way} the cluster's", seconds(ms));
    by_size(ms, text, "the other hosts refuse it", "that host").on(host)
}

fn tie(ahead_ms: &BTreeMap<String, i64>) -> Problem {
    let side = |is_ahead| {
        let hosts = ahead_ms.iter().filter(|(_, ms)| (**ms > 0) == is_ahead);
        listed(&BTreeSet::from_iter(hosts.map(|(host, _)| host.as_str())))
    };
    let ms = ahead_ms.values().map(|ms| ms.abs()).min().unwrap_or(0);
    let text = format!("The clocks of {} and of {} differ by {} s", side(false), side(true), seconds(ms));
    by_size(ms, text, "the hosts refuse each other", "these hosts")
}

fn by_size(ms: i64, text: String, effect: &str, place: &str) -> Problem {
    let action = format!(
        "Check NTP on {place} (timedatectl, chronyc tracking), and correct the time. It needs no restart"
    );
    match Clocks::is_excessive(ms) {
        true => critical(Kind::ClockSkew, format!("{text}, so {effect}"), action),
        false => {
            warning(Kind::ClockSkew, format!("{text}: beyond {PEER_SKEW_SECONDS_MAX} s, {effect}"), action)
        }
    }
}

fn step(host: &str, seconds: u64) -> Problem {
    warning(
        Kind::ClockStep,
        format!("The clock of {host} has stepped {seconds} s forward, or its node was down that long: expiry is delayed"),
        "If the time there is wrong, correct it now. Otherwise do nothing: expiry follows the clock within a day",
    )
    .on(host)
}

fn seconds(ms: i64) -> u64 {
    (ms.unsigned_abs() + 500) / 1000
}

#[cfg(test)]
mod tests {
    use weir_ais::NodeHealth;
    use weir_ais::live::NodeRow;

    use super::*;

    /// Host `a` has stepped by `step` seconds, sees the others this many seconds ahead, and finds `b` offline.
    fn check(step: u64, others: &[(&str, i64)], expected: &[&str]) {
        let health = Some(NodeHealth { clock_step_seconds: step, ..NodeHealth::default() });
        let live = Live {
            clocks: Clocks::new("a", others.iter().map(|(host, s)| (*host, s * 1000))).into(),
            nodes: vec![NodeRow { host: "a".into(), health, ..NodeRow::default() }; 2],
            ..Live::default()
        };
        let mut found = vec![critical(Kind::HostOffline, "offline".into(), "").on("b")];
        explain(&live, &mut found);
        let found =
            Vec::from_iter(found.iter().map(|one| format!("{} {}", one.severity.as_str(), one.problem)));
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(found.iter().zip(expected).all(|(found, start)| found.starts_with(start)), "{found:?}");
    }

    #[test]
    fn a_wrong_clock_is_one_problem_under_its_host() {
        check(0, &[("b", 1), ("c", 0)], &["critical offline"]);
        check(0, &[("b", -5), ("c", 0)], &["warning The clock of b is 5 s behind", "critical offline"]);
        check(0, &[("b", 90), ("c", 0)], &["critical The clock of b is 90 s ahead"]);
        check(90, &[("b", -90), ("c", -90)], &["critical The clock of a is 90 s ahead"]);
        check(0, &[("b", 90)], &["critical The clocks of a and of b differ by 90 s"]);
        check(90, &[], &["critical offline", "warning The clock of a has stepped 90 s"]);
    }
}
