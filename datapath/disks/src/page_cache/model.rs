//! The rule on a model of the kernel, which evicts the range that was read longest ago.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use super::*;

const MEMORY: u64 = 1 << 30;
const OBJECT: u64 = 110_000;
/// Objects that fit into the room.
const FIT: u64 = MEMORY / 8 * 7 / (OBJECT + OVERHEAD_BYTES);

struct Host {
    shards: Vec<Pages>,
    object_bytes: u64,
    capacity: usize,
    /// The time of the last read of each cached object, and the reverse.
    cached: HashMap<u64, u64>,
    by_time: BTreeMap<u64, u64>,
    time: u64,
    is_shuffled: bool,
}

/// Shares of an epoch's reads, in percent.
#[derive(PartialEq, Debug)]
struct Epoch {
    hits: u64,
    loads: u64,
}

impl Host {
    fn new(shards: usize, memory: u64, object_bytes: u64, is_shuffled: bool) -> Self {
        let shared = Arc::new(PageCache::new(memory));
        shared.set_room(memory / 8 * 7);
        let shards = (0..shards).map(|_| Pages::new(shared.clone())).collect();
        let (cached, by_time) = Default::default();
        let capacity = (memory / (object_bytes + OVERHEAD_BYTES)) as usize;
        Self { shards, object_bytes, capacity, cached, by_time, time: 0, is_shuffled }
    }

    /// Few and many shards, with both orders of an epoch.
    fn each() -> impl Iterator<Item = Self> {
        [(1, false), (1, true), (64, true)].into_iter().map(|(n, order)| Self::new(n, MEMORY, OBJECT, order))
    }

    fn read(&mut self, object: u64) -> Verdict {
        self.time += 1;
        let read = whole(object, self.object_bytes);
        let found = if self.cached.contains_key(&object) { Residency::Whole } else { Residency::Absent };
        let verdict = self.shards[mix(self.time) as usize % self.shards.len()].read(&read, |_| found);
        if verdict.is_cached || verdict.loads {
            self.cached.insert(object, self.time).and_then(|earlier| self.by_time.remove(&earlier));
            self.by_time.insert(self.time, object);
        }
        if self.cached.len() > self.capacity {
            self.cached.remove(&self.by_time.pop_first().unwrap().1);
        }
        verdict
    }

    fn epoch(&mut self, objects: Range<u64>) -> Epoch {
        let mut order = Vec::from_iter(objects);
        if self.is_shuffled {
            order.sort_by_cached_key(|object| mix(object ^ self.time << 32));
        }
        let verdicts = Vec::from_iter(order.iter().map(|object| self.read(*object)));
        let share = |is: fn(&&Verdict) -> bool| {
            (verdicts.iter().filter(is).count() as f64 * 100.0 / order.len() as f64).round() as u64
        };
        Epoch { hits: share(|read| read.is_cached), loads: share(|read| read.loads) }
    }

    fn epochs<const N: usize>(&mut self, objects: Range<u64>) -> [Epoch; N] {
        std::array::from_fn(|_| self.epoch(objects.clone()))
    }

    fn drop_pages(&mut self) {
        (self.cached, self.by_time) = Default::default();
    }
}

fn whole(file: u64, len: u64) -> Read {
    Read { file: mix(file), content: 1, range: ByteRange { start: 0, len }, block_bytes: 4096 }
}

const DIRECT: Epoch = Epoch { hits: 0, loads: 0 };
const LOADED: Epoch = Epoch { hits: 0, loads: 100 };
const HIT: Epoch = Epoch { hits: 100, loads: 0 };

