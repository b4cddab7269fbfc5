//! Decides whether to bring an object into the page cache when it is read again. Pure.
//!
//! Loading an object into the page cache costs as much as two or three reads that bypass the cache. So it
//! pays if the object gets several cache hits before it is evicted, or if it is never evicted.
//!
//! If the objects do not fit into the page cache, each gets less than one hit on average. Then only a few
//! objects are loaded, and those stay longer. If some of them are in demand, the number of hits shows it.

use std::cell::Cell;

/// Minimum number of objects to load into the page cache between two evaluations of whether loading pays.
const ROUND: u32 = 64;
/// Average number of cache hits per loaded object at which loading pays.
const FINDS_MIN: u32 = 4;
/// While loading does not pay, one object in this many is still loaded, to detect a change in the workload.
const PROBE: u32 = 64;
/// After this many small objects in a row were not in the page cache at their first read, the shard asks the kernel
/// about only one in this many.
const UNCACHED_STREAK: u32 = 16;

/// One shard's record of how well the page cache works.
#[derive(Debug)]
pub struct Promotion {
    room: u64,
    pays: Cell<bool>,
    /// Number of objects loaded into the page cache since the last evaluation.
    brought: Cell<u32>,
    /// Total size of the loaded objects, in bytes.
    bytes: Cell<u64>,
    /// Whether one of the loaded objects had been evicted from the page cache before.
    returned: Cell<bool>,
    /// Number of cache hits since the last evaluation.
    found: Cell<u32>,
    passed: Cell<u32>,
    /// Number of first reads of small objects since one was found in the page cache.
    uncached: Cell<u32>,
}

impl Promotion {
    /// Assumes at first that loading pays. `room` is the maximum number of bytes that fit into the page cache.
    pub fn new(room: u64) -> Self {
        Self {
            room,
            pays: Cell::new(true),
            brought: Cell::new(0),
            bytes: Cell::new(0),
            returned: Cell::new(false),
            found: Cell::new(0),
            passed: Cell::new(0),
            uncached: Cell::new(0),
        }
    }

    /// Whether the first read of a small object finds it in the page cache. `ask` is the system call that tells. A pass
    /// over objects that are all on the disk saves most of these calls.
    pub fn has_small(&self, ask: impl FnOnce() -> bool) -> bool {
        let uncached = self.uncached.get();
        let is_cached = (uncached < UNCACHED_STREAK || uncached.is_multiple_of(UNCACHED_STREAK)) && ask();
        self.uncached.set(if is_cached { 0 } else { uncached.wrapping_add(1) });
        is_cached
    }

    /// Counts an object that was found in the page cache.
    pub fn found(&self) {
        self.found.set(self.found.get().saturating_add(1));
    }

    /// Whether to bring in an object that is read again and is not in the page cache. If so, counts it.
    /// `evicted` says that the object had been there before, which shows that not everything fits.
    pub fn admits(&self, bytes: u64, evicted: bool) -> bool {
        self.passed.set(self.passed.get().wrapping_add(1));
        if !self.pays.get() && !self.passed.get().is_multiple_of(PROBE) {
            return false;
        }
        self.brought.set(self.brought.get().saturating_add(1));
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        self.returned.set(self.returned.get() || evicted);
        let too_much = self.returned.get() || self.bytes.get() > self.room;
        if self.brought.get() >= ROUND && too_much {
            self.pays.set(self.found.get() >= self.brought.get().saturating_mul(FINDS_MIN));
            self.brought.set(0);
            self.bytes.set(0);
            self.returned.set(false);
            self.found.set(0);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashSet, VecDeque};

    use super::*;

    /// Simulates reads of `names` equally likely names, through a cache of `room` objects that drops the
    /// oldest. With `remembers`, the cache knows which objects it has dropped.
    ///
    /// Returns two shares, measured over the second half: reads that found their object in the cache, and
    /// reads that brought one in.
    fn shares(names: u64, room: usize, reads: u32, remembers: bool) -> (f64, f64) {
        let (promotion, mut cache) = (Promotion::new(room as u64), VecDeque::new());
        let (mut cached, mut dropped) = (HashSet::new(), HashSet::new());
        let (mut state, mut found, mut brought) = (1u64, 0, 0);
        for read in 0..reads {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let name = (state >> 33) % names;
            let counts = u32::from(read >= reads / 2);
            if cached.contains(&name) {
                promotion.found();
                found += counts;
            } else if promotion.admits(1, remembers && dropped.contains(&name)) {
                if cache.len() == room {
                    dropped.extend(cache.pop_front().and_then(|oldest| cached.take(&oldest)));
                }
                cache.push_back(name);
                cached.insert(name);
                brought += counts;
            }
        }
        let half = f64::from(reads / 2);
        (f64::from(found) / half, f64::from(brought) / half)
    }

    #[test]
    fn fitting_objects_are_promoted_at_once() {
        for names in [50, 500, 5000] {
            let (found, brought) = shares(names, 6000, 60_000, true);
            assert!(found > 0.95 && brought < 0.05, "{names}: {found} {brought}");
        }
    }

    #[test]
    fn a_set_that_does_not_fit_is_mostly_left_outside() {
        for (names, room) in [(1000, 50), (20_000, 1000), (1_000_000, 1000)] {
            for remembers in [true, false] {
                let (found, brought) = shares(names, room, 200_000, remembers);
                assert!(brought < 0.025, "{names}, {remembers}: {found} {brought}");
            }
        }
    }

    #[test]
    fn a_pass_over_uncached_objects_rarely_asks_the_kernel() {
        let (promotion, asked) = (Promotion::new(0), Cell::new(0));
        let pass = |is_cached: bool| {
            let ask = || {
                asked.set(asked.get() + 1);
                is_cached
            };
            ((0..1601).filter(|_| promotion.has_small(ask)).count(), asked.take())
        };
        assert_eq!([pass(false), pass(true), pass(true)], [(0, 116), (1586, 1586), (1601, 1601)]);
    }
}
