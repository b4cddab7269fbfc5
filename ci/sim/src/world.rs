//! The world of one simulation: a single thread with simulated time, its own task scheduler, and random
//! numbers from one seed.
//!
//! A task belongs to a process, or to [`NOBODY`] (messages in transit). Time stands still while any task can
//! run. Then it jumps to the next timer, one timer at a time. The scheduler picks the next task at random. A
//! process can pause, and it can die: then its tasks are dropped wherever they are.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use weir_agreement::runtime::{self, Simulation, Timer};

use crate::drives::Drives;
use crate::net::Net;
use crate::origin::Origin;

/// The number of a process in the simulation, or [`NOBODY`].
pub(super) type Place = usize;
/// The owner of tasks that belong to no process, such as messages in transit.
pub(super) const NOBODY: Place = usize::MAX;
/// Start time of every simulation, in seconds since 1970.
const EPOCH_SECONDS: u64 = 1_700_000_000;

thread_local! {
    static HERE: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// The world. Everything in it runs on the thread that created it.
pub(crate) struct World {
    begin: Instant,
    now: Cell<Duration>,
    chance: Cell<u64>,
    trace: Cell<u64>,
    place: Cell<Place>,
    next: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, Task>>,
    /// Tasks that can run, ordered by their numbers. The order of their wake-ups is not used, because the
    /// seed alone does not always determine it.
    ready: Arc<Mutex<BTreeSet<u64>>>,
    held: RefCell<BTreeMap<Place, Vec<u64>>>,
    standing: RefCell<BTreeSet<Place>>,
    /// The wakers to call, by time and then by the order in which the timers were set.
    timers: RefCell<BTreeMap<(Duration, u64), Waker>>,
    timers_set: Cell<u64>,
    /// While this is set, [`by_chance`] makes no long pauses.
    pub(super) is_calm: Cell<bool>,
    /// Whether processes watch their disks and links, and requests wait for leases and silent peers as at a node.
    /// Without this, requests fail early, so that more of them meet each fault.
    pub(super) has_failover: Cell<bool>,
    /// Message of the first task that panicked.
    panicked: RefCell<Option<String>>,
    pub(super) net: Net,
    pub(super) drives: Drives,
    pub(super) origin: RefCell<Origin>,
}

struct Task {
    place: Place,
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
}

struct Wakes {
    task: u64,
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.task);
    }
}

impl Simulation for World {
    fn now(&self) -> Instant {
        self.begin + self.now.get()
    }

    fn now_ns(&self) -> u64 {
        EPOCH_SECONDS * 1_000_000_000 + u64::try_from(self.now.get().as_nanos()).unwrap_or(0)
    }

    fn sleep_until(&self, at: Instant) -> Timer {
        Box::pin(Sleep::until(at.saturating_duration_since(self.begin)))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_at(self.place.get(), task);
    }

    fn random_byte(&self) -> u8 {
        self.draw().to_le_bytes()[3]
    }

    fn disk_delay(&self, is_durable: bool) -> Option<BoxFuture<'static, ()>> {
        self.drives.state_delay(self.place.get(), is_durable)
    }
}

