//! Compares the policy with others on seeded workloads. `--nocapture` prints the table of decision 58.
//!
//! All objects have one size, and each read takes a millisecond. Every policy evicts in the same batches.

use std::collections::{BTreeMap, HashMap};

use weir_cluster::hrw::mix;

use super::admission::Admission;
use super::history::History;
use super::policy::{Popularity, Rank, Trend};
use super::{PARTS, marks};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Policy {
    Lru,
    Fifo,
    Random,
    /// Evicts the newest copies, and so keeps a fixed part.
    Fixed,
    /// Evicts the copies with the fewest reads, and remembers the reads of evicted names, as TinyLFU does.
    Frequency,
    /// Evicts copies without a hit first while they have a tenth of the space, as S3-FIFO does.
    Probation,
    Weir,
}

use Policy::{Fifo, Fixed, Frequency, Lru, Probation, Random, Weir};
const POLICIES: [Policy; 7] = [Lru, Fifo, Random, Fixed, Frequency, Probation, Weir];

struct Copy {
    arrived: u64,
    read: u64,
    is_proven: bool,
}

struct Tier {
    policy: Policy,
    /// The size of the disk, in objects.
    size: u64,
    now: u64,
    copies: BTreeMap<u64, Copy>,
    /// The number of reads and the time of the last read, for all names ever read.
    seen: HashMap<u64, (u64, u64)>,
    history: History,
    trend: Trend,
    admission: Admission,
    /// The copies that were stored.
    writes: usize,
}

impl Tier {
    fn new(policy: Policy, size: u64) -> Self {
        let (copies, seen, trend, admission, writes) = Default::default();
        Self {
            policy,
            size,
            now: 1 << 40,
            copies,
            seen,
            history: History::new(1 << 16),
            trend,
            admission,
            writes,
        }
    }

    /// Reads the names, and returns the percentage of hits.
    fn run(&mut self, names: &[u64]) -> usize {
        names.iter().filter(|name| self.read(mix(**name))).count() * 100 / names.len()
    }

    fn read(&mut self, name: u64) -> bool {
        self.now += 1;
        let now = self.now;
        let seen = self.seen.entry(name).or_default();
        let is_ghost = now - seen.1 < self.size;
        *seen = (seen.0 + 1, now);
        if let Some(copy) = self.copies.get_mut(&name) {
            (copy.read, copy.is_proven) = (now, true);
            self.history.read(name, now).into_iter().for_each(|age| self.trend.read(age));
            return true;
        }
        let (marks, soon_ms) = (marks(&Default::default(), self.size), self.trend.soon_ms());
        let is_spare = self.policy == Weir && !self.admission.is_worthy(&self.history, name, (now, soon_ms));
        if is_spare && self.copies.len() as u64 >= marks.end {
            let idle = self.ranks().into_iter().take_while(|(rank, _)| *rank <= Rank::Idle(u64::MAX));
            self.evict_to(marks.end_of_spare, idle.map(|(_, name)| name));
        }
        let age = self.history.fill(name, now, soon_ms);
        self.trend.fill(1, age, self.size / PARTS, now);
        if is_spare && self.copies.len() as u64 >= marks.end {
            self.history.evict(name, self.history.past(name).unwrap());
            self.admission.note_drop();
            return false;
        }
        self.copies.insert(name, Copy { arrived: now, read: now, is_proven: is_ghost });
        self.writes += 1;
        if self.copies.len() as u64 > marks.begin {
            self.evict_to(marks.end, self.in_order().into_iter());
        }
        false
    }

    fn evict_to(&mut self, mark: u64, names: impl Iterator<Item = u64>) {
        for name in names.take(self.copies.len() - mark as usize) {
            self.copies.remove(&name);
            self.history.evict(name, self.history.past(name).unwrap());
        }
    }

    /// The copies in Weir's order of eviction.
    fn ranks(&self) -> Vec<(Rank, u64)> {
        let past = |name: &u64| self.history.past(*name).unwrap();
        let (mut order, mut popularity) = (self.trend.order(self.now), Popularity::default());
        self.copies.keys().for_each(|name| popularity.add(past(name).reads, 1));
        order.hot_reads = popularity.hot_reads();
        let mut ranks = Vec::from_iter(
            self.copies.iter().map(|(name, copy)| (order.rank(copy.arrived, past(name)), *name)),
        );
        ranks.sort_unstable();
        ranks
    }

    fn in_order(&self) -> Vec<u64> {
        if self.policy == Weir {
            return self.ranks().into_iter().map(|(_, name)| name).collect();
        }
        let mut names: Vec<u64> = self.copies.keys().copied().collect();
        let on_probation = self.copies.values().filter(|copy| !copy.is_proven).count() as u64;
        names.sort_by_cached_key(|name| {
            let copy = &self.copies[name];
            match self.policy {
                Lru | Weir => (0, copy.read),
                Fifo => (0, copy.arrived),
                Random => (0, mix(name ^ self.now)),
                Fixed => (0, u64::MAX - copy.arrived),
                Frequency => (self.seen[name].0, u64::MAX - copy.arrived),
                Probation => (u64::from(copy.is_proven == (on_probation > self.size / 10)), copy.read),
            }
        });
        names
    }
}

