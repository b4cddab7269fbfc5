//! Compacts segments whose extents are mostly removed, and gives their space back to the file system.

use futures_util::{StreamExt as _, stream};

use super::{Keeper, NewExtent};
use crate::extents::read::READS_TOGETHER_MAX;
use crate::extents::{Due, Key, Place};
use crate::{Disk, DiskError, DiskErrorKind};

/// Slots whose space goes back in one step.
const RELEASES_MAX: usize = 64;

impl<D: Disk> Keeper<D> {
    /// Lets time pass for the segments that wait for their compaction. Returns whether further ticks are needed.
    pub(crate) fn tick(&mut self) -> bool {
        let due = &mut self.extents.state.lock().due;
        due.values_mut().for_each(|due| *due = if *due == Due::Later { Due::Soon } else { Due::Now });
        !due.is_empty() || !self.retired.is_empty() || self.is_loading()
    }

    /// Takes a segment that should be compacted now. The open one stays while it takes new extents.
    pub(crate) fn take_due(&mut self) -> Option<u32> {
        let busy = self.open.as_ref().map(|open| open.slot).filter(|slot| self.dirty.contains(slot));
        let due = &mut self.extents.state.lock().due;
        let mut taken =
            due.extract_if(.., |slot, due| *due == Due::Now && Some(*slot) != busy).map(|(slot, _)| slot);
        // A segment that was open may have filled up since.
        taken.find(|slot| self.extents.is_worth_compacting(*slot))
    }

    /// Appends a segment's live extents again, and retires its slot. Calls `moved` with the group and the name of each.
    pub(crate) async fn compact(
        &mut self,
        slot: u32,
        mut moved: impl FnMut(u32, &str),
    ) -> Result<(), DiskError> {
        let (extents, serial) = (self.extents.clone(), self.extents.slots.serial(slot));
        if serial == 0 {
            return Ok(());
        }
        self.open.take_if(|open| open.slot == slot);
        let (disk, places) = (&self.parallel, extents.live_in(&self.parallel, slot).await?);
        let read =
            async |place: &Place| extents.read(disk, place, place.len).await.map(|pages| pages.copied());
        let pages: Vec<_> = stream::iter(&places).map(read).buffered(READS_TOGETHER_MAX).collect().await;
        let mut again = Vec::new();
        for (place, pages) in places.iter().zip(&pages) {
            // An extent that cannot be read must not keep its segment.
            let Some((header, data)) = pages.as_ref().ok().and_then(|pages| pages.parse(serial)) else {
                continue;
            };
            let key = Key::new(header.bucket, header.name);
            again.push(NewExtent { key, group: place.group, record: header.record, data });
        }
        let appended = self.append(&again).await;
        again.iter().for_each(|extent| moved(extent.group, extent.key.name));
        match appended {
            // A full disk needs the space more than the cache needs these extents.
            Err(error) if error.kind == DiskErrorKind::NoSpace => {}
            appended => appended?,
        }
        places.iter().for_each(|place| _ = extents.discard(place));
        if extents.slots.usage(slot).0 > 0 {
            // The footer on the disk was older than the index.
            extents.search(slot).iter().for_each(|place| _ = extents.discard(place));
        }
        self.dirty.remove(&slot);
        extents.state.lock().unsaved.remove(&slot);
        if self.is_recent(slot) {
            self.renew_recent().await?;
        }
        self.erase_footer(slot).await?;
        extents.slots.begin(slot, 0);
        self.retired.push(slot);
        let state = &mut *extents.state.lock();
        state.due.remove(&slot);
        state.unlogged.retain(|tombstone| self.is_needed(tombstone));
        Ok(())
    }

    /// Gives back the space of some retired slots that no reader has open. Returns whether there was one.
    pub(crate) async fn release(&mut self) -> Result<bool, DiskError> {
        let (slots, mut has_released) = (&self.extents.slots, false);
        for _ in 0..RELEASES_MAX {
            let Some(at) = self.retired.iter().rposition(|slot| !slots.is_pinned(*slot)) else { break };
            let (file, start) = slots.at(self.retired[at]);
            self.disk.deallocate(&file.writer, start, slots.geometry.segment_bytes as u64).await?;
            self.free.insert(self.retired.swap_remove(at));
            has_released = true;
        }
        while let Some(last) = self.free.last().copied().filter(|last| last + 1 == self.slot_count) {
            let (file, start) = slots.at(last);
            self.disk.truncate(&file.writer, start).await?;
            self.slot_count = last;
            self.free.pop_last();
        }
        Ok(has_released)
    }
}
