//! Lets a read wait until the origin has answered the requests that its downloads have sent.

use std::cell::{Cell, RefCell};

use futures_channel::oneshot;
use weir_store::FlightError;

use crate::fail::Failure;

/// Reports the head of one response.
pub(super) type Report = oneshot::Sender<Result<(), FlightError>>;

#[derive(Default)]
pub(crate) struct Asking {
    /// Requests for bytes before this position are awaited.
    before: Cell<u64>,
    sent: RefCell<Vec<oneshot::Receiver<Result<(), FlightError>>>>,
}

impl Asking {
    /// Notes the requests for bytes before `end` from now on.
    pub(super) fn begin(&self, end: u64) {
        self.before.set(end);
    }

    /// Notes a request for the bytes from `start` on. `None` if nobody waits for it.
    pub(super) fn note(&self, start: u64) -> Option<Report> {
        let (report, reported) = (start < self.before.get()).then(oneshot::channel)?;
        self.sent.borrow_mut().push(reported);
        Some(report)
    }

    /// Waits for the noted requests. Fails with the first error.
    pub(super) async fn wait(&self) -> Result<(), Failure> {
        for reported in self.end() {
            reported.await.unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    /// Notes no further requests.
    pub(super) fn end(&self) -> Vec<oneshot::Receiver<Result<(), FlightError>>> {
        self.before.set(0);
        self.sent.take()
    }
}
