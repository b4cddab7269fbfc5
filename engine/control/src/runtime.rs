//! Time, tasks, workers and random numbers for the control core. They come from tokio and the system. In
//! tests they may come from a simulation (`sim`) instead, with its own time and with one seed for all random
//! choices.

use std::future::Future;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::ControlError;
#[cfg(test)]
use crate::sim::World;

/// The time limit passed first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the time was up")]
#[allow(unreachable_pub, reason = "a part of openraft's types, which must be public")]
pub struct Late;

/// The current time.
pub(crate) fn now() -> Instant {
    #[cfg(test)]
    if let Some(world) = World::here() {
        return world.now();
    }
    Instant::now()
}

/// Time since `then`.
pub(crate) fn since(then: Instant) -> Duration {
    now().saturating_duration_since(then)
}

/// Nanoseconds since 1970; 0 if the clock is set before 1970.
pub(crate) fn now_ns() -> u64 {
    #[cfg(test)]
    if let Some(world) = World::here() {
        return world.now_ns();
    }
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Waits for a duration.
pub(crate) async fn sleep(time: Duration) {
    #[cfg(test)]
    let simulated = World::here().map(|world| world.sleep(time));
    #[cfg(test)]
    if let Some(sleep) = simulated {
        return sleep.await;
    }
    tokio::time::sleep(time).await;
}

/// The result of `future`, or an error if it takes longer than `time`.
pub(crate) async fn timeout<F: Future>(time: Duration, future: F) -> Result<F::Output, Late> {
    #[cfg(test)]
    let simulated = World::here().map(|world| world.sleep(time));
    #[cfg(test)]
    if let Some(sleep) = simulated {
        return crate::sim::within(sleep, future).await;
    }
    tokio::time::timeout(time, future).await.map_err(|_| Late)
}

/// Starts a background task on the caller's runtime. It ends with the process.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    #[cfg(test)]
    if let Some(world) = World::here() {
        return world.spawn(task);
    }
    // Without the box, tokio's task is compiled again for each caller.
    drop(tokio::spawn(task.boxed()));
}

/// The thread that runs Raft and the keepalives. In the simulation it is the only thread.
#[derive(Clone)]
pub(crate) struct ControlThread {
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
    pub(crate) fn is_current(&self) -> bool {
        self.id == thread::current().id()
    }

    /// Runs `work` on this thread. The work ends if its caller stops waiting, and its panic becomes the caller's.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, T>,
    ) -> Result<T, ControlError> {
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
pub(crate) async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    #[cfg(test)]
    if World::here().is_some() {
        return Ok(work());
    }
    let (done, result) = tokio::sync::oneshot::channel();
    // Without the box, tokio's task is compiled again for each caller.
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(done.send(work())));
    tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())?;
    result.await.map_err(|e| e.to_string())
}

/// Random bytes, for IDs.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    #[cfg(test)]
    if let Some(world) = World::here() {
        return world.random();
    }
    rand::random()
}

/// Bugs that tests inject, to verify that the simulation finds them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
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
    /// A vote is not synced to disk.
    VoteNotSynced,
    /// A target reports that it holds no foreign objects before it has checked.
    NothingLookedFor,
    /// A target that is away when the owners change is assumed to hold no objects.
    AwayHoldsNothing,
    /// A node that was removed from the map is admitted again with its old objects.
    RemovedIsTakenIn,
    /// A sync of replicas ignores that another target lacks an object.
    ReplicaPassedOver,
    /// A target that lost its objects stays the owner of a name if the name's other targets were lost before it.
    EmptiedOwnerTrusted,
    /// Placement ignores failure domains.
    DomainsIgnored,
    /// A simulated owner acknowledges changes of protected objects before other targets have them.
    #[cfg(test)]
    AnsweredAlone,
    /// A simulated sync skips stray replicas, so a deleted object can reappear.
    #[cfg(test)]
    RemovalForgotten,
    /// A simulated target confirms a replica before it is synced.
    #[cfg(test)]
    ConfirmedUnsynced,
    /// A simulated target accepts replicas from a former owner, and replicas that a newer change has overtaken.
    #[cfg(test)]
    FormerOwnerObeyed,
    /// A simulated owner serves an object without first completing a former owner's interrupted change. Other
    /// targets may then have an older version.
    #[cfg(test)]
    LeftStateShown,
    /// A simulated new owner changes a name before the former owner is sure to know that the ownership has moved.
    #[cfg(test)]
    HandOverSkipped,
    /// A simulated target that lost its disks goes on as an owner.
    #[cfg(test)]
    LossUnreported,
    /// A simulated owner removes an object's obsolete slices before their replacements exist.
    #[cfg(test)]
    LastCopyRemoved,
    /// A simulated owner gives the slices of all versions of an object the same name.
    #[cfg(test)]
    SlicesMixed,
    /// A simulated owner leaves the slices of failed changes in place.
    #[cfg(test)]
    StraySliceKept,
    /// A simulated owner numbers slices by the order of their holders, so that one new holder makes many slices move.
    #[cfg(test)]
    SlicesInOrder,
    /// A simulated owner takes an object over and leaves the holder's copy in place.
    #[cfg(test)]
    MovedIsKept,
    /// A simulated owner changes names without asking their holders, and accepts a moved object even over a
    /// newer one.
    #[cfg(test)]
    MovesAnything,
    /// A simulated owner does not ask the holders when a read misses.
    #[cfg(test)]
    MissKept,
    /// A simulated owner assumes that a holder that is away holds no objects.
    #[cfg(test)]
    AwayIsEmpty,
}

/// Whether the bug is injected. Outside of tests this needs a build with debug assertions and the bug's name
/// in the environment (`WEIR_INJECTED=ClaimForEver`).
#[cfg(all(not(test), debug_assertions))]
pub(crate) fn injected(bug: Bug) -> bool {
    asked_for().is_some_and(|name| *name == format!("{bug:?}"))
}

/// Whether the bug is injected: never in this build.
#[cfg(all(not(test), not(debug_assertions)))]
pub(crate) const fn injected(_: Bug) -> bool {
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

#[cfg(test)]
pub(crate) use crate::sim::injected;
