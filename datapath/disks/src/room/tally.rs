//! The bytes under a budget: those on the disks, and those of copies on their way there.
//!
//! A count of the disks runs beside the fills. It may or may not find a copy that arrives meanwhile, so it leaves such
//! copies out, and the tally adds them.

use std::collections::HashSet;

#[derive(Default)]
pub(super) struct Tally {
    stored: u64,
    coming: Copies,
    /// The copies that have arrived during the present count. `None` between counts.
    arrived: Option<Copies>,
}

#[derive(Default)]
struct Copies {
    digests: HashSet<u64>,
    bytes: u64,
}

impl Copies {
    fn add(&mut self, digest: u64, bytes: u64) {
        self.digests.insert(digest);
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

impl Tally {
    pub(super) fn used(&self) -> u64 {
        self.stored.saturating_add(self.coming.bytes)
    }

    /// Adds a copy on its way, unless the used bytes would exceed `limit`. Returns whether it did.
    pub(super) fn reserve(&mut self, digest: u64, bytes: u64, limit: u64) -> bool {
        let fits = self.used().checked_add(bytes).is_some_and(|used| used <= limit);
        if fits {
            self.coming.add(digest, bytes);
        }
        fits
    }

    /// Ends the way of a copy, which has arrived or failed.
    pub(super) fn settle(&mut self, digest: u64, bytes: u64, is_stored: bool) {
        self.coming.digests.remove(&digest);
        self.coming.bytes = self.coming.bytes.saturating_sub(bytes);
        if is_stored {
            self.add(digest, bytes);
        }
    }

    pub(super) fn add(&mut self, digest: u64, bytes: u64) {
        self.stored = self.stored.saturating_add(bytes);
        if let Some(arrived) = &mut self.arrived {
            arrived.add(digest, bytes);
        }
    }

    pub(super) fn subtract(&mut self, bytes: u64) {
        self.stored = self.stored.saturating_sub(bytes);
    }

    pub(super) fn begin_count(&mut self) {
        self.arrived = Some(Copies::default());
    }

    /// Whether the present count must leave this copy out.
    pub(super) fn knows(&self, digest: u64) -> bool {
        [&self.coming].into_iter().chain(&self.arrived).any(|copies| copies.digests.contains(&digest))
    }

    /// Ends a count. `found` is `None` if it has failed.
    pub(super) fn end_count(&mut self, found: Option<u64>) {
        if let Some((arrived, found)) = self.arrived.take().zip(found) {
            self.stored = found.saturating_add(arrived.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy takes three steps and a count takes three, in every order. The copy either arrives or fails.
    #[test]
    fn a_count_beside_a_fill_neither_loses_its_copy_nor_finds_it_twice() {
        let orders = (0..64u32).filter(|order| order.count_ones() == 3);
        for (order, arrives) in orders.flat_map(|order| [(order, true), (order, false)]) {
            let (mut tally, mut steps, mut is_on_disk, mut found) = (Tally::default(), [0, 0], false, 100);
            tally.add(1, 100);
            for is_of_copy in (0..6).map(|at| order >> at & 1 == 1) {
                steps[usize::from(is_of_copy)] += 1;
                match (is_of_copy, steps[usize::from(is_of_copy)]) {
                    (true, 1) => assert!(tally.reserve(2, 10, 110)),
                    (true, 2) => is_on_disk = arrives,
                    (true, _) => tally.settle(2, 10, arrives),
                    (false, 1) => tally.begin_count(),
                    (false, 2) => found += if is_on_disk && !tally.knows(2) { 10 } else { 0 },
                    (false, _) => tally.end_count(Some(found)),
                }
                let has_copy = steps[1] > 0 && (arrives || steps[1] < 3);
                assert_eq!(tally.used(), if has_copy { 110 } else { 100 }, "{order:06b} {arrives} {steps:?}");
            }
            assert_eq!(tally.reserve(3, 1, 110), !arrives);
        }
    }
}
