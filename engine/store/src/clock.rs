//! A bounded cache with CLOCK eviction, and a memory of recently seen digests. Pure.
//!
//! The hand goes round the entries and evicts those that were not used since its last visit. [`Seen`] tells
//! whether a digest comes for the first time or again.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// The two costs of keeping an entry, in units that the caller chooses. The cache limits the total of each.
pub type Costs = [usize; 2];

/// The cache, indexed by digest.
pub struct Clock<T> {
    index: HashMap<u64, usize, BuildHasherDefault<AsIs>>,
    places: Vec<Option<Kept<T>>>,
    free: Vec<usize>,
    hand: usize,
    swept: usize,
    costs: Costs,
    max: Costs,
}

struct Kept<T> {
    digest: u64,
    costs: Costs,
    used: bool,
    thing: T,
}

impl<T> Clock<T> {
    /// An empty cache. Its total costs never exceed `max`.
    pub fn new(max: Costs) -> Self {
        Self {
            index: HashMap::default(),
            places: Vec::new(),
            free: Vec::new(),
            hand: 0,
            swept: 0,
            costs: [0; 2],
            max,
        }
    }

    /// The total costs of all entries.
    pub fn costs(&self) -> Costs {
        self.costs
    }

    /// Finds an entry and marks it as used.
    pub fn find(&mut self, digest: u64) -> Option<&T> {
        let at = *self.index.get(&digest)?;
        let kept = self.places.get_mut(at)?.as_mut()?;
        kept.used = true;
        Some(&kept.thing)
    }

    /// Adds an entry, and replaces the one with the same digest. If the new entry alone exceeds a limit, only
    /// removes the old one.
    pub fn keep(&mut self, digest: u64, costs: Costs, thing: T) {
        self.remove(digest);
        if self.max.iter().zip(costs).any(|(max, cost)| cost > *max) {
            return;
        }
        while let Some(exceeded) = (0..2).find(|i| self.costs[*i] + costs[*i] > self.max[*i]) {
            self.turn(exceeded);
        }
        (0..2).for_each(|i| self.costs[i] += costs[i]);
        let at = self.free.pop().unwrap_or(self.places.len());
        self.index.insert(digest, at);
        let kept = Some(Kept { digest, costs, used: false, thing });
        match self.places.get_mut(at) {
            Some(place) => *place = kept,
            None => self.places.push(kept),
        }
    }

    /// Removes an entry.
    pub fn remove(&mut self, digest: u64) {
        if let Some(at) = self.index.remove(&digest)
            && let Some(kept) = self.places.get_mut(at).and_then(Option::take)
        {
            (0..2).for_each(|i| self.costs[i] -= kept.costs[i]);
            self.free.push(at);
        }
    }

    /// Checks the next `count` entries and removes those that are `stale`. Repeated calls visit all entries.
    pub fn sweep(&mut self, count: usize, stale: impl Fn(&T) -> bool) {
        for _ in 0..count.min(self.places.len()) {
            self.swept = if self.swept + 1 < self.places.len() { self.swept + 1 } else { 0 };
            if let Some(Some(kept)) = self.places.get(self.swept)
                && stale(&kept.thing)
            {
                let digest = kept.digest;
                self.remove(digest);
            }
        }
    }

    /// Moves the hand by one entry. The cache cannot be empty here: the new entry exceeds a limit together with the
    /// cached ones, but not alone. The hand passes over entries that do not count towards the `exceeded` limit.
    fn turn(&mut self, exceeded: usize) {
        assert!(!self.index.is_empty(), "a bound exceeded by nothing");
        self.hand = if self.hand + 1 < self.places.len() { self.hand + 1 } else { 0 };
        if let Some(Some(kept)) = self.places.get_mut(self.hand)
            && kept.costs[exceeded] > 0
            && !std::mem::take(&mut kept.used)
        {
            let digest = kept.digest;
            self.remove(digest);
        }
    }
}

/// Digests that share a set of [`Seen`]. With one, two names that are read in turn could push each other out forever.
const WAYS: usize = 8;

