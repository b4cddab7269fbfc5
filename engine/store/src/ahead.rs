//! The writes of one object that the disk has not finished yet. Several writes can be in progress, so an upload need
//! not wait for the disk after each piece.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use futures_util::future::{LocalBoxFuture, maybe_done};

use crate::StoreError;

/// Writes in progress. They advance only while a method of this type is awaited.
#[derive(Default)]
pub(crate) struct Ahead {
    writes: Vec<LocalBoxFuture<'static, Result<(), StoreError>>>,
    /// The first error of a write. Every later call returns it.
    failed: Option<StoreError>,
}

impl Ahead {
    pub(crate) fn push(&mut self, write: impl Future<Output = Result<(), StoreError>> + 'static) {
        self.writes.push(Box::pin(write));
    }

    /// Runs the writes beside `other`, until `other` has ended and at most `left` writes are in progress.
    pub(crate) async fn beside<T>(
        &mut self,
        other: impl Future<Output = T>,
        left: usize,
    ) -> (Result<(), StoreError>, T) {
        let mut other = pin!(maybe_done(other));
        let ended = poll_fn(|cx| {
            self.advance(cx);
            if other.as_mut().poll(cx).is_pending() || self.writes.len() > left {
                return Poll::Pending;
            }
            other.as_mut().take_output().map_or(Poll::Pending, Poll::Ready)
        });
        let ended = ended.await;
        (self.failed.clone().map_or(Ok(()), Err), ended)
    }

    fn advance(&mut self, cx: &mut Context<'_>) {
        self.writes.retain_mut(|write| {
            let Poll::Ready(done) = write.as_mut().poll(cx) else { return true };
            self.failed = self.failed.take().or(done.err());
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::rc::Rc;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_write_that_fails_late_fails_the_object() {
        let (mut ahead, has_ended) = (Ahead::default(), Rc::new(Cell::new(false)));
        let disk = has_ended.clone();
        ahead.push(poll_fn(move |_| match disk.get() {
            true => Poll::Ready(Err(StoreError::Unavailable("the disk failed"))),
            false => Poll::Pending,
        }));
        assert!(matches!(ahead.beside(ready(7), 1).now_or_never(), Some((Ok(()), 7))));
        assert!(ahead.beside(ready(7), 0).now_or_never().is_none(), "the write is in progress");
        has_ended.set(true);
        assert!(ahead.beside(pending::<()>(), 0).now_or_never().is_none());
        assert!(
            ahead.writes.is_empty(),
            "writes end while the client is silent, and give their buffers back"
        );
        ahead.push(ready(Ok(())));
        assert!(matches!(ahead.beside(ready(()), 0).now_or_never(), Some((Err(_), ()))));
    }
}
