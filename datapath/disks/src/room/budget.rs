//! This target's share of the byte budget of a bucket or prefix.
//!
//! Fills add to the used bytes, and evictions subtract. Other changes, such as a user's eviction, show only when the
//! evictor counts the names again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use weir_cluster::ClusterView;
use weir_types::Bucket;
use weir_types::limits::BUDGET_PARTS;

use super::policy::Trend;
use super::queue::{Ask, Queue};
use super::stretches::Stretches;
use super::survey::Part;
use crate::set::DiskId;

pub(super) struct Budget {
    /// The copies and the blocks under the rule's prefix.
    pub(super) parts: [Part; 2],
    /// The bytes that this target may keep.
    pub(super) share: u64,
    used: AtomicU64,
    pub(super) trend: Trend,
    pub(super) queue: Queue,
    pub(super) stretches: Mutex<HashMap<DiskId, Stretches>>,
    pub(super) counted: Mutex<Option<Counted>>,
    /// Whether a walker leads a round for the budget.
    pub(super) has_round: Arc<AtomicBool>,
}

/// The last count of a budget's bytes.
#[derive(Clone, Copy)]
pub(super) struct Counted {
    pub(super) ended: std::time::Instant,
    pub(super) took: std::time::Duration,
    /// The commits of all disks before the count.
    pub(super) commits: u64,
}

impl Budget {
    /// The budgets of a view. Those that `known` has already keep their state.
    pub(super) fn all(view: &ClusterView, known: &[Arc<Self>]) -> Vec<Arc<Self>> {
        let targets = view.smap.active_targets().count().max(1) as u64;
        let mut all = Vec::new();
        for bucket in view.cache.buckets() {
            for rule in view.cache.rules(bucket) {
                let Some(share) = rule.budget.map(|bytes| bytes / targets) else { continue };
                let is_same = |known: &&Arc<Self>| {
                    let [part, _] = &known.parts;
                    known.share == share && part.remote == *bucket && part.prefix == rule.prefix
                };
                let new = || Arc::new(Self::new(Part::both(bucket, &rule.prefix, false), share));
                all.push(known.iter().find(is_same).map_or_else(new, Arc::clone));
            }
        }
        all
    }

    fn new(parts: [Part; 2], share: u64) -> Self {
        let (used, trend, queue, stretches, counted, has_round) = Default::default();
        Self { parts, share, used, trend, queue, stretches, counted, has_round }
    }

    /// Whether the copy or block of this name counts towards the budget.
    pub(super) fn covers(&self, bucket: &Bucket, name: &str) -> bool {
        self.parts.iter().any(|part| part.stored == *bucket && part.object_of(name).is_some())
    }

    /// Adds the bytes of a new copy, and waits for the evictor if they do not fit. Returns whether they fit.
    pub(super) async fn take(&self, ask: Ask, index: u64, wake: impl Fn()) -> bool {
        let limit = self.share.saturating_add(self.share / BUDGET_PARTS);
        let added = |used: u64| used.checked_add(ask.bytes).filter(|used| *used <= limit);
        let mut waiter = None;
        while self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, added).is_err() {
            let waiter = waiter.get_or_insert_with(|| self.queue.join(ask));
            if ask.bytes > self.share || !waiter.pause(index, &wake).await {
                return false;
            }
        }
        self.queue.note_fill();
        if self.used() > self.share {
            wake();
        }
        true
    }

    /// The bytes at which an eviction ends.
    pub(super) fn end(&self) -> u64 {
        self.share - self.share / BUDGET_PARTS
    }

    pub(super) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: u64) {
        self.correct(0, bytes);
    }

    /// Replaces `old` of the used bytes by `new`.
    pub(super) fn correct(&self, old: u64, new: u64) {
        let corrected = |used: u64| Some(used.saturating_sub(old).saturating_add(new));
        // The closure never refuses.
        let _ = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, corrected);
    }
}
