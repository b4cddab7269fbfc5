//! Finds the directories whose cache hits have waited longest for revalidation, and says how to avoid the waits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use weir_ais::WaitsJson;
use weir_cluster::{CacheRules, ClusterView, IMMUTABLE};
use weir_types::{Bucket, DirectoryWaits, controls_terminal, shell_word};

/// Most directories in a response.
const SHOWN_MAX: usize = 10;

/// The longest waits come first. A directory that has become immutable is left out.
pub fn longest_waits(
    view: &ClusterView,
    all: &BTreeMap<Bucket, DirectoryWaits>,
    may_see: impl Fn(&Bucket, &str) -> bool,
) -> Vec<WaitsJson> {
    let mut rows = Vec::new();
    for (bucket, table) in all {
        // This property has every read revalidated, whatever the rules say.
        let ignores_rules = view.bmd.get(bucket).is_some_and(|info| info.props.versioning.follows_origin());
        for (directory, waits) in
            table.iter().filter(|(directory, waits)| waits.hits > 0 && may_see(bucket, directory))
        {
            if view.cache.of(bucket, directory).max_age == Some(IMMUTABLE) && !ignores_rules {
                continue;
            }
            let (uri, has_changes) = (format!("{bucket}/{directory}"), table.has_changes(directory));
            let is_advised = !(has_changes || ignores_rules || has_zero_ttl(&view.cache, bucket, directory));
            // A terminal shows escapes in place of such characters, and a copy of those would name another directory.
            let command = (is_advised && !uri.contains(controls_terminal))
                .then(|| format!("weir cache set {} --immutable", shell_word(&uri)));
            rows.push(WaitsJson { uri, hits: waits.hits, wait_micros: waits.micros, has_changes, command });
        }
    }
    rows.sort_by_key(|row| Reverse(row.wait_micros));
    rows.truncate(SHOWN_MAX);
    rows
}

/// Whether a rule asks for the revalidation of every read, for all of a directory or a part of it.
pub(super) fn has_zero_ttl(rules: &CacheRules, bucket: &Bucket, directory: &str) -> bool {
    let within = rules.rules(bucket).iter().filter(|rule| rule.prefix.starts_with(directory));
    let mut ttls = within.map(|rule| rule.max_age).chain([rules.of(bucket, directory).max_age]);
    ttls.any(|ttl| ttl == Some(Duration::ZERO))
}
