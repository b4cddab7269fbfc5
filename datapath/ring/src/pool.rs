//! The shard's pool of buffers. All memory is reserved once. Waiting tasks get returned buffers in the order
//! in which they asked.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::ptr::NonNull;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use slab::Slab;
use weir_types::limits::BUFFER_WAITERS_MAX;

use crate::buf::Buf;
use crate::memory::Region;

/// A reactor's buffers. A clone is another handle of the same pool.
#[derive(Clone)]
pub struct BufPool(Rc<Shared>);

pub(crate) struct Shared {
    region: Option<Region>,
    count: usize,
    bytes: usize,
    state: RefCell<State>,
    /// Number of [`Extra`] permits in use.
    extras: Cell<usize>,
    /// Number of operations that hang on a stalled disk. Each may hold a buffer.
    stranded: Cell<usize>,
    registered: Cell<bool>,
    refused: RefCell<Option<String>>,
}

#[derive(Default)]
struct State {
    free: Vec<u16>,
    line: VecDeque<usize>,
    waiters: Slab<Waiter>,
}

enum Waiter {
    Waiting(Waker),
    /// A returned buffer is reserved for this future.
    Given(u16),
}

impl BufPool {
    /// Reserves `count` buffers of `bytes` each. The configuration has checked both numbers.
    pub(crate) fn new(count: usize, bytes: usize) -> io::Result<BufPool> {
        let total = count.checked_mul(bytes).ok_or(io::ErrorKind::OutOfMemory)?;
        let region = if total == 0 { None } else { Some(Region::new(total)?) };
        // The buffer returned last is lent first, so a quiet shard keeps using the same few warm buffers.
        let free = (0..count).rev().map(|i| i as u16).collect();
        Ok(BufPool(Rc::new(Shared {
            region,
            count,
            bytes,
            state: RefCell::new(State { free, ..State::default() }),
            extras: Cell::new(0),
            stranded: Cell::new(0),
            registered: Cell::new(false),
            refused: RefCell::new(None),
        })))
    }

    /// Takes a buffer, and waits in a queue if none is free. The queue has at most [`BUFFER_WAITERS_MAX`]
    /// places. A task that finds it full asks again in every turn; this should never happen, because there
    /// are fewer tasks than places.
    pub fn take(&self) -> Take {
        Take { pool: self.0.clone(), place: None }
    }

    /// Takes a buffer if one is free and no task is waiting.
    pub fn try_take(&self) -> Option<Buf> {
        let index = self.0.state.borrow_mut().free.pop()?;
        Some(Buf::from_pool(self.0.clone(), index))
    }

    /// Permission to use one more buffer than a task needs to make progress. All permits together cover at most a
    /// quarter of the pool, and there is none while a task waits for a buffer.
    pub fn extra(&self) -> Option<Extra> {
        let extras = self.0.extras.get();
        (extras < self.0.count / 4 && self.waiting() == 0).then(|| {
            self.0.extras.set(extras + 1);
            Extra(self.0.clone())
        })
    }

    /// A buffer from the heap, for sizes that the pool does not have. It is never registered.
    pub fn heap(&self, bytes: usize) -> Buf {
        Buf::heap(bytes)
    }

    /// Whether the buffers are registered with the kernel, which makes disk I/O cheaper.
    pub fn registered(&self) -> bool {
        self.0.registered.get()
    }

    /// Why the kernel refused to register the buffers, with a remedy; `None` if it did not refuse.
    pub fn registration_refused(&self) -> Option<String> {
        self.0.refused.borrow().clone()
    }

    /// Number of buffers in the pool.
    pub fn count(&self) -> usize {
        self.0.count
    }

    /// Size of one buffer in bytes.
    pub fn buffer_bytes(&self) -> usize {
        self.0.bytes
    }

    /// Number of free buffers.
    pub fn free(&self) -> usize {
        self.0.state.borrow().free.len()
    }

    /// Number of futures in the queue.
    pub fn waiting(&self) -> usize {
        self.0.state.borrow().line.len()
    }

