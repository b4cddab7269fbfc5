//! The extents of a disk by the digests of their keys, in 20 bytes each.
//!
//! Each stripe is a sorted array behind a lock, so the index grows in small steps. A shard takes a lock only for a read from the
//! disk, which takes a hundred times as long.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};

use super::place::{self, Packed, Place, STRIPE_BITS};

/// A full stripe grows by one of this many parts.
const GROWTH_PARTS: usize = 8;

pub(super) struct Index {
    stripes: Box<[Mutex<Vec<Packed>>]>,
    /// The entries for which the stripes have memory.
    capacity: AtomicUsize,
    bytes_max: usize,
}

impl Index {
    /// An index that is full at about this many bytes.
    pub(super) fn new(bytes_max: usize) -> Self {
        let stripes = (0..1 << STRIPE_BITS).map(|_| Mutex::default()).collect();
        Self { stripes, capacity: AtomicUsize::new(0), bytes_max }
    }

    /// Locks the entry of a digest.
    pub(super) fn lock(&self, digest: u64) -> Entry<'_> {
        let stripe = place::stripe_of(digest);
        let entries = self.stripes[stripe].lock();
        let at = entries.binary_search_by_key(&place::stored_digest(digest), Packed::digest);
        Entry { index: self, entries, stripe, at }
    }

    /// Visits all extents, and removes those that `stays` refuses.
    pub(super) fn retain(&self, mut stays: impl FnMut(&Place) -> bool) {
        for (stripe, entries) in self.stripes.iter().enumerate() {
            self.resize(&mut entries.lock(), |entries| entries.retain(|entry| stays(&entry.unpack(stripe))));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.stripes) + self.capacity.load(Relaxed) * size_of::<Packed>()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_max
    }

    fn resize(&self, entries: &mut Vec<Packed>, change: impl FnOnce(&mut Vec<Packed>)) {
        let before = entries.capacity();
        change(entries);
        if entries.len() <= entries.capacity() / 2 {
            entries.shrink_to_fit();
        }
        if entries.capacity() != before {
            self.capacity.fetch_add(entries.capacity().wrapping_sub(before), Relaxed);
        }
    }
}

/// The entry of one digest, which may be vacant.
pub(super) struct Entry<'i> {
    index: &'i Index,
    entries: MutexGuard<'i, Vec<Packed>>,
    stripe: usize,
    at: Result<usize, usize>,
}

impl Entry<'_> {
    pub(super) fn get(&self) -> Option<Place> {
        Some(self.entries[self.at.ok()?].unpack(self.stripe))
    }

    /// Returns the extent that the entry had.
    pub(super) fn set(&mut self, place: &Place) -> Option<Place> {
        let old = self.get();
        match self.at {
            Ok(at) => self.entries[at] = place.pack(),
            Err(at) => {
                self.index.resize(&mut self.entries, |entries| {
                    if entries.len() == entries.capacity() {
                        entries.reserve_exact(entries.len() / GROWTH_PARTS + 1);
                    }
                    entries.insert(at, place.pack());
                });
                self.at = Ok(at);
            }
        }
        old
    }

    pub(super) fn remove(&mut self) -> Option<Place> {
        let (old, at) = (self.get(), self.at.ok()?);
        self.index.resize(&mut self.entries, |entries| _ = entries.remove(at));
        self.at = Err(at);
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extents::Key;

    #[test]
    fn an_extent_takes_less_than_24_bytes() {
        let index = Index::new(2 << 20);
        let place = |digest| Place { digest, group: 3, len: 1, slot: 7, position: 512, header_bytes: 256 };
        let (digests, empty) = (|| (0..100_000).map(|number| Key::new(number, "a").digest), index.bytes());
        assert!(digests().all(|digest| index.lock(digest).set(&place(digest)).is_none()));
        assert!(index.is_full() && index.bytes() - empty < 24 * 100_000, "{} bytes", index.bytes());
        assert!(digests().all(|digest| index.lock(digest).remove() == Some(place(digest))));
        assert_eq!(index.bytes(), empty);
    }
}
