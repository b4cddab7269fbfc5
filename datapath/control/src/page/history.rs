//! The request statistics of the last hour. A voting gateway asks all targets for their counters every ten seconds
//! (one *step*) and keeps the differences. The history begins when the control core gets its first request, and
//! ends with the process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_agreement::runtime;
use weir_ais::live::Series;
use weir_ais::{NodeStats, What};
use weir_cluster::NodeId;
use weir_types::CacheCounts;

use super::live;
use crate::cache::{Question, Report};
use crate::core::ControlCore;

/// Interval between two readings of the counters, in seconds. At this interval each target answers only a few
/// small requests a minute.
const STEP_SECONDS: u64 = 10;
/// Steps that are kept: one hour.
const STEPS_MAX: usize = 360;

/// Request counters of a target or of the cluster: totals since startup, or their growth in one step.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) gets: u64,
    pub(super) puts: u64,
    pub(super) errors: u64,
    pub(super) get_bytes: u64,
    pub(super) put_bytes: u64,
    get_nanos: u64,
    put_nanos: u64,
    hit_bytes: u64,
    missed_bytes: u64,
    origin_bytes: u64,
}

impl Work {
    /// The counters of a target, by their names in AIS, and those of its cache.
    pub(super) fn read(counters: &BTreeMap<String, u64>, cache: CacheCounts) -> Self {
        let count = |name: &str| counters.get(name).copied().unwrap_or(0);
        Self {
            gets: count("get.n"),
            puts: count("put.n"),
            errors: ["get", "put", "head", "del"].iter().map(|op| count(&format!("err.{op}.n"))).sum(),
            get_bytes: count("get.size"),
            put_bytes: count("put.size"),
            get_nanos: count("get.ns.total"),
            put_nanos: count("put.ns.total"),
            hit_bytes: cache.hit_bytes,
            missed_bytes: cache.missed_bytes,
            origin_bytes: cache.origin_bytes,
        }
    }

    fn of(&self, before: &Self, how: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            gets: how(self.gets, before.gets),
            puts: how(self.puts, before.puts),
            errors: how(self.errors, before.errors),
            get_bytes: how(self.get_bytes, before.get_bytes),
            put_bytes: how(self.put_bytes, before.put_bytes),
            get_nanos: how(self.get_nanos, before.get_nanos),
            put_nanos: how(self.put_nanos, before.put_nanos),
            hit_bytes: how(self.hit_bytes, before.hit_bytes),
            missed_bytes: how(self.missed_bytes, before.missed_bytes),
            origin_bytes: how(self.origin_bytes, before.origin_bytes),
        }
    }

    /// The work since an earlier reading. A counter that has decreased belongs to a restarted target, and
    /// counts from 0.
    fn since(&self, before: &Self) -> Self {
        self.of(before, |now, before| if now < before { now } else { now - before })
    }

    fn hit_percent(&self) -> Option<u64> {
        let read = self.hit_bytes.saturating_add(self.missed_bytes);
        (read > 0).then(|| weir_work::percent(self.hit_bytes, read))
    }

    fn plus(&self, other: &Self) -> Self {
        self.of(other, u64::saturating_add)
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
    /// The last counters of each target.
    last: BTreeMap<NodeId, Work>,
    /// The last step of each target.
    by_target: BTreeMap<NodeId, Work>,
}

