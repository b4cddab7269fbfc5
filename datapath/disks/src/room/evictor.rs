//! Decides when to evict, and how much. Each file system and each budget has at most one round at a time, and all of
//! them run at once. Each walker runs an evictor, and the first that sees a need leads the round.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use weir_cluster::{ClusterView, Fill};
use weir_store::{Disk as _, StoreError};

use super::budget::{Budget, Counted};
use super::claims::{Counts, Sender};
use super::queue::{Ask, Need, Queue, Refusal};
use super::round::{Freed, Goal, Round};
use super::stretches::Stretches;
use super::survey::{Opened, Part};
use super::{FILE_BYTES, PARTS, Room, extra, marks, of_files, space_now};
use crate::background::Walker;
use crate::set::Disk;
use crate::state::DiskState;

/// Pause between two looks at the disks, unless a fill or a write wakes the evictor.
const LOOK: Duration = Duration::from_millis(250);
/// Shortest pause after a round that could not free enough, and between two counts of a budget.
const REST_MIN: Duration = Duration::from_secs(1);
/// These pauses are also this many times as long as the work, which bounds its share of the walkers' time.
const REST_FACTOR: u32 = 20;
/// An evicted file keeps its space until every shard has closed it, which takes up to a second.
const FREED_MAX: Duration = Duration::from_millis(1500);
/// Pause between two looks for that space.
const FREED_LOOK: Duration = Duration::from_millis(4);

type All = Arc<Vec<Arc<Budget>>>;

/// The budgets of a target, with the log index of their view. All evictors share them.
#[derive(Clone, Default)]
pub(crate) struct Budgets(Arc<Mutex<(u64, All)>>);

impl Budgets {
    /// Returns the current view and its budgets, and gives those to all disks.
    fn follow(&self, state: &DiskState, disks: &[Disk]) -> Option<(Arc<ClusterView>, All)> {
        // The view is read under the lock, so that an older one never replaces a newer one.
        let (index, budgets) = &mut *self.0.lock();
        let view = state.views().now()?;
        if std::mem::replace(index, view.index) != view.index {
            *budgets = Arc::new(Budget::all(&view, budgets));
        }
        let outdated = disks.iter().filter(|disk| !Arc::ptr_eq(&disk.room.budgets.load(), budgets));
        outdated.for_each(|disk| disk.room.budgets.store(budgets.clone()));
        Some((view, budgets.clone()))
    }
}

/// The used bytes of a file system once the space of all evicted files is back.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    used: u64,
    /// The bytes that claims had settled at the time of `used`.
    settled: u64,
}

impl Expected {
    fn used(self, settled: u64) -> u64 {
        self.used.saturating_add(settled.wrapping_sub(self.settled))
    }
}

#[derive(Clone)]
struct Evictor(Rc<Walker>);

/// Runs as long as its walker does.
pub(crate) async fn run(walker: Rc<Walker>, budgets: Budgets) {
    let (evictor, Walker { volumes, is_retired, .. }) = (Evictor(walker.clone()), &*walker);
    let mut expired = Instant::now();
    while volumes.disks().closes_by().is_none() && !is_retired.get() {
        evictor.expire_extra_copies(&mut expired);
        match evictor.begin_rounds(&budgets) {
            // After the timeout the evictor looks too.
            Some(room) => volumes.handle().timeout(LOOK, woken(&room)).await.unwrap_or(()),
            None => volumes.handle().sleep(LOOK).await,
        }
    }
}

