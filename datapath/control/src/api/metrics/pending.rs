//! Metrics of write-back, by rule. Each target counts the changes that it owns.

use weir_cache::back::Sums;
use weir_cluster::{ClusterView, WriteBack};
use weir_http::prometheus::{Kind, Metrics};

use crate::cache::pending::oldest_seconds;
use crate::core::ControlCore;

/// Name, help text and value of a metric.
type Metric = (&'static str, &'static str, fn(&WriteBack, &Sums) -> u64);

const GAUGES: [Metric; 4] = [
    ("weir_pending_changes", "Write-back changes that have not reached the origin.", |_, sums| {
        sums.pending.changes
    }),
    ("weir_pending_bytes", "Bytes of write-back changes that have not reached the origin.", |_, sums| {
        sums.pending.bytes
    }),
    (
        "weir_pending_oldest_seconds",
        "Age of the oldest write-back change that has not reached the origin.",
        |_, sums| oldest_seconds(sums),
    ),
    (
        "weir_pending_blocked",
        "Whether a pending change, or a possible loss, needs an operator.",
        |rule, sums| {
            (rule.may_have_lost() || sums.stuck.as_ref().is_some_and(|stuck| stuck.is_lasting)).into()
        },
    ),
];

/// The figures of this target.
pub(super) fn figures(out: &mut Metrics, core: &ControlCore, view: &ClusterView) {
    let rules = view.write_back.iter().filter(|_| view.me.target.is_some());
    let all = Vec::from_iter(
        rules.map(|(bucket, rule)| (bucket.to_string(), rule, core.pending_here(bucket, rule))),
    );
    for (name, help, value) in GAUGES.iter().filter(|_| !all.is_empty()) {
        out.begin(name, Kind::Gauge, help);
        all.iter().for_each(|(bucket, rule, sums)| {
            out.sample(&[("bucket", bucket), ("prefix", &rule.prefix)], value(rule, sums))
        });
    }
}