#[test]
fn a_dataset_that_fits_stays_from_its_second_epoch_and_returns_after_a_loss() {
    for mut host in Host::each() {
        for _ in 0..2 {
            assert_eq!(host.epochs(0..FIT - 1), [DIRECT, LOADED, HIT, HIT]);
            host.drop_pages();
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_million_objects_stay() {
    let mut host = Host::new(64, 64 << 30, 32 << 10, false);
    assert_eq!(host.epochs(0..1_000_000), [DIRECT, LOADED, HIT]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_fixed_part_of_a_larger_dataset_stays() {
    for (times, share) in [(2, 50), (5, 20)] {
        for mut host in Host::each() {
            let [_, _, later @ ..] = host.epochs::<6>(0..times * FIT);
            assert!(later[1..].iter().all(|e| e.hits + 2 >= share && e.loads <= 1), "{times}: {later:?}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn so_does_a_part_of_more_objects_than_the_table_has_entries() {
    let [.., last] = Host::new(64, MEMORY, OBJECT, true).epochs::<5>(0..25 * FIT);
    assert!(last.hits >= 4 && last.loads == 0, "{last:?}");
}

#[test]
fn a_scan_displaces_no_hot_set() {
    for mut host in Host::each() {
        host.epochs::<3>(0..FIT / 2);
        assert_eq!(host.epoch(FIT..21 * FIT), DIRECT);
        assert_eq!(host.epoch(0..FIT / 2), HIT);
    }
}

#[test]
fn the_next_dataset_replaces_an_idle_one() {
    for objects in [FIT - 1, FIT / 3, FIT / 100] {
        for mut host in Host::each() {
            host.epochs::<4>(0..FIT - 1);
            let [_, _, third, _, fifth] = host.epochs(FIT..FIT + objects);
            assert!(third.hits >= 80 && fifth == HIT, "{objects}: {third:?} {fifth:?}");
        }
    }
}

#[test]
fn a_hot_set_gets_in_beside_a_larger_dataset() {
    for mut host in Host::each() {
        host.epochs::<4>(0..3 * FIT);
        let mut hits = 0;
        for round in 0..20 {
            host.epoch(round * FIT / 10..(round + 1) * FIT / 10);
            hits = host.epoch(10 * FIT..10 * FIT + FIT / 5).hits;
        }
        assert!(hits >= 95, "{hits}");
    }
}

#[test]
fn loading_pauses_while_the_pages_never_last() {
    for mut host in Host::each() {
        let mut lost_epoch = || {
            host.drop_pages();
            host.epoch(0..FIT / 2).loads
        };
        let loads = [(); 8].map(|()| lost_epoch());
        assert!(loads[2..].iter().all(|loads| *loads <= 5), "{loads:?}");
        assert_eq!(host.epochs::<4>(0..FIT / 2)[3], HIT);
    }
}

fn pages() -> Pages {
    Host::new(1, MEMORY, OBJECT, false).shards.remove(0)
}

#[test]
fn a_sequential_reader_loads_only_blocks_that_it_reads_several_times() {
    for (len, loads) in [(100_000, 0), (1 << 20, 0), (3_000_000, 0), (32 << 10, 0), (4096, 56)] {
        let pages = pages();
        let read =
            |n| Read { range: ByteRange { start: n * len, len }, block_bytes: 32 << 10, ..whole(1, 1) };
        let loaded = (0..64).filter(|n| pages.read(&read(*n), |_| Residency::Absent).loads);
        assert_eq!(loaded.count(), loads, "{len}");
    }
}

#[test]
fn a_proof_holds_for_the_same_bytes_until_a_page_is_missing() {
    let (pages, read) = (pages(), whole(1, OBJECT));
    let is_verified = |read: &Read, found| pages.read(read, |_| found).is_verified;
    assert!(!is_verified(&read, Residency::Whole));
    pages.note_verified(&read);
    assert!(is_verified(&read, Residency::Whole));
    assert!(!is_verified(&Read { content: 2, ..read }, Residency::Whole));
    assert!(!is_verified(&whole(1, OBJECT + 1), Residency::Whole));
    assert!(!is_verified(&read, Residency::Part) && !is_verified(&read, Residency::Whole));
}

#[test]
fn a_pass_over_small_uncached_objects_rarely_asks_the_kernel() {
    let (pages, mut asked) = (pages(), 0);
    for object in 0..1601 {
        pages.read(&whole(object, 4096), |_| {
            asked += 1;
            Residency::Absent
        });
    }
    assert_eq!(asked, 116);
}
