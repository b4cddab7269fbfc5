//! The timers of code that runs on a shard as well as on an origin thread.

use std::time::Duration;

use futures_util::future::{Either, select};
use send_wrapper::SendWrapper;

use crate::ring::Links;

pub(crate) fn sleep(time: Duration) -> impl Future<Output = ()> + Send + Unpin {
    match Links::of_thread() {
        Some(links) => Either::Left(SendWrapper::new(links.handle.sleep(time))),
        None => Either::Right(Box::pin(tokio::time::sleep(time))),
    }
}

/// Runs `work` for at most this time. The caller pins it, so that this future holds no second copy of its state.
pub(crate) async fn within<T>(time: Duration, work: impl Future<Output = T> + Unpin) -> Option<T> {
    match select(work, sleep(time)).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}
