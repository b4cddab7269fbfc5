//! Lets large transfers take turns. Each turn of the reactor's loop allows one piece of a stream, so a small request waits
//! for one of them and not for all. Shorter transfers share a turn: their requests then run the same code one after another,
//! while the processor's caches still have it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::core::Core;

/// The bytes that the shorter transfers of one turn may have together.
pub(crate) const TURN_BYTES: usize = 1 << 20;

/// The queue of futures that wait to make a large transfer, first in, first out. Each task has at most one such future,
/// so the number of tasks bounds the queue.
#[derive(Default)]
pub(crate) struct LargeTransferQueue {
    waiting: RefCell<VecDeque<(u64, Waker, usize)>>,
    /// The last ticket issued. Each waiting future gets a numbered ticket, and tickets are served in order. The ticket
    /// of a dropped future is served like any other.
    given: Cell<u64>,
    served: Cell<u64>,
    /// The bytes of this turn that are already taken.
    taken: Cell<usize>,
    /// Whether the last turn was left to other tasks.
    has_given_way: Cell<bool>,
}

impl LargeTransferQueue {
    /// Starts a turn of the reactor: the first waiting futures may go on. A stream leaves every other turn to the tasks that are
    /// ready, because their small responses leave only at the end of a turn.
    pub(crate) fn begin_turn(&self, has_ready_tasks: bool) {
        self.taken.set(0);
        let is_stream = self.waiting.borrow().front().is_some_and(|(.., bytes)| *bytes == TURN_BYTES);
        self.has_given_way.update(|before| !before && has_ready_tasks && is_stream);
        if self.has_given_way.get() {
            return;
        }
        let next = || self.waiting.borrow_mut().pop_front_if(|(.., bytes)| self.take(*bytes));
        while let Some((ticket, waker, _)) = next() {
            self.served.set(ticket);
            waker.wake();
        }
    }

    fn take(&self, bytes: usize) -> bool {
        let fits = self.taken.get() + bytes <= TURN_BYTES;
        self.taken.update(|taken| if fits { taken + bytes } else { taken });
        fits
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    pub(crate) fn clear(&self) {
        let wakers = self.waiting.take();
        drop(wakers);
    }
}

/// The future of [`Handle::bulk_turn`](crate::Handle::bulk_turn).
#[must_use = "futures do nothing unless polled"]
pub struct BulkTurn {
    core: Rc<Core>,
    bytes: usize,
    ticket: Option<u64>,
}

impl BulkTurn {
    pub(crate) fn new(core: Rc<Core>, bytes: usize) -> BulkTurn {
        BulkTurn { core, bytes, ticket: None }
    }
}

impl Future for BulkTurn {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let ticket = self.ticket;
        let bulk = &self.core.bulk;
        match ticket {
            Some(ticket) if bulk.served.get() >= ticket => Poll::Ready(()),
            // The task was woken before its turn, for another reason. Only its waker may need an update.
            Some(ticket) => {
                if let Some(place) = bulk.waiting.borrow_mut().iter_mut().find(|(t, ..)| *t == ticket) {
                    place.1.clone_from(cx.waker());
                }
                Poll::Pending
            }
            None if bulk.is_empty() && bulk.take(self.bytes) => Poll::Ready(()),
            None => {
                let ticket = bulk.given.get() + 1;
                bulk.given.set(ticket);
                bulk.waiting.borrow_mut().push_back((ticket, cx.waker().clone(), self.bytes));
                self.ticket = Some(ticket);
                Poll::Pending
            }
        }
    }
}

impl std::fmt::Debug for BulkTurn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BulkTurn").field("ticket", &self.ticket).finish()
    }
}