/// Recently seen digests. The low bits of a digest give its set, which has the newest digest first.
pub struct Seen(Box<[[u64; WAYS]]>);

impl Seen {
    /// Remembers about `count` digests.
    pub fn new(count: usize) -> Self {
        Self(vec![[0; WAYS]; count.div_ceil(WAYS).max(1)].into_boxed_slice())
    }

    /// Records a digest. Returns whether it is known to have come before.
    #[inline]
    pub fn again(&mut self, digest: u64) -> bool {
        let at = digest as usize % self.0.len();
        let set = &mut self.0[at];
        let is_known = set.contains(&digest);
        if !is_known {
            set.copy_within(..WAYS - 1, 1);
            set[0] = digest;
        }
        is_known
    }
}

/// A hasher for digests, which are hashes already.
#[derive(Default)]
struct AsIs(u64);

impl Hasher for AsIs {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }
    #[inline]
    fn write_u64(&mut self, digest: u64) {
        self.0 = digest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_seconds_are_kept() {
        let mut clock = Clock::new([4, 100]);
        for n in 0..4u64 {
            clock.keep(n, [1, 10], n);
        }
        assert_eq!(clock.costs(), [4, 40]);
        assert_eq!((clock.find(1).copied(), clock.find(3).copied()), (Some(1), Some(3)));
        clock.keep(10, [1, 10], 10);
        clock.keep(11, [1, 10], 11);
        let kept: Vec<u64> = [0, 1, 2, 3, 10, 11].into_iter().filter(|n| clock.find(*n).is_some()).collect();
        assert_eq!(kept, [1, 3, 10, 11]);
        assert_eq!(clock.costs(), [4, 40]);
    }

    #[test]
    fn each_bound_holds() {
        let mut clock = Clock::new([100, 100]);
        for n in 0..1000u64 {
            clock.keep(n, [(n % 3) as usize, (n % 40) as usize], ());
            let [a, b] = clock.costs();
            assert!(a <= 100 && b <= 100, "{a} {b}");
        }
        clock.keep(1, [101, 0], ());
        assert!(
            clock.find(1).is_none(),
            "what is too large for all of it is not kept, and drops nothing else"
        );
        assert!(clock.costs()[1] > 50);
        for n in 0..1000 {
            clock.remove(n);
        }
        assert_eq!(clock.costs(), [0, 0]);
    }

    #[test]
    fn a_sweep_comes_by_everything() {
        let mut clock = Clock::new([10, 100]);
        (0..10u64).for_each(|n| clock.keep(n, [1, 10], n));
        for _ in 0..4 {
            clock.sweep(3, |n| n % 2 == 0);
        }
        assert_eq!(clock.costs(), [5, 50]);
        assert!((0..10).all(|n| clock.find(n).is_some() == (n % 2 == 1)));
        clock.sweep(1000, |_| true);
        assert_eq!(clock.costs(), [0, 0]);
        clock.sweep(1000, |_| true);
    }

    #[test]
    fn a_thing_replaces_the_one_of_its_digest() {
        let mut clock = Clock::new([1, 10]);
        clock.keep(7, [1, 0], "file");
        clock.keep(7, [0, 10], "bytes");
        assert_eq!((clock.find(7).copied(), clock.costs()), (Some("bytes"), [0, 10]));
    }

    #[test]
    fn the_second_time_is_told_from_the_first() {
        let mut seen = Seen::new(WAYS);
        assert!(!seen.again(5) && seen.again(5) && seen.again(5));
        assert!(!seen.again(9) && seen.again(5) && seen.again(9));
        assert!((10..17).all(|digest| !seen.again(digest)));
        assert!(seen.again(9) && !seen.again(5), "the oldest goes first");
    }

    #[test]
    fn files_do_not_push_out_bytes() {
        let mut clock = Clock::new([2, 100]);
        (0..10u64).for_each(|n| clock.keep(n, [0, 10], ()));
        (10..100u64).for_each(|n| clock.keep(n, [1, 0], ()));
        assert_eq!(clock.costs(), [2, 100]);
    }
}
