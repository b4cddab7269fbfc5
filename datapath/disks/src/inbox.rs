//! The committer's end of its queue. It gathers the commits that no client waits for, because a batch costs a write to the disk and
//! two thread switches, however few changes it has.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use weir_ring::{Handle, Mailbox};
use weir_store::Request;
use weir_types::limits::COMMIT_BATCH_MAX;

/// The least time between two batches of such commits. Any other change ends the wait.
const GATHER: Duration = Duration::from_millis(5);

/// Tells the committer that its queue has a change which must not wait.
#[derive(Default)]
pub(crate) struct Urgency {
    is_raised: AtomicBool,
    committer: AtomicWaker,
}

impl Urgency {
    /// Call this after the change is in the queue.
    pub(crate) fn raise(&self) {
        if !self.is_raised.swap(true, Ordering::AcqRel) {
            self.committer.wake();
        }
    }

    fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::Acquire)
    }
}

/// The changes that wait for a committer, in order.
pub struct Inbox<F> {
    mailbox: Mailbox<Request<F>>,
    urgency: Arc<Urgency>,
    /// Until then the queue counts as empty, unless it has an urgent change.
    gathers_until: Option<Instant>,
}

impl<F> From<Mailbox<Request<F>>> for Inbox<F> {
    fn from(mailbox: Mailbox<Request<F>>) -> Self {
        Self::new(mailbox, Arc::default())
    }
}

impl<F> Inbox<F> {
    pub(crate) fn new(mailbox: Mailbox<Request<F>>, urgency: Arc<Urgency>) -> Self {
        Self { mailbox, urgency, gathers_until: None }
    }

    fn is_gathering(&self) -> bool {
        self.gathers_until.is_some_and(|until| !self.urgency.is_raised() && Instant::now() < until)
    }

    /// Fills a batch with the changes that are due.
    pub(crate) fn fill(&mut self, batch: &mut Vec<Request<F>>) {
        if self.is_gathering() {
            return;
        }
        self.urgency.is_raised.swap(false, Ordering::AcqRel);
        batch.extend(std::iter::from_fn(|| self.mailbox.try_recv()).take(COMMIT_BATCH_MAX - batch.len()));
        // An urgent change may lie behind a full batch.
        let gathers =
            (1..COMMIT_BATCH_MAX).contains(&batch.len()) && batch.iter().all(|one| one.change.may_wait());
        self.gathers_until = gathers.then(|| Instant::now() + GATHER);
    }

    /// Whether no change is due.
    pub(crate) fn is_empty(&self) -> bool {
        self.mailbox.is_empty() || self.is_gathering()
    }

    /// Whether no change is due, and the queue still has senders.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty() && !self.mailbox.is_over()
    }

    /// The next change, for a caller that has found the queue not [idle](Self::is_idle). `None` if every sender is dropped.
    pub(crate) fn take(&mut self) -> Option<Request<F>> {
        self.gathers_until = None;
        self.mailbox.try_recv()
    }

    /// Waits until a change is due. `None` if every sender is dropped.
    pub(crate) async fn recv(&mut self, handle: &Handle) -> Option<Request<F>> {
        if let Some(until) = self.gathers_until {
            let urgent = poll_fn(|cx| {
                self.urgency.committer.register(cx.waker());
                if self.urgency.is_raised() { Poll::Ready(()) } else { Poll::Pending }
            });
            let _ = handle.timeout(until.saturating_duration_since(Instant::now()), urgent).await;
            self.gathers_until = None;
        }
        self.mailbox.recv().await
    }
}
