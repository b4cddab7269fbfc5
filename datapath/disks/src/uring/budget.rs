//! Limits the bytes of large transfers that one thread has in flight on one disk. So a small read finds a
//! short queue in the device, and a slow disk ties up few buffers. Small transfers are not limited.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Transfers up to this size are not limited, in bytes.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// After this long without a read, a disk counts as having no readers that a long queue of writes would delay.
const UNREAD: Duration = Duration::from_secs(1);
/// After [`UNREAD`] without a read, writes may have this many times the budget in flight. That hides the latency of
/// network disks.
const UNREAD_FACTOR: usize = 8;

/// The budget of one thread on one disk.
pub struct Ration {
    budget: usize,
    in_flight: Cell<usize>,
    last_read: Cell<Option<Instant>>,
    /// Served in order of arrival. Bounded by the number of the thread's tasks.
    waiting: RefCell<VecDeque<Rc<Waiter>>>,
}

struct Waiter {
    bytes: usize,
    state: Cell<State>,
    waker: RefCell<Option<Waker>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Granted,
    GaveUp,
}

/// Permission to have `bytes` in flight. Dropping it gives them back.
pub struct Pass {
    ration: Rc<Ration>,
    bytes: usize,
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.ration.release(self.bytes);
    }
}

impl Ration {
    /// Allows `budget` bytes in flight. A single transfer that is larger runs alone.
    pub fn new(budget: usize) -> Rc<Self> {
        Rc::new(Self {
            budget,
            in_flight: Cell::new(0),
            last_read: Cell::new(None),
            waiting: RefCell::default(),
        })
    }

    /// Waits for permission to transfer `bytes`. A small transfer needs none.
    pub async fn pass(self: &Rc<Self>, bytes: usize) -> Option<Pass> {
        if bytes <= SMALL_BYTES_MAX { None } else { Some(self.take(bytes).await) }
    }

    /// Notes that the disk is being read.
    pub fn note_read(&self, now: Instant) {
        self.last_read.set(Some(now));
    }

    /// Like [`Ration::pass`], for a client's write.
    pub async fn pass_write(self: &Rc<Self>, bytes: usize, now: Instant) -> Option<Pass> {
        let is_read = self.last_read.get().is_some_and(|at| now.saturating_duration_since(at) < UNREAD);
        if is_read || bytes <= SMALL_BYTES_MAX {
            self.pass(bytes).await
        } else {
            Some(self.take(bytes / UNREAD_FACTOR).await)
        }
    }

    /// Waits for permission to have `bytes` in flight.
    pub async fn take(self: &Rc<Self>, bytes: usize) -> Pass {
        if self.waiting.borrow().is_empty() && self.fits(bytes) {
            self.in_flight.set(self.in_flight.get() + bytes);
        } else {
            let waiter =
                Rc::new(Waiter { bytes, state: Cell::new(State::Waiting), waker: RefCell::default() });
            self.waiting.borrow_mut().push_back(waiter.clone());
            Wait { ration: self, waiter }.await;
        }
        Pass { ration: self.clone(), bytes }
    }

    fn fits(&self, bytes: usize) -> bool {
        let in_flight = self.in_flight.get();
        in_flight == 0 || in_flight + bytes <= self.budget
    }

    fn release(&self, bytes: usize) {
        self.in_flight.set(self.in_flight.get() - bytes);
        self.grant();
    }

    fn grant(&self) {
        loop {
            let next = match self.waiting.borrow().front() {
                Some(w) if w.state.get() == State::GaveUp || self.fits(w.bytes) => w.clone(),
                _ => return,
            };
            self.waiting.borrow_mut().pop_front();
            if next.state.get() == State::Waiting {
                self.in_flight.set(self.in_flight.get() + next.bytes);
                next.state.set(State::Granted);
                if let Some(waker) = next.waker.take() {
                    waker.wake();
                }
            }
        }
    }
}

struct Wait<'r> {
    ration: &'r Rc<Ration>,
    waiter: Rc<Waiter>,
}

impl Future for Wait<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let waiter = &self.waiter;
        if waiter.state.get() == State::Granted {
            // The caller now holds the permission, so dropping this future must not give it back.
            waiter.state.set(State::GaveUp);
            return Poll::Ready(());
        }
        waiter.waker.replace(Some(cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        match self.waiter.state.replace(State::GaveUp) {
            State::Granted => self.ration.release(self.waiter.bytes),
            State::Waiting => self.ration.grant(),
            State::GaveUp => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const KIB: usize = 1 << 10;

    #[test]
    fn writes_get_a_longer_queue_while_nobody_reads() {
        use futures_util::FutureExt as _;
        let (ration, now) = (Ration::new(1 << 20), Instant::now());
        let at_once = |now| {
            std::iter::from_fn(|| ration.pass_write(256 << 10, now).now_or_never()).collect::<Vec<_>>().len()
        };
        assert_eq!(at_once(now), 32);
        ration.note_read(now);
        assert_eq!((at_once(now), at_once(now + UNREAD)), (4, 32));
    }

    #[test]
    fn large_transfers_wait_for_room_in_order_and_small_ones_never() {
        let ration = Ration::new(512 * KIB);
        let now = |bytes| ration.pass(bytes).now_or_never();
        let first = now(256 * KIB).unwrap();
        let second = now(256 * KIB).unwrap();
        assert!(now(64 * KIB).is_some_and(|pass| pass.is_none()), "small");
        let mut third = Box::pin(ration.pass(256 * KIB));
        let mut fourth = Box::pin(ration.pass(65 * KIB));
        assert!(third.as_mut().now_or_never().is_none());
        assert!(fourth.as_mut().now_or_never().is_none());
        drop(first);
        assert!(fourth.as_mut().now_or_never().is_none(), "overtook");
        let third = third.now_or_never().unwrap();
        assert!(fourth.as_mut().now_or_never().is_none());
        drop((second, third));
        drop(fourth.now_or_never().unwrap());
        assert_eq!(ration.in_flight.get(), 0);
    }

    #[test]
    fn cancelled_waiters_hold_no_budget() {
        let ration = Ration::new(256 * KIB);
        let first = ration.pass(256 * KIB).now_or_never().unwrap();
        let mut granted = Box::pin(ration.pass(256 * KIB));
        let mut waiting = Box::pin(ration.pass(256 * KIB));
        let mut last = Box::pin(ration.pass(256 * KIB));
        for wait in [&mut granted, &mut waiting, &mut last] {
            assert!(wait.as_mut().now_or_never().is_none());
        }
        drop(first);
        drop(waiting);
        drop(granted);
        drop(last.now_or_never().unwrap());
        assert_eq!((ration.in_flight.get(), ration.waiting.borrow().len()), (0, 0));
    }

    #[test]
    fn requests_larger_than_the_budget_pass_alone() {
        let ration = Ration::new(256 * KIB);
        let large = ration.pass(1024 * KIB).now_or_never().unwrap();
        assert!(ration.pass(65 * KIB).now_or_never().is_none());
        drop(large);
        assert!(ration.pass(65 * KIB).now_or_never().is_some());
    }
}
