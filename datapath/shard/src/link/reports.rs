//! Carries the observations of all shards to the node's prober, and its results back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use weir_cluster::NodeId;

use super::Links;
use super::bypasses::Bypasses;

/// An observation about a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Report {
    /// A request is waiting for it.
    Slow,
    /// A new connection to it failed.
    Unconnected,
    /// It has answered a request.
    Answered,
}

/// The state that the shards share with the prober.
pub struct Reports {
    pub(crate) new: Mutex<BTreeSet<(NodeId, Report)>>,
    /// Whether a probe is late. Only then do the shards report their responses.
    pub(crate) has_doubts: AtomicBool,
    /// The targets that are down, and since when.
    pub(crate) outages: ArcSwap<BTreeMap<NodeId, Instant>>,
    pub(crate) bypasses: Bypasses,
    /// When this process began to serve.
    pub(crate) started: Instant,
}

impl Default for Reports {
    fn default() -> Self {
        let (new, has_doubts, outages, bypasses) = Default::default();
        Self { new, has_doubts, outages, bypasses, started: Instant::now() }
    }
}

impl Reports {
    /// When a target went down.
    pub(crate) fn outage(&self, target: &NodeId) -> Option<Instant> {
        self.outages.load().get(target).copied()
    }
}

impl Links {
    pub(crate) fn report(&self, peer: &str, report: Report) {
        if report != Report::Answered || self.reports_answers.get() {
            self.reports.borrow_mut().extend(NodeId::new(peer).map(|peer| (peer, report)));
        }
    }

    /// Passes this shard's reports on. A shard must not sleep, so they stay for the next call if the lock is taken.
    pub(crate) fn flush_reports(&self, to: &Reports) {
        self.reports_answers.set(to.has_doubts.load(Ordering::Relaxed));
        let mut own = self.reports.borrow_mut();
        if !own.is_empty()
            && let Some(mut all) = to.new.try_lock()
        {
            all.append(&mut own);
        }
    }
}
