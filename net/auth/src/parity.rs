//! Whether a node agrees with its peers on requiring credentials. Nodes accept each other's grants, so one node without
//! authentication would open the whole cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Compares this node's setting with those that its peers report. Clones share the result.
///
/// A difference counts until the process ends. A peer that falls silent must not open this node again.
#[derive(Clone, Default, Debug)]
pub struct AuthParity {
    is_on: bool,
    differs: Arc<AtomicBool>,
}

impl AuthParity {
    /// The parity of a node that has heard from no peer. `is_on` says that it requires credentials.
    pub fn new(is_on: bool) -> Self {
        Self { is_on, differs: Arc::default() }
    }

    /// Whether this node requires credentials.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Records the setting of a peer. Returns whether it is the first that differs.
    pub fn note_peer(&self, is_on: bool) -> bool {
        is_on != self.is_on && !self.differs.swap(true, Ordering::Relaxed)
    }

    /// Whether a peer has reported the other setting.
    pub fn differs(&self) -> bool {
        self.differs.load(Ordering::Relaxed)
    }
}
