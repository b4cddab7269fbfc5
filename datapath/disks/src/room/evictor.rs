//! Decides when to evict, and how much. Each file system and each budget has at most one round at a time, and all of
//! them run at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use weir_cluster::{ClusterView, Fill};
use weir_store::StoreError;

use super::budget::{Budget, Counted};
use super::queue::{Ask, Need, Queue, Refusal};
use super::round::{Freed, Goal, Round};
use super::survey::{Opened, Part};
use super::{PARTS, Room, marks, space_now};
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::set::{Disk, DiskId};

/// Pause between two looks at the disks, unless a fill or a write wakes the evictor.
const LOOK: Duration = Duration::from_millis(250);
/// Shortest pause after a round that could not free enough, and between two counts of a budget.
const REST_MIN: Duration = Duration::from_secs(1);
/// These pauses are also this many times as long as the work, which bounds its share of the walker's time.
const REST_FACTOR: u32 = 20;
/// An evicted file keeps its space until every shard has closed it, which takes up to a second.
const FREED_MAX: Duration = Duration::from_millis(1500);
/// Pause between two looks for that space.
const FREED_LOOK: Duration = Duration::from_millis(4);

/// The subject of a round.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// A file system, by the first of its disks.
    Space(DiskId),
    Budget(weir_types::Bucket, String),
}

struct Evictor {
    volumes: Rc<Volumes>,
    moves: NameLocks,
    running: RefCell<BTreeSet<Subject>>,
}

/// Runs on the walker as long as the node does.
pub(crate) async fn run(volumes: Rc<Volumes>, moves: NameLocks) {
    let evictor = Rc::new(Evictor { volumes, moves, running: RefCell::default() });
    let (mut budgets, mut index) = (Arc::<Vec<Arc<Budget>>>::default(), 0);
    while evictor.volumes.disks().closes_by().is_none() {
        let rooms = Vec::from_iter(evictor.volumes.disks().load().disks.iter().map(|disk| disk.room.clone()));
        if let Some(view) = evictor.moves.view() {
            if std::mem::replace(&mut index, view.index) != view.index {
                budgets = Arc::new(Budget::all(&view, &budgets));
            }
            let outdated = rooms.iter().filter(|room| !Arc::ptr_eq(&room.budgets.load(), &budgets));
            outdated.for_each(|room| room.budgets.store(budgets.clone()));
            evictor.begin_rounds(&view, &budgets);
        }
        // After the timeout the evictor looks too.
        let _ = evictor.volumes.handle().timeout(LOOK, woken(&rooms)).await;
    }
}

