//! Chooses the shard for a new connection: the one on whose core its packets arrive, or else the one with the fewest
//! connections.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of connections of each shard of a node.
#[derive(Debug)]
pub struct Loads(Vec<AtomicUsize>);

impl Loads {
    /// All counts are zero.
    pub fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| AtomicUsize::new(0)).collect())
    }

    /// Counts a connection for a shard, and returns its index. `None` if every shard has `max` connections.
    ///
    /// The `preferred` shard gets the connection unless it has over a quarter more than the shard with the fewest, which
    /// gets it otherwise. So a few connections, which may each fill a core, never share one. If two threads choose the
    /// same shard at once, one of them tries again.
    pub fn assign(&self, max: usize, preferred: Option<usize>) -> Option<usize> {
        let load_of = |shard: usize| Some((shard, self.0.get(shard)?.load(Ordering::Relaxed)));
        loop {
            let least = (0..self.0.len()).filter_map(load_of).min_by_key(|&(_, n)| n)?;
            let has_room = |&(_, n): &(usize, usize)| n < max && n <= least.1 + least.1 / 4;
            let (shard, load) = preferred.and_then(load_of).filter(has_room).unwrap_or(least);
            if load >= max {
                return None;
            }
            let n = self.0.get(shard)?;
            if n.compare_exchange(load, load + 1, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                return Some(shard);
            }
        }
    }

    /// Counts a connection of `shard` as closed.
    pub fn release(&self, shard: usize) {
        if let Some(n) = self.0.get(shard) {
            let before = n.fetch_sub(1, Ordering::Relaxed);
            assert!(before > 0, "a connection of shard {shard} released twice");
        }
    }

    /// The current number of connections of each shard.
    pub fn counts(&self) -> Vec<usize> {
        self.0.iter().map(|n| n.load(Ordering::Relaxed)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrivals_differ_by_at_most_one() {
        let loads = Loads::new(4);
        std::thread::scope(|s| {
            for _ in 0..4 {
                s.spawn(|| (0..1001).for_each(|_| assert!(loads.assign(10_000, None).is_some())));
            }
        });
        let counts = loads.counts();
        assert_eq!(counts.iter().sum::<usize>(), 4004);
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
    }

    #[test]
    fn connections_stay_on_the_core_of_their_packets() {
        let loads = Loads::new(63);
        let mut random = 1_u64;
        let stays = |_: &usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let own = Some((random >> 33) as usize % 63);
            loads.assign(10_000, own) == own
        };
        let stayed = (0..6300).filter(stays).count();
        assert!(stayed > 6300 * 3 / 4, "{stayed}");
    }

    #[test]
    fn one_queue_of_the_network_card_does_not_overload_its_shard() {
        let loads = Loads::new(4);
        let after = |more: usize| {
            (0..more).for_each(|_| assert!(loads.assign(10_000, Some(2)).is_some()));
            loads.counts()
        };
        assert_eq!(after(4), [1, 1, 1, 1]);
        assert_eq!(after(422), [100, 100, 126, 100]);
    }

    #[test]
    fn full_shards_refuse() {
        let loads = Loads::new(2);
        assert_eq!([None, Some(0), Some(1)].map(|own| loads.assign(1, own)), [Some(0), Some(1), None]);
        loads.release(1);
        assert_eq!(loads.assign(1, None), Some(1));
    }
}
