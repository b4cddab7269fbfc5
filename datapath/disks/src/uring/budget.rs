//! Limits the bytes of large transfers that are in flight on one disk. Small transfers are not limited.
//!
//! A transfer passes two budgets. That of its thread comes before the buffer, so a slow disk ties up few buffers. That
//! of the node comes after the buffer and covers only the transfer, so a small read finds a short queue in the device.
//!
//! Keep polling a transfer that has begun. A suspended one holds budget that the other shards wait for.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_ring::{Fd, sys};
use weir_types::limits;
use weir_types::meter::{self, Cause};

/// Transfers up to this size are not limited, in bytes.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// After this long without a read, a disk counts as having no readers that a long queue of writes would delay.
const UNREAD: Duration = Duration::from_secs(1);
/// After [`UNREAD`] without a read, writes may have this many times the budget in flight. That hides the latency of
/// network disks.
const UNREAD_FACTOR: usize = 8;
/// A thread reports its reads to the node's budget once in this time, so that other small reads take no shared lock.
const REPORT_TICK: Duration = Duration::from_millis(100);
/// The time over which the speed of a disk is measured.
const SPEED_TICK: Duration = Duration::from_millis(20);

/// The budgets that the large transfers of one thread on one disk must pass.
pub(super) struct Bulk {
    thread: Ration,
    node: Option<Arc<Ration>>,
    /// When the thread last reported a read.
    reported: Cell<Option<Instant>>,
}

impl Bulk {
    /// Allows the thread `budget` bytes in flight, and no more than `node` allows.
    pub(super) fn new(budget: usize, node: Option<Arc<Ration>>) -> Self {
        Self { thread: Ration::new(budget), node, reported: Cell::new(None) }
    }

    /// Waits for the thread's permission to transfer `bytes`. A small transfer needs none.
    pub(super) async fn of_thread(&self, bytes: usize) -> Option<Pass<'_>> {
        if bytes <= SMALL_BYTES_MAX { None } else { Some(self.thread.take(bytes).await) }
    }

    /// Like [`Bulk::of_thread`], for the node's permission.
    pub(super) async fn of_node(&self, bytes: usize, now: Instant) -> Option<Pass<'_>> {
        let node = self.node.as_deref().filter(|_| bytes > SMALL_BYTES_MAX)?;
        Some(node.take_at(bytes, now).await)
    }

    /// Waits for both permissions for a client's write.
    pub(super) async fn of_write(&self, bytes: usize, now: Instant) -> [Option<Pass<'_>>; 2] {
        if bytes <= SMALL_BYTES_MAX {
            return [None, None];
        }
        let of_thread = Some(self.thread.take(self.thread.cost_of_write(bytes, now)).await);
        match self.node.as_deref() {
            Some(node) => [of_thread, Some(node.take_at(node.cost_of_write(bytes, now), now).await)],
            None => [of_thread, None],
        }
    }

    /// Notes that the disk is being read.
    pub(super) fn note_read(&self, now: Instant) {
        if self.reported.get().is_none_or(|at| now.saturating_duration_since(at) >= REPORT_TICK) {
            self.reported.set(Some(now));
            for ration in self.node.as_deref().into_iter().chain([&self.thread]) {
                ration.0.lock().last_read = Some(now);
            }
        }
    }
}

/// A budget of bytes or calls in flight. Waiting tasks are served in order of arrival, on whichever thread they run.
pub struct Ration(Mutex<State>);

#[derive(Default)]
struct State {
    budget: usize,
    in_flight: usize,
    last_read: Option<Instant>,
    /// When the present measurement of the speed began, and the bytes that were asked for in it.
    measured: Option<(Instant, usize)>,
    /// Bounded by the number of tasks. `None` stands for a task that gave up.
    waiting: VecDeque<Option<(usize, Waker)>>,
    /// The ticket of the first entry of `waiting`. All earlier tickets are served.
    first: u64,
}

/// Permission to have `bytes` in flight. Dropping it gives them back.
pub struct Pass<'r> {
    ration: &'r Ration,
    bytes: usize,
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.ration.change(|state| state.in_flight -= self.bytes);
    }
}

impl Ration {
    /// Allows `budget` bytes in flight. A single transfer that is larger runs alone.
    pub fn new(budget: usize) -> Self {
        Self(Mutex::new(State { budget, ..State::default() }))
    }

    /// The node's budget on the mountpath with this directory. All threads get the same one.
    pub(super) fn of_mountpath(root: &Fd) -> io::Result<Arc<Self>> {
        /// The budgets in use, by the device and the inode of their directories.
        static ALL: Mutex<BTreeMap<(u64, u64), Weak<Ration>>> = Mutex::new(BTreeMap::new());
        let stat = sys::fstat(root)?;
        let mut all = ALL.lock();
        all.retain(|_, ration| ration.strong_count() > 0);
        let known = all.entry((stat.device, stat.inode)).or_default();
        let ration = known.upgrade().unwrap_or_else(|| Arc::new(Self::new(limits::DISK_BULK_BYTES)));
        *known = Arc::downgrade(&ration);
        Ok(ration)
    }

