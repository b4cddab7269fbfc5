//! The totals of the last minute.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use weir_ais::activity::{Recent, Wait};
use weir_cluster::ClusterView;
use weir_types::limits::{FAILURE_CODES_MAX, USAGE_WINDOW_SECONDS_MAX};
use weir_types::usage::{Failed, Totals, Usage, Waited, add_row};
use weir_work::Records;

use super::table::{self, GATHERED_ROWS_MAX};
use super::{Question, round};
use crate::core::ControlCore;

/// Fewest rows of each table that a process may send, however large the cluster is.
const PROCESS_ROWS_MIN: usize = 32;
/// Most origins, disks or peers in a report.
const WAITS_MAX: usize = 100;
/// Fewest slow requests that make a disk or an origin a problem. They must also be half of its requests.
const SLOW_REQUESTS_MIN: u64 = 5;

/// A report, and the further facts from which its problems follow.
#[derive(Default, Debug)]
pub(crate) struct Gathered {
    pub(crate) report: Recent,
    /// All throttled users. The one with the most throttled requests comes first.
    pub(crate) throttled: Vec<(String, Totals)>,
    /// The slow disks, the slowest first.
    pub(crate) slow_disks: Vec<Wait>,
    /// The same for origins.
    pub(crate) slow_origins: Vec<Wait>,
    /// The number of all requests.
    pub(crate) requests: u64,
    /// See [`Usage::failures`].
    pub(crate) failures: BTreeMap<String, Failed>,
    /// See [`Usage::slow_requests`].
    pub(crate) slow_requests: u64,
    /// Why hosts cannot save their daily totals.
    pub(crate) save_errors: BTreeMap<String, String>,
}

pub(super) fn of_process(records: &dyn Records, rows: usize) -> Usage {
    let usage = records.usage(Some(Duration::from_secs(USAGE_WINDOW_SECONDS_MAX)));
    let [users, buckets, clients] =
        [usage.users, usage.buckets, usage.clients].map(|all| table::shortened(all, rows));
    let [peers, origins] = [usage.peers, usage.origins].map(|all| {
        let mut slowest = Vec::new();
        add_slowest(&mut slowest, "", all, rows);
        slowest.into_iter().map(|wait| (wait.name, wait.waited)).collect()
    });
    Usage { users, buckets, clients, peers, origins, ..usage }
}

/// The totals of all processes, with this many rows in each table.
pub(crate) async fn recent(core: &ControlCore, view: &ClusterView, rows: usize) -> Gathered {
    recent_for(core, view, rows, None).await
}

/// Like [`recent`]. For a user in `only`, it leaves out the other users and all addresses.
pub(crate) async fn recent_for(
    core: &ControlCore,
    view: &ClusterView,
    rows: usize,
    only: Option<&str>,
) -> Gathered {
    let nodes = round::processes(view, |_| true);
    let question = Question::Recent { rows: (GATHERED_ROWS_MAX / nodes.len().max(1)).max(PROCESS_ROWS_MIN) };
    let (mut report, mut sum, mut save_errors) = (Recent::default(), Usage::default(), BTreeMap::new());
    let (mut slow_disks, mut slow_origins) = (Vec::new(), Vec::new());
    report.missing = round::ask(core, round::to_each(nodes, &question), |node, usage: Usage| {
        let host = node.host();
        report.millis = report.millis.max(usage.millis);
        add_slowest(&mut slow_disks, host, mostly_slow(&usage.disks), WAITS_MAX);
        add_slowest(&mut slow_origins, host, mostly_slow(&usage.origins), WAITS_MAX);
        add_slowest(&mut report.origins, host, usage.origins, rows);
        add_slowest(&mut report.disks, host, usage.disks, rows);
        add_slowest(&mut report.peers, host, usage.peers, rows);
        table::merge(&mut sum.users, usage.users);
        table::merge(&mut sum.buckets, usage.buckets);
        table::merge(&mut sum.clients, usage.clients);
        for (code, failed) in usage.failures {
            add_row(&mut sum.failures, &code, failed, FAILURE_CODES_MAX);
        }
        sum.slow_requests = sum.slow_requests.saturating_add(usage.slow_requests);
        save_errors.extend(usage.save_error.map(|error| (host.to_owned(), error)));
    })
    .await;
    if let Some(user) = only {
        table::keep_only(&mut sum.users, user);
        sum.clients.clear();
    }
    for wait in &mut report.peers {
        wait.peer_host = view.smap.node(&wait.name).map(|peer| peer.host().to_owned());
    }
    let requests = sum.users.values().fold(0, |all, totals| totals.requests.saturating_add(all));
    let throttled = sum.users.iter().filter(|(_, totals)| totals.throttled > 0);
    let mut throttled = Vec::from_iter(throttled.map(|(user, totals)| (user.clone(), *totals)));
    throttled.sort_by_key(|(_, totals)| Reverse(totals.throttled));
    [report.users, report.buckets, report.clients] =
        [sum.users, sum.buckets, sum.clients].map(|all| table::busiest(all, rows));
    let Usage { failures, slow_requests, .. } = sum;
    Gathered { report, throttled, slow_disks, slow_origins, requests, failures, slow_requests, save_errors }
}

fn mostly_slow(waits: &BTreeMap<String, Waited>) -> BTreeMap<String, Waited> {
    let slow =
        waits.iter().filter(|(_, waited)| waited.slow >= SLOW_REQUESTS_MIN.max(waited.requests.div_ceil(2)));
    slow.map(|(name, waited)| (name.clone(), *waited)).collect()
}

/// Adds a host's waits to a list of the `rows` longest ones.
fn add_slowest(slowest: &mut Vec<Wait>, host: &str, waits: BTreeMap<String, Waited>, rows: usize) {
    for (name, mut waited) in waits {
        // Several nodes may share the host.
        if let Some(at) = slowest.iter().position(|other| other.name == name && other.host == host) {
            waited += slowest.remove(at).waited;
        }
        let wait = Wait { name, peer_host: None, host: host.into(), waited };
        slowest.insert(slowest.partition_point(|other| other.mean_micros() >= wait.mean_micros()), wait);
        slowest.truncate(rows.min(WAITS_MAX));
    }
}
