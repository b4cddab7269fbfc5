//! Generations: counters by which a shard sees that a cached open object is out of date.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};

use weir_types::{Bucket, ObjectName};

/// Slots of the table. Names share a slot by hash, which only costs an extra cache miss.
const SLOTS: usize = 16_384;
/// The lower bits of a generation, which count the changes of its slot. The upper bits count changes of all
/// names.
const SLOT_BITS: u32 = 48;

/// The place of a name's generation in the table. It never changes, and is the same on every mountpath.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Slot(usize);

impl Slot {
    /// The slot of an object's name.
    pub fn of(bucket: &Bucket, name: &ObjectName) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((bucket, name));
        Self((hash % SLOTS as u64) as usize)
    }
}

/// A table of counters, indexed by the hash of a name. Other threads read it to see that a cached open object is out of
/// date, so they need no messages. A counter is odd while a change of one of its names becomes visible, and then even
/// and greater than before. Only the committer writes.
pub(crate) struct Generations {
    slots: Box<[AtomicU64]>,
    /// A counter for all names at once, which changes when a bucket is removed.
    all: AtomicU64,
}

impl Generations {
    pub(crate) fn new() -> Self {
        Self { slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), all: AtomicU64::new(0) }
    }

    /// The generation of a slot; `None` while a change becomes visible. Two equal answers mean that nothing changed
    /// from the first to the second. This holds because the counter for all names is read before the slot's counter. At
    /// some moment between the two reads, both counters had the values that were read.
    pub(crate) fn load(&self, slot: Slot) -> Option<u64> {
        let all = self.all.load(Ordering::Acquire);
        let own = self.slots.get(slot.0)?.load(Ordering::Acquire);
        (all.is_multiple_of(2) && own.is_multiple_of(2)).then_some(all << SLOT_BITS | own)
    }

    /// Makes the slot odd. Call this before a change becomes visible.
    pub(crate) fn begin(&self, slot: Slot) {
        if let Some(s) = self.slots.get(slot.0) {
            begin(s);
        }
    }

    /// Makes the slot even. Call this after the change.
    pub(crate) fn end(&self, slot: Slot) {
        if let Some(s) = self.slots.get(slot.0) {
            end(s);
        }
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

fn begin(counter: &AtomicU64) {
    let now = counter.load(Ordering::Relaxed);
    assert!(now.is_multiple_of(2), "a change began in a slot whose last one has not ended");
    counter.store(now + 1, Ordering::SeqCst);
}

fn end(counter: &AtomicU64) {
    let now = counter.load(Ordering::Relaxed);
    assert!(!now.is_multiple_of(2), "a change ended that had not begun");
    counter.store(now + 1, Ordering::SeqCst);
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(g.load(Slot(SLOTS)), None, "no such slot, nothing to rely on");
    }
}
