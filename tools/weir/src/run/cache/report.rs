//! The lines that a run prints for its cache: faults of the origin, and the summary.

use std::collections::BTreeSet;

use weir_ais::WaitsJson;
use weir_client::Client;
use weir_client::api::Jobs;
use weir_node::{DEFAULT_RUN, Node};
use weir_types::limits::USAGE_DAYS_MAX;
use weir_types::usage::Totals;

use super::guest::Seat;
use crate::commands::cache::waits::{self, BRIEF_MAX};
use crate::output::{hit_percent, shell_word, size};
use crate::run::plan::Plan;
use crate::run::source;

/// Names each fault of an origin once. The program may hide the error, or retry for minutes.
pub(super) struct Faults<'p> {
    plan: &'p Plan,
    /// Those of the last look. A fault that the next request mends is not worth a line.
    seen: BTreeSet<String>,
    named: BTreeSet<String>,
}

impl<'p> Faults<'p> {
    pub(super) fn of(plan: &'p Plan) -> Self {
        Self { plan, seen: BTreeSet::new(), named: BTreeSet::new() }
    }

    pub(super) fn look(&mut self, nodes: &[&Node], is_last_look: bool) -> Vec<String> {
        let (before, mut lines) = (std::mem::take(&mut self.seen), Vec::new());
        let is_own = |url: &str| {
            !url.starts_with('/') || self.plan.directories.iter().any(|path| path.as_os_str() == url)
        };
        for (rejecting, silent) in nodes.iter().map(|node| node.origin_faults()) {
            let kinds = [("does not accept the credentials", rejecting), ("is unreachable", silent)];
            for (url, what, why) in
                kinds.iter().flat_map(|(what, all)| all.iter().map(move |(url, why)| (url, what, why)))
            {
                self.seen.insert(url.clone());
                if is_own(url) && (is_last_look || before.contains(url)) && self.named.insert(url.clone()) {
                    lines.push(format!("warning: the origin {url} {what}: {why}"));
                }
            }
        }
        lines
    }
}

/// The directories whose hits have waited longest for revalidation: in one run, or in the whole pool.
pub(super) fn waits(node: &Node, run: u64, cluster: &Client) -> Option<Vec<WaitsJson>> {
    match run {
        DEFAULT_RUN => Some(cluster.revalidation_waits().ok()?.to_vec()),
        _ => {
            Some(weir_node::longest_waits(&node.view(), &node.runs().get(run)?.waits.by_bucket(), |_, _| {
                true
            }))
        }
    }
}

/// The figures of a run, or of the whole pool. A node's daily totals count each request once.
pub(super) fn totals(node: &Node, seat: &mut Seat, clusters: &[Client]) -> Option<Totals> {
    let (mut all, is_pooled) = (Totals::default(), seat.id == DEFAULT_RUN);
    for cluster in clusters {
        let daily = cluster.daily_totals(USAGE_DAYS_MAX, 0).ok()?;
        daily
            .users
            .iter()
            .filter(|row| is_pooled || row.name == seat.user.0)
            .for_each(|row| all += row.totals);
    }
    let mut own = all.since(std::mem::replace(&mut seat.user.1, all));
    // Those totals are of requests, and a prefetch has none.
    let started = node.runs().get(seat.id)?.prefetches.lock().clone();
    if is_pooled || !started.is_empty() {
        let parts = clusters
            .first()?
            .job_parts(Jobs::Kind("prefetch-listrange"))
            .unwrap_or_default()
            .into_values()
            .flatten();
        own.origin_bytes += parts
            .filter(|part| is_pooled || started.contains(&part.id))
            .map(|part| part.stats.loc_bytes)
            .sum::<u64>();
    }
    Some(own)
}

/// The lines at the end of a run. `written` has the directories in which its program has written.
pub(super) fn lines(
    plan: &Plan,
    (nodes, run): (&[&Node], u64),
    waits: &[WaitsJson],
    written: &BTreeSet<String>,
    totals: Option<Totals>,
) -> Vec<String> {
    let advice = |waits: &WaitsJson| {
        let is_written = written.iter().any(|directory| directory.starts_with(&waits.uri));
        let is_advised = waits.command.is_some() && !plan.rules.has_zero_ttl() && !is_written;
        let waits = WaitsJson { uri: source::shown(&waits.uri, &plan.directories), ..waits.clone() };
        waits::line(
            &waits,
            is_advised.then(|| format!("weir run --immutable {}", shell_word(&waits.uri))).as_deref(),
        )
    };
    let mut lines = Vec::from_iter(waits.iter().take(BRIEF_MAX).map(advice));
    let Some(all) = totals else { return [lines, vec!["the cache has no figures".into()]].concat() };
    let has_prefetched =
        nodes.iter().filter_map(|node| node.runs().get(run)).any(|run| !run.prefetches.lock().is_empty());
    if all.hits + all.misses + all.sent_bytes + all.origin_bytes == 0
        && plan.directories.is_empty()
        && !has_prefetched
    {
        lines.push(format!(
            "nothing was read through the cache. A client bypasses it if it uses another store than {}, uses another key, or \
             ignores the proxy variables, as pyarrow does: see \"Which calls are cached\" in the guide to weir run",
            plan.origin
        ));
    }
    if all.errors > 0 && nodes.iter().any(|node| node.is_denied_unsigned()) {
        lines.push(
            "warning: the origin has denied access, and weir run has found no credentials. Set AWS_PROFILE or the keys before it starts".into(),
        );
    }
    let hosts = nodes.first().map_or(1, |node| node.view().smap.targets.len());
    let pooled = if hosts > 1 { format!(", in a pool of {hosts}") } else { String::new() };
    let (read, rate, fetched) = (size(all.sent_bytes), hit_percent(&all), size(all.origin_bytes));
    lines.push(format!("{read} read, hit rate {rate}, {fetched} from the origin{pooled}"));
    lines
}
