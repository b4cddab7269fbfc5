//! Metrics of the cache, by remote bucket.

use weir_http::prometheus::{Kind, Metrics};

use crate::cache::{Figures, OriginProblems, Report};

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
    ("weir_cache_evicted_objects_total", "Objects evicted to free space.", |f| f.counts.evicted_objects),
    ("weir_cache_evicted_bytes_total", "Bytes evicted to free space.", |f| f.counts.evicted_bytes),
];
const GAUGES: [Metric; 3] = [
    ("weir_cache_objects", "Fully cached objects.", |f| f.cached.cached_objects),
    ("weir_cache_partial_objects", "Partially cached objects.", |f| f.cached.partial_objects),
    ("weir_cache_bytes", "Bytes of cached objects and blocks.", |f| f.cached.cached_bytes),
];

/// The figures of this process. The gauges are absent until the cached objects are counted.
pub(super) fn figures(report: &Report) -> String {
    let buckets =
        Vec::from_iter(report.buckets.iter().map(|(bucket, figures)| (bucket.to_string(), figures)));
    let gauges = GAUGES.iter().filter(|_| report.counted.is_some()).map(|metric| (Kind::Gauge, metric));
    let mut out = Metrics::default();
    for (kind, (name, help, value)) in COUNTERS.iter().map(|metric| (Kind::Counter, metric)).chain(gauges) {
        out.begin(name, kind, help);
        buckets.iter().for_each(|(bucket, figures)| out.sample(&[("bucket", bucket)], value(figures)));
    }
    if let Some(counted) = report.counted {
        let help = "Time since the cached objects were counted.";
        out.gauge("weir_cache_count_age_seconds", help, counted.seconds_ago);
    }
    let OriginProblems { silent_origins, unauthenticated_origins, failing_origins } = &report.origins;
    out.begin("weir_origin_failing", Kind::Gauge, "An origin that has failed this node's last request.");
    for (cause, origins) in [
        ("unreachable", silent_origins),
        ("credentials", unauthenticated_origins),
        ("server_error", failing_origins),
    ] {
        origins.keys().for_each(|url| out.sample(&[("origin", url), ("cause", &cause)], 1));
    }
    out.into_text()
}
