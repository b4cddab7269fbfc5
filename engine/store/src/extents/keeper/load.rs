//! Brings the extents of earlier starts back into the index, from the footers of their segments.

use std::collections::{HashMap, HashSet};

use futures_util::future::try_join_all;

use super::Keeper;
use crate::extents::footer::{self, End};
use crate::extents::{Place, Tombstone};
use crate::{Disk, DiskError};

/// The footers of one step, which are read in parallel.
const STEP_SLOTS: u32 = 64;

pub(super) struct Loading {
    /// The slots before this one are not loaded yet.
    end: u32,
    extents: HashSet<Tombstone>,
    /// For a digest, the serial number before which its extents are invalid.
    keys: HashMap<u64, u64>,
    all_before: u64,
}

impl Loading {
    pub(super) fn new(end: u32, tombstones: Vec<Tombstone>) -> Self {
        let mut loading = Self { end, extents: HashSet::new(), keys: HashMap::new(), all_before: 0 };
        tombstones.into_iter().for_each(|tombstone| loading.note(tombstone));
        loading
    }

    pub(super) fn note(&mut self, tombstone: Tombstone) {
        let (known, before) = match tombstone {
            Tombstone::Extent { .. } => return self.extents.extend([tombstone]),
            Tombstone::Key { digest, before } => (self.keys.entry(digest).or_default(), before),
            Tombstone::All { before } => (&mut self.all_before, before),
        };
        *known = before.max(*known);
    }
}

impl<D: Disk> Keeper<D> {
    /// Loads the next few segments, without the extents of groups that are gone.
    pub(crate) async fn load(&mut self, has_group: impl Fn(u32) -> bool) -> Result<(), DiskError> {
        let Some(loading) = &self.loading else { return Ok(()) };
        let (numbers, slots) = (loading.end.saturating_sub(STEP_SLOTS)..loading.end, &self.extents.slots);
        let read = |slot| {
            let (file, start) = slots.at(slot);
            footer::read(&self.parallel, (&file.direct, start), slot, slots.geometry)
        };
        let (mut footers, mut empty) = (Vec::new(), Vec::new());
        for (slot, end) in numbers.clone().zip(try_join_all(numbers.clone().map(read)).await?) {
            match end {
                End::Footer(footer) if footer.serial >= loading.all_before => footers.push((slot, footer)),
                End::Blank => empty.push(slot),
                // A footer that cannot be read today may be readable at the next start, when its tombstones are gone.
                End::Footer(_) | End::Damaged => empty.push(self.erase_footer(slot).await.map(|()| slot)?),
            }
        }
        let mut places = Vec::new();
        for (slot, footer) in &mut footers {
            slots.begin(*slot, footer.serial);
            footer.places.iter().for_each(|place| slots.note_filled(place));
            places.extend(footer.places.drain(..).filter(|place| has_group(place.group)));
        }
        // In this order, each stripe of the index is fetched from memory once.
        places.sort_unstable_by_key(|place| place.digest);
        places.iter().for_each(|place| self.restore(loading, place));
        footers.iter().for_each(|(slot, _)| self.extents.note_if_sparse(*slot));
        self.retired.extend(empty);
        self.loading = self
            .loading
            .take()
            .filter(|_| numbers.start > 0)
            .map(|old| Loading { end: numbers.start, ..old });
        Ok(())
    }

    fn restore(&self, loading: &Loading, place: &Place) {
        let (extents, tombstone) = (&self.extents, self.extents.tombstone_of(place));
        if loading.extents.contains(&tombstone) {
            return;
        }
        let age = |place: &Place| (extents.slots.serial(place.slot), place.position);
        let is_invalid = loading.keys.get(&place.digest).is_some_and(|before| age(place).0 < *before);
        // The process may have died while it moved the extent.
        let is_moved = extents.index.lock(place.digest).get().is_some_and(|other| age(&other) > age(place));
        if is_invalid || is_moved {
            extents.state.lock().unlogged.push(tombstone);
        } else {
            extents.insert(place);
        }
    }
}
