//! The lines that the cache prints: faults of the origin, and the summary.

use std::collections::BTreeSet;

use weir_client::Client;
use weir_node::Node;
use weir_types::limits::USAGE_DAYS_MAX;
use weir_types::usage::Totals;

use super::rules::Rules;
use super::say;
use crate::commands::cache::waits::{self, BRIEF_MAX};
use crate::output::{hit_percent, shell_word, size};

/// Names each fault of an origin once. The program may hide the error, or retry for minutes.
#[derive(Default)]
pub(super) struct Faults {
    /// Those of the last look. A fault that the next request mends is not worth a line.
    seen: BTreeSet<String>,
    named: BTreeSet<String>,
}

impl Faults {
    pub(super) fn look(&mut self, nodes: &[&Node], is_last_look: bool) {
        let before = std::mem::take(&mut self.seen);
        for (rejecting, silent) in nodes.iter().map(|node| node.origin_faults()) {
            let kinds = [("does not accept the credentials", rejecting), ("is unreachable", silent)];
            for (url, what, why) in
                kinds.iter().flat_map(|(what, all)| all.iter().map(move |(url, why)| (url, what, why)))
            {
                self.seen.insert(url.clone());
                if (is_last_look || before.contains(url)) && self.named.insert(url.clone()) {
                    say(&format!("warning: the origin {url} {what}: {why}"));
                }
            }
        }
    }
}

/// A line for each of the directories whose hits have waited longest for revalidation, in the whole job.
pub(super) fn waits(cluster: &Client, rules: &Rules, written: &BTreeSet<String>) -> Option<Vec<String>> {
    let all = cluster.revalidation_waits().ok()?;
    let lines = all.iter().take(BRIEF_MAX).map(|waits| {
        let is_written = written.iter().any(|directory| directory.starts_with(&waits.uri));
        let is_advised = waits.command.is_some() && !rules.has_zero_ttl() && !is_written;
        let flag = is_advised.then(|| format!("weir run --immutable {}", shell_word(&waits.uri)));
        waits::line(waits, flag.as_deref())
    });
    Some(lines.collect())
}

/// The figures of the whole job: a cluster begins with it, and its daily totals count each request once.
pub(super) fn summary(origin: &str, nodes: &[&Node], clusters: &[Client], runs: usize) -> Option<String> {
    let (mut all, mut fetched) = (Totals::default(), 0);
    for cluster in clusters {
        cluster.daily_totals(USAGE_DAYS_MAX, 0).ok()?.days.iter().for_each(|day| all += day.totals);
        // Those totals are of requests, and a prefetch has none.
        if let Ok(cache) = cluster.cache(None) {
            let figures = cache.buckets.iter().filter_map(|bucket| bucket.figures.as_ref());
            fetched += figures.map(|figures| figures.counts.origin_bytes).sum::<u64>();
        }
    }
    all.origin_bytes = all.origin_bytes.max(fetched);
    if all.hits + all.misses + all.sent_bytes + all.origin_bytes == 0 {
        say(&format!(
            "nothing was read through the cache. A client bypasses it if it uses another store than {origin}, uses another key, or \
             ignores the proxy variables, as pyarrow does: see \"Which calls are cached\" in the guide to weir run"
        ));
    }
    if all.errors > 0 && nodes.iter().any(|node| node.is_denied_unsigned()) {
        say(
            "warning: the origin has denied access, and weir run has found no credentials. Set AWS_PROFILE or the keys before it starts",
        );
    }
    let pooled = if runs > 1 { format!(", in a pool of {runs}") } else { String::new() };
    Some(line(&all) + &pooled)
}

fn line(all: &Totals) -> String {
    let rate = hit_percent(all);
    format!("{} read, hit rate {rate}, {} from the origin", size(all.sent_bytes), size(all.origin_bytes))
}