    /// Changes the number of stranded operations, and returns it.
    pub(crate) fn add_stranded(&self, change: isize) -> usize {
        self.0.stranded.update(|stranded| stranded.saturating_add_signed(change));
        if change > 0 && self.0.uses_heap() {
            let waker = |(_, waiter): (_, &Waiter)| match waiter {
                Waiter::Waiting(waker) => Some(waker.clone()),
                Waiter::Given(_) => None,
            };
            let wakers = Vec::from_iter(self.0.state.borrow().waiters.iter().filter_map(waker));
            wakers.into_iter().for_each(Waker::wake);
        }
        self.0.stranded.get()
    }

    /// Whether `buf` belongs to this pool, and not to another reactor's pool or the heap.
    pub(crate) fn owns(&self, buf: &Buf) -> bool {
        buf.pool().is_some_and(|pool| Rc::ptr_eq(pool, &self.0))
    }

    /// All buffers in the form that the kernel's table needs. Entry i is buffer i.
    pub(crate) fn table(&self) -> Vec<libc::iovec> {
        (0..self.0.count)
            .map(|i| {
                let (start, bytes) = self.0.memory(i as u16);
                libc::iovec { iov_base: start.as_ptr().cast(), iov_len: bytes }
            })
            .collect()
    }

    /// Stores whether the registration succeeded. If it failed, this makes the pages present, which
    /// registering would have done.
    pub(crate) fn set_registered(&self, outcome: Result<(), String>) {
        if let (Err(_), Some(region)) = (&outcome, &self.0.region) {
            region.populate();
        }
        self.0.registered.set(outcome.is_ok());
        *self.0.refused.borrow_mut() = outcome.err();
    }
}

impl Shared {
    /// Whether a stalled disk holds so many buffers that tasks get theirs from the heap instead of waiting.
    fn uses_heap(&self) -> bool {
        self.stranded.get() > self.count / 4
    }

    /// Address and length of buffer `index`.
    pub(crate) fn memory(&self, index: u16) -> (NonNull<u8>, usize) {
        let region = self.region.as_ref().unwrap_or_else(|| panic!("buffer {index} of an empty pool"));
        (region.at(usize::from(index) * self.bytes, self.bytes), self.bytes)
    }

    /// Gives a returned buffer to the first future in the queue, or puts it on the free list.
    pub(crate) fn give_back(&self, index: u16) {
        let wake = {
            let mut state = self.state.borrow_mut();
            match state.line.pop_front() {
                None => {
                    state.free.push(index);
                    assert!(state.free.len() <= self.count, "a buffer given back twice");
                    None
                }
                Some(place) => match std::mem::replace(&mut state.waiters[place], Waiter::Given(index)) {
                    Waiter::Waiting(waker) => Some(waker),
                    Waiter::Given(_) => unreachable!("a waiter in line has no buffer yet"),
                },
            }
        };
        if let Some(waker) = wake {
            waker.wake();
        }
    }
}

impl fmt::Debug for BufPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufPool")
            .field("count", &self.count())
            .field("bytes", &self.buffer_bytes())
            .field("free", &self.free())
            .field("registered", &self.registered())
            .finish()
    }
}

/// The permit of [`BufPool::extra`]. Dropping it gives it back.
pub struct Extra(Rc<Shared>);

impl Drop for Extra {
    fn drop(&mut self) {
        self.0.extras.set(self.0.extras.get() - 1);
    }
}

/// The future of [`BufPool::take`]. Dropping it leaves the queue.
#[must_use = "futures do nothing unless polled"]
pub struct Take {
    pool: Rc<Shared>,
    place: Option<usize>,
}

