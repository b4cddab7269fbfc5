//! The work on [extents](crate::extents) that no request waits for: loading them, checkpoints, compaction, and the sweep of stale rows.

use futures_util::future::try_join;
use weir_types::{Bucket, ObjectName};

use super::Committer;
use crate::extents::{self, Keeper, Key};
use crate::sorted::Kind;
use crate::{Disk, DiskError, ListQuery, Slot, StoreError};

/// Steps of the load before the mountpath serves. They take a few milliseconds, and load a small store whole.
const LOADS_AT_START: usize = 8;
/// Rows that one step of the sweep checks.
const SWEPT_ROWS: usize = 1024;
/// Segments that are compacted after one batch of changes.
const COMPACTIONS_OF_BATCH_MAX: usize = 16;

/// The buckets whose rows the sweep has not checked, each with the last checked name.
pub(super) type Unswept = Vec<(Bucket, String)>;

impl<D: Disk> Committer<D> {
    /// Opens the extents of an earlier process. Call it after the index of names is open.
    pub(crate) async fn recover_extents(&mut self, has_files: bool) -> Result<(), StoreError> {
        let groups = self.mountpath().names.groups();
        if groups.is_empty() {
            // A new index of names will use the same numbers for other groups.
            if has_files {
                extents::remove_files(&self.volume.disk).await?;
            }
            return Ok(());
        }
        match self.open_keeper().await {
            Err(StoreError::NoSpace(_)) => {
                // Without a log of tombstones, no extent could be removed.
                for bucket in groups.values() {
                    self.drop_group(bucket).await;
                }
                return Ok(extents::remove_files(&self.volume.disk).await?);
            }
            opened => opened?,
        }
        self.unswept = groups.into_values().map(|bucket| (bucket, String::new())).collect();
        for _ in 0..LOADS_AT_START {
            self.load_extents().await?;
        }
        Ok(())
    }

    /// Loads some segments. Returns whether there were any left.
    async fn load_extents(&mut self) -> Result<bool, DiskError> {
        let Some(keeper) = self.keeper.as_mut().filter(|keeper| keeper.is_loading()) else {
            return Ok(false);
        };
        let groups = self.volume.mountpath.names.groups();
        keeper.load(|group| groups.contains_key(&group)).await.map(|()| true)
    }

    /// Removes all extents of a bucket, durably.
    pub(super) async fn drop_group(&mut self, bucket: &Bucket) {
        if self.mountpath().names.remove_group(bucket) {
            self.publish_names().await;
            self.forget_lost_groups();
        }
    }

    /// Removes the extents whose rows are gone.
    pub(super) fn forget_lost_groups(&self) {
        let mountpath = self.mountpath();
        if let Some(extents) = mountpath.extents.get() {
            let groups = mountpath.names.groups();
            extents.keep_groups(|group| groups.contains_key(&group));
        }
    }

    /// Has the shards close the extents that were lost with their rows. No round may be making changes visible.
    pub(super) fn close_lost_extents(&mut self) {
        if std::mem::take(&mut self.has_lost_extents) {
            self.mountpath().generations.begin_all();
            self.mountpath().generations.end_all();
        }
    }

    /// Makes the present extents survive the death of the process. After the next call, they survive a power loss too.
    pub(super) async fn checkpoint_extents(&mut self) {
        let is_due = |keeper: &&mut Keeper<D>| keeper.is_dirty() && !self.volume.mountpath.is_halted();
        let Some(keeper) = self.keeper.as_mut().filter(is_due) else { return };
        let done = match try_join(keeper.sync(), self.upkeep.sync_logs(&self.volume.disk)).await {
            Ok(_) => keeper.write_footers().await,
            Err(error) => Err(error),
        };
        self.note_upkeep(done.map(|()| false));
    }

    /// Returns whether the extents need further ticks.
    pub(super) async fn tick_extents(&mut self) -> bool {
        self.checkpoint_extents().await;
        self.keeper.as_mut().is_some_and(|keeper| keeper.tick() | keeper.is_dirty())
    }

    /// Frees the segments that the evictor waits for, even if changes arrive without a pause.
    pub(super) async fn free_segments(&mut self) {
        for _ in 0..COMPACTIONS_OF_BATCH_MAX {
            if self.keeper.is_none() || self.mountpath().is_halted() {
                return;
            }
            let done = Box::pin(self.free_segment()).await;
            if !self.note_upkeep(done) {
                return;
            }
        }
    }

    /// Does the next small piece of work. Returns `false` if there is none.
    pub(super) async fn tend_extents(&mut self) -> bool {
        if self.keeper.is_none() {
            return false;
        }
        self.close_lost_extents();
        let done = Box::pin(async {
            Ok(self.load_extents().await? || self.free_segment().await? || self.sweep_rows().await?)
        });
        let done = done.await;
        self.note_upkeep(done)
    }

    /// A failed write poisons the mountpath, as any other does. After other errors, a later step tries again.
    fn note_upkeep(&self, done: Result<bool, DiskError>) -> bool {
        done.inspect_err(|error| self.poison_if_io(&error.clone().into())).unwrap_or(false)
    }

    async fn free_segment(&mut self) -> Result<bool, DiskError> {
        let (mountpath, Some(keeper)) = (&self.volume.mountpath, &mut self.keeper) else { return Ok(false) };
        // The load relies on the serial numbers of the segments that it has seen.
        let Some(slot) = (!keeper.is_loading()).then(|| keeper.take_due()).flatten() else {
            return keeper.release().await;
        };
        let groups = mountpath.names.groups();
        // Shards must close the old extent, or else its slot would keep its space.
        let moved = |group, name: &str| {
            if let (Some(bucket), Ok(name)) = (groups.get(&group), ObjectName::new(name)) {
                mountpath.generations.begin(Slot::of(bucket, &name));
                mountpath.generations.end(Slot::of(bucket, &name));
            }
        };
        keeper.compact(slot, moved).await?;
        keeper.release().await.map(|_| true)
    }

    /// Removes some rows whose extents a crash or damage has taken.
    async fn sweep_rows(&mut self) -> Result<bool, DiskError> {
        let (Some((bucket, after)), Some(keeper)) = (self.unswept.last_mut(), &mut self.keeper) else {
            return Ok(false);
        };
        let query = ListQuery { start_after: after.clone(), limit: SWEPT_ROWS, ..ListQuery::default() };
        let Ok(Some(page)) = self.volume.page_by_names(bucket, &query, &[], Kind::Extents).await else {
            return Ok(false);
        };
        let is_lost = |name: &ObjectName| Key::of(bucket, name).is_ok_and(|key| !keeper.extents().has(&key));
        let lost = Vec::from_iter(page.rows.iter().filter_map(|row| row.object_name().ok()).filter(is_lost));
        // The removal of a name without a row does not wait for tombstones, so they must be durable now.
        keeper.invalidate(&[]).await?;
        lost.iter().for_each(|name| self.volume.mountpath.names.set_extent(bucket, name, None));
        match page.next {
            Some(next) => *after = next,
            None => _ = self.unswept.pop(),
        }
        Ok(true)
    }
}