async fn woken(rooms: &[Arc<Room>]) {
    std::future::poll_fn(|context| {
        rooms.iter().for_each(|room| room.evictor.register(context.waker()));
        let due = rooms.iter().filter(|room| room.is_due.swap(false, Ordering::AcqRel)).count();
        if due > 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Evictor {
    fn begin_rounds(self: &Rc<Self>, view: &Arc<ClusterView>, budgets: &[Arc<Budget>]) {
        let set = self.volumes.disks().now();
        let mut by_device: BTreeMap<_, Vec<Disk>> = BTreeMap::new();
        for disk in &set.disks {
            by_device.entry(disk.room.device.ok_or(disk.id)).or_default().push(disk.clone());
        }
        for disks in by_device.into_values() {
            self.begin(Subject::Space(disks[0].id), view, disks, None);
        }
        let commits = commits(&set.disks);
        for budget in budgets.iter().filter(|budget| is_due(budget, view, commits)) {
            let [part, _] = &budget.parts;
            let subject = Subject::Budget(part.remote.clone(), part.prefix.clone());
            self.begin(subject, view, set.disks.clone(), Some(budget.clone()));
        }
    }

    fn begin(
        self: &Rc<Self>,
        subject: Subject,
        view: &Arc<ClusterView>,
        disks: Vec<Disk>,
        budget: Option<Arc<Budget>>,
    ) {
        if !self.running.borrow_mut().insert(subject.clone()) {
            return;
        }
        let (running, view) = (Running(self.clone(), subject), view.clone());
        let round = async move {
            let evictor = &running.0;
            let opened = Opened::all(&evictor.volumes, &disks);
            let has_freed = match budget {
                Some(budget) => evictor.for_budget(&view, &opened, &budget).await,
                None => evictor.for_space(&view, &opened).await,
            };
            drop(opened);
            drop(running);
            // Fills may have passed the mark again meanwhile.
            disks.iter().filter(|_| has_freed).for_each(|disk| disk.room.wake());
        };
        if self.volumes.handle().spawn(round).is_err() {
            tracing::debug!("the walker has no room for an eviction: it begins at the next look");
        }
    }

    /// Frees space on one file system, if it needs any. Returns whether it freed some.
    async fn for_space(&self, view: &ClusterView, disks: &[Opened<'_>]) -> bool {
        let Some(first) = disks.first() else { return false };
        let queues = Vec::from_iter(disks.iter().map(|disk| &disk.disk.room.queue));
        let admitted = || queues.iter().fold(0u64, |all, queue| all.wrapping_add(queue.admitted()));
        let (space, admitted_before) = (space_now(&first.volume).await, admitted());
        let (used, total) = (space.used, space.total());
        let (marks, [low, ..]) = (marks(&view.config.space, total), view.config.space.marks(total));
        let asks = queues.iter().flat_map(|queue| queue.open(view.index)).collect();
        let mut goal = Goal { used, total, end: marks.end, low, kept: 0, asks };
        if goal.asks.is_empty() || goal.wanted(u64::MAX) <= marks.begin {
            return false;
        }
        if goal.need() == Need::Fill && view.config.space.fill(used, total) < Fill::Out {
            goal.kept = total / PARTS;
        }
        let remote = view.bmd.iter().filter(|(bucket, _)| bucket.is_remote());
        let chosen = remote.filter(|(_, info)| info.props.lru.enabled || goal.need() > Need::Fill);
        let parts =
            chosen.flat_map(|(bucket, info)| Part::both(bucket, "", !info.props.lru.enabled)).collect();
        let mut stretches =
            Vec::from_iter(disks.iter().map(|disk| std::mem::take(&mut *disk.disk.room.stretches.lock())));
        let round = self.round(view, disks, parts, None, goal);
        let attempt = Attempt::begin(&queues);
        let freed = round.run(&mut stretches).await;
        disks
            .iter()
            .zip(stretches)
            .for_each(|(disk, stretches)| *disk.disk.room.stretches.lock() = stretches);
        let (took, bytes) = (attempt.began.elapsed(), freed.as_ref().map_or(0, |freed| freed.bytes));
        // The next round must see the space of this one. Otherwise it would free the same excess again.
        let until = Instant::now() + FREED_MAX;
        while bytes > 0 && Instant::now() < until && first.expect_in_service().is_ok() {
            let expected =
                used.saturating_add(admitted().wrapping_sub(admitted_before)).saturating_sub(bytes);
            if space_now(&first.volume).await.used <= expected.saturating_add(bytes / 4) {
                break;
            }
            self.volumes.handle().sleep(FREED_LOOK).await;
        }
        attempt.end(&round, &freed, took);
        bytes > 0
    }

    /// Counts the bytes of a budget if that is due, and evicts its excess. Returns whether it freed some.
    async fn for_budget(&self, view: &ClusterView, disks: &[Opened<'_>], budget: &Budget) -> bool {
        let queues = [&budget.queue];
        let attempt = Attempt::begin(&queues);
        let last = *budget.counted.lock();
        if last.is_none_or(|last| last.ended.elapsed() >= last.took * REST_FACTOR) {
            let (before, commits) = (budget.used(), commits(&self.volumes.disks().load().disks));
            match try_join_all(disks.iter().map(|disk| disk.count(&budget.parts))).await {
                Ok(counts) => budget.correct(before, counts.into_iter().sum()),
                Err(error) => tracing::debug!("the bytes under a budget are not counted: {error}"),
            }
            *budget.counted.lock() =
                Some(Counted { ended: Instant::now(), took: attempt.began.elapsed(), commits });
        }
        let Some(goal) = goal_of(budget, view) else { return false };
        let mut known = std::mem::take(&mut *budget.stretches.lock());
        let mut stretches =
            Vec::from_iter(disks.iter().map(|disk| known.remove(&disk.disk.id).unwrap_or_default()));
        let round = self.round(view, disks, budget.parts.to_vec(), Some(budget), goal);
        let freed = round.run(&mut stretches).await;
        *budget.stretches.lock() = disks.iter().map(|disk| disk.disk.id).zip(stretches).collect();
        let took = attempt.began.elapsed();
        attempt.end(&round, &freed, took);
        freed.is_ok_and(|freed| freed.bytes > 0)
    }

    fn round<'r>(
        &'r self,
        view: &'r ClusterView,
        disks: &'r [Opened<'r>],
        mut parts: Vec<Part>,
        budget: Option<&'r Budget>,
        goal: Goal,
    ) -> Round<'r> {
        parts.sort_by(|one, other| one.stored.cmp(&other.stored));
        Round { volumes: &self.volumes, moves: &self.moves, view, disks, parts, budget, goal }
    }
}

/// The goal of a round for a budget, if it needs one.
fn goal_of(budget: &Budget, view: &ClusterView) -> Option<Goal> {
    let (used, asks) = (budget.used(), budget.queue.open(view.index));
    let goal = Goal { used, total: budget.share, end: budget.end(), low: used, kept: 0, asks };
    (!goal.asks.is_empty() && goal.wanted(u64::MAX) > budget.share).then_some(goal)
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

/// Marks a subject as running until it is dropped.
struct Running(Rc<Evictor>, Subject);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.borrow_mut().remove(&self.1);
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
    fn end(self, round: &Round<'_>, freed: &Result<Freed, StoreError>, took: Duration) {
        let refused = freed.as_ref().map_or(Some(0), |freed| freed.refused_bytes);
        match freed {
            Ok(_) | Err(StoreError::Unavailable(_)) => {}
            Err(error) => tracing::warn!("cached copies cannot be evicted: {error}"),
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