impl World {
    /// Starts a simulation on this thread. It lasts until [`World::end`].
    pub(super) fn begin(seed: u64) -> Rc<Self> {
        let world = Rc::new(Self {
            begin: Instant::now(),
            now: Cell::default(),
            chance: Cell::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d),
            trace: Cell::new(seed),
            place: Cell::new(NOBODY),
            next: Cell::default(),
            tasks: RefCell::default(),
            ready: Arc::default(),
            held: RefCell::default(),
            standing: RefCell::default(),
            timers: RefCell::default(),
            timers_set: Cell::default(),
            is_calm: Cell::default(),
            has_failover: Cell::default(),
            panicked: RefCell::default(),
            net: Net::default(),
            drives: Drives::default(),
            origin: RefCell::default(),
        });
        HERE.set(Some(world.clone()));
        runtime::simulate(Some(world.clone()));
        world
    }

    /// Ends the simulation. Tasks are dropped while the world still exists, because they may use it.
    pub(super) fn end(&self) {
        self.net.clear();
        let tasks = self.tasks.take();
        drop(tasks);
        HERE.set(None);
        runtime::simulate(None);
    }

    /// The world of this thread, if a simulation runs here.
    pub(crate) fn here() -> Option<Rc<Self>> {
        HERE.with_borrow(Clone::clone)
    }

    /// Simulated time since the start.
    pub(super) fn elapsed(&self) -> Duration {
        self.now.get()
    }

    /// 64 random bits (splitmix64).
    pub(super) fn draw(&self) -> u64 {
        let state = self.chance.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.chance.set(state);
        let mut z = state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random number below `end`, which must be above 0.
    pub(super) fn below(&self, end: u64) -> u64 {
        self.draw() % end
    }

    /// True in `part` of 1000 cases.
    pub(super) fn chance(&self, part: u64) -> bool {
        self.below(1000) < part
    }

    /// Adds an event to the trace. Two runs of one seed must have the same trace.
    pub(super) fn note(&self, what: u64) {
        let mixed = (self.trace.get() ^ what).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
        self.trace.set(mixed ^ u64::try_from(self.now.get().as_nanos()).unwrap_or(0));
    }

    /// Hash of all events so far.
    pub(super) fn trace(&self) -> u64 {
        self.trace.get()
    }

    /// The process whose task is running.
    pub(super) fn place(&self) -> Place {
        self.place.get()
    }

    /// Starts a task of the process that is running.
    pub(super) fn spawn_here(task: impl Future<Output = ()> + 'static) {
        let world = Self::here().expect("a simulation runs on this thread");
        world.spawn_at(world.place(), task);
    }

    pub(super) fn spawn_at(&self, place: Place, task: impl Future<Output = ()> + 'static) {
        let number = self.number();
        let waker = Waker::from(Arc::new(Wakes { task: number, ready: self.ready.clone() }));
        let task = Task { place, future: Box::pin(task), waker };
        self.tasks.borrow_mut().insert(number, task);
        self.ready.lock().insert(number);
    }

    fn number(&self) -> u64 {
        self.next.set(self.next.get() + 1);
        self.next.get()
    }

    pub(crate) fn sleep(&self, time: Duration) -> Sleep {
        Sleep::until(self.now.get() + time)
    }

    /// Runs all tasks that can run, then jumps to the next timer. Returns `false` if no timer is left, so
    /// that nothing can ever happen again.
    pub(super) fn step(&self) -> bool {
        self.settle();
        let Some(((at, _), waker)) = self.timers.borrow_mut().pop_first() else { return false };
        self.now.set(self.now.get().max(at));
        waker.wake();
        self.settle();
        true
    }

    fn settle(&self) {
        loop {
            let ready = self.ready.lock().len();
            if ready == 0 {
                return;
            }
            let number = {
                let at = usize::try_from(self.below(ready as u64)).unwrap_or(0);
                let mut ready = self.ready.lock();
                let Some(number) = ready.iter().nth(at).copied() else { return };
                ready.remove(&number);
                number
            };
            let task = self.tasks.borrow_mut().remove(&number);
            // The task has ended, or was woken twice.
            let Some(mut task) = task else { continue };
            if self.standing.borrow().contains(&task.place) {
                self.held.borrow_mut().entry(task.place).or_default().push(number);
                self.tasks.borrow_mut().insert(number, task);
                continue;
            }
            self.note(number);
            self.place.set(task.place);
            let waker = task.waker.clone();
            let mut poll = || task.future.as_mut().poll(&mut Context::from_waker(&waker));
            match catch_unwind(AssertUnwindSafe(&mut poll)) {
                Ok(Poll::Pending) => drop(self.tasks.borrow_mut().insert(number, task)),
                Ok(Poll::Ready(())) => {}
                Err(said) => self.note_panic(said.as_ref()),
            }
            self.place.set(NOBODY);
        }
    }

    fn note_panic(&self, said: &(dyn Any + Send)) {
        let text = said.downcast_ref::<String>().cloned();
        let text = text.or_else(|| said.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        self.panicked.borrow_mut().get_or_insert(text.unwrap_or_default());
    }

    /// Message of the first task that panicked, if any. No task may panic.
    pub(super) fn panicked(&self) -> Option<String> {
        self.panicked.borrow().clone()
    }

    /// Pauses or resumes a process.
    pub(super) fn stand(&self, place: Place, still: bool) {
        if still {
            self.standing.borrow_mut().insert(place);
        } else if self.standing.borrow_mut().remove(&place) {
            let held = self.held.borrow_mut().remove(&place).unwrap_or_default();
            self.ready.lock().extend(held);
        }
    }

    pub(super) fn stands(&self, place: Place) -> bool {
        self.standing.borrow().contains(&place)
    }

    /// Kills a process: its tasks are dropped wherever they are.
    pub(super) fn kill(&self, place: Place) {
        self.stand(place, false);
        let (dead, alive): (Vec<_>, Vec<_>) =
            self.tasks.take().into_iter().partition(|(_, task)| task.place == place);
        *self.tasks.borrow_mut() = alive.into_iter().collect();
        // Drop the tasks only when nothing of the world is borrowed, because they may wake others.
        drop(dead);
    }
}

/// See [`World::has_failover`].
pub(super) fn has_failover() -> bool {
    World::here().is_some_and(|world| world.has_failover.get())
}

/// A random time up to `max`, and occasionally up to 30 times as long.
pub(super) fn by_chance(max: Duration) -> Duration {
    World::here().map_or(Duration::ZERO, |world| {
        let max = if world.chance(30) && !world.is_calm.get() { max * 30 } else { max };
        Duration::from_nanos(world.below(u64::try_from(max.as_nanos()).unwrap_or(1)))
    })
}

/// Waits until a point in simulated time. Dropping it removes its timer, so that nobody is woken in vain.
pub(crate) struct Sleep {
    until: Duration,
    /// The timer's number and its waker, once the timer is set.
    set: Option<(u64, Waker)>,
}

impl Sleep {
    fn until(until: Duration) -> Self {
        Self { until, set: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // The simulation has ended, so this future never resolves.
        let Some(world) = World::here() else { return Poll::Pending };
        if world.now.get() >= self.until {
            return Poll::Ready(());
        }
        let number = match &self.set {
            Some((_, waker)) if waker.will_wake(cx.waker()) => return Poll::Pending,
            Some((number, _)) => *number,
            None => {
                world.timers_set.set(world.timers_set.get() + 1);
                world.timers_set.get()
            }
        };
        world.timers.borrow_mut().insert((self.until, number), cx.waker().clone());
        self.set = Some((number, cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let (Some((number, _)), Some(world)) = (&self.set, World::here()) {
            world.timers.borrow_mut().remove(&(self.until, *number));
        }
    }
}
