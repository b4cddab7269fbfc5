//! A limit on the requests that one call sends to an origin.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The requests that a call may send, one after another. Clones share the count.
#[derive(Clone, Debug)]
pub struct RequestQuota(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    most: u32,
    charged: AtomicU32,
    has_refused: AtomicBool,
}

impl RequestQuota {
    /// Allows this many requests.
    pub fn new(most: u32) -> Self {
        Self(Arc::new(Counts { most, charged: 0.into(), has_refused: false.into() }))
    }

    /// Whether a further request may be sent.
    pub fn admits(&self) -> bool {
        let admits = self.charged() < self.0.most;
        self.0.has_refused.fetch_or(!admits, Ordering::Relaxed);
        admits
    }

    /// Counts a request that the origin bills.
    pub fn charge(&self) {
        self.0.charged.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of such requests.
    pub fn charged(&self) -> u32 {
        self.0.charged.load(Ordering::Relaxed)
    }

    /// Whether the call needed more requests.
    pub fn has_refused(&self) -> bool {
        self.0.has_refused.load(Ordering::Relaxed)
    }
}
