//! The last read of each range, for all shards. It takes no lock: a race costs one entry, and so one read from the disk.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::ledger::PERIODS;

/// The table has an entry for this many bytes of the node's memory.
const MEMORY_OF_ENTRY: u64 = 16 << 10;
const ENTRIES_MIN: u64 = 64 << 10;
/// Entries that one key may use. They fill a cache line.
const WAYS: usize = 8;
/// Entries that are allocated together, at their first use.
const CHUNK_ENTRIES: usize = 512;

/// The fields of an entry, from the lowest bit on: state, period, proof, and the key's highest bits.
const PERIOD_SHIFT: u32 = 2;
const PROOF_SHIFT: u32 = PERIOD_SHIFT + PERIODS.ilog2();
const PROOF_BITS: u32 = 22;
const KEY_SHIFT: u32 = PROOF_SHIFT + PROOF_BITS;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// The range has no share of the memory.
    Seen = 1,
    /// It was loaded, and has had no hit yet.
    Loaded = 2,
    /// It was found in the page cache.
    Hit = 3,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) state: State,
    /// The period of the last read.
    pub(super) period: u64,
    /// Identifies the bytes that were verified in the page cache. 0 if there are none.
    pub(super) proof: u32,
}

impl Entry {
    /// The proof for bytes with this hash. It is never 0.
    pub(super) fn proof(hash: u64) -> u32 {
        ((hash >> (u64::BITS - PROOF_BITS)) as u32).max(1)
    }

    fn encode(self, key: u64) -> u64 {
        key >> KEY_SHIFT << KEY_SHIFT
            | u64::from(self.proof) << PROOF_SHIFT
            | (self.period % PERIODS) << PERIOD_SHIFT
            | self.state as u64
    }

    /// `None` for an unused entry.
    fn decode(word: u64, now: u64) -> Option<Self> {
        let state = [None, Some(State::Seen), Some(State::Loaded), Some(State::Hit)][word as usize & 3]?;
        // Another shard may be a few periods ahead of `now`.
        let latest = now + PERIODS / 64;
        let period = latest - latest.wrapping_sub(word >> PERIOD_SHIFT) % PERIODS;
        Some(Self { state, period, proof: (word >> PROOF_SHIFT) as u32 & ((1 << PROOF_BITS) - 1) })
    }
}

#[repr(align(64))]
struct Chunk([AtomicU64; CHUNK_ENTRIES]);

pub(super) struct Table(Box<[OnceLock<Box<Chunk>>]>);

impl Table {
    pub(super) fn new(memory: u64) -> Self {
        Self((0..Self::chunks(memory)).map(|_| OnceLock::new()).collect())
    }

    pub(super) fn bytes_max(memory: u64) -> usize {
        Self::chunks(memory) * (size_of::<Chunk>() + size_of::<OnceLock<Box<Chunk>>>())
    }

    fn chunks(memory: u64) -> usize {
        (memory / MEMORY_OF_ENTRY).max(ENTRIES_MIN) as usize / CHUNK_ENTRIES
    }

    fn ways(&self, key: u64) -> &[AtomicU64] {
        let first = (key % (1 << KEY_SHIFT)) as usize * WAYS % (self.0.len() * CHUNK_ENTRIES);
        let empty = || Box::new(Chunk([const { AtomicU64::new(0) }; CHUNK_ENTRIES]));
        &self.0[first / CHUNK_ENTRIES].get_or_init(empty).0[first % CHUNK_ENTRIES..][..WAYS]
    }

    pub(super) fn find(&self, key: u64, now: u64) -> Option<(&AtomicU64, Entry)> {
        self.ways(key).iter().find_map(|slot| {
            let word = Some(slot.load(Relaxed)).filter(|word| (word ^ key) >> KEY_SHIFT == 0)?;
            Some((slot, Entry::decode(word, now)?))
        })
    }

    pub(super) fn set(&self, slot: &AtomicU64, key: u64, entry: Entry) {
        slot.store(entry.encode(key), Relaxed);
    }

    /// Notes a first read. It replaces no range that is in use.
    ///
    /// One key in `n` stays `n` times as long as the others. So the table recognises some ranges of a dataset that has many
    /// more of them than the table has entries.
    pub(super) fn insert(&self, key: u64, now: u64, in_use_since: u64) {
        let worth =
            |word: u64, age: u64| (1 << (32 + (word >> KEY_SHIFT).trailing_zeros().min(16))) / (age + 1);
        let replaceable = self.ways(key).iter().filter_map(|slot| {
            let word = slot.load(Relaxed);
            match Entry::decode(word, now) {
                None => Some((slot, 0)),
                Some(entry) if entry.state != State::Seen && entry.period >= in_use_since => None,
                Some(entry) => Some((slot, worth(word, now.saturating_sub(entry.period)))),
            }
        });
        let weakest = replaceable.min_by_key(|(_, worth)| *worth);
        if let Some((slot, _)) = weakest.filter(|(_, least)| *least <= worth(key, 0)) {
            self.set(slot, key, Entry { state: State::Seen, period: now, proof: 0 });
        }
    }
}
