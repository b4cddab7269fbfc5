//! A bounded queue from any thread into one task. It is lock-free, and makes a system call only if the
//! receiver's reactor sleeps.

use std::cell::RefCell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use crossbeam::queue::ArrayQueue;
use futures_util::task::AtomicWaker;

use crate::{SendError, current};

thread_local! {
    /// The receivers that this thread's reactor wakes at the end of its turn.
    static DUE: RefCell<Vec<Arc<AtomicWaker>>> = const { RefCell::new(Vec::new()) };
}

/// Wakes the receivers of the messages from [`Sender::send_with_turn`].
pub(crate) fn end_turn() {
    while let Some(receiver) = DUE.with_borrow_mut(Vec::pop) {
        receiver.wake();
    }
}

/// Creates a mailbox for at most `capacity` messages (at least one).
pub fn mailbox<T: Send>(capacity: usize) -> (Sender<T>, Mailbox<T>) {
    assert!(capacity > 0, "a mailbox without room");
    let shared = Arc::new(Shared {
        queue: ArrayQueue::new(capacity),
        receiver: Arc::default(),
        senders: AtomicUsize::new(1),
        closed: AtomicBool::new(false),
    });
    (Sender(shared.clone()), Mailbox(shared))
}

struct Shared<T> {
    queue: ArrayQueue<T>,
    receiver: Arc<AtomicWaker>,
    senders: AtomicUsize,
    closed: AtomicBool,
}

/// The sending end. Each sender has its own clone.
pub struct Sender<T>(Arc<Shared<T>>);

/// The receiving end. Any executor can run its futures.
pub struct Mailbox<T>(Arc<Shared<T>>);

impl<T> Sender<T> {
    /// Adds a message and wakes the receiver. It never waits: a full mailbox returns the message.
    pub fn send(&self, message: T) -> Result<(), SendError<T>> {
        self.push(message)?;
        self.0.receiver.wake();
        Ok(())
    }

    /// Like [`Sender::send`], but a reactor wakes the receiver only at the end of its turn. The receiver then finds the
    /// messages of all tasks of that turn, at the cost of one wake.
    pub fn send_with_turn(&self, message: T) -> Result<(), SendError<T>> {
        if !current::with(|core| core.is_some_and(|core| core.running.get())) {
            return self.send(message);
        }
        self.push(message)?;
        DUE.with_borrow_mut(|due| {
            if !due.iter().any(|receiver| Arc::ptr_eq(receiver, &self.0.receiver)) {
                due.push(self.0.receiver.clone());
            }
        });
        Ok(())
    }

    fn push(&self, message: T) -> Result<(), SendError<T>> {
        if self.0.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed(message));
        }
        self.0.queue.push(message).map_err(SendError::Full)
    }

    /// Number of waiting messages.
    pub fn len(&self) -> usize {
        self.0.queue.len()
    }

    /// Whether no message is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.queue.is_empty()
    }

    /// Whether the receiver is gone.
    pub fn is_closed(&self) -> bool {
        self.0.closed.load(Ordering::Acquire)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Sender(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.receiver.wake();
        }
    }
}

impl<T> Mailbox<T> {
    /// The next message, or `None` once every sender is gone and the mailbox is empty. Dropping the future
    /// loses no message.
    pub fn recv(&mut self) -> impl Future<Output = Option<T>> + '_ {
        poll_fn(|cx| self.poll_recv(cx))
    }

    /// The next message, if there is one.
    pub fn try_recv(&mut self) -> Option<T> {
        self.0.queue.pop()
    }

    /// Whether no message is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.queue.is_empty()
    }

    /// Whether no message is waiting and none can come, because every sender is gone.
    pub fn is_over(&self) -> bool {
        // Check the senders first: a sender may send its last message and be dropped between the two checks.
        self.0.senders.load(Ordering::Acquire) == 0 && self.0.queue.is_empty()
    }

    /// One poll of [`Mailbox::recv`], for hand-written futures.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        if let Some(message) = self.0.queue.pop() {
            return Poll::Ready(Some(message));
        }
        self.0.receiver.register(cx.waker());
        // Count the senders before the last check of the queue. In the other order, a sender could send and be dropped
        // in between, and its message would be missed.
        let senders = self.0.senders.load(Ordering::Acquire);
        match self.0.queue.pop() {
            Some(message) => Poll::Ready(Some(message)),
            None if senders == 0 => Poll::Ready(None),
            None => Poll::Pending,
        }
    }
}

impl<T> Drop for Mailbox<T> {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Release);
        // A message that is sent after this point stays in the queue until the last sender is dropped. That is safe,
        // because messages own all their data.
        while self.0.queue.pop().is_some() {}
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").field("waiting", &self.len()).finish()
    }
}

impl<T> fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("waiting", &self.0.queue.len()).finish()
    }
}
