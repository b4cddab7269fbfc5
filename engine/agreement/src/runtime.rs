//! Time, tasks, workers and random numbers for the control core. They come from tokio and the system. A
//! [`Simulation`] may replace them on its thread, so that it runs the same code as a node.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::ControlError;

/// A future that resolves at a point in time.
pub type Timer = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// A simulated world: a clock, a scheduler and random numbers, all on one thread.
pub trait Simulation {
    /// The current time.
    fn now(&self) -> Instant;
    /// Nanoseconds since 1970.
    fn now_ns(&self) -> u64;
    /// Resolves at the time `at`.
    fn sleep_until(&self, at: Instant) -> Timer;
    /// Starts a task of the process that is running.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// The next random byte.
    fn random_byte(&self) -> u8;
    /// The wait of a write to the running process's state file, if its disk is slow or hangs.
    fn disk_delay(&self, is_durable: bool) -> Option<BoxFuture<'static, ()>>;
}

thread_local! {
    static SIMULATION: RefCell<Option<Rc<dyn Simulation>>> = const { RefCell::new(None) };
    #[cfg(debug_assertions)]
    static INJECTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Makes the calling thread use a simulated world. With `None` it uses the real one again.
pub fn simulate(world: Option<Rc<dyn Simulation>>) {
    SIMULATION.set(world);
}

/// The simulation of the calling thread. A thread that is ending has none.
pub fn simulation() -> Option<Rc<dyn Simulation>> {
    SIMULATION.try_with(|world| world.borrow().clone()).ok().flatten()
}

/// The time limit passed first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the time was up")]
pub struct Late;

/// The current time.
pub fn now() -> Instant {
    if let Some(world) = simulation() {
        return world.now();
    }
    Instant::now()
}

/// Time since `then`.
pub fn since(then: Instant) -> Duration {
    now().saturating_duration_since(then)
}

/// Nanoseconds since 1970; 0 if the clock is set before 1970.
pub fn now_ns() -> u64 {
    if let Some(world) = simulation() {
        return world.now_ns();
    }
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Waits for a duration.
pub async fn sleep(time: Duration) {
    let simulated = simulation().map(|world| world.sleep_until(world.now() + time));
    if let Some(sleep) = simulated {
        return sleep.await;
    }
    tokio::time::sleep(time).await;
}

/// The result of `future`, or an error if it takes longer than `time`.
pub async fn timeout<F: Future>(time: Duration, future: F) -> Result<F::Output, Late> {
    let simulated = simulation().map(|world| world.sleep_until(world.now() + time));
    if let Some(sleep) = simulated {
        return match select(pin!(future), sleep).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(Late),
        };
    }
    tokio::time::timeout(time, future).await.map_err(|_| Late)
}

/// Starts a background task on the caller's runtime. It ends with the process.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    if let Some(world) = simulation() {
        return world.spawn(task.boxed());
    }
    // Without the box, tokio's task is compiled again for each caller.
    drop(tokio::spawn(task.boxed()));
}

/// The thread that runs Raft and the keepalives. In the simulation it is the only thread.
#[derive(Clone)]
pub struct ControlThread {
    id: ThreadId,
    /// `None` in the simulation.
    runtime: Option<Handle>,
}

impl ControlThread {
    /// The calling thread.
    pub(crate) fn this() -> Self {
        Self { id: thread::current().id(), runtime: Handle::try_current().ok() }
    }

    /// Whether the caller runs on this thread.
    pub fn is_current(&self) -> bool {
        self.id == thread::current().id()
    }

    /// Runs `work` on this thread. The work ends if its caller stops waiting, and its panic becomes the caller's.
    pub async fn run<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Result<T, ControlError> {
        let Some(runtime) = self.runtime.as_ref().filter(|_| !self.is_current()) else {
            return Ok(work.await);
        };
        let mut task = JoinSet::new();
        task.spawn_on(work, runtime);
        match task.join_next().await {
            Some(Ok(result)) => Ok(result),
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => Err(ControlError::Stopped),
        }
    }
}

/// Runs long or blocking work on a thread that runs no tasks. An error means that the work panicked.
pub async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ControlError> {
    if simulation().is_some() {
        return Ok(work());
    }
    let (done, result) = tokio::sync::oneshot::channel();
    // Without the box, tokio's task is compiled again for each caller.
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(done.send(work())));
    let failed = |why: &dyn std::fmt::Display| ControlError::Thread(format!("control worker: {why}"));
    tokio::task::spawn_blocking(work).await.map_err(|e| failed(&e))?;
    result.await.map_err(|e| failed(&e))
}

/// Lets a simulated disk delay a write of the state file. A real disk delays the worker instead.
pub(crate) async fn wait_for_disk(is_durable: bool) {
    let delay = simulation().and_then(|world| world.disk_delay(is_durable));
    if let Some(delay) = delay {
        delay.await;
    }
}

