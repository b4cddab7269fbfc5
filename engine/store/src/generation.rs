//! Generations: counters by which a shard sees that a cached open object is out of date.

mod sparse;
mod verified;

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::atomic::{AtomicU32, Ordering};

use weir_types::{Bucket, ObjectName};

use sparse::Sparse;
pub(crate) use verified::Verified;

/// Slots of a table. Names share a slot by hash, so a change of one name drops the cached objects of the others. With
/// this many, a disk that takes 10,000 changes a second drops 1 % of its cached objects in that second.
const SLOTS: usize = 1 << 20;
/// The most memory of the tables that readers of one mountpath ask, in bytes: generations, names that wait for
/// write-back, and verified objects.
pub const SLOT_TABLES_BYTES: usize = 2 * SLOTS * size_of::<u32>() + verified::ENTRIES * size_of::<u64>();

/// The place of a name's generation in the table. It never changes, and is the same on every mountpath.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Slot(usize);

impl Slot {
    pub(crate) fn number(self) -> usize {
        self.0
    }

    /// The slot of an object's name.
    pub fn of(bucket: &Bucket, name: &ObjectName) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(bucket.name.as_str().as_bytes());
        hasher.write(name.as_str().as_bytes());
        Self((hasher.finish() % SLOTS as u64) as usize)
    }
}

/// A number for each slot. All begin as zero.
pub(crate) struct SlotTable(Sparse<AtomicU32>);

impl Default for SlotTable {
    fn default() -> Self {
        Self(Sparse::new(SLOTS))
    }
}

impl SlotTable {
    pub(crate) fn load(&self, slot: Slot) -> u32 {
        self.0.get(slot.0).map_or(0, |number| number.load(Ordering::Acquire))
    }

    pub(crate) fn entry(&self, slot: Slot) -> &AtomicU32 {
        self.0.entry(slot.0)
    }
}

/// A table of counters, indexed by the hash of a name. Other threads read it to see that a cached open object is out of
/// date, so they need no messages. A counter is odd while a change of one of its names becomes visible, and then even
/// and greater than before. Only the committer writes.
// Every read loads these fields, so they share no cache line with counters that change.
#[repr(align(64))]
pub(crate) struct Generations {
    slots: SlotTable,
    /// A counter for all names at once, which changes when a bucket is removed.
    all: AtomicU32,
}

impl Generations {
    pub(crate) fn new() -> Self {
        Self { slots: SlotTable::default(), all: AtomicU32::new(0) }
    }

    /// The generation of a slot; `None` while a change becomes visible. Two equal answers mean that nothing changed
    /// from the first to the second. This holds because the counter for all names is read before the slot's counter. At
    /// some moment between the two reads, both counters had the values that were read.
    pub(crate) fn load(&self, slot: Slot) -> Option<u64> {
        let all = self.all.load(Ordering::Acquire);
        let own = self.slots.load(slot);
        (all.is_multiple_of(2) && own.is_multiple_of(2))
            .then_some(u64::from(all) << u32::BITS | u64::from(own))
    }

    /// Makes the slot odd. Call this before a change becomes visible.
    pub(crate) fn begin(&self, slot: Slot) {
        begin(self.slots.entry(slot));
    }

    /// Makes the slot even. Call this after the change.
    pub(crate) fn end(&self, slot: Slot) {
        end(self.slots.entry(slot));
    }

    /// Call this before a whole bucket is removed.
    pub(crate) fn begin_all(&self) {
        begin(&self.all);
    }

    /// Call this after the bucket was removed.
    pub(crate) fn end_all(&self) {
        end(&self.all);
    }
}

fn begin(counter: &AtomicU32) {
    let now = counter.load(Ordering::Relaxed);
    assert!(now.is_multiple_of(2), "a change began in a slot whose last one has not ended");
    counter.store(now + 1, Ordering::SeqCst);
}

fn end(counter: &AtomicU32) {
    let now = counter.load(Ordering::Relaxed);
    assert!(!now.is_multiple_of(2), "a change ended that had not begun");
    // A reader would have to miss 2^31 changes of one slot to see the same number again.
    counter.store(now.wrapping_add(1), Ordering::SeqCst);
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn changes_of_other_names_leave_cached_objects_valid() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let slot = |n: u32| Slot::of(&bucket, &ObjectName::new(format!("o{n}")).unwrap());
        let g = Generations::new();
        for changed in (10_000..20_000).map(slot) {
            g.begin(changed);
            g.end(changed);
        }
        let dropped = (0..10_000).filter(|n| g.load(slot(*n)) != Some(0)).count();
        assert!(dropped < 200, "{dropped}");
    }

    #[test]
    fn a_change_is_seen_while_it_lasts_and_afterwards() {
        let g = Generations::new();
        let (a, b) = (Slot(1), Slot(2));
        let before = g.load(a).unwrap();
        assert_eq!(g.load(a), Some(before));
        g.begin(a);
        assert_eq!((g.load(a), g.load(b)), (None, Some(0)));
        g.end(a);
        let after = g.load(a).unwrap();
        assert!(after > before);
        g.begin_all();
        assert_eq!((g.load(a), g.load(b)), (None, None));
        g.begin(b);
        g.end(b);
        g.end_all();
        assert!(g.load(a).unwrap() > after && g.load(b).unwrap() > 0);
    }
}
