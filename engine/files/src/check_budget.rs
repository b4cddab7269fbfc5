//! Limits the checks that a read-only mount sends before it opens a directory from its cache.
//!
//! A thread has a token bucket for each directory, one for its siblings, and one for all. So reading a dataset leaves tokens for
//! the model beside it.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{SECOND_NS, path};

/// The checks in a second for those three.
const RATES: [u64; 3] = [2, 16, 64];
/// The size of a token bucket, as the time in which it refills.
const BURST_NS: u64 = 16 * SECOND_NS;
/// No directory is replaced within a shorter pause.
const PAUSE_NS: u64 = SECOND_NS / 200;
/// The most threads, and the most token buckets. A full table starts again, which costs only requests.
const ENTRIES_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct CheckBudget {
    /// When each token bucket is full again.
    refilled_ns: HashMap<u64, u64>,
    /// The token bucket of each thread's last open, and its time.
    last: HashMap<u32, (u64, u64)>,
}

impl CheckBudget {
    /// Notes an open, and returns whether it gets a check. Without a pause, it does so only from full token buckets.
    pub(crate) fn admit(&mut self, thread: u32, dir: &str, now_ns: u64) -> bool {
        if self.refilled_ns.len().max(self.last.len()) >= ENTRIES_MAX {
            *self = Self::default();
        }
        let keys = [(dir, 0), (path::split(dir).0, 1), ("", 2)]
            .map(|(dir, level)| xxh3_64_with_seed(dir.as_bytes(), u64::from(thread) << 2 | level));
        let last = self.last.insert(thread, (keys[0], now_ns));
        let is_scanning = last.is_some_and(|(key, at_ns)| key == keys[0] && now_ns < at_ns + PAUSE_NS);
        let limit_ns = now_ns + if is_scanning { 0 } else { BURST_NS };
        if keys.iter().any(|key| self.refilled_ns.get(key).is_some_and(|at_ns| *at_ns >= limit_ns)) {
            return false;
        }
        for (key, rate) in keys.into_iter().zip(RATES) {
            let refilled_ns = self.refilled_ns.entry(key).or_default();
            *refilled_ns = now_ns.max(*refilled_ns) + SECOND_NS / rate;
        }
        true
    }

    pub(crate) fn expire(&mut self, now_ns: u64) {
        self.refilled_ns.retain(|_, at_ns| now_ns < *at_ns);
        self.last.retain(|_, (_, at_ns)| now_ns < *at_ns + PAUSE_NS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dataset_takes_a_bounded_share() {
        for (parents, dirs, step_ms, expected) in
            [(1, 1, 1, 200), (1, 1, 10, 232), (1, 1000, 1, 1856), (100, 1000, 1, 7424)]
        {
            let mut budget = CheckBudget::default();
            let opens = (0..100_000 / step_ms).filter(|open| {
                budget.admit(
                    1,
                    &format!("data/{}/{}", open % parents, open % dirs),
                    open * step_ms * 1_000_000,
                )
            });
            assert_eq!(opens.count(), expected);
            assert!(parents > 1 || budget.admit(1, "model", 100 * SECOND_NS));
        }
    }
}
