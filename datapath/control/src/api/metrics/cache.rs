//! Metrics of the cache, by remote bucket.

use std::fmt::Write as _;

use crate::cache::{Figures, Report};
use crate::metric_label;
use crate::metrics_text::gauge;

/// Name, help text and value of a metric.
type Metric = (&'static str, &'static str, fn(&Figures) -> u64);

const COUNTERS: [Metric; 6] = [
    ("weir_cache_hit_bytes_total", "Bytes that readers got from the cache.", |f| f.counts.hit_bytes),
    ("weir_cache_missed_bytes_total", "Bytes for readers that had to come from the origin.", |f| {
        f.counts.missed_bytes
    }),
    ("weir_cache_origin_bytes_total", "Bytes of objects that arrived from the origin.", |f| {
        f.counts.origin_bytes
    }),
    ("weir_cache_origin_requests_total", "Requests to the origin.", |f| f.counts.origin_requests),
    ("weir_cache_evicted_objects_total", "Objects evicted to make room.", |f| f.counts.evicted_objects),
    ("weir_cache_evicted_bytes_total", "Bytes evicted to make room.", |f| f.counts.evicted_bytes),
];
const GAUGES: [Metric; 3] = [
    ("weir_cache_objects", "Objects that are cached whole.", |f| f.cached.cached_objects),
    ("weir_cache_partial_objects", "Objects of which some blocks are cached.", |f| f.cached.partial_objects),
    ("weir_cache_bytes", "Bytes of cached objects and blocks.", |f| f.cached.cached_bytes),
];

/// The figures of this process. The gauges are absent until the cached objects are counted.
pub(super) fn figures(report: &Report) -> String {
    let labelled =
        |(bucket, figures): &(weir_types::Bucket, Figures)| (metric_label(&bucket.to_string()), *figures);
    let buckets = Vec::from_iter(report.buckets.iter().map(labelled));
    let gauges = GAUGES.iter().filter(|_| report.counted.is_some()).map(|metric| ("gauge", metric));
    let mut out = String::new();
    for (kind, (name, help, value)) in COUNTERS.iter().map(|metric| ("counter", metric)).chain(gauges) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (bucket, figures) in &buckets {
            let _ = writeln!(out, "{name}{{bucket={bucket}}} {}", value(figures));
        }
    }
    let help = "Time since the cached objects were counted.";
    out.extend(
        report.counted.map(|counted| gauge("weir_cache_count_age_seconds", help, counted.seconds_ago)),
    );
    out
}
