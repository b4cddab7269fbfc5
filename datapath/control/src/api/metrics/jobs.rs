//! Metrics of the pace and the batches of jobs.

use std::sync::atomic::Ordering::Relaxed;

use weir_jobs::Parts;

use crate::metrics_text::gauge;

/// How far jobs yield to clients, and the work that this target has taken on in batches.
pub(super) fn figures(parts: &Parts) -> String {
    let help =
        "Percent of their full width that jobs may use. It falls while clients wait longer than usual.";
    let counters = [
        (
            "weir_job_batches_total",
            "Batches of rebalances and syncs that this target received.",
            &parts.batches.count,
        ),
        ("weir_job_batch_objects_total", "Objects in those batches.", &parts.batches.objects),
    ];
    let counters = counters.map(|(name, help, count)| {
        format!("# HELP {name} {help}\n# TYPE {name} counter\n{name} {}\n", count.load(Relaxed))
    });
    gauge("weir_job_pace_percent", help, parts.pace.width(100) as u64) + &counters.concat()
}
