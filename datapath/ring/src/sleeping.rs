//! The protocol by which a sender learns whether its peer sleeps. It has a file of its own so that loom can
//! test every interleaving.
//!
//! The sleeper sets the flag and then checks its queues once more. The sender queues its message and then
//! checks the flag. Each side has a sequentially consistent fence between its two steps, so at least one side
//! sees the other. Either the sleeper finds the message and stays awake, or the sender finds the flag and
//! rings the bell.
//!
//! Only the sender that clears the flag rings the bell, so the bell rings once for any number of senders. Every change
//! of the flag is an exchange with acquire and release, so each change sees the one before it. A sender therefore never
//! confuses an earlier, finished sleep with the current sleep.

#[cfg(loom)]
use loom::sync::atomic::{AtomicBool, Ordering, fence};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicBool, Ordering, fence};

/// Whether the owner sleeps in the kernel or is about to.
#[derive(Debug)]
pub struct Sleeping(AtomicBool);

impl Default for Sleeping {
    fn default() -> Self {
        Sleeping(AtomicBool::new(false))
    }
}

impl Sleeping {
    /// Announces that the owner is about to sleep. The owner must then check for work before it sleeps, and
    /// call [`Sleeping::wake`] in either case.
    pub fn prepare(&self) {
        self.0.swap(true, Ordering::AcqRel);
        fence(Ordering::SeqCst);
    }

    /// Announces that the owner is awake.
    pub fn wake(&self) {
        self.0.swap(false, Ordering::AcqRel);
    }

    /// Call this after queueing a message. If it returns true, the owner sleeps and the caller must ring its
    /// bell.
    #[must_use]
    pub fn must_ring(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::Relaxed) && self.0.swap(false, Ordering::AcqRel)
    }
}