    /// Waits for permission to have `bytes` in flight.
    pub fn take(&self, bytes: usize) -> impl Future<Output = Pass<'_>> {
        Wait { ration: self, bytes, ticket: None }
    }

    /// Like [`Ration::take`], and adapts the budget to the bytes that the disk moves in a millisecond. Budget passes from
    /// shard to shard only between their turns, so a fixed one would leave a fast disk idle.
    async fn take_at(&self, bytes: usize, now: Instant) -> Pass<'_> {
        let pass = self.take(bytes).await;
        let mut state = self.0.lock();
        let (since, moved) = state.measured.unwrap_or((now, 0));
        let took = now.saturating_duration_since(since);
        state.measured = Some(if took < SPEED_TICK { (since, moved + bytes) } else { (now, bytes) });
        if took >= SPEED_TICK {
            let per_milli = moved / usize::try_from(took.as_millis()).unwrap_or(usize::MAX);
            state.budget = per_milli.clamp(limits::DISK_BULK_BYTES, limits::FAST_DISK_BULK_BYTES_MAX);
        }
        drop(state);
        pass
    }

    /// The part of the budget that a client's write takes.
    fn cost_of_write(&self, bytes: usize, now: Instant) -> usize {
        let is_read = self.0.lock().last_read.is_some_and(|at| now.saturating_duration_since(at) < UNREAD);
        if is_read { bytes } else { bytes / UNREAD_FACTOR }
    }

    /// Changes the state, and serves the tasks that fit afterwards.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        while let Some(waker) = state.serve_next() {
            // Waking another thread takes a system call.
            parking_lot::MutexGuard::unlocked(&mut state, || waker.wake());
        }
    }
}

impl State {
    fn fits(&self, bytes: usize) -> bool {
        self.in_flight == 0 || self.in_flight + bytes <= self.budget
    }

    /// Gives the first waiting task its bytes, if they fit.
    fn serve_next(&mut self) -> Option<Waker> {
        while self.waiting.front()?.as_ref().is_none_or(|(bytes, _)| self.fits(*bytes)) {
            self.first += 1;
            if let Some((bytes, waker)) = self.waiting.pop_front().flatten() {
                self.in_flight += bytes;
                return Some(waker);
            }
        }
        None
    }

    /// The place of a ticket in the queue. `None` if the ticket is served.
    fn place(&mut self, ticket: u64) -> Option<&mut Option<(usize, Waker)>> {
        self.waiting.get_mut(usize::try_from(ticket.checked_sub(self.first)?).ok()?)
    }
}

struct Wait<'r> {
    ration: &'r Ration,
    bytes: usize,
    /// Set while this future is in the queue, or was served and has not noticed.
    ticket: Option<u64>,
}

