//! The requests that wait for one disk. When the disk stalls they are released, and their operations are *abandoned*.
//!
//! An abandoned operation may still take effect. So the disk takes no change until all of them have ended.

use std::collections::HashSet;
use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, AtomicUsize};
use std::task::{Poll, Waker};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use slab::Slab;
use weir_store::{DiskSample, Stall, StoreError};
use weir_types::limits::{DISK_MARK_TICKS, DISK_SUSPECT_TICKS};
use weir_types::meter::{self, Cause};

use super::space::Shortage;

/// Lists of waiters of a disk. Threads take them in turn, so that they write no common cache line.
const STRIPES: usize = 256;

/// The reason for a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// A read, which goes on while only writes hang.
    Read,
    /// A write or a commit.
    Write,
    /// Another task that uses the disk. It may not hang, so it gets two seconds.
    Task,
}

/// The state of one disk that all threads share.
pub struct DiskWatch {
    pub(crate) path: String,
    /// A [`Stall`]. It changes only under the lock of `backlog`.
    stall: AtomicU8,
    tick: AtomicU32,
    stalled_at: AtomicU32,
    /// Long waits that the disk has ended, for each [`Wait`].
    slow: [AtomicU64; 3],
    stripes: Box<[Stripe]>,
    backlog: Mutex<Backlog>,
    pub(super) shortage: Mutex<Option<Shortage>>,
}

#[derive(Default)]
#[repr(align(128))]
struct Stripe(Mutex<Slab<Waiter>>);

struct Waiter {
    wait: Wait,
    since: u32,
    waker: Waker,
}

/// The requests in flight at the start of the stall, and the walker's queue, bound its size.
#[derive(Default)]
struct Backlog {
    token: Arc<()>,
    replies: Vec<BoxFuture<'static, ()>>,
    /// Digests of the names whose copies or replicas the stall may have left different.
    interrupted: HashSet<u64>,
}

/// Keeps the disk out of service. Hold it until the abandoned operation has ended.
pub(crate) struct Abandoned {
    _token: Arc<()>,
}

/// A place in a stripe.
struct Entry<'w>(&'w Stripe, usize);

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(self.1);
    }
}

impl DiskWatch {
    pub(crate) fn new(path: &Path) -> Self {
        let (stall, tick, stalled_at, slow, backlog, shortage) = Default::default();
        let stripes = (0..STRIPES).map(|_| Stripe::default()).collect();
        Self { path: path.display().to_string(), stall, tick, stalled_at, slow, stripes, backlog, shortage }
    }

    /// Whether the disk takes no new operation of this kind.
    #[inline]
    pub fn refuses(&self, wait: Wait) -> bool {
        self.stall.load(Acquire) >= if wait == Wait::Write { Stall::Writes } else { Stall::All } as u8
    }