/// The names of a dataset, in their order.
fn dataset(id: u64, count: u64) -> Vec<u64> {
    (0..count).map(|n| id << 32 | n).collect()
}

/// Epochs over a dataset, each in an order of its own.
fn epochs(id: u64, count: u64, numbers: std::ops::Range<u64>) -> Vec<u64> {
    let epoch = |number| {
        let mut names = dataset(id, count);
        names.sort_by_cached_key(|name| mix(mix(number) ^ name));
        names
    };
    numbers.flat_map(epoch).collect()
}

/// Reads whose probability falls with the rank of the name.
fn zipf(id: u64, count: u64, reads: std::ops::Range<u64>) -> Vec<u64> {
    let name = |read| (count as f64).powf((mix(read) >> 11) as f64 / (1u64 << 53) as f64) as u64;
    reads.map(|read| id << 32 | name(read)).collect()
}

/// One read of `second` after each read of `first`.
fn mixed(first: &[u64], second: &[u64]) -> Vec<u64> {
    first.iter().zip(second.iter().cycle()).flat_map(|(first, second)| [*first, *second]).collect()
}

/// The name of a workload, the reads before the measurement, the measured reads, and the least percentage of hits.
type Workload = (&'static str, Vec<u64>, Vec<u64>, usize);

fn workloads(size: u64) -> Vec<Workload> {
    let (twice, half, small) = (2 * size, size / 2, size / 10);
    let old = epochs(1, twice, 0..3);
    let after_old = |names: Vec<u64>| [old.clone(), names].concat();
    let scan = dataset(9, 3 * size);
    let beside = |numbers| mixed(&epochs(1, twice, numbers), &dataset(2, size / 8));
    vec![
        ("shuffled, 2 x, epochs 2 and 3", epochs(1, twice, 0..1), epochs(1, twice, 1..3), 39),
        ("shuffled, 2 x, epochs 4 to 6", old.clone(), epochs(1, twice, 3..6), 39),
        ("shuffled, 5 x", epochs(1, 5 * size, 0..1), epochs(1, 5 * size, 1..3), 14),
        (
            "shuffled, 2 x, 4 reads each",
            epochs(1, twice, 0..1).iter().flat_map(|n| [*n; 4]).collect(),
            { epochs(1, twice, 1..3).iter().flat_map(|n| [*n; 4]).collect() },
            84,
        ),
        ("same order, 2 x", dataset(1, twice), dataset(1, twice).repeat(2), 39),
        ("zipf, 10 x", zipf(1, 10 * size, 0..10 * size), zipf(1, 10 * size, 10 * size..20 * size), 60),
        (
            "zipf, other names",
            [zipf(1, 10 * size, 0..10 * size), zipf(2, 10 * size, 0..3 * size)].concat(),
            { zipf(2, 10 * size, 3 * size..8 * size) },
            55,
        ),
        ("new dataset, 0.5 x, epoch 2", after_old(epochs(2, half, 0..1)), epochs(2, half, 1..2), 99),
        ("new dataset, 2 x, epoch 2", after_old(epochs(2, twice, 0..1)), epochs(2, twice, 1..2), 30),
        (
            "earlier dataset, 0.5 x, epoch 3",
            [epochs(2, half, 0..1), old.clone(), epochs(2, half, 1..3)].concat(),
            { epochs(2, half, 3..4) },
            90,
        ),
        (
            "hot set after a scan of 3 x",
            [dataset(2, small).repeat(3), scan.clone()].concat(),
            dataset(2, small),
            99,
        ),
        (
            "epoch after epochs beside a scan",
            after_old(mixed(&epochs(1, twice, 3..4), &scan)),
            epochs(1, twice, 4..5),
            35,
        ),
        ("small dataset beside epochs", after_old(beside(3..4)), beside(4..5), 62),
    ]
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_policy_is_near_the_best_in_every_workload() {
    const SIZE: u64 = 320;
    eprintln!("| workload | {} |", POLICIES.map(|policy| format!("{policy:?}")).join(" | "));
    let mut missed = Vec::new();
    for (name, before, measured, least) in workloads(SIZE) {
        let hits = POLICIES.map(|policy| {
            let mut tier = Tier::new(policy, SIZE);
            tier.run(&before);
            tier.run(&measured)
        });
        eprintln!("| {name} | {} |", hits.map(|hits| hits.to_string()).join(" | "));
        let [.., own] = hits;
        missed.extend((own < least).then_some(name));
    }
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn later_epochs_over_three_times_the_disk_store_few_of_their_misses() {
    let (mut tier, later) = (Tier::new(Weir, 320), epochs(1, 960, 2..4));
    tier.run(&epochs(1, 960, 0..2));
    tier.writes = 0;
    let misses = (100 - tier.run(&later)) * later.len() / 100;
    assert!(tier.writes * 5 <= misses, "{} of {misses}", tier.writes);
}
