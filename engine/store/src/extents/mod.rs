//! Stores small cached objects and cached ranges without files of their own. Decision 122 has the reasons.
//!
//! An *extent* is an object's record and bytes. Extents are appended to *segments*, which lie in *slots* of a few large, sparse
//! files, and are found through an index in memory. Any thread reads them. Only the committer's [`Keeper`] writes.
//!
//! **Each extent that a valid footer lists is in the index, is not loaded yet, or has a tombstone.** So a removed extent stays
//! removed once its tombstone is durable. A crash or damage may lose any extent.
//!
//! | file | job |
//! |---|---|
//! | `key` | names an extent |
//! | `place` | where an extent is, in 20 bytes |
//! | `header` | the bytes before an extent's data |
//! | `footer` | the list of a segment's extents |
//! | `tombstones` | the log of extents that must not be loaded |
//! | `index` | the extents by their keys |
//! | `slots` | the files, and the counters of each slot |
//! | `read` | opens an extent, and lists those of a segment |
//! | `keeper` | appends, tombstones, footers and space |

mod footer;
mod header;
mod index;
mod keeper;
mod key;
mod place;
mod read;
mod slots;
mod tombstones;

use std::collections::BTreeMap;

use parking_lot::Mutex;

use index::Index;
pub(crate) use keeper::{Keeper, NewExtent, is_file_of_extents, remove_files};
pub(crate) use key::Key;
use place::Place;
pub(crate) use read::Pinned;
pub use read::{Member, Segment, SegmentId};
pub(crate) use slots::Geometry;
use slots::Slots;
use tombstones::Tombstone;

/// The largest segment, in bytes.
pub const SEGMENT_BYTES_MAX: usize = place::SEGMENT_BYTES_MAX;
/// The most data of one extent, in bytes.
pub(crate) const EXTENT_BYTES_MAX: usize = weir_types::limits::CACHE_BLOCK_BYTES as usize;

/// The largest piece of this bucket that becomes an extent, in bytes: any block, and a cached object below a block's size.
pub fn extent_bytes_max(bucket: &weir_types::Bucket) -> usize {
    EXTENT_BYTES_MAX - usize::from(!bucket.holds_blocks())
}
/// Data of up to this many bytes is read with its header. Longer data begins at a page, so that it can be read like a file.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// The alignment of direct I/O, in bytes.
const PAGE_BYTES: usize = 4096;
/// A segment is compacted once one of this many parts of it is dead.
const DEAD_PARTS: u64 = 2;
/// The same, if the evictor needs its space.
const URGENT_DEAD_PARTS: u64 = 4;

/// The extents of one disk. All threads share them.
pub(crate) struct Extents<F> {
    index: Index,
    slots: Slots<F>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The tombstones of extents that have left the index, until they are durable.
    unlogged: Vec<Tombstone>,
    /// The extents of the segments whose last footer is not written yet.
    unsaved: BTreeMap<u32, Vec<Place>>,
    /// The segments that are worth compacting.
    due: BTreeMap<u32, Due>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Due {
    /// Its extents are being removed. The others may follow, and would be copied in vain.
    Later,
    /// It has not changed since the last tick.
    Soon,
    Now,
}

impl<F> Extents<F> {
    /// Whether the index has an extent for this key's digest.
    pub(crate) fn has(&self, key: &Key<'_>) -> bool {
        self.index.lock(key.digest).get().is_some()
    }

    /// Whether an extent of this length can be added.
    pub(crate) fn has_room(&self, len: usize) -> bool {
        !self.index.is_full() && len <= self.slots.geometry.extent_bytes_max()
    }

    /// The memory of the index, in bytes.
    pub(crate) fn index_bytes(&self) -> usize {
        self.index.bytes()
    }

    /// Removes a key's extent from the index. Its tombstone must be durable.
    pub(crate) fn forget(&self, key: &Key<'_>) {
        self.index.lock(key.digest).remove().inspect(|place| self.note_dead(place));
    }

    /// Removes a key's extent from the index, and gives it a tombstone.
    pub(crate) fn discard_key(&self, key: &Key<'_>) {
        let place = self.index.lock(key.digest).get();
        place.inspect(|place| _ = self.discard(place));
    }

    /// Removes the extents of the groups that `stays` refuses. They need no tombstones, because a load skips their groups.
    pub(crate) fn keep_groups(&self, stays: impl Fn(u32) -> bool) {
        self.index.retain(|place| {
            let stays = stays(place.group);
            if !stays {
                self.note_dead(place);
            }
            stays
        });
    }

    /// Adds an extent to the index, in place of an earlier one of its digest.
    fn insert(&self, place: &Place) {
        self.slots.note_live(place);
        let mut entry = self.index.lock(place.digest);
        entry.set(place).inspect(|old| self.bury(old));
    }

    /// Removes an extent if the index still has it, and returns whether it had.
    fn discard(&self, place: &Place) -> bool {
        // The lock stays, so that an invalidation finds either the extent or its tombstone.
        let mut entry = self.index.lock(place.digest);
        let is_there = entry.get() == Some(*place);
        if is_there {
            entry.remove();
            self.bury(place);
        }
        is_there
    }

    fn bury(&self, place: &Place) {
        self.state.lock().unlogged.push(self.tombstone_of(place));
        self.note_dead(place);
    }

    fn note_dead(&self, place: &Place) {
        self.slots.note_dead(place);
        self.note_if_sparse(place.slot);
    }

    fn note_if_sparse(&self, slot: u32) {
        let (live, filled) = self.slots.usage(slot);
        if is_sparse(live, filled, DEAD_PARTS) {
            let mut state = self.state.lock();
            let due = state.due.entry(slot).or_insert(Due::Later);
            *due = if live == 0 || *due == Due::Now { Due::Now } else { Due::Later };
        }
    }

    fn is_worth_compacting(&self, slot: u32) -> bool {
        let (live, filled) = self.slots.usage(slot);
        is_sparse(live, filled, URGENT_DEAD_PARTS)
    }

    fn tombstone_of(&self, place: &Place) -> Tombstone {
        let serial = self.slots.serial(place.slot);
        Tombstone::Extent { slot: place.slot, position: place.position as u32, serial }
    }
}

/// Whether at least one of this many parts of a segment's bytes is dead.
fn is_sparse(live: u64, filled: u64, parts: u64) -> bool {
    filled.saturating_sub(live) * parts >= filled
}

/// Parses bytes as a header, a footer and a tombstone, for a fuzzer. It skips their checksums, which a fuzzer could not get past.
/// Returns whether one of them is valid.
#[cfg(any(test, feature = "sim"))]
pub fn is_part_of_segment(bytes: &[u8]) -> bool {
    header::Header::fields(bytes).is_some()
        | footer::Footer::fields(bytes, Geometry::new(SEGMENT_BYTES_MAX)).is_some()
        | Tombstone::fields(bytes).is_some()
}

/// Takes a little-endian number of `N` bytes from the start of `bytes`.
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk::<N>()?;
    let mut all = [0; 8];
    all[..N].copy_from_slice(number);
    *bytes = rest;
    Some(u64::from_le_bytes(all))
}
