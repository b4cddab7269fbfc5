//! The request statistics of the last hour. A voting gateway asks all processes for their counters every ten seconds
//! (one *step*) and keeps the differences. The history begins when the control core gets its first request, and
//! ends with the process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_agreement::runtime;
use weir_ais::What;
use weir_ais::live::Series;
use weir_cluster::NodeId;
use weir_types::traffic::{Flow, Timed, Traffic};

use super::live;
use crate::cache::{Question, Report};
use crate::core::ControlCore;

/// Interval between two readings of the counters, in seconds. At this interval each process answers only a few
/// small requests a minute.
const STEP_SECONDS: u64 = 10;
/// Steps that are kept: one hour.
const STEPS_MAX: usize = 360;

/// The counters of a process or of the cluster: totals since startup, or their growth in one step.
#[derive(Clone, Default, Debug)]
struct Work {
    traffic: Traffic,
    hit_bytes: u64,
    missed_bytes: u64,
    origin_bytes: u64,
}

/// The requests of clients to one process, per second.
#[derive(Serialize, Deserialize)]
pub(super) struct Rates {
    pub(super) gets: u64,
    pub(super) puts: u64,
    pub(super) get_bytes: u64,
    pub(super) put_bytes: u64,
}

impl Work {
    /// The work between two reports of a process. A process that has restarted counts from 0.
    fn between(before: &Report, now: &Report) -> Self {
        let zero = Report::default();
        let before = if now.uptime_millis < before.uptime_millis { &zero } else { before };
        Self {
            traffic: std::array::from_fn(|flow| now.traffic[flow].since(&before.traffic[flow])),
            hit_bytes: now.all.hit_bytes.saturating_sub(before.all.hit_bytes),
            missed_bytes: now.all.missed_bytes.saturating_sub(before.all.missed_bytes),
            origin_bytes: now.all.origin_bytes.saturating_sub(before.all.origin_bytes),
        }
    }

    fn plus(mut self, more: &Self) -> Self {
        self.traffic.iter_mut().zip(&more.traffic).for_each(|(sum, more)| *sum += more);
        Self {
            traffic: self.traffic,
            hit_bytes: self.hit_bytes.saturating_add(more.hit_bytes),
            missed_bytes: self.missed_bytes.saturating_add(more.missed_bytes),
            origin_bytes: self.origin_bytes.saturating_add(more.origin_bytes),
        }
    }

    fn reads(&self) -> &Timed {
        &self.traffic[Flow::Read as usize]
    }

    fn writes(&self) -> &Timed {
        &self.traffic[Flow::Write as usize]
    }

    fn hit_percent(&self) -> Option<u64> {
        let read = self.hit_bytes.saturating_add(self.missed_bytes);
        (read > 0).then(|| weir_work::percent(self.hit_bytes, read))
    }

    fn rates(&self) -> Rates {
        Rates {
            gets: self.reads().totals.requests / STEP_SECONDS,
            puts: self.writes().totals.requests / STEP_SECONDS,
            get_bytes: self.reads().totals.sent_bytes / STEP_SECONDS,
            put_bytes: self.writes().totals.received_bytes / STEP_SECONDS,
        }
    }
}

/// The steps of the last hour.
#[derive(Default)]
pub(crate) struct History {
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    steps: VecDeque<Work>,
    /// When the last step ended, in seconds since 1970.
    ended: u64,
    /// The last counters of each process.
    last: BTreeMap<NodeId, Report>,
    /// The last step of each process.
    by_process: BTreeMap<NodeId, Work>,
}

/// The part of the history that the overview shows.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Shown {
    pub(super) rates: BTreeMap<NodeId, Rates>,
    pub(super) series: Series,
}

impl History {
    /// The body of a query for a node's statistics that selects [`History::shown`].
    pub(crate) const SELECTOR: &[u8] = b"history";

    pub(crate) fn shown(&self) -> Shown {
        Shown { rates: self.rates(), series: self.series() }
    }

    /// Nodes that do not vote ask the leader, because a history at each would need requests between all pairs of them.
    pub(super) async fn of_cluster(core: &ControlCore, view: &weir_cluster::ClusterView) -> Shown {
        match view.smap.primary_node().filter(|_| !core.raft.is_voter()) {
            Some(leader) => {
                live::ask(core, leader, What::NodeStats, Self::SELECTOR).await.unwrap_or_default()
            }
            None => core.figures.history.shown(),
        }
    }

    /// Begins to keep the history, if this process is a gateway.
    pub(crate) fn keep(&self, core: &Arc<ControlCore>) {
        if core.config.member.roles.may_vote() {
            runtime::spawn(watch(core.clone()));
        }
    }

    fn add(&self, readings: Vec<(NodeId, Report)>, now_seconds: u64) {
        let mut kept = self.kept.lock();
        let Kept { steps, last, by_process, ended } = &mut *kept;
        // The first reading of a process gives no step, unless the process has just started.
        let step = |(id, now): &(NodeId, Report)| match last.get(id) {
            Some(before) => Some((id.clone(), Work::between(before, now))),
            None if (1..2000 * STEP_SECONDS).contains(&now.uptime_millis) => {
                Some((id.clone(), Work::between(&Report::default(), now)))
            }
            None => None,
        };
        *by_process = readings.iter().filter_map(step).collect();
        if *ended != 0 || !by_process.is_empty() {
            steps.push_back(by_process.values().fold(Work::default(), Work::plus));
        }
        if steps.len() > STEPS_MAX {
            steps.pop_front();
        }
        *ended = now_seconds;
        // A process that did not answer keeps its old reading: its next step has all the work since then.
        last.extend(readings);
    }