/// The part of the history that the overview shows.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Shown {
    pub(super) rates: BTreeMap<NodeId, Work>,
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

    fn add(&self, readings: Vec<(NodeId, Work)>, now_seconds: u64) {
        let mut kept = self.kept.lock();
        let Kept { steps, last, by_target, ended } = &mut *kept;
        // A target's first reading gives no step: it covers an unknown time since the target started.
        let step = |(id, work): &(NodeId, Work)| Some((id.clone(), work.since(last.get(id)?)));
        *by_target = readings.iter().filter_map(step).collect();
        let all = by_target.values().fold(Work::default(), |sum, work| sum.plus(work));
        if *ended != 0 {
            steps.push_back(all);
        }
        if steps.len() > STEPS_MAX {
            steps.pop_front();
        }
        *ended = now_seconds;
        // A target that did not answer keeps its old reading: its next step has all the work since then.
        last.extend(readings);
    }

    /// The last counters of a target's cache.
    fn last_of_cache(&self, target: &NodeId) -> CacheCounts {
        let Work { hit_bytes, missed_bytes, origin_bytes, .. } =
            self.kept.lock().last.get(target).copied().unwrap_or_default();
        CacheCounts { hit_bytes, missed_bytes, origin_bytes, ..CacheCounts::default() }
    }

    /// The work of each target per second, averaged over the last step.
    pub(super) fn rates(&self) -> BTreeMap<NodeId, Work> {
        let per_second = |work: &Work| work.of(work, |sum, _| sum / STEP_SECONDS);
        self.kept.lock().by_target.iter().map(|(id, work)| (id.clone(), per_second(work))).collect()
    }

    /// All steps.
    pub(super) fn series(&self) -> Series {
        let kept = self.kept.lock();
        let all = |of: fn(&Work) -> u64| kept.steps.iter().map(of).collect::<Vec<_>>();
        let mean = |nanos: fn(&Work) -> u64, count: fn(&Work) -> u64| {
            kept.steps
                .iter()
                .map(|step| nanos(step).checked_div(count(step)).map(|nanos| nanos / 1000))
                .collect()
        };
        Series {
            step_seconds: STEP_SECONDS,
            ended: kept.ended,
            gets: all(|w| w.gets),
            puts: all(|w| w.puts),
            errors: all(|w| w.errors),
            get_bytes: all(|w| w.get_bytes),
            put_bytes: all(|w| w.put_bytes),
            get_micros: mean(|w| w.get_nanos, |w| w.gets),
            put_micros: mean(|w| w.put_nanos, |w| w.puts),
            origin_bytes: all(|w| w.origin_bytes),
            hit_percent: kept.steps.iter().map(Work::hit_percent).collect(),
        }
    }
}

async fn watch(core: Arc<ControlCore>) {
    loop {
        if !core.raft.is_voter() {
            *core.figures.history.kept.lock() = Kept::default();
        } else if let Ok(view) = core.view() {
            let targets: Vec<_> = view.smap.targets.values().filter(|node| node.is_here()).collect();
            let readings = join_all(targets.iter().map(|target| async {
                let stats = live::ask::<NodeStats>(&core, target, What::NodeStats, &[]);
                let (stats, cache) = join(stats, Report::ask(&core, target, Question::Totals)).await;
                // Without an answer the last counters stay, because zeros would look like a restart.
                let cache =
                    cache.map_or_else(|| core.figures.history.last_of_cache(&target.id), |cache| cache.all);
                Some((target.id.clone(), Work::read(&stats?.tracker, cache)))
            }));
            let readings = readings.await.into_iter().flatten().collect();
            core.figures.history.add(readings, runtime::now_ns() / 1_000_000_000);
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

    fn work(gets: u64) -> Work {
        Work { gets, get_nanos: gets * 5000, ..Work::default() }
    }

    #[test]
    fn steps_are_differences_over_all_targets() {
        let history = History::default();
        history.add(vec![(id("target01"), work(100)), (id("target02"), work(7))], 10);
        assert!(history.series().gets.is_empty(), "the time of this work is not known");
        history.add(vec![(id("target01"), work(130)), (id("target02"), work(7))], 20);
        // The first target was restarted, and the second one did not answer.
        history.add(vec![(id("target01"), work(4))], 30);
        history.add(vec![(id("target01"), work(4)), (id("target02"), work(27))], 40);
        let series = history.series();
        assert_eq!((series.gets, series.ended), (vec![30, 4, 20], 40));
        assert_eq!(series.get_micros, [Some(5); 3]);
        assert_eq!(series.put_micros, [None; 3]);
        assert_eq!(history.rates()[&id("target02")].gets, 2);
    }

    #[test]
    fn the_hit_rate_is_that_of_each_step() {
        let history = History::default();
        for (at, (hit_bytes, missed_bytes)) in (1..).zip([(0, 50), (0, 150), (0, 150), (300, 250)]) {
            let work = Work { hit_bytes, missed_bytes, origin_bytes: missed_bytes, ..Work::default() };
            history.add(vec![(id("target01"), work)], at);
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
            history.add(vec![(id("target01"), work(i * i))], i + 1);
        }
        let gets = history.series().gets;
        assert_eq!((gets.len(), gets.last()), (STEPS_MAX, Some(&(2 * (STEPS_MAX as u64 + 4) - 1))));
    }
}