impl Future for Take {
    type Output = Buf;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Buf> {
        let pool = self.pool.clone();
        let mut state = pool.state.borrow_mut();
        assert!(state.free.is_empty() || state.line.is_empty(), "a free buffer beside a line");
        let Some(place) = self.place else {
            if let Some(index) = state.free.pop() {
                return Poll::Ready(Buf::from_pool(pool.clone(), index));
            }
            assert!(pool.count > 0, "waiting for a buffer of an empty pool");
            if pool.uses_heap() {
                return Poll::Ready(Buf::heap(pool.bytes));
            }
            if state.waiters.len() >= BUFFER_WAITERS_MAX {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let place = state.waiters.insert(Waiter::Waiting(cx.waker().clone()));
            state.line.push_back(place);
            self.place = Some(place);
            return Poll::Pending;
        };
        match &mut state.waiters[place] {
            Waiter::Given(index) => {
                let index = *index;
                state.waiters.remove(place);
                self.place = None;
                Poll::Ready(Buf::from_pool(pool.clone(), index))
            }
            Waiter::Waiting(_) if pool.uses_heap() => {
                state.line.retain(|other| *other != place);
                state.waiters.remove(place);
                self.place = None;
                Poll::Ready(Buf::heap(pool.bytes))
            }
            Waiter::Waiting(waker) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
        }
    }
}

impl Drop for Take {
    fn drop(&mut self) {
        let Some(place) = self.place else { return };
        let waiter = {
            let mut state = self.pool.state.borrow_mut();
            state.line.retain(|p| *p != place);
            state.waiters.remove(place)
        };
        if let Waiter::Given(index) = waiter {
            self.pool.give_back(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::task::noop_waker;

    fn poll(take: &mut Take) -> Poll<Buf> {
        Pin::new(take).poll(&mut Context::from_waker(&noop_waker()))
    }

    fn ready(take: &mut Take) -> Buf {
        match poll(take) {
            Poll::Ready(buf) => buf,
            Poll::Pending => panic!("no buffer"),
        }
    }

    #[test]
    fn nobody_waits_for_the_buffers_of_a_stalled_disk() {
        let pool = BufPool::new(1, 4096).unwrap();
        let (_held, mut early) = (pool.try_take(), pool.take());
        assert!(poll(&mut early).is_pending());
        pool.add_stranded(1);
        assert!(poll(&mut early).is_ready() && poll(&mut pool.take()).is_ready() && pool.waiting() == 0);
        pool.add_stranded(-1);
        assert!(poll(&mut pool.take()).is_pending());
    }

    #[test]
    fn buffers_go_round_first_come_first_served() {
        let pool = BufPool::new(2, 4096).unwrap();
        let (a, b) = (pool.try_take().unwrap(), pool.try_take().unwrap());
        assert_ne!(a.as_ptr(), b.as_ptr());
        assert!(pool.try_take().is_none());
        let (mut first, mut second, mut third) = (pool.take(), pool.take(), pool.take());
        assert!(
            poll(&mut first).is_pending() && poll(&mut second).is_pending() && poll(&mut third).is_pending()
        );
        assert_eq!(pool.waiting(), 3);
        let address = a.as_ptr();
        drop(a);
        assert!(pool.try_take().is_none(), "nobody overtakes the line");
        assert!(poll(&mut second).is_pending());
        let got = ready(&mut first);
        assert_eq!(got.as_ptr(), address);
        drop(second);
        drop(b);
        drop(ready(&mut third));
        drop(got);
        assert_eq!((pool.free(), pool.waiting()), (2, 0));
    }

    #[test]
    fn extra_buffers_are_few_and_give_way_to_waiting_tasks() {
        let pool = BufPool::new(8, 4096).unwrap();
        let extras = || std::iter::from_fn(|| pool.extra()).collect::<Vec<_>>().len();
        assert_eq!((extras(), extras()), (2, 2));
        let _all: Vec<_> = std::iter::from_fn(|| pool.try_take()).collect();
        let mut waiting = pool.take();
        assert!(poll(&mut waiting).is_pending());
        assert_eq!(extras(), 0);
    }

    #[test]
    fn a_dropped_waiter_passes_its_buffer_on() {
        let pool = BufPool::new(1, 4096).unwrap();
        let held = pool.try_take().unwrap();
        let (mut first, mut second) = (pool.take(), pool.take());
        assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
        drop(held);
        drop(first);
        drop(ready(&mut second));
        assert_eq!(pool.free(), 1);
    }

    #[test]
    fn buffers_outlive_the_pool_and_keep_their_bytes() {
        let pool = BufPool::new(1, 8192).unwrap();
        let mut buf = pool.try_take().unwrap();
        drop(pool);
        buf.set_len(8192);
        assert!(buf.iter().all(|b| *b == 0));
        buf.fill(9);
        assert_eq!(buf[8191], 9);
    }
}
