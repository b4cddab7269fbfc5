//! Brings the extents of earlier starts back into the index, from the footers of their segments.

use std::collections::{HashMap, HashSet};

use futures_util::future::try_join_all;
use weir_store::{Disk, DiskError};

use super::Keeper;
use crate::place::Place;
use crate::shared::replaces;
use crate::tombstones::Tombstone;

/// The footers of one step, which are read in parallel.
const STEP_SLOTS: u32 = 64;

pub(super) struct Loading {
    /// The slots before this one are not loaded yet.
    pub(super) end: u32,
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
    /// Loads the next few segments, and gives their extents this usage. Returns whether all are loaded.
    pub async fn load(&mut self, usage: u32) -> Result<bool, DiskError> {
        let Some(loading) = &self.loading else { return Ok(true) };
        let (slots, disk) = (loading.end.saturating_sub(STEP_SLOTS)..loading.end, self.disk.in_parallel());
        let mut footers = try_join_all(slots.clone().map(|slot| self.read_footer(&disk, slot))).await?;
        for (slot, footer) in slots.clone().zip(&mut footers) {
            footer.take_if(|footer| footer.serial < loading.all_before);
            if footer.is_none() {
                // A footer that cannot be read today may be readable at the next start, when its tombstones are gone.
                self.erase_footer(slot).await?;
            }
        }
        let mut places = Vec::new();
        for (slot, footer) in slots.clone().zip(footers) {
            match footer {
                Some(footer) => {
                    self.extents.slots.set_serial(slot, footer.serial);
                    places.extend(footer.places);
                }
                None => self.extents.slots.free(slot),
            }
        }
        // In this order, each stripe of the index is fetched from memory once.
        places.sort_unstable_by_key(|place| place.digest);
        places.iter().for_each(|place| self.restore(loading, place, usage));
        self.loading.iter_mut().for_each(|loading| loading.end = slots.start);
        Ok(self.loading.take_if(|loading| loading.end == 0).is_some())
    }

    fn restore(&self, loading: &Loading, place: &Place, usage: u32) {
        let (extents, tombstone) = (&self.extents, self.extents.tombstone_of(place));
        if loading.extents.contains(&tombstone) {
            return;
        }
        let age = |place: &Place| (extents.slots.serial(place.slot), place.position);
        let mut own = extents.index.lock(place.digest);
        let is_invalid = loading.keys.get(&place.digest).is_some_and(|before| age(place).0 < *before);
        // The tombstone of a replaced extent may not have been durable.
        let is_stale =
            is_invalid || own.places().any(|other| age(&other) > age(place) && replaces(&other, place));
        if !is_stale {
            extents.bury(&mut own, |other| age(other) < age(place) && replaces(place, other));
        }
        if is_stale || !own.insert(place, usage) {
            extents.unlogged.lock().push(tombstone);
        }
    }
}
