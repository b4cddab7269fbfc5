//! The one writer of a disk's extents. This file opens the store, and writes its tombstones and footers.
//!
//! Any call may fail, and can then be made again.

mod append;
mod load;
mod recent;
mod space;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::footer::{self, Footer};
use super::slots::{Handles, PREFIX, path_of};
use super::tombstones::{Log, Tombstone};
use super::{Extents, Geometry, Index, Key, PAGE_BYTES, Slots};
use crate::layout::work_dir;
use crate::{Access, BootId, Buffer as _, Disk, DiskError, DiskErrorKind};
pub(crate) use append::NewExtent;
use append::Open;
use load::Loading;
use recent::Recent;

/// The log of tombstones is compacted once it has doubled, and has at least this many records.
const COMPACTED_RECORDS_MIN: usize = 4096;

/// The owner of a disk's [`Extents`].
pub(crate) struct Keeper<D: Disk> {
    disk: D,
    /// The same disk, for transfers that run in parallel.
    parallel: D,
    extents: Arc<Extents<D::File>>,
    /// The serial number of this start's first segment.
    first_serial: u64,
    next_serial: u64,
    slot_count: u32,
    /// The slots without a segment and without space.
    free: BTreeSet<u32>,
    /// The slots without a segment whose space is not given back yet.
    retired: Vec<u32>,
    open: Option<Open>,
    /// The slots whose footers lack some of their extents.
    dirty: BTreeSet<u32>,
    /// The files with writes that may not be durable.
    unsynced: BTreeSet<usize>,
    /// `None` after a write to it has failed.
    log: Option<Log<D::File>>,
    compacts_at: usize,
    loading: Option<Loading>,
    /// `None` only while the store is opened.
    recent: Option<Recent<D::File>>,
}

/// Whether an entry of the work directory is a file of the store.
pub(crate) fn is_file_of_extents(name: &[u8]) -> bool {
    name.starts_with(PREFIX.as_bytes())
}

/// The names of the store's files, without their prefix.
async fn files<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let mut names = Vec::new();
    disk.list_dir(&work_dir(), &mut |entry| names.extend(String::from_utf8(entry.name))).await?;
    Ok(names.iter().filter_map(|name| Some(name.strip_prefix(PREFIX)?.to_owned())).collect())
}

/// Removes a store that is not open. The next one makes that durable before it is used.
pub(crate) async fn remove_files<D: Disk>(disk: &D) -> Result<(), DiskError> {
    for name in files(disk).await? {
        disk.unlink(&path_of(&name)).await?;
    }
    Ok(())
}

impl<D: Disk> Keeper<D> {
    /// Opens a store, or creates it. It is ready at once, and [`load`](Self::load) brings its extents back. `epoch` must be above
    /// that of each earlier start.
    pub(crate) async fn open(
        disk: D,
        geometry: Geometry,
        (epoch, boot): (u64, BootId),
        index_bytes_max: usize,
    ) -> Result<Self, DiskError> {
        assert!(epoch > 0, "the serial number 0 marks a slot without a segment");
        let tombstones = match Log::read(&disk, geometry).await? {
            Some(tombstones) => tombstones,
            None => {
                remove_files(&disk).await?;
                disk.sync_dir(&work_dir()).await?;
                Vec::new()
            }
        };
        // The last process may have died before its records were durable, and this one relies on them.
        let log = Log::replace(&disk, geometry, &tombstones).await?;
        let extents = Extents {
            index: Index::new(index_bytes_max),
            slots: Slots::new(geometry),
            state: Default::default(),
        };
        let mut keeper = Self {
            extents: Arc::new(extents),
            first_serial: epoch << 32,
            next_serial: epoch << 32,
            slot_count: 0,
            free: BTreeSet::new(),
            retired: Vec::new(),
            open: None,
            dirty: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            compacts_at: next_compaction(&log),
            log: Some(log),
            loading: None,
            recent: None,
            parallel: disk.in_parallel(),
            disk,
        };
        let numbers = files(&keeper.disk).await?.into_iter().filter_map(|name| name.parse().ok());
        let last = numbers.filter(|number| *number < geometry.file_of(geometry.slots_max())).max();
        for number in last.into_iter().flat_map(|last| 0..=last) {
            let size = keeper.add_file(number).await?;
            let slots = size.div_ceil(geometry.segment_bytes as u64).min(geometry.file_slots.into()) as u32;
            keeper.slot_count = number as u32 * geometry.file_slots + slots;
        }
        keeper.complete_footers(boot).await?;
        keeper.recent = Some(Recent::create(&keeper.disk, boot).await?);
        keeper.loading = (keeper.slot_count > 0).then(|| Loading::new(keeper.slot_count, tombstones));
        Ok(keeper)
    }

    /// Opens or creates a file of segments. Returns its size.
    async fn add_file(&self, number: usize) -> Result<u64, DiskError> {
        let (disk, path) = (&self.disk, path_of(&number.to_string()));
        let writer = match disk.create(&path, true).await {
            Err(error) if error.kind == DiskErrorKind::AlreadyExists => disk.reopen(&path, true).await?,
            created => created?,
        };
        // A footer that the last process has erased must not come back.
        disk.sync(&writer).await?;
        disk.sync_dir(&work_dir()).await?;
        let (direct, cached) =
            (disk.open(&path, Access::Direct).await?, disk.open(&path, Access::Scattered).await?);
        let size = disk.stat(&writer).await?.size;
        self.extents.slots.add_file(number, Handles { writer, direct, cached });
        Ok(size)
    }

