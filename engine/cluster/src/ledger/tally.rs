//! The usage of each bucket with a quota. Every PUT reads it twice and adds to it once, so it has no lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};

use arc_swap::ArcSwap;

use super::Usage;

/// The tallies by bucket ID. The map is replaced when a bucket gets its first change, or loses its quota.
#[derive(Default, Debug)]
pub(super) struct Tallies(ArcSwap<HashMap<u64, Arc<Tally>>>);

impl Tallies {
    pub(super) fn read<T>(&self, bid: u64, read: impl FnOnce(&Tally) -> T) -> Option<T> {
        self.0.load().get(&bid).map(|tally| read(tally))
    }

    /// Calls `change` once with the tally of a bucket. Creates the tally if it is missing.
    pub(super) fn change(&self, bid: u64, change: impl Fn(&Tally)) {
        while self.read(bid, &change).is_none() {
            self.0.rcu(|old| {
                let mut new = HashMap::clone(old);
                new.entry(bid).or_default();
                new
            });
        }
    }

    pub(super) fn retain(&self, stays: impl Fn(u64) -> bool) {
        if !self.0.load().keys().all(|bid| stays(*bid)) {
            self.0.rcu(|old| {
                let mut new = HashMap::clone(old);
                new.retain(|bid, _| stays(*bid));
                new
            });
        }
    }
}

/// The usage of one bucket. Changes only add to running sums, and a count sets the offset of these sums.
#[derive(Default, Debug)]
pub(super) struct Tally {
    /// The sum of all changes.
    changed: Sum,
    /// The sum of all additions. A count may miss those that are made while it runs.
    added: Sum,
    /// The value of `added` when the present count began.
    added_before: Sum,
    /// The usage at this process, less `changed`.
    offset: Sum,
    is_counted: AtomicBool,
    /// Usage at other processes.
    elsewhere: Sum,
}

impl Tally {
    pub(super) fn note(&self, change: Usage) {
        // `end_count` reads the sums in the other order. So it may count this change twice, but cannot miss it.
        self.added.add(Usage { objects: change.objects.max(0), bytes: change.bytes.max(0) });
        self.changed.add(change);
    }

    pub(super) fn begin_count(&self) {
        self.added_before.set(self.added.now());
    }

    pub(super) fn end_count(&self, counted: Usage) {
        let changed = self.changed.now();
        let meanwhile = less(self.added.now(), self.added_before.now());
        self.offset.set(less(counted + meanwhile, changed));
        self.is_counted.store(true, SeqCst);
    }

    pub(super) fn set_elsewhere(&self, usage: Usage) {
        self.elsewhere.set(usage);
    }

    pub(super) fn own(&self) -> Option<Usage> {
        self.is_counted.load(SeqCst).then(|| self.offset.now() + self.changed.now())
    }

    pub(super) fn used(&self) -> Usage {
        self.offset.now() + self.changed.now() + self.elsewhere.now()
    }
}

fn less(from: Usage, part: Usage) -> Usage {
    Usage { objects: from.objects.saturating_sub(part.objects), bytes: from.bytes.saturating_sub(part.bytes) }
}

/// A [`Usage`] that threads share.
#[derive(Default, Debug)]
struct Sum {
    objects: AtomicI64,
    bytes: AtomicI64,
}

impl Sum {
    fn now(&self) -> Usage {
        Usage { objects: self.objects.load(SeqCst), bytes: self.bytes.load(SeqCst) }
    }

    fn set(&self, usage: Usage) {
        self.objects.store(usage.objects, SeqCst);
        self.bytes.store(usage.bytes, SeqCst);
    }

    fn add(&self, usage: Usage) {
        self.objects.fetch_add(usage.objects, SeqCst);
        self.bytes.fetch_add(usage.bytes, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_lose_no_change_while_tallies_are_created() {
        let tallies = Tallies::default();
        let note = |bid| tallies.change(bid, |tally| tally.note(Usage { objects: 1, bytes: 10 }));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..100).for_each(note));
            }
        });
        tallies.retain(|bid| bid != 7);
        for bid in 0..100 {
            assert_eq!(tallies.read(bid, Tally::used), (bid != 7).then_some(Usage { objects: 4, bytes: 40 }));
        }
    }
}
