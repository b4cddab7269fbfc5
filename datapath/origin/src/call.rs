//! The future of a call on an origin.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use send_wrapper::SendWrapper;
use weir_types::meter::{self, Cause};

use crate::OriginError;

/// The answer to a call. Dropping it cancels the call.
pub struct Call<T>(pub(crate) Running<T>);

pub(crate) enum Running<T> {
    /// On an origin thread.
    Elsewhere(oneshot::Receiver<Result<T, OriginError>>),
    /// In the caller's task. The runtime gets the rare steps that need tokio, such as a search for credentials.
    Here(
        SendWrapper<BoxFuture<'static, Result<T, OriginError>>>,
        tokio::runtime::Handle,
        #[expect(dead_code, reason = "held for its drop")] CallSlot,
    ),
    Refused(Option<OriginError>),
}

impl<T> Future for Call<T> {
    type Output = Result<T, OriginError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = match &mut self.0 {
            Running::Elsewhere(answer) => {
                answer.poll_unpin(cx).map(|sent| sent.unwrap_or(Err(OriginError::Stopped)))
            }
            Running::Here(work, runtime, _) => {
                let _context = runtime.enter();
                work.poll_unpin(cx)
            }
            Running::Refused(refusal) => Poll::Ready(Err(refusal.take().unwrap_or(OriginError::Stopped))),
        };
        if polled.is_pending() {
            return meter::blocked(Cause::Origin, "");
        }
        self.0 = Running::Refused(None);
        polled
    }
}

impl<T> Unpin for Call<T> {}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Call")
    }
}

/// One of the limited number of calls. Dropping it makes room for another one.
pub(crate) struct CallSlot(pub(crate) Arc<AtomicUsize>);

impl Drop for CallSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