impl<'r> Future for Wait<'r> {
    type Output = Pass<'r>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Pass<'r>> {
        let (ration, bytes, ticket) = (self.ration, self.bytes, self.ticket);
        let mut state = ration.0.lock();
        match ticket {
            None if state.waiting.is_empty() && state.fits(bytes) => state.in_flight += bytes,
            None => {
                self.ticket = Some(state.first + state.waiting.len() as u64);
                state.waiting.push_back(Some((bytes, cx.waker().clone())));
                return meter::blocked(Cause::Disk, "");
            }
            Some(ticket) => {
                if let Some(place) = state.place(ticket) {
                    *place = Some((bytes, cx.waker().clone()));
                    return meter::blocked(Cause::Disk, "");
                }
            }
        }
        self.ticket = None;
        Poll::Ready(Pass { ration, bytes })
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        self.ration.change(|state| match state.place(ticket) {
            Some(place) => *place = None,
            None => state.in_flight -= self.bytes,
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use futures_util::FutureExt as _;
    use weir_ring::{Reactor, ReactorConfig};

    use super::*;

    const KIB: usize = 1 << 10;
    const PIECE: usize = limits::IO_BUFFER_BYTES;

    fn shards(count: usize) -> Vec<Bulk> {
        let node = Arc::new(Ration::new(limits::DISK_BULK_BYTES));
        (0..count).map(|_| Bulk::new(limits::DISK_BULK_BYTES, Some(node.clone()))).collect()
    }

    async fn read(shard: &Bulk, now: Instant) -> [Option<Pass<'_>>; 2] {
        [shard.of_thread(PIECE).await, shard.of_node(PIECE, now).await]
    }

    /// Number of transfers that can begin at once, on all shards together.
    fn at_once<'s, F: Future>(shards: &'s [Bulk], begin: impl Fn(&'s Bulk) -> F) -> usize {
        let begin = &begin;
        let of_shard = |shard| std::iter::from_fn(move || begin(shard).now_or_never());
        shards.iter().flat_map(of_shard).collect::<Vec<_>>().len()
    }

    #[test]
    fn the_budget_holds_for_any_number_of_shards() {
        for count in [1, 2, 32, 63] {
            let (shards, now) = (shards(count), Instant::now());
            assert_eq!(at_once(&shards, |shard| read(shard, now)), 4);
            assert_eq!(at_once(&shards[count - 1..], |shard| read(shard, now)), 4, "one may use it all");
        }
    }

    #[test]
    fn each_mountpath_has_one_budget() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [one, same, other] =
            [0, 0, 1].map(|at| Ration::of_mountpath(&sys::open_dir(dirs[at].path()).unwrap()).unwrap());
        assert!(Arc::ptr_eq(&one, &same) && !Arc::ptr_eq(&one, &other));
    }

    #[test]
    fn writes_get_a_longer_queue_while_no_shard_reads() {
        let (shards, now) = (shards(32), Instant::now());
        let writes = |now| at_once(&shards, |shard| shard.of_write(PIECE, now));
        assert_eq!(writes(now), 32);
        shards[7].note_read(now);
        assert_eq!((writes(now), writes(now + UNREAD)), (4, 32));
    }

    #[test]
    fn a_fast_disk_gets_the_bytes_of_a_millisecond() {
        for (pieces_per_milli, expected) in [(1, 4), (4, 4), (16, 16), (100, 32)] {
            let (shards, now) = (shards(63), Instant::now());
            for _ in 0..pieces_per_milli * SPEED_TICK.as_millis() {
                read(&shards[0], now).now_or_never().unwrap();
            }
            assert_eq!(at_once(&shards, |shard| read(shard, now + SPEED_TICK)), expected);
            assert_eq!(at_once(&shards, |shard| read(shard, now + UNREAD)), 4, "after a rest");
        }
    }

    #[test]
    fn threads_hand_the_budget_to_each_other() {
        let (ration, in_flight) = (Ration::new(limits::DISK_BULK_BYTES), AtomicUsize::new(0));
        let work = || {
            let config = ReactorConfig { buffers: 0, spin: Duration::ZERO, ..ReactorConfig::default() };
            Reactor::new(&config).unwrap().block_on(async {
                for _ in 0..50 {
                    let _pass = ration.take(PIECE).await;
                    assert!(in_flight.fetch_add(1, SeqCst) < 4);
                    std::thread::sleep(Duration::from_micros(100));
                    in_flight.fetch_sub(1, SeqCst);
                }
            });
        };
        std::thread::scope(|scope| (0..16).for_each(|_| drop(scope.spawn(work))));
        assert_eq!(ration.0.lock().in_flight, 0);
    }

    #[test]
    fn large_transfers_wait_for_room_in_order_and_small_ones_never() {
        let bulk = Bulk::new(512 * KIB, None);
        let now = |bytes| bulk.of_thread(bytes).now_or_never();
        let first = now(256 * KIB).unwrap();
        let second = now(256 * KIB).unwrap();
        assert!(now(64 * KIB).is_some_and(|pass| pass.is_none()), "small");
        let mut third = Box::pin(bulk.of_thread(256 * KIB));
        let mut fourth = Box::pin(bulk.of_thread(65 * KIB));
        assert!(third.as_mut().now_or_never().is_none());
        assert!(fourth.as_mut().now_or_never().is_none());
        drop(first);
        assert!(fourth.as_mut().now_or_never().is_none(), "overtook");
        let third = third.now_or_never().unwrap();
        assert!(fourth.as_mut().now_or_never().is_none());
        drop((second, third));
        drop(fourth.now_or_never().unwrap());
        assert_eq!(bulk.thread.0.lock().in_flight, 0);
    }

    #[test]
    fn cancelled_waiters_hold_no_budget() {
        let ration = Ration::new(256 * KIB);
        let first = ration.take(256 * KIB).now_or_never().unwrap();
        let mut granted = Box::pin(ration.take(256 * KIB));
        let mut waiting = Box::pin(ration.take(256 * KIB));
        let mut last = Box::pin(ration.take(256 * KIB));
        for wait in [&mut granted, &mut waiting, &mut last] {
            assert!(wait.as_mut().now_or_never().is_none());
        }
        drop(first);
        drop(waiting);
        drop(granted);
        drop(last.now_or_never().unwrap());
        let state = ration.0.lock();
        assert_eq!((state.in_flight, state.waiting.len()), (0, 0));
    }

    #[test]
    fn requests_larger_than_the_budget_pass_alone() {
        let ration = Ration::new(256 * KIB);
        let large = ration.take(1024 * KIB).now_or_never().unwrap();
        assert!(ration.take(65 * KIB).now_or_never().is_none());
        drop(large);
        assert!(ration.take(65 * KIB).now_or_never().is_some());
    }
}
