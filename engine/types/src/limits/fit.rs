//! Fits the tables and queues of a fixed size to a node with little memory, such as a pod with a limit.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The divisor of this process.
static ADOPTED: AtomicUsize = AtomicUsize::new(1);

/// The number by which a node divides the full sizes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fit(usize);

impl Fit {
    /// The full sizes.
    pub const FULL: Self = Self(1);
    /// The smallest sizes. A committer's queue still takes several batches, and a shard still has 32 buffers.
    pub const SMALLEST: Self = Self(16);

    /// The largest sizes that `is_small_enough` accepts, or else the smallest.
    pub fn largest(is_small_enough: impl Fn(Self) -> bool) -> Self {
        let halved = (0..Self::SMALLEST.0.ilog2()).map(|times| Self(1 << times));
        halved.into_iter().find(|fit| is_small_enough(*fit)).unwrap_or(Self::SMALLEST)
    }

    /// The size in place of the `full` one.
    pub fn of(self, full: usize) -> usize {
        full / self.0
    }

    /// Makes [`fitted`] follow this divisor. A node calls it before it builds any table.
    pub fn adopt(self) {
        ADOPTED.store(self.0, Ordering::Relaxed);
    }
}

/// The size that this process has in place of the `full` one.
pub fn fitted(full: usize) -> usize {
    Fit(ADOPTED.load(Ordering::Relaxed)).of(full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_halved_until_they_fit() {
        let within = |most: usize| Fit::largest(|fit| fit.of(1600) <= most).of(1600);
        assert_eq!([1600, 1599, 200, 199, 1].map(within), [1600, 800, 200, 100, 100]);
    }
}
