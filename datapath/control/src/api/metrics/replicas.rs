//! Metrics of protected buckets.

use weir_cluster::ClusterView;

use crate::metrics_text::gauge;

/// Two gauges: whether replicas are in sync, and the number of this target's objects that lack replicas.
pub(super) fn figures(view: &ClusterView, underprotected: u64) -> String {
    let is_settled = view.bmd.replicas().is_none_or(|replicas| replicas.is_settled());
    let all = [
        (
            "weir_replicas_settled",
            "Whether every object of protected buckets has its replicas where they belong.",
            u64::from(is_settled),
        ),
        (
            "weir_underprotected_objects",
            "Objects that this target owns and that are on fewer targets than their bucket promises.",
            underprotected,
        ),
    ];
    all.map(|(name, help, value)| gauge(name, help, value)).concat()
}