    /// The requests to each process, averaged over the last step.
    fn rates(&self) -> BTreeMap<NodeId, Rates> {
        self.kept.lock().by_process.iter().map(|(id, work)| (id.clone(), work.rates())).collect()
    }

    /// All steps.
    fn series(&self) -> Series {
        let kept = self.kept.lock();
        let all = |of: fn(&Work) -> u64| Vec::from_iter(kept.steps.iter().map(of));
        let known = |of: fn(&Work) -> Option<u64>| Vec::from_iter(kept.steps.iter().map(of));
        Series {
            step_seconds: STEP_SECONDS,
            ended: kept.ended,
            gets: all(|w| w.reads().totals.requests),
            puts: all(|w| w.writes().totals.requests),
            errors: all(|w| w.traffic.iter().fold(0, |sum, flow| sum.saturating_add(flow.totals.errors))),
            get_bytes: all(|w| w.reads().totals.sent_bytes),
            put_bytes: all(|w| w.writes().totals.received_bytes),
            get_micros: known(|w| w.reads().totals.micros.checked_div(w.reads().totals.requests)),
            put_micros: known(|w| w.writes().totals.micros.checked_div(w.writes().totals.requests)),
            get_p99_micros: known(|w| w.reads().p99_micros()),
            put_p99_micros: known(|w| w.writes().p99_micros()),
            origin_bytes: all(|w| w.origin_bytes),
            hit_percent: known(Work::hit_percent),
            hit_bytes: all(|w| w.hit_bytes),
            missed_bytes: all(|w| w.missed_bytes),
        }
    }
}

async fn watch(core: Arc<ControlCore>) {
    loop {
        if !core.raft.is_voter() {
            *core.figures.history.kept.lock() = Kept::default();
        } else if let Ok(view) = core.view() {
            let readings =
                join_all(crate::activity::processes(&view, |_| true).into_iter().map(|node| async {
                    Some((node.id.clone(), Report::ask(&core, node, Question::Totals).await?))
                }));
            let readings = readings.await.into_iter().flatten().collect();
            core.figures.history.add(readings, runtime::now_ns() / 1_000_000_000);
            core.figures.history.kept.lock().last.retain(|id, _| view.smap.node(id.as_str()).is_some());
        }
        runtime::sleep(Duration::from_secs(STEP_SECONDS)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn report(uptime_seconds: u64, gets: u64) -> Report {
        let mut report = Report::default();
        report.uptime_millis = uptime_seconds * 1000;
        let reads = &mut report.traffic[Flow::Read as usize];
        (reads.totals.requests, reads.totals.micros, reads.times) = (gets, gets * 5, [(5, gets)].into());
        report
    }

    #[test]
    fn steps_are_differences_over_all_processes() {
        let history = History::default();
        history.add(vec![(id("target01"), report(100, 100)), (id("target02"), report(100, 7))], 10);
        assert!(history.series().gets.is_empty(), "the time of this work is not known");
        history.add(vec![(id("target01"), report(110, 130)), (id("target02"), report(110, 7))], 20);
        // The first process was restarted, the second one did not answer, and a third one has joined.
        history.add(vec![(id("target01"), report(3, 140)), (id("target03"), report(3, 2))], 30);
        history.add(vec![(id("target01"), report(13, 140)), (id("target02"), report(130, 27))], 40);
        let series = history.series();
        assert_eq!((series.gets, series.ended), (vec![30, 142, 20], 40));
        assert_eq!([series.get_micros, series.get_p99_micros], [[Some(5); 3]; 2]);
        assert_eq!([series.put_micros, series.put_p99_micros], [[None; 3]; 2]);
        assert_eq!(history.rates()[&id("target02")].gets, 2);
    }

    #[test]
    fn the_hit_rate_is_that_of_each_step() {
        let history = History::default();
        for (at, (hit_bytes, missed_bytes)) in (1..).zip([(0, 50), (0, 150), (0, 150), (300, 250)]) {
            let mut report = report(100, 0);
            (report.all.hit_bytes, report.all.missed_bytes, report.all.origin_bytes) =
                (hit_bytes, missed_bytes, missed_bytes);
            history.add(vec![(id("target01"), report)], at);
        }
        let series = history.series();
        assert_eq!(
            (series.hit_percent, series.origin_bytes),
            (vec![Some(0), None, Some(75)], vec![100, 0, 100])
        );
    }

    #[test]
    fn an_hour_is_kept() {
        let history = History::default();
        for i in 0..STEPS_MAX as u64 + 5 {
            history.add(vec![(id("target01"), report(100, i * i))], i + 1);
        }
        let gets = history.series().gets;
        assert_eq!((gets.len(), gets.last()), (STEPS_MAX, Some(&(2 * (STEPS_MAX as u64 + 4) - 1))));
    }
}