/// Random bytes, for IDs.
pub fn random<const N: usize>() -> [u8; N] {
    if let Some(world) = simulation() {
        return std::array::from_fn(|_| world.random_byte());
    }
    rand::random()
}

/// Bugs that tests inject, to verify that the simulation finds them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// A new leader ignores the leases that the previous leader granted.
    OldLeasesForgotten,
    /// The leader grants a lease to a process that has not applied every acknowledged change.
    LeaseBehind,
    /// A process counts its lease from the answer instead of the request.
    LeaseFromAnswer,
    /// The leader grants leases without a majority.
    LeaseUnconfirmed,
    /// One confirmation by a majority proves the leadership forever.
    ClaimForEver,
    /// A change is acknowledged as soon as a majority has it.
    AnsweredWhenAgreed,
    /// The leader assumes that a process marked as away holds no lease.
    AwayHasNoLease,
    /// A change of the voters that ended after its first step is never completed.
    JointForEver,
    /// The leader ignores every answer to an append that takes longer than the pause between two heartbeats.
    SlowPeerUnheard,
    /// The late answer to a heartbeat counts for the entries that are sent after it.
    HeartbeatIsFirstTry,
    /// The leader hands every proposal to Raft at once.
    ProposalsUnbounded,
    /// A vote is not synced to disk.
    VoteNotSynced,
    /// A target reports that it holds no foreign objects before it has checked.
    NothingLookedFor,
    /// A target that is away when the owners change is assumed to hold no objects.
    AwayHoldsNothing,
    /// A node that was removed from the map is admitted again with its old objects.
    RemovedIsTakenIn,
    /// A node that returns is admitted although its removal stands earlier in the log.
    ReturnAfterRemoval,
    /// A sync of replicas ignores that another target lacks an object.
    ReplicaPassedOver,
    /// A target that lost its objects stays the owner of a name if the name's other targets were lost before it.
    EmptiedOwnerTrusted,
    /// A target keeps the loss of a disk to itself, because a view without a lease shows no protected bucket.
    LossJudgedByOldView,
    /// The leader renews the lease of a process that does not apply the log.
    LeaseWithoutProgress,
    /// The leader confirms its quorum through Raft's queue, behind the syncs of the log.
    ConfirmedInQueue,
    /// A voter votes right after it has confirmed a leader.
    PromiseBroken,
    /// A voter confirms a leader after it has voted for a later one.
    OldLeaderConfirmed,
    /// A voter raises its term without a pre-vote.
    NoPreVote,
    /// A leader that receives no keepalives or answers keeps the leadership, and blames the others.
    DeafLeaderStays,
    /// A leader whose state disk hangs keeps the leadership.
    StalledLeaderStays,
    /// A process counts the time in which it did not run as the silence of others.
    OwnPauseCounted,
    /// The leader marks more running targets offline than protection bears.
    MarksUncapped,
    /// A marked process returns with its first healthy keepalive.
    NoHoldDown,
    /// The leader never suspects the process that reports broken links.
    AccuserTrusted,
    /// The choice of voters ignores failure domains.
    VotersInOneDomain,
    /// Placement ignores failure domains.
    DomainsIgnored,
    /// A change is acknowledged before the cache nodes have applied it.
    SubleasesIgnored,
    /// A restarted gateway ignores the subleases that its previous run granted.
    OldSubleasesForgotten,
}

/// Injects a bug into everything that runs on the calling thread. Panics in a build without debug assertions.
pub fn inject(bug: Option<Bug>) {
    #[cfg(debug_assertions)]
    INJECTED.set(bug);
    assert!(cfg!(debug_assertions) || bug.is_none(), "injected bugs need a build with debug assertions");
}

/// Whether the bug is injected, by [`inject`] or by the environment (`WEIR_INJECTED=ClaimForEver`).
#[cfg(debug_assertions)]
pub fn injected(bug: Bug) -> bool {
    INJECTED.get() == Some(bug) || asked_for().is_some_and(|name| *name == format!("{bug:?}"))
}

/// Whether the bug is injected: never in this build.
#[cfg(not(debug_assertions))]
pub const fn injected(_: Bug) -> bool {
    false
}

/// The name of the bug that the environment asks for.
#[cfg(debug_assertions)]
fn asked_for() -> Option<&'static String> {
    static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    NAME.get_or_init(|| std::env::var("WEIR_INJECTED").ok()).as_ref()
}

/// For the injected bug `stale-map`: the delay of new views in the process with this node ID. It is 0, 600,
/// 1200 or 1800 ms, depending on the ID.
#[cfg(debug_assertions)]
pub(crate) fn lateness(id: &str) -> Option<Duration> {
    asked_for().filter(|name| *name == "stale-map")?;
    let steps = id.bytes().map(u64::from).sum::<u64>() % 4;
    (steps > 0).then(|| Duration::from_millis(600 * steps))
}
