//! This target's share of the byte budget of a bucket or prefix.
//!
//! Fills add to the used bytes, and evictions subtract. Other changes, such as a user's eviction, show only when the
//! evictor counts the names again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use weir_cluster::{CacheRule, ClusterView};
use weir_types::Bucket;
use weir_types::limits::BUDGET_PARTS;

use super::claims::Claim;
use super::policy::Trend;
use super::queue::{Ask, Need, Queue};
use super::ranges::Crowded;
use super::stretches::Stretches;
use super::survey::Part;
use super::tally::Tally;
use crate::set::DiskId;

pub(super) struct Budget {
    /// The copies and the blocks under the rule's prefix.
    pub(super) parts: [Part; 2],
    /// The bytes that this target may keep.
    pub(super) share: u64,
    pub(super) tally: Mutex<Tally>,
    pub(super) trend: Trend,
    pub(super) crowded: Crowded,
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
        let targets = view.budget_shares();
        let mut all = Vec::new();
        for bucket in view.cache.buckets() {
            for rule in view.cache.rules(bucket) {
                let Some(share) = share_of(rule, targets) else { continue };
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
        let (tally, trend, crowded, queue, stretches, counted, has_round) = Default::default();
        Self { parts, share, tally, trend, crowded, queue, stretches, counted, has_round }
    }

    /// Whether the copy or block of this name counts towards the budget.
    pub(super) fn covers(&self, bucket: &Bucket, name: &str) -> bool {
        self.parts.iter().any(|part| part.stored == *bucket && part.object_of(name).is_some())
    }

    /// Whether this view has raised or removed the budget. The evictor learns of that only at its next look.
    pub(super) fn is_lifted(&self, view: &ClusterView) -> bool {
        let [part, _] = &self.parts;
        let rule = view.cache.rules(&part.remote).iter().find(|rule| rule.prefix == part.prefix);
        rule.and_then(|rule| share_of(rule, view.budget_shares())).is_none_or(|share| share > self.share)
    }

    /// Adds the bytes of a new copy, and waits for the evictor if they do not fit. Returns whether they fit.
    async fn take(&self, digest: u64, ask: Ask, index: u64, wake: impl Fn()) -> bool {
        let beyond = if ask.need == Need::Spare { 0 } else { self.share / BUDGET_PARTS };
        let limit = self.share.saturating_add(beyond);
        let mut waiter = None;
        while !self.tally.lock().reserve(digest, ask.bytes, limit) {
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
        self.tally.lock().used()
    }
}

fn share_of(rule: &CacheRule, targets: usize) -> Option<u64> {
    rule.budget.map(|bytes| bytes / targets as u64)
}

/// The bytes that a disk and its budgets hold for a copy on its way. The budgets get them back, unless [`Reserved::keep`] is called.
#[derive(Default)]
pub struct Reserved {
    /// The space on the disk.
    pub claim: Claim,
    budgets: Vec<Arc<Budget>>,
    digest: u64,
    bytes: u64,
    is_stored: bool,
}

impl Reserved {
    /// Reserves the bytes of a new copy in each budget, and waits for the evictor where they do not fit.
    pub(super) async fn take(
        budgets: impl Iterator<Item = &Arc<Budget>>,
        (digest, ask): (u64, Ask),
        index: u64,
        wake: impl Fn(),
    ) -> Option<Self> {
        let mut reserved =
            Self { claim: Claim::default(), budgets: Vec::new(), digest, bytes: ask.bytes, is_stored: false };
        for budget in budgets {
            if !budget.take(digest, ask, index, &wake).await {
                return None;
            }
            reserved.budgets.push(budget.clone());
        }
        Some(reserved)
    }

    /// Says that the copy is on its disk.
    pub fn keep(mut self) {
        self.is_stored = true;
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        for budget in &self.budgets {
            budget.tally.lock().settle(self.digest, self.bytes, self.is_stored);
        }
    }
}
