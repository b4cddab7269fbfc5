//! Wakes one task from any thread, whichever executor runs it.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;

/// A signal with one listener. Rings that nobody has heard yet count as one.
#[derive(Default)]
pub struct Bell {
    has_rung: AtomicBool,
    listener: AtomicWaker,
}

impl Bell {
    /// Wakes the listener, or ends its next wait at once.
    pub fn ring(&self) {
        self.has_rung.store(true, Ordering::Release);
        self.listener.wake();
    }

    /// Waits for a ring.
    pub async fn rung(&self) {
        poll_fn(|context| {
            self.listener.register(context.waker());
            if self.has_rung.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
