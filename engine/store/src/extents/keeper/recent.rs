//! Lists the extents that are in no footer yet, in a file that is never synced. So they survive the death of the process.
//!
//! The file is a series of unpadded footers, each with some extents of one segment. Its name has the host's boot ID, because it says
//! nothing about the disk after a power loss.

use std::collections::{BTreeMap, BTreeSet};

use super::{Keeper, files};
use crate::extents::Place;
use crate::extents::footer::Footer;
use crate::extents::slots::path_of;
use crate::extents::tombstones::read_all;
use crate::{BootId, Buffer as _, Disk, DiskError};

const PREFIX: &str = "recent-";

pub(super) struct Recent<F> {
    file: F,
    bytes: u64,
    /// The slots of which it may list extents.
    slots: BTreeSet<u32>,
}

impl<F> Recent<F> {
    /// Begins an empty list, in place of all earlier ones.
    pub(super) async fn create<D: Disk<File = F>>(disk: &D, boot: BootId) -> Result<Self, DiskError> {
        for name in files(disk).await?.iter().filter(|name| name.starts_with(PREFIX)) {
            disk.unlink(&path_of(name)).await?;
        }
        Ok(Self {
            file: disk.create(&path_of(&name_of(boot)), false).await?,
            bytes: 0,
            slots: BTreeSet::new(),
        })
    }
}

fn name_of(boot: BootId) -> String {
    format!("{PREFIX}{}", hex::encode(boot.0))
}

impl<D: Disk> Keeper<D> {
    /// Writes the footers that the last process of this boot has not written. The segments' files must be synced.
    pub(super) async fn complete_footers(&mut self, boot: BootId) -> Result<(), DiskError> {
        let Ok(bytes) = read_all(&self.disk, &path_of(&name_of(boot))).await else { return Ok(()) };
        let (mut rest, mut footers) = (bytes.as_slice(), BTreeMap::<u32, Footer>::new());
        while let Some((before, footer)) = Footer::split_last(rest, self.extents.slots.geometry) {
            rest = before;
            let Some(slot) = footer.places.first().map(|place| place.slot) else { continue };
            footers
                .entry(slot)
                .or_insert(Footer { places: Vec::new(), ..footer })
                .places
                .extend(footer.places);
        }
        for (slot, footer) in footers.range(..self.slot_count) {
            self.write_footer(*slot, footer).await?;
        }
        self.sync().await
    }

    /// Adds extents of one segment to the list.
    pub(super) async fn note_recent(&mut self, places: Vec<Place>) -> Result<(), DiskError> {
        let (Some(slot), Some(recent)) = (places.first().map(|place| place.slot), &mut self.recent) else {
            return Ok(());
        };
        let bytes = Footer { serial: self.extents.slots.serial(slot), places }.to_bytes();
        recent.slots.insert(slot);
        let mut buf = self.disk.buffer(bytes.len()).await?;
        buf.set_len(bytes.len());
        buf.copy_from_slice(&bytes);
        self.disk.write(&recent.file, recent.bytes, buf).await.1?;
        recent.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Whether the list may have extents of a slot.
    pub(super) fn is_recent(&self, slot: u32) -> bool {
        self.recent.as_ref().is_some_and(|recent| recent.slots.contains(&slot))
    }

    /// Begins the list again, with all extents of the segments whose last footer is not written yet.
    pub(super) async fn renew_recent(&mut self) -> Result<(), DiskError> {
        let Some(recent) = &mut self.recent else { return Ok(()) };
        self.disk.truncate(&recent.file, 0).await?;
        (recent.bytes, recent.slots) = Default::default();
        let unsaved = self.extents.state.lock().unsaved.clone();
        for places in unsaved.into_values() {
            self.note_recent(places).await?;
        }
        Ok(())
    }
}
