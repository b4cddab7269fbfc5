//! The extents of a disk by their keys, in 20 bytes each.
//!
//! Each stripe is a sorted array behind a lock. So the extents of a key are neighbours, and the index grows in small steps. A shard
//! takes a lock only for a read from the disk, which takes a hundred times as long.

use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};

use crate::place::{self, Place, STRIPE_BITS};

/// The most extents of one key. A reader that needs more should fetch larger ranges.
const OF_KEY_MAX: usize = 256;
/// A full stripe grows by one of this many parts.
const GROWTH_PARTS: usize = 8;

#[derive(Clone, Copy)]
struct Entry {
    /// A packed place. As bytes, it does not align the entry to 16.
    place: [u8; 16],
    usage: u32,
}

impl Entry {
    fn packed(&self) -> u128 {
        u128::from_ne_bytes(self.place)
    }
}

pub(crate) struct Index {
    stripes: Box<[Mutex<Vec<Entry>>]>,
    of_stripe_max: usize,
}

impl Index {
    /// An index for at most about this many extents.
    pub(crate) fn new(extents_max: usize) -> Self {
        let stripes = (0..1 << STRIPE_BITS).map(|_| Mutex::default()).collect();
        Self { stripes, of_stripe_max: (extents_max >> STRIPE_BITS).max(OF_KEY_MAX) }
    }

    /// Locks the extents of a key.
    pub(crate) fn lock(&self, digest: u64) -> OfKey<'_> {
        let (stripe, stored) = (place::stripe_of(digest), place::stored_digest(digest));
        let entries = self.stripes[stripe].lock();
        let start = entries.partition_point(|entry| place::digest_in(entry.packed()) < stored);
        let count =
            entries[start..].iter().take_while(|entry| place::digest_in(entry.packed()) == stored).count();
        OfKey { entries, stripe, own: start..start + count, of_stripe_max: self.of_stripe_max }
    }

    /// The extents in a slot. It reads the whole index.
    pub(crate) fn in_slot(&self, slot: u32) -> Vec<Place> {
        let mut places = Vec::new();
        for (stripe, entries) in self.stripes.iter().enumerate() {
            places.extend(
                entries
                    .lock()
                    .iter()
                    .map(|entry| Place::unpack(stripe, entry.packed()))
                    .filter(|place| place.slot == slot),
            );
        }
        places
    }

    /// The number of extents, and the bytes of memory that the index takes.
    pub(crate) fn size(&self) -> (usize, usize) {
        self.stripes.iter().map(Mutex::lock).fold(
            (0, size_of_val(&*self.stripes)),
            |(count, bytes), entries| {
                (count + entries.len(), bytes + entries.capacity() * size_of::<Entry>())
            },
        )
    }
}

/// The extents of one key, by their offsets.
pub(crate) struct OfKey<'i> {
    entries: MutexGuard<'i, Vec<Entry>>,
    stripe: usize,
    own: Range<usize>,
    of_stripe_max: usize,
}

impl OfKey<'_> {
    pub(crate) fn places(&self) -> impl Iterator<Item = Place> {
        self.entries[self.own.clone()].iter().map(|entry| Place::unpack(self.stripe, entry.packed()))
    }

    /// The usage of an extent, if the index has it.
    pub(crate) fn usage(&mut self, place: &Place) -> Option<&mut u32> {
        let packed = place.pack();
        self.entries[self.own.clone()]
            .iter_mut()
            .find(|entry| entry.packed() == packed)
            .map(|entry| &mut entry.usage)
    }

    /// Adds an extent, unless its key or its stripe is full. Returns whether it did.
    pub(crate) fn insert(&mut self, place: &Place, usage: u32) -> bool {
        let (count, packed) = (self.entries.len(), place.pack());
        if self.own.len() >= OF_KEY_MAX || count >= self.of_stripe_max {
            return false;
        }
        if count == self.entries.capacity() {
            self.entries.reserve_exact(count / GROWTH_PARTS + 1);
        }
        let at =
            self.own.start + self.entries[self.own.clone()].partition_point(|entry| entry.packed() < packed);
        self.entries.insert(at, Entry { place: packed.to_ne_bytes(), usage });
        self.own.end += 1;
        true
    }

    /// Removes the extents for which `goes` is true. Returns whether there was one.
    pub(crate) fn remove(&mut self, mut goes: impl FnMut(&Place) -> bool) -> bool {
        let stripe = self.stripe;
        let count = self
            .entries
            .extract_if(self.own.clone(), |entry| goes(&Place::unpack(stripe, entry.packed())))
            .count();
        self.own.end -= count;
        if count > 0 && self.entries.len() <= self.entries.capacity() / 2 {
            self.entries.shrink_to_fit();
        }
        count > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;

    #[test]
    fn an_extent_takes_less_than_24_bytes_and_a_full_key_takes_no_more() {
        let index = Index::new(usize::MAX);
        let place =
            |digest, offset| Place { digest, offset, len: 1, slot: 7, position: 512, header_bytes: 256 };
        let digests = || (0..100_000).map(|number| Key::of_block(1, "a", 2, number).digest);
        let empty = index.size().1;
        assert!(digests().all(|digest| index.lock(digest).insert(&place(digest, 0), 0)));
        assert!(digests().all(|digest| index.lock(digest).places().eq([place(digest, 0)])));
        let (count, bytes) = index.size();
        assert!(count == 100_000 && bytes - empty < 24 * count, "{bytes} bytes");
        assert_eq!(
            (0..999).rev().filter(|offset| index.lock(5).insert(&place(5, *offset), 0)).count(),
            OF_KEY_MAX
        );
        assert!(index.lock(5).places().is_sorted_by_key(|place| place.offset));
        assert!(digests().chain([5]).all(|digest| index.lock(digest).remove(|_| true)));
        assert_eq!(index.size(), (0, empty));
    }
}