async fn woken(room: &Room) {
    std::future::poll_fn(|context| {
        room.evictor.register(context.waker());
        if room.is_due.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Evictor {
    /// Begins a pass over the extra copies of the walker's disk, four times within the time that they may be idle.
    fn expire_extra_copies(&self, last: &mut Instant) {
        let idle = self.0.state.views().now().and_then(|view| extra::idle_max(&view));
        let Some(idle) = idle.filter(|idle| last.elapsed() >= *idle / 4) else { return };
        *last = Instant::now();
        let (crew, set) = (self.0.state.crew.clone(), self.0.volumes.disks().now());
        let Some(disk) = set.disks.iter().find(|disk| disk.id == self.0.disk).cloned() else { return };
        self.0.spawn(async move {
            if let Err(error) = Opened::on_walker(&crew, disk, move |disk| extra::expire(disk, idle)).await {
                tracing::debug!("idle hot replicas are not removed: {error}");
            }
        });
    }

    /// Begins the rounds that are due. Returns the state of the walker's disk, if that is in the set.
    fn begin_rounds(&self, budgets: &Budgets) -> Option<Arc<Room>> {
        let set = self.0.volumes.disks().now();
        let own = set.disks.iter().find(|disk| disk.id == self.0.disk)?;
        if let Some((view, budgets)) = budgets.follow(&self.0.state, &set.disks) {
            let device = |disk: &Disk| disk.room.device.ok_or(disk.id);
            let sharing = set.disks.iter().filter(|disk| device(disk) == device(own));
            let first = sharing.clone().next().unwrap_or(own);
            self.begin(&first.room.has_round, &view, sharing, None);
            let commits = commits(&set.disks);
            for budget in budgets.iter().filter(|budget| is_due(budget, &view, commits)) {
                self.begin(&budget.has_round, &view, set.disks.iter(), Some(budget.clone()));
            }
        }
        Some(own.room.clone())
    }

    fn begin<'d>(
        &self,
        has_round: &Arc<AtomicBool>,
        view: &Arc<ClusterView>,
        disks: impl Iterator<Item = &'d Disk>,
        budget: Option<Arc<Budget>>,
    ) {
        if has_round.swap(true, Ordering::AcqRel) {
            return;
        }
        let (running, evictor, view) = (Running(has_round.clone()), self.clone(), view.clone());
        let disks = Vec::from_iter(
            disks.filter(|disk| disk.mountpath.poisoned().is_none() && !disk.watch.is_stalled()).cloned(),
        );
        self.0.spawn(async move {
            let has_freed = match budget {
                Some(budget) => evictor.for_budget(&view, &disks, &budget).await,
                None => {
                    evictor.estimate(&view, &disks).await;
                    evictor.for_space(&view, &disks).await
                }
            };
            drop(running);
            // Fills may have passed the mark again meanwhile.
            disks.iter().filter(|_| has_freed).for_each(|disk| disk.room.wake());
        });
    }

    /// Tells the writes that wait for a promise how much of a file system they may evict.
    async fn estimate(&self, view: &Arc<ClusterView>, disks: &[Disk]) {
        if disks.iter().filter(|disk| disk.room.promises.take_wish()).count() == 0 {
            return;
        }
        let (began, ask) = (Instant::now(), Ask { need: Need::Write, bytes: 0 });
        let round = round_of_disks(view, disks, Goal::of_spare(ask, 0, u64::MAX, 0));
        let bytes =
            with_stretches(disks, async |stretches| round.estimate(&self.0.state.crew, stretches).await)
                .await;
        disks.iter().for_each(|disk| disk.room.promises.note_estimate(began, *bytes.as_ref().unwrap_or(&0)));
    }

    /// Frees space on one file system, if it needs any. Returns whether it freed some.
    async fn for_space(&self, view: &Arc<ClusterView>, disks: &[Disk]) -> bool {
        let (Ok(volume), Some(first)) = (self.0.own(), disks.first()) else { return false };
        // An idle committer looks too rarely for the leader, which compares the targets when one of them is full.
        if let Ok(space) = volume.disk().space().await {
            disks.iter().for_each(|disk| disk.mountpath.note_space(space));
        }
        let queues = Vec::from_iter(disks.iter().map(|disk| &disk.room.queue));
        let sum = |of: fn(&Counts) -> u64| {
            disks.iter().fold(0u64, |all, disk| all.wrapping_add(of(&disk.room.claims.counts())))
        };
        let (settled, filling) =
            (|| sum(|counts| counts.settled), || sum(|counts| counts.of(Sender::Server)));
        let (space, settled_before) = (space_now(&volume).await, settled());
        let expected = first.room.expected.lock().take().map_or(u64::MAX, |last| last.used(settled_before));
        let asks = Vec::from_iter(queues.iter().flat_map(|queue| queue.open(view.index)));
        let (used, marks, files) =
            (space.used.min(expected), marks(&view.config.space, space.total()), of_files(space));
        let of_inodes = || {
            let one_each =
                |(ask, count): &(Ask, u64)| (Ask { bytes: ask.bytes.min(FILE_BYTES), ..*ask }, *count);
            let goal = goal_of_disk(view, files.used, files.total(), asks.iter().map(one_each).collect());
            Some(Goal { counts_files: true, ..goal.filter(|_| files.total() > 0)? })
        };
        let claimed =
            if asks.iter().all(|(ask, _)| *ask == Ask::AHEAD) { filling() } else { sum(Counts::all) };
        let of_spare = || {
            let ask = queues.iter().filter_map(|queue| queue.spare()).max()?;
            Some(Goal::of_spare(ask, used.saturating_add(claimed), space.total(), marks.end_of_spare))
        };
        let goal = goal_of_disk(view, used.saturating_add(claimed), space.total(), asks.clone());
        let Some(goal) = goal.or_else(of_inodes).or_else(of_spare) else {
            return false;
        };
        let round = round_of_disks(view, disks, goal);
        let attempt = Attempt::begin(&queues);
        let freed =
            with_stretches(disks, async |stretches| round.run(&self.0.state.crew, stretches).await).await;
        let (took, bytes) = (attempt.began.elapsed(), freed.as_ref().map_or(0, |freed| freed.bytes));
        // The next round must see the space of this one. Otherwise it would free the same excess again.
        let until = Instant::now() + FREED_MAX;
        let published = self.0.volumes.disks();
        let is_in_service =
            || published.closes_by().is_none() && disks.iter().all(|disk| published.load().has(disk.id));
        let expected = Expected { used: used.saturating_sub(bytes), settled: settled_before };
        let is_met = freed.as_ref().is_ok_and(|freed| freed.refused_bytes.is_none());
        let is_back = |now| of_files(now).used <= files.used.saturating_sub(bytes / 2);
        while round.goal.counts_files
            && !is_back(space_now(&volume).await)
            && Instant::now() < until
            && is_in_service()
        {
            self.0.volumes.handle().sleep(FREED_LOOK).await;
        }
        while !round.goal.counts_files
            && expected.used < space.used
            && Instant::now() < until
            && is_in_service()
        {
            if space_now(&volume).await.used <= expected.used(settled()).saturating_add(bytes / 4) {
                break;
            }
            if is_met && expected.used(settled()).saturating_add(filling()) > marks.begin {
                // New fills need a round in any case, and would soon have to wait for it.
                *first.room.expected.lock() = Some(expected);
                break;
            }
            self.0.volumes.handle().sleep(FREED_LOOK).await;
        }
        attempt.end(&round, &freed, took);
        bytes > 0
    }

    /// Counts the bytes of a budget if that is due, and evicts its excess. Returns whether it freed some.
    async fn for_budget(&self, view: &Arc<ClusterView>, disks: &[Disk], budget: &Arc<Budget>) -> bool {
        let queues = [&budget.queue];
        let attempt = Attempt::begin(&queues);
        let last = *budget.counted.lock();
        if last.is_none_or(|last| last.ended.elapsed() >= last.took * REST_FACTOR) {
            let commits = commits(&self.0.volumes.disks().load().disks);
            budget.tally.lock().begin_count();
            let count = |disk: &Disk| {
                let budget = budget.clone();
                let count = move |disk: Opened| async move { disk.count(&budget).await };
                Opened::on_walker(&self.0.state.crew, disk.clone(), count)
            };
            let counts = try_join_all(disks.iter().map(count))
                .await
                .inspect_err(|error| tracing::debug!("the bytes under a budget are not counted: {error}"));
            budget.tally.lock().end_count(counts.ok().map(|counts| counts.into_iter().sum()));
            *budget.counted.lock() =
                Some(Counted { ended: Instant::now(), took: attempt.began.elapsed(), commits });
        }
        let Some(goal) = goal_of(budget, view) else { return false };
        let mut known = std::mem::take(&mut *budget.stretches.lock());
        let mut stretches =
            Vec::from_iter(disks.iter().map(|disk| known.remove(&disk.id).unwrap_or_default()));
        let round = round(view, disks, budget.parts.to_vec(), Some(budget.clone()), goal);
        let freed = round.run(&self.0.state.crew, &mut stretches).await;
        *budget.stretches.lock() = disks.iter().map(|disk| disk.id).zip(stretches).collect();
        let took = attempt.began.elapsed();
        attempt.end(&round, &freed, took);
        freed.is_ok_and(|freed| freed.bytes > 0)
    }
}

/// A round for a file system.
fn round_of_disks(view: &Arc<ClusterView>, disks: &[Disk], goal: Goal) -> Arc<Round> {
    let remote = view.bmd.iter().filter(|(bucket, _)| bucket.is_remote());
    let chosen = remote.filter(|(_, info)| info.props.lru.enabled || goal.need() > Need::Fill);
    // Without the hub's few documents, no cached repository loads while the hub is down.
    let parts = chosen.flat_map(|(bucket, info)| {
        Part::both(bucket, "", !info.props.lru.enabled || bucket.is_of_hub(weir_types::hub::API))
    });
    let parts = parts.chain([Part::extra(), Part::member_pages()]).collect();
    round(view, disks, parts, None, goal)
}

async fn with_stretches<T>(disks: &[Disk], work: impl AsyncFnOnce(&mut [Stretches]) -> T) -> T {
    let mut stretches =
        Vec::from_iter(disks.iter().map(|disk| std::mem::take(&mut *disk.room.stretches.lock())));
    let done = work(&mut stretches).await;
    disks.iter().zip(stretches).for_each(|(disk, stretches)| *disk.room.stretches.lock() = stretches);
    done
}

fn round(
    view: &Arc<ClusterView>,
    disks: &[Disk],
    mut parts: Vec<Part>,
    budget: Option<Arc<Budget>>,
    goal: Goal,
) -> Arc<Round> {
    parts.sort_by(|one, other| one.stored.cmp(&other.stored));
    Arc::new(Round { view: view.clone(), disks: disks.to_vec(), parts, budget, goal })
}

/// The goal of a round for the bytes or the inodes of a file system, if it needs one.
fn goal_of_disk(view: &ClusterView, used: u64, total: u64, asks: Vec<(Ask, u64)>) -> Option<Goal> {
    let (marks, [low, ..]) = (marks(&view.config.space, total), view.config.space.marks(total));
    let end_of_pins = marks.writes.saturating_sub(2 * (total / PARTS)).max(marks.end);
    let mut goal = Goal { used, total, end: marks.end, end_of_pins, counts_files: false, low, kept: 0, asks };
    if goal.need() == Need::Fill && view.config.space.fill(used, total) < Fill::Out {
        goal.kept = total / PARTS;
    }
    (!goal.asks.is_empty() && goal.wanted(u64::MAX) > marks.begin).then_some(goal)
}

/// The goal of a round for a budget, if it needs one.
fn goal_of(budget: &Budget, view: &ClusterView) -> Option<Goal> {
    let (used, asks) = (budget.used(), budget.queue.open(view.index));
    let (total, end) = (budget.share, budget.end());
    let goal = Goal { used, total, end, end_of_pins: end, counts_files: false, low: used, kept: 0, asks };
    let of_spare = || Some(Goal::of_spare(budget.queue.spare()?, used, total, end));
    (!goal.asks.is_empty() && goal.wanted(u64::MAX) > budget.share).then_some(goal).or_else(of_spare)
}

/// Whether a budget needs a round, or a new count because the disks have changed.
fn is_due(budget: &Budget, view: &ClusterView, commits: u64) -> bool {
    let is_old = |last: Counted| last.commits != commits && last.ended.elapsed() >= rest(last.took);
    let last = *budget.counted.lock();
    last.is_none_or(is_old) || goal_of(budget, view).is_some()
}

fn commits(disks: &[Disk]) -> u64 {
    disks.iter().map(|disk| disk.mountpath.stats().commits).sum()
}

fn rest(took: Duration) -> Duration {
    (took * REST_FACTOR).max(REST_MIN)
}

/// Marks a file system or a budget as having a round, until it is dropped.
struct Running(Arc<AtomicBool>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// The state of the queues when a round began.
struct Attempt<'q> {
    began: Instant,
    fills: Vec<(&'q Queue, u64)>,
}

impl<'q> Attempt<'q> {
    fn begin(queues: &[&'q Queue]) -> Self {
        Self { began: Instant::now(), fills: queues.iter().map(|queue| (*queue, queue.fills())).collect() }
    }

    /// Tells the queues which requests the round could not meet.
    fn end(self, round: &Round, freed: &Result<Freed, StoreError>, took: Duration) {
        let refused = freed.as_ref().map_or(Some(0), |freed| freed.refused_bytes);
        match freed {
            Ok(_) | Err(StoreError::Unavailable(_) | StoreError::Shortage(_)) => {}
            Err(error) => tracing::warn!("cached objects cannot be evicted: {error}"),
        }
        if round.goal.need() == Need::Spare {
            let until = refused.map(|_| Instant::now() + rest(took));
            return self.fills.into_iter().for_each(|(queue, _)| queue.answer_spare(until));
        }
        let Some(bytes) = refused else { return };
        // Only a round in vain needs a long pause. The time of evictions says nothing about the next survey.
        let pause = if freed.as_ref().is_ok_and(|freed| freed.bytes > 0) { REST_MIN } else { rest(took) };
        let (ask, until) = (Ask { need: round.goal.need(), bytes }, Instant::now() + pause);
        for (queue, fills) in self.fills {
            queue.refuse(Refusal { ask, until, index: round.view.index, fills });
        }
    }
}