    /// Whether at least its writes hang.
    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.refuses(Wait::Write)
    }

    /// Fails if the disk takes no new operation of this kind.
    #[inline]
    pub fn admit(&self, wait: Wait) -> Result<(), StoreError> {
        if self.refuses(wait) { Err(self.error()) } else { Ok(()) }
    }

    /// Whether the disk has stalled so recently that the leader may not know yet.
    pub(super) fn is_newly_stalled(&self) -> bool {
        self.is_stalled() && self.age(self.stalled_at.load(Relaxed)) < DISK_MARK_TICKS
    }

    pub(crate) fn error(&self) -> StoreError {
        StoreError::Stalled(self.path.clone())
    }

    /// Awaits an operation unless the disk stalls. It needs no timer, and allocates nothing.
    pub(crate) fn wait<F: Future + Unpin>(
        &self,
        wait: Wait,
        operation: &mut F,
    ) -> impl Future<Output = Result<F::Output, Abandoned>> {
        let (since, mut entry) = (self.now(), None);
        poll_fn(move |cx| {
            if let Poll::Ready(output) = operation.poll_unpin(cx) {
                if self.age(since) > 1 {
                    self.slow[wait as usize].fetch_add(1, Relaxed);
                }
                return Poll::Ready(Ok(output));
            }
            if self.releases(wait, since) {
                let backlog = self.backlog.lock();
                if self.is_stalled() {
                    return Poll::Ready(Err(Abandoned { _token: backlog.token.clone() }));
                }
            }
            match &entry {
                Some(Entry(stripe, key)) => stripe.0.lock()[*key].waker.clone_from(cx.waker()),
                None => {
                    let (stripe, waker) = (self.stripe(), cx.waker().clone());
                    entry = Some(Entry(stripe, stripe.0.lock().insert(Waiter { wait, since, waker })));
                }
            }
            meter::blocked(Cause::Disk, &self.path)
        })
    }

    /// Waits for another task that uses the disk. Drops the wait if the disk stalls.
    pub async fn unless_stalled<F: Future + Unpin>(&self, mut wait: F) -> Result<F::Output, StoreError> {
        self.wait(Wait::Task, &mut wait).await.map_err(|_| self.error())
    }

    /// Like [`Self::wait`], for the reply of another thread.
    pub(crate) async fn reply<F: Future + Unpin + Send + 'static>(
        &self,
        wait: Wait,
        mut reply: F,
    ) -> Result<F::Output, StoreError> {
        let waited = self.wait(wait, &mut reply).await;
        waited.map_err(|abandoned| {
            self.backlog.lock().replies.push(Box::pin(reply.map(move |_| drop(abandoned))));
            self.error()
        })
    }

    pub(crate) fn note_interrupted(&self, digest: u64) {
        self.backlog.lock().interrupted.insert(digest);
    }

    pub(crate) fn was_interrupted(&self, digest: u64) -> bool {
        self.backlog.lock().interrupted.contains(&digest)
    }

    /// Forgets the interrupted changes, and returns whether there were any.
    pub(super) fn take_interrupted(&self) -> bool {
        !std::mem::take(&mut self.backlog.lock().interrupted).is_empty()
    }

    /// Drops the replies to abandoned requests that have arrived.
    fn reap(&self) {
        let mut replies = std::mem::take(&mut self.backlog.lock().replies);
        replies.retain_mut(|reply| reply.now_or_never().is_none());
        self.backlog.lock().replies.append(&mut replies);
    }

    /// Begins the next tick: publishes the verdict of `judge`, and wakes the requests that it releases.
    pub(super) fn step(&self, judge: impl FnOnce(DiskSample) -> Stall) -> Stall {
        self.tick.fetch_add(1, Relaxed);
        self.reap();
        let mut sample = DiskSample::default();
        self.each_waiter(|waiter| {
            let age = self.age(waiter.since);
            sample.oldest_wait = sample.oldest_wait.max(age);
            sample.oldest_read = sample.oldest_read.max(if waiter.wait == Wait::Read { age } else { 0 });
        });
        let backlog = self.backlog.lock();
        let stall = judge(DiskSample { has_abandoned: Arc::strong_count(&backlog.token) > 1, ..sample });
        if !self.is_stalled() {
            self.stalled_at.store(self.now(), Relaxed);
        }
        self.stall.store(stall as u8, Release);
        drop(backlog);
        if stall != Stall::None {
            let mut released = Vec::new();
            self.each_waiter(|w| released.extend(self.releases(w.wait, w.since).then(|| w.waker.clone())));
            released.into_iter().for_each(Waker::wake);
        }
        stall
    }

    /// The number of long waits that have ended well.
    pub(super) fn slow_completions(&self, wait: Wait) -> u64 {
        self.slow[wait as usize].load(Relaxed)
    }

    pub(super) fn now(&self) -> u32 {
        self.tick.load(Relaxed)
    }

    pub(super) fn age(&self, since: u32) -> u32 {
        self.now().wrapping_sub(since)
    }

    fn releases(&self, wait: Wait, since: u32) -> bool {
        match wait {
            Wait::Task => self.is_stalled() && self.age(since) >= 2 * DISK_SUSPECT_TICKS,
            Wait::Read | Wait::Write => self.refuses(wait),
        }
    }

    fn each_waiter(&self, mut visit: impl FnMut(&Waiter)) {
        for stripe in &self.stripes {
            stripe.0.lock().iter().for_each(|(_, waiter)| visit(waiter));
        }
    }

    fn stripe(&self) -> &Stripe {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static OWN: usize = THREADS.fetch_add(1, Relaxed) % STRIPES);
        &self.stripes[OWN.with(|own| *own)]
    }
}

#[cfg(test)]
mod tests {
    use futures_channel::oneshot;
    use futures_util::StreamExt as _;
    use futures_util::stream::FuturesUnordered;

    use super::*;

    #[test]
    fn a_stall_wakes_its_waiters_and_remembers_their_operations() {
        let watch = DiskWatch::new(Path::new("/disk"));
        // This set polls only the futures that were woken.
        let (mut waiting, mut operations) = (FuturesUnordered::new(), Vec::new());
        for wait in [Wait::Read, Wait::Write, Wait::Task] {
            let (operation, reply) = oneshot::channel::<()>();
            operations.push(operation);
            waiting.push(watch.reply(wait, reply).map(move |ended| ended.is_err().then_some(wait)));
        }
        let mut released = |stall, ticks| {
            (0..ticks).for_each(|_| _ = watch.step(|_| stall));
            Vec::from_iter(std::iter::from_fn(|| waiting.next().now_or_never()??))
        };
        assert_eq!(released(Stall::None, 1), []);
        assert_eq!(released(Stall::Writes, 1), [Wait::Write]);
        assert_eq!(released(Stall::Writes, 99), [Wait::Task]);
        assert_eq!(released(Stall::All, 1), [Wait::Read]);
        for left in (0..3).rev() {
            operations.truncate(left);
            watch.step(|sample| {
                assert_eq!((sample.has_abandoned, sample.oldest_wait), (left > 0, 0));
                Stall::All
            });
        }
    }
}
