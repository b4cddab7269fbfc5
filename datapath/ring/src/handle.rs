//! The handle through which tasks use their reactor.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::bulk::BulkTurn;
use crate::core::Core;
use crate::disk::DiskRing;
use crate::doorbell::HeldBells;
use crate::pool::BufPool;
use crate::time::Sleep;
use crate::{Elapsed, ReactorStats, RingError, Stall, TasksFull, current};

/// A handle of one reactor, for the reactor's own thread. Cloning it is cheap. It also has the socket
/// operations.
#[derive(Clone)]
pub struct Handle {
    pub(crate) core: Rc<Core>,
}

impl Handle {
    pub(crate) fn new(core: Rc<Core>) -> Handle {
        Handle { core }
    }

    pub(crate) fn core(&self) -> &Rc<Core> {
        &self.core
    }

    /// The handle of the reactor that runs on this thread.
    ///
    /// # Panics
    /// Outside of [`Reactor::block_on`](crate::Reactor::block_on).
    pub fn current() -> Handle {
        Handle::try_current().unwrap_or_else(|| panic!("no reactor runs on this thread"))
    }

    /// The handle of the reactor that runs on this thread, if any.
    pub fn try_current() -> Option<Handle> {
        current::get().map(Handle::new)
    }

    /// Starts a task. The reactor polls it from its next turn on, and drops it when the reactor ends. A panic
    /// ends only this task. The panic is counted and reported to the hook.
    pub fn spawn(&self, future: impl Future<Output = ()> + 'static) -> Result<(), TasksFull> {
        if self.core.spawn(Box::pin(future)) {
            Ok(())
        } else {
            Err(TasksFull { max: self.core.tasks.borrow().max })
        }
    }

    /// Sets the function that is called with the text of a task's panic, after the task has been dropped. A
    /// new hook replaces the old one.
    pub fn on_task_panic(&self, hook: impl Fn(&str) + 'static) {
        let previous = self.core.panic_hook.replace(Some(Rc::new(hook)));
        drop(previous);
    }

    /// Waits for `duration`, counted from the time at which this turn began.
    pub fn sleep(&self, duration: Duration) -> Sleep {
        let now = self.now();
        self.sleep_until(now.checked_add(duration).unwrap_or(now + Duration::from_secs(u64::from(u32::MAX))))
    }

    /// Waits until `deadline`.
    pub fn sleep_until(&self, deadline: Instant) -> Sleep {
        Sleep::new(self.core.clone(), deadline)
    }

    /// Runs `future` for at most `duration`, then drops it. Its operations keep their buffers until the kernel
    /// completes them. A future that is ready at its first poll needs no timer.
    pub fn timeout<F: Future>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + use<F> {
        let mut sleep = self.sleep(duration);
        async move {
            let mut future = pin!(future);
            poll_fn(move |cx| match future.as_mut().poll(cx) {
                Poll::Ready(output) => Poll::Ready(Ok(output)),
                Poll::Pending => Pin::new(&mut sleep).poll(cx).map(|()| Err(Elapsed)),
            })
            .await
        }
    }

    /// Gives all other ready tasks, and the rings, a turn.
    pub fn yield_now(&self) -> Yield {
        Yield(false)
    }

    /// Until the result is dropped, other reactors stay asleep when this thread wakes their tasks. Each is then woken
    /// once, and finds all its tasks ready. Do not wait or block meanwhile.
    #[must_use]
    pub fn hold_wakes(&self) -> impl Sized + use<> {
        HeldBells::new()
    }

    /// Waits for permission to move one large piece of data. Each turn of the reactor permits one piece, in
    /// the order of the requests. A small request therefore waits for one large piece and not for all.
    /// Without other requests, there is no wait.
    pub fn bulk_turn(&self) -> BulkTurn {
        BulkTurn::new(self.core.clone(), crate::bulk::TURN_BYTES)
    }

    /// Like [`Handle::bulk_turn`], for a transfer of this size. Those below a buffer's size share a turn with others.
    pub fn bulk_share(&self, bytes: usize) -> BulkTurn {
        match bytes < weir_types::limits::IO_BUFFER_BYTES {
            true => BulkTurn::new(self.core.clone(), bytes),
            false => self.bulk_turn(),
        }
    }

    /// Whether this turn of the reactor runs several tasks. Their operations then share one system call.
    pub fn is_batching(&self) -> bool {
        self.core.is_batching.get()
    }

    /// Calls `tell` for every step of this reactor that takes longer than `limit`, on the reactor's thread,
    /// right after the step. This costs one reading of the clock per poll.
    pub fn watch_stalls(&self, limit: Duration, tell: impl Fn(Stall) + 'static) {
        self.core.stalls.set(limit, Rc::new(tell));
    }

    /// The time at which this turn began. Reading it costs nothing.
    pub fn now(&self) -> Instant {
        self.core.now()
    }

    /// The reactor's buffers.
    pub fn buffers(&self) -> &BufPool {
        &self.core.pool
    }

    /// Creates a ring for one disk. The ring exists until the reactor ends, so create one per disk and clone
    /// it.
    pub fn disk_ring(&self) -> Result<DiskRing, RingError> {
        Ok(DiskRing::new(self.core.clone(), self.core.add_disk_ring()?))
    }

    /// The reactor's counters and gauges.
    pub fn stats(&self) -> ReactorStats {
        self.core.stats()
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handle")
    }
}

/// The future of [`Handle::yield_now`].
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Yield(bool);

impl Future for Yield {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.0 {
            return Poll::Ready(());
        }
        self.0 = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
