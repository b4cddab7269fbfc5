//! The relaxed objects of earlier boots that a reader has verified. Every open of such an object asks this set, so it
//! takes no lock. It may forget an object, which is then verified again.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::Sparse;
use crate::CommitId;

/// The most objects that are remembered.
pub(super) const ENTRIES: usize = 256 << 10;
/// Entries that one object may use.
const WAYS: usize = 8;

/// A set of commits, by their 64-bit keys.
pub(crate) struct Verified(Sparse<AtomicU64>);

impl Verified {
    pub(crate) fn new() -> Self {
        Self(Sparse::new(ENTRIES))
    }

    pub(crate) fn contains(&self, commit: CommitId) -> bool {
        let (key, first) = place(commit);
        key != 0 && (first..first + WAYS).any(|at| self.0.get(at).is_some_and(|own| own.load(Relaxed) == key))
    }

    pub(crate) fn insert(&self, commit: CommitId) {
        let (key, first) = place(commit);
        let free = (first..first + WAYS).find(|at| [0, key].contains(&self.0.entry(*at).load(Relaxed)));
        self.0.entry(free.unwrap_or(first + key as usize % WAYS)).store(key, Relaxed);
    }
}

/// The key of a commit, and the first of its entries.
fn place(commit: CommitId) -> (u64, usize) {
    const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
    let key = commit.sequence ^ commit.map_version.wrapping_mul(SPREAD);
    (key, (key.wrapping_mul(SPREAD) >> (u64::BITS - ENTRIES.ilog2())) as usize / WAYS * WAYS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_only_commits_that_were_inserted() {
        let commit = |map_version, n: u64| CommitId { map_version, sequence: 3 << 40 | n };
        let verified = Verified::new();
        assert!(!verified.contains(CommitId::default()));
        (0..100_000).for_each(|n| verified.insert(commit(1, n)));
        assert!((0..100_000).all(|n| verified.contains(commit(1, n))));
        assert!(
            !(0..100_000)
                .any(|n| verified.contains(commit(2, n)) || verified.contains(commit(1, n + 100_000)))
        );
    }
}
