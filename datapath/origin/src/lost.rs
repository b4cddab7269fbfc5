//! Tells a caller that one of its changes got no clear answer, even if a later try has succeeded. The first request may
//! then still take effect, after the caller's next change of that object.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

tokio::task_local! {
    /// The flag of the call that this task carries out.
    pub(crate) static FLAG: Option<Arc<AtomicBool>>;
}

/// Notes that a request of this task's call got no clear answer.
pub(crate) fn note() {
    // A task without a flag has nobody to tell.
    let _ = FLAG.try_with(|flag| flag.iter().for_each(|flag| flag.store(true, Ordering::Release)));
}
