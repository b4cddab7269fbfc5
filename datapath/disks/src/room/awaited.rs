//! The blocks that were downloaded ahead of a reader who has not reached them yet.
//!
//! A full tier evicts its newest copies first. It would take just these blocks, and the origin would send them twice.

use std::collections::HashSet;

use parking_lot::Mutex;

/// A block is awaited for one or two such periods. After that its reader has probably gone.
const PERIOD_MILLIS: u64 = 5000;

#[derive(Default)]
pub(super) struct Awaited(Mutex<Periods>);

#[derive(Default)]
struct Periods {
    number: u64,
    /// The digests of the blocks of this period, and of the one before.
    blocks: [HashSet<u64>; 2],
}

impl Periods {
    fn at(&mut self, now_ms: u64) -> &mut [HashSet<u64>; 2] {
        let number = now_ms / PERIOD_MILLIS;
        if number != self.number {
            let [last, _] = std::mem::take(&mut self.blocks);
            self.blocks[1] = if number == self.number + 1 { last } else { HashSet::new() };
            self.number = number;
        }
        &mut self.blocks
    }
}

impl Awaited {
    pub(super) fn add(&self, digest: u64, now_ms: u64) {
        self.0.lock().at(now_ms)[0].insert(digest);
    }

    pub(super) fn remove(&self, digest: u64) {
        for blocks in &mut self.0.lock().blocks {
            blocks.remove(&digest);
        }
    }

    pub(super) fn has(&self, digest: u64, now_ms: u64) -> bool {
        self.0.lock().at(now_ms).iter().any(|blocks| blocks.contains(&digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_awaited_until_its_reader_comes_or_has_gone() {
        let awaited = Awaited::default();
        [1, 2].into_iter().for_each(|digest| awaited.add(digest, PERIOD_MILLIS - 1));
        assert!(awaited.has(1, 2 * PERIOD_MILLIS - 1));
        awaited.remove(1);
        assert_eq!([1, 2].map(|digest| awaited.has(digest, 2 * PERIOD_MILLIS - 1)), [false, true]);
        awaited.add(3, 2 * PERIOD_MILLIS);
        assert!(!awaited.has(2, 2 * PERIOD_MILLIS) && !awaited.has(3, 4 * PERIOD_MILLIS));
    }
}
