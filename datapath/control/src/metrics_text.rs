//! The control core's own metrics, in Prometheus text.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_agreement::Progress;
use weir_ais::DiskStat;
use weir_work::DiskCounters;

use crate::cache::LastCount;
use crate::page::{History, Latest};

/// Formats a label's value for Prometheus text, with quotes. The format has only three escapes; every other
/// character stays as it is.
pub fn metric_label(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("\"{escaped}\"")
}

/// A gauge without labels, in Prometheus text.
pub(crate) fn gauge(name: &str, help: &str, value: u64) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
}

/// Counters of the control thread's answers, and the earlier readings from which rates are calculated.
#[derive(Default)]
pub(crate) struct Figures {
    answered: Mutex<BTreeMap<(&'static str, u16), Series>>,
    /// The last reading of the disks for `/metrics`.
    pub(crate) disks: Mutex<Option<DiskReading>>,
    /// The requests of the last hour.
    pub(crate) history: History,
    /// The last state that the live page showed.
    pub(crate) latest: Latest,
    /// The last count of the cached objects.
    pub(crate) cached: LastCount,
}

/// One reading of the disks' counters, and the rates that were calculated from it.
#[derive(Clone)]
pub(crate) struct DiskReading {
    pub(crate) at: Instant,
    pub(crate) counters: BTreeMap<String, DiskCounters>,
    pub(crate) rates: BTreeMap<String, DiskStat>,
}

#[derive(Clone, Copy, Default)]
struct Series {
    count: u64,
    seconds: f64,
}

impl Figures {
    /// Counts one answer of an API.
    pub(crate) fn answered(&self, dialect: &'static str, status: u16, took: Duration) {
        let mut answered = self.answered.lock();
        let series = answered.entry((dialect, status)).or_default();
        series.count += 1;
        series.seconds += took.as_secs_f64();
    }

    /// Renders the metrics in Prometheus text.
    pub(crate) fn render(&self, progress: Progress, uptime: Duration, under_way: usize) -> String {
        let mut out = String::with_capacity(2048);
        let mut figure = |name: &str, kind: &str, help: &str, value: &dyn std::fmt::Display| {
            // Writing to a `String` cannot fail.
            let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
        };
        figure(
            "weir_uptime_seconds",
            "gauge",
            "Seconds since the control core was ready.",
            &uptime.as_secs_f64(),
        );
        figure("weir_control_under_way", "gauge", "Control requests and calls not yet answered.", &under_way);
        figure("weir_raft_term", "gauge", "Raft term.", &progress.term);
        figure(
            "weir_raft_voters",
            "gauge",
            "Gateways that vote. The cluster takes changes while more than half of them answer.",
            &progress.voters,
        );
        figure("weir_raft_leads", "gauge", "Whether this node leads.", &u8::from(progress.leads));
        figure("weir_raft_last_log_index", "gauge", "Last entry of the log.", &progress.last_log);
        figure("weir_raft_applied_index", "gauge", "Last entry applied.", &progress.applied);
        figure("weir_raft_snapshot_index", "gauge", "Last entry in the snapshot.", &progress.snapshot);
        let answered = self.answered.lock();
        series(&mut out, "weir_control_answers_total", "Control requests answered.", &answered, |s| {
            s.count as f64
        });
        let help = "Seconds spent on control requests, waiting included.";
        series(&mut out, "weir_control_answer_seconds_total", help, &answered, |s| s.seconds);
        out
    }
}

fn series(
    out: &mut String,
    name: &str,
    help: &str,
    all: &BTreeMap<(&'static str, u16), Series>,
    value: impl Fn(&Series) -> f64,
) {
    let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} counter\n");
    for ((dialect, status), series) in all {
        let _ = writeln!(out, "{name}{{api=\"{dialect}\",status=\"{status}\"}} {}", value(series));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_the_escapes_of_the_text_format_alone() {
        assert_eq!(metric_label("/disks/0"), r#""/disks/0""#);
        assert_eq!(metric_label("a\\b\"c\nd"), r#""a\\b\"c\nd""#);
        assert_eq!(metric_label("tab\t'é'\u{7f}"), "\"tab\t'é'\u{7f}\"");
    }
}
