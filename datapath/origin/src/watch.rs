//! Keeps the requests of a change from taking effect after its caller's next change of that object.
//!
//! The caller is asked before a request leaves, and before each piece of its body. A request that has left completely is
//! not cancelled, because only its answer tells whether the origin has changed.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::OriginError;
use crate::rest::About;

tokio::task_local! {
    /// The watch of the call that this task carries out, and whether that call has backed off.
    static WATCH: (Watch, Cell<bool>);
}

/// A caller's watch over its calls.
#[derive(Clone)]
pub struct Watch {
    /// Is set when a request got no clear answer, even if a later try has succeeded. It may then still take effect.
    pub is_unanswered: Arc<AtomicBool>,
    /// Fails with the reason if no further byte may leave. Its argument says whether the request follows a backoff.
    pub may_send: Arc<dyn Fn(bool) -> Result<(), String> + Send + Sync>,
}

impl Watch {
    /// Runs a call under this watch.
    pub(crate) async fn over(self, call: impl Future<Output = ()>) {
        WATCH.scope((self, Cell::new(false)), call).await;
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

/// The watch over one request. Its body takes it along to the task of the connection.
#[derive(Clone, Default)]
pub(crate) struct Watched(Option<(Watch, bool)>);

impl Watched {
    /// For the next request of this task's call.
    pub(crate) fn of_task() -> Self {
        Self(WATCH.try_with(|(watch, is_retry)| (watch.clone(), is_retry.get())).ok())
    }

    /// Whether the call has a watch.
    pub(crate) fn is_some(&self) -> bool {
        self.0.is_some()
    }

    /// See [`Watch::may_send`].
    pub(crate) fn may_send(&self) -> Result<(), String> {
        self.0.as_ref().map_or(Ok(()), |(watch, is_retry)| (watch.may_send)(*is_retry))
    }
}

/// The error of a request that its watch has stopped. Like the origin's own `SlowDown`, it changes nothing and asks for a retry.
pub(crate) fn withheld(about: About<'_>, got: String) -> OriginError {
    OriginError::Failed { place: about.place(), status: 503, code: "SlowDown".into(), got }
}

/// Notes that this task's call waits before its next request.
pub(crate) fn note_backoff() {
    let _ = WATCH.try_with(|(_, is_retry)| is_retry.set(true));
}

/// Notes that a request of this task's call got no clear answer.
pub(crate) fn note_unanswered() {
    // A task without a watch has nobody to tell.
    let _ = WATCH.try_with(|(watch, _)| watch.is_unanswered.store(true, Ordering::Release));
}
