//! The control core's own metrics, in Prometheus text.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_agreement::Progress;
use weir_ais::DiskStat;
use weir_http::prometheus::{Kind, Metrics};
use weir_work::DiskCounters;

use crate::cache::LastCount;
use crate::page::{History, Latest, Watch};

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
    /// The last list of problems.
    pub(crate) watch: Watch,
    /// The events that are problems for a while.
    pub(crate) events: crate::vitals::Events,
    /// The last count of the cached objects.
    pub(crate) cached: LastCount,
    /// The last counts of the prefixes that callers have asked about.
    pub(crate) prefixes: crate::api::PrefixCounts,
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
    pub(crate) fn render(&self, out: &mut Metrics, progress: Progress, uptime: Duration, under_way: usize) {
        out.gauge("weir_uptime_seconds", "Seconds since the control core was ready.", uptime.as_secs_f64());
        out.gauge("weir_control_under_way", "Control requests and calls in progress.", under_way);
        out.gauge("weir_raft_term", "Raft term.", progress.term);
        out.gauge(
            "weir_raft_voters",
            "Voting gateways. The cluster accepts writes while a quorum (more than half) is reachable.",
            progress.voters,
        );
        out.gauge("weir_raft_leads", "Whether this node is the Raft leader.", u8::from(progress.leads));
        out.gauge("weir_raft_last_log_index", "Last entry of the log.", progress.last_log);
        out.gauge("weir_raft_applied_index", "Last entry applied.", progress.applied);
        out.gauge("weir_raft_snapshot_index", "Last entry in the snapshot.", progress.snapshot);
        let answered = self.answered.lock();
        let mut series = |name: &str, help: &str, value: fn(&Series) -> f64| {
            out.begin(name, Kind::Counter, help);
            for ((dialect, status), series) in answered.iter() {
                out.sample(&[("api", dialect), ("status", status)], value(series));
            }
        };
        series("weir_control_answers_total", "Control requests completed.", |s| s.count as f64);
        let help = "Seconds spent on control requests, waiting included.";
        series("weir_control_answer_seconds_total", help, |s| s.seconds);
    }
}
