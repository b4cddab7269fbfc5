//! Keeps the requests of a change from taking effect after its caller's next change of that object.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

tokio::task_local! {
    /// The flag of the call that this task carries out.
    static FLAG: Arc<AtomicBool>;
}

/// A caller's watch over its calls.
#[derive(Clone)]
pub struct Watch {
    /// Is set when a request got no clear answer, even if a later try has succeeded. It may then still take effect.
    pub is_unanswered: Arc<AtomicBool>,
    /// Is asked before each step of a call. A process that was paused thus sends nothing before its caller has noticed.
    pub may_go_on: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Watch {
    /// Runs a call until it ends, or must not go on.
    pub(crate) async fn over(self, call: impl Future<Output = ()>) {
        let mut call = pin!(FLAG.scope(self.is_unanswered.clone(), call));
        poll_fn(|cx| {
            if (self.may_go_on)() {
                return call.as_mut().poll(cx);
            }
            self.is_unanswered.store(true, Ordering::Release);
            Poll::Ready(())
        })
        .await;
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

/// Notes that a request of this task's call got no clear answer.
pub(crate) fn note_unanswered() {
    // A task without a flag has nobody to tell.
    let _ = FLAG.try_with(|flag| flag.store(true, Ordering::Release));
}