    /// The part that all threads share.
    pub(crate) fn extents(&self) -> &Arc<Extents<D::File>> {
        &self.extents
    }

    /// Whether the index may still lack extents of an earlier start.
    pub(crate) fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Makes sure that no restart brings back the present extents of these keys. Readers still find them, until the caller has
    /// [forgotten](Extents::forget) or replaced them.
    pub(crate) async fn invalidate(&mut self, keys: &[Key<'_>]) -> Result<(), DiskError> {
        for Key { digest, .. } in keys {
            let place = self.extents.index.lock(*digest).get();
            let mut state = self.extents.state.lock();
            state.unlogged.extend(place.map(|place| self.extents.tombstone_of(&place)));
            if let Some(loading) = &mut self.loading {
                let tombstone = Tombstone::Key { digest: *digest, before: self.first_serial };
                loading.note(tombstone);
                state.unlogged.push(tombstone);
            }
        }
        self.log_tombstones().await
    }

    /// Whether a power loss would take extents.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.unsynced.is_empty() || !self.dirty.is_empty()
    }

    /// Makes the bytes of all extents and footers durable.
    pub(crate) async fn sync(&mut self) -> Result<(), DiskError> {
        while let Some(number) = self.unsynced.first() {
            self.disk.sync_data(&self.extents.slots.file(*number).expect("it was written").writer).await?;
            self.unsynced.pop_first();
        }
        Ok(())
    }

    /// Has a restart find the extents that [`sync`](Self::sync) has made durable. After a power loss, that takes another sync.
    pub(crate) async fn write_footers(&mut self) -> Result<(), DiskError> {
        if self.dirty.is_empty() {
            return Ok(());
        }
        for slot in self.dirty.clone() {
            let places = self.extents.state.lock().unsaved.get(&slot).cloned().unwrap_or_default();
            self.write_footer(slot, &Footer { serial: self.extents.slots.serial(slot), places }).await?;
        }
        self.dirty.clear();
        let open = self.open.as_ref().map(|open| open.slot);
        self.extents.state.lock().unsaved.retain(|slot, _| Some(*slot) == open);
        self.renew_recent().await
    }

    async fn write_footer(&mut self, slot: u32, footer: &Footer) -> Result<(), DiskError> {
        let (slots, bytes) = (&self.extents.slots, footer::padded_bytes(footer.places.len()));
        let mut buf = self.disk.buffer(bytes).await?;
        buf.set_len(bytes);
        footer.encode(&mut buf);
        let (file, start) = slots.at(slot);
        self.unsynced.insert(slots.geometry.file_of(slot));
        self.disk.write(&file.writer, start + (slots.geometry.segment_bytes - bytes) as u64, buf).await.1
    }

    async fn log_tombstones(&mut self) -> Result<(), DiskError> {
        let mut new = self.extents.state.lock().unlogged.clone();
        let count = new.len();
        new.retain(|tombstone| self.is_needed(tombstone));
        if !new.is_empty() {
            let log = match self.log.take().filter(|log| log.records + new.len() < self.compacts_at) {
                Some(mut log) => log.append(&self.disk, &new).await.map(|()| log)?,
                None => self.compact_log(new).await?,
            };
            self.log = Some(log);
        }
        self.extents.state.lock().unlogged.drain(..count);
        Ok(())
    }

    /// Writes a new log with the records of the old one that are still needed, and with further ones.
    async fn compact_log(&mut self, mut all: Vec<Tombstone>) -> Result<Log<D::File>, DiskError> {
        let geometry = self.extents.slots.geometry;
        // Without the old records, the next start must not trust any segment that exists by now.
        let lost = || vec![Tombstone::All { before: self.first_serial + (1 << 32) }];
        all.extend(Log::read(&self.disk, geometry).await?.unwrap_or_else(lost));
        all.retain(|tombstone| self.is_needed(tombstone));
        all.sort_unstable();
        all.dedup();
        let log = Log::replace(&self.disk, geometry, &all).await?;
        self.compacts_at = next_compaction(&log);
        Ok(log)
    }

    fn is_needed(&self, tombstone: &Tombstone) -> bool {
        match *tombstone {
            Tombstone::Extent { slot, serial, .. } => {
                self.is_loading() || self.extents.slots.serial(slot) == serial
            }
            Tombstone::Key { before, .. } | Tombstone::All { before } => {
                self.is_loading() || before > self.first_serial
            }
        }
    }

    /// Destroys the footer of a slot durably. Only then may the tombstones of its extents go.
    async fn erase_footer(&self, slot: u32) -> Result<(), DiskError> {
        let mut buf = self.disk.buffer(PAGE_BYTES).await?;
        buf.set_len(PAGE_BYTES);
        buf.fill(0);
        let (file, start) = self.extents.slots.at(slot);
        let offset = start + (self.extents.slots.geometry.segment_bytes - PAGE_BYTES) as u64;
        self.disk.write_through(&file.writer, offset, buf).await.1
    }
}

fn next_compaction<F>(log: &Log<F>) -> usize {
    (2 * log.records).max(COMPACTED_RECORDS_MIN)
}
