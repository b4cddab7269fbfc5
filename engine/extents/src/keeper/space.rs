//! Takes space from the file system, reclaims segments, and gives space back. The caller's policy decides when, and which.

use weir_store::{Disk, DiskError};

use super::{Keeper, file_path};
use crate::batch::{Batch, Origin, Refused};
use crate::place::Place;
use crate::shared::Found;
use crate::slots::Class;

/// An extent of a segment that the index still has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Live {
    /// The bytes that it takes in the segment.
    pub bytes: usize,
    /// Its usage.
    pub usage: u32,
}

impl<D: Disk> Keeper<D> {
    /// The number of all slots, and of the free ones. The store's files have exactly the size of all slots.
    pub fn slots(&self) -> (u32, usize) {
        (self.slot_count, self.extents.slots.free_count())
    }

    /// Adds a free slot, and allocates its space. Returns `false` if the store has its largest size.
    pub async fn grow(&mut self) -> Result<bool, DiskError> {
        let (slots, slot) = (&self.extents.slots, self.slot_count);
        if slot == slots.geometry.slots_max() {
            return Ok(false);
        }
        let number = slots.geometry.locate(slot).0;
        if !slots.has_file(number) {
            let path = file_path(&self.dir, number);
            let file = match self.disk.create(&path, true).await {
                // An earlier attempt has failed after this step.
                Err(error) if error.kind == weir_store::DiskErrorKind::AlreadyExists => {
                    self.disk.reopen(&path, true).await?
                }
                file => file?,
            };
            self.disk.sync_dir(&self.dir).await?;
            slots.add_file(number, file);
        }
        let (file, end) = slots.at(slot, slots.geometry.segment_bytes);
        self.disk.allocate(file, end).await?;
        // Not every file system allocates.
        self.disk.truncate(file, end).await?;
        slots.free(slot);
        self.slot_count += 1;
        Ok(true)
    }

    /// The class and the live extents of a slot. `None` unless it holds a sealed segment.
    pub async fn survey(&self, slot: u32) -> Result<Option<(Class, Vec<Live>)>, DiskError> {
        let Some((class, places)) = self.sealed(slot).await? else { return Ok(None) };
        Ok(Some((class, places.iter().filter_map(|place| self.live(place)).collect())))
    }

    /// Frees a slot with a sealed segment, and returns whether it had one. The extents for which `stays` is true are appended again,
    /// as far as other slots have room.
    pub async fn reclaim(
        &mut self,
        slot: u32,
        mut stays: impl FnMut(Live) -> bool,
    ) -> Result<bool, DiskError> {
        let Some((class, places)) = self.sealed(slot).await? else { return Ok(false) };
        let staying =
            Vec::from_iter(places.iter().copied().filter(|place| self.live(place).is_some_and(&mut stays)));
        self.append_again(class, &staying).await?;
        self.erase_footer(slot).await?;
        for place in &places {
            self.extents.index.lock(place.digest).remove(|other| other == place);
        }
        self.extents.slots.free(slot);
        Ok(true)
    }

    /// Gives the last slot back to the file system, after it has [reclaimed](Self::reclaim) it. Returns `false` if there is none,
    /// if it is not loaded yet, or if a write to it is in progress.
    pub async fn shrink(&mut self, stays: impl FnMut(Live) -> bool) -> Result<bool, DiskError> {
        let Some(slot) = self.slot_count.checked_sub(1) else { return Ok(false) };
        if !self.extents.slots.withdraw(slot) {
            self.seal().await?;
            if !self.reclaim(slot, stays).await? || !self.extents.slots.withdraw(slot) {
                return Ok(false);
            }
        }
        self.slot_count = slot;
        let (file, end) = self.extents.slots.at(slot, 0);
        self.disk.truncate(file, end).await.map(|()| true)
    }

    async fn sealed(&self, slot: u32) -> Result<Option<(Class, Vec<Place>)>, DiskError> {
        if !self.extents.slots.is_sealed(slot) {
            return Ok(None);
        }
        let footer = self
            .read_footer(&self.disk, slot)
            .await?
            .filter(|footer| footer.serial == self.extents.slots.serial(slot));
        Ok(Some(footer.map_or_else(
            || (Class::default(), self.extents.index.in_slot(slot)),
            |footer| (footer.class, footer.places),
        )))
    }

    fn live(&self, place: &Place) -> Option<Live> {
        self.extents
            .index
            .lock(place.digest)
            .usage(place)
            .map(|usage| Live { bytes: place.stored_bytes(), usage: *usage })
    }

    async fn append_again(&self, class: Class, places: &[Place]) -> Result<(), DiskError> {
        let Self { disk, extents, .. } = self;
        let new_batch = async || {
            Ok::<Batch<_>, DiskError>(
                extents.batch(disk.buffer(extents.slots.geometry.batch_bytes_max()).await?),
            )
        };
        let mut batch = new_batch().await?;
        for place in places {
            let found = Found { place: *place, serial: extents.slots.serial(place.slot) };
            // An extent that cannot be read must not keep its segment from being reclaimed.
            let Ok(Some((hit, start))) = extents.read_checked(disk, found, 0..place.len, |_| true).await
            else {
                continue;
            };
            let copy = |batch: &mut Batch<_>| {
                batch
                    .add(*place, Origin::Move(*place))
                    .map(|room| room.copy_from_slice(&hit.buf[start..hit.data.end]))
            };
            if copy(&mut batch) == Err(Refused::Full) {
                extents.append(disk, class, batch).await?;
                batch = new_batch().await?;
                copy(&mut batch).expect("an empty batch has room for an extent that is not too large");
            }
        }
        extents.append(disk, class, batch).await.map(drop)
    }
}
