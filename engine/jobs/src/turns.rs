//! Lets users take turns at listings and counts. [Decision 67](../../../docs/decisions/0067-shares-and-pauses.md) has the reasons.
//!
//! Each user has a queue of their own, and only its first few requests run. So the queues that all users share, those of
//! the control workers and the walkers, stay short. No user ever waits for a turn that another user holds.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weir_agreement::runtime;
use weir_cluster::hrw;

/// A user who is alone runs this many times more requests at once than beside other users.
const ALONE_FACTOR: u32 = 4;
/// How long a user counts as active after a request.
const ACTIVE: Duration = Duration::from_secs(60);
/// After this time a request continues without its turn, because it probably waits for a faulty disk or host.
const TURN_MAX: Duration = Duration::from_millis(500);

tokio::task_local! {
    static CALLER: Caller;
}

/// The user for whom a task works, as a digest of the name. Jobs have none: they follow their own pace.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub(crate) Option<u64>);

impl Caller {
    /// The user with this name.
    pub fn named(name: &str) -> Self {
        Self(Some(hrw::digest(name.as_bytes())))
    }

    /// The user of the running task.
    pub fn current() -> Self {
        CALLER.try_with(|caller| *caller).unwrap_or(Self(None))
    }

    /// Does `work` for this user.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }
}

/// The kinds of work. Each has its own queues, because one waits for another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Merging or rendering a page, on the node that has the client.
    Response,
    /// Reading a page from a target's disks.
    Page,
    /// Counting on a target's disks.
    Count,
}

/// The queues of all users in one process.
pub struct Turns {
    workers: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The requests in progress keep their queues alive, and so bound their number.
    queues: BTreeMap<(u64, Stage), Weak<Queue>>,
    /// The two users who came last, the latest first.
    latest: [Option<(u64, Instant)>; 2],
}

struct Queue {
    /// Only the first waiting request asks for permits, so a new user takes effect at once.
    head: tokio::sync::Mutex<()>,
    permits: Semaphore,
}

impl State {
    fn note(&mut self, user: u64, now: Instant) {
        if let Some(other) = self.latest[0].replace((user, now)).filter(|(last, _)| *last != user) {
            self.latest[1] = Some(other);
        }
    }

    fn is_alone(&self, user: u64, now: Instant) -> bool {
        self.latest.iter().flatten().all(|(other, at)| *other == user || now >= *at + ACTIVE)
    }
}

impl Turns {
    pub(crate) fn new(workers: usize) -> Self {
        Self { workers: workers.max(1), state: Mutex::default() }
    }

    /// Does `work` when it is the turn of the [current](Caller::current) user's request. `work` must not call an origin.
    pub async fn run<F: Future + Unpin>(&self, stage: Stage, mut work: F) -> F::Output {
        let Caller(Some(user)) = Caller::current() else { return work.await };
        let queue = self.queue(user, stage);
        let head = queue.head.lock().await;
        let is_alone = self.state.lock().is_alone(user, runtime::now());
        // The semaphore is never closed.
        let turn = queue.permits.acquire_many(if is_alone { 1 } else { ALONE_FACTOR }).await;
        drop(head);
        if let Ok(done) = runtime::timeout(TURN_MAX, &mut work).await {
            return done;
        }
        drop(turn);
        work.await
    }

    fn queue(&self, user: u64, stage: Stage) -> Arc<Queue> {
        let mut state = self.state.lock();
        state.note(user, runtime::now());
        if let Some(queue) = state.queues.get(&(user, stage)).and_then(Weak::upgrade) {
            return queue;
        }
        let width = match stage {
            Stage::Response => self.workers,
            // Each request uses all walkers. A second one keeps them busy while a worker merges the first.
            Stage::Page | Stage::Count => self.workers.min(2),
        };
        let permits = Semaphore::new(width * ALONE_FACTOR as usize);
        let queue = Arc::new(Queue { head: tokio::sync::Mutex::default(), permits });
        state.queues.retain(|_, queue| queue.strong_count() > 0);
        state.queues.insert((user, stage), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    /// How many of 20 endless requests begin at once. `meanwhile` runs while the others wait.
    fn begun(turns: &Turns, caller: Caller, meanwhile: impl FnOnce()) -> u32 {
        let count = Cell::new(0);
        let work = || async {
            count.set(count.get() + 1);
            pending::<()>().await;
        };
        let all = join_all((0..20).map(|_| caller.scope(turns.run(Stage::Page, Box::pin(work())))));
        let mut all = Box::pin(tokio::task::unconstrained(all));
        assert!(all.as_mut().now_or_never().is_none());
        meanwhile();
        count.get()
    }

    #[tokio::test]
    async fn a_greedy_user_runs_few_requests_and_delays_nobody() {
        let (turns, greedy) = (Turns::new(1), Caller::named("greedy"));
        let runs = |caller: Caller, stage| caller.scope(turns.run(stage, ready(()))).now_or_never().is_some();
        let others = || {
            assert!(!runs(greedy, Stage::Page) && runs(greedy, Stage::Response));
            assert!(runs(Caller::named("other"), Stage::Page));
        };
        assert_eq!(begun(&turns, greedy, others), ALONE_FACTOR);
        assert_eq!(begun(&turns, greedy, others), 1, "another user is active");
        assert_eq!(begun(&turns, Caller::current(), || ()), 20, "jobs take no turns");
    }

    #[tokio::test]
    async fn requests_that_hang_give_up_their_turns() {
        let (turns, count) = (Turns::new(1), ALONE_FACTOR as usize + 1);
        let all_run = tokio::sync::Barrier::new(count);
        let all = join_all((0..count).map(|_| turns.run(Stage::Page, Box::pin(all_run.wait()))));
        runtime::timeout(100 * TURN_MAX, Caller::named("ann").scope(all)).await.unwrap();
    }

    #[test]
    fn a_user_is_alone_again_after_the_others_have_left() {
        let (mut state, now) = (State::default(), Instant::now());
        [1, 2, 1, 1].into_iter().for_each(|user| state.note(user, now));
        assert!(!state.is_alone(1, now) && !state.is_alone(2, now) && state.is_alone(1, now + ACTIVE));
    }
}
