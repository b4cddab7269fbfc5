//! Keeps the index of names up to date ([`crate::sorted`]).
//!
//! The journal must name every durable change that the runs of the index lack. Changes that go through the journal do
//! that anyway. Before any other durable change, the committer appends a [`Kind::Void`] entry for its name. Recovery
//! then reads the name's row from its file. Versions of Weir without an index ignore the entry. The rows of relaxed
//! changes go to a log in the page cache instead.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{LocalBoxFuture, join};
use weir_types::{Bucket, ObjectName};

use super::open_names::row_on_disk;
use super::step::{Listed, Step};
use super::{Bug, Committer};
use crate::journal::{Entry, Kind, entry_bytes};
use crate::list::facts;
use crate::sorted::{self, Build, ChangeLog, Changed, ChangedRow, Merging, ReadError};
use crate::{Change, CommitId, Disk, DiskError, DiskErrorKind, Request, StoreError};

/// Maximum number of attempts to rebuild the whole index without completing it. An attempt fails if a file of the index
/// is damaged, or if the disk is full.
const REBUILDS_MAX: u32 = 8;
/// A lost index is rebuilt only if more than this fraction of the disk (1/32) is free.
const FREE_SHARE_MIN: u64 = 32;
type Task = LocalBoxFuture<'static, Result<(), DiskError>>;

/// Work on the index that is in progress.
pub(super) struct Upkeep<D: Disk> {
    /// Writes the table in memory to a run.
    flush: Option<Task>,
    /// How many changes the index must have flushed to its runs before the journal's full segment may be emptied.
    needed: Option<u64>,
    merging: Option<Merging<D>>,
    build: Option<Build<D>>,
    /// Makes the result of a merge or a build durable.
    ending: Option<Task>,
    /// The open log file. It holds the rows of relaxed changes that are not in a run yet.
    log: Option<ChangeLog<D::File>>,
    /// The logs with rows of extents that may not be durable, by their numbers.
    unsynced: BTreeMap<u64, D::File>,
    /// The last log whose name is durable.
    named_log: Option<u64>,
    /// Whether the index was lost, and must be built anew.
    pub(super) lost: bool,
    rebuilds: u32,
}

impl<D: Disk> Default for Upkeep<D> {
    fn default() -> Self {
        Self {
            flush: None,
            needed: None,
            merging: None,
            build: None,
            ending: None,
            log: None,
            unsynced: BTreeMap::new(),
            named_log: None,
            lost: false,
            rebuilds: 0,
        }
    }
}

impl<D: Disk> Upkeep<D> {
    /// Makes the rows of all extents durable.
    pub(super) async fn sync_logs(&mut self, disk: &D) -> Result<(), DiskError> {
        while let Some((number, file)) = self.unsynced.first_key_value() {
            disk.sync(file).await?;
            if self.named_log != Some(*number) {
                sorted::sync_names(disk).await?;
            }
            self.named_log = self.unsynced.pop_first().map(|(number, _)| number);
        }
        Ok(())
    }
}

/// Polls a task once. Returns its result if it ended.
async fn poll_once(task: &mut Option<Task>) -> Option<Result<(), DiskError>> {
    let running = task.as_mut()?;
    let done = std::future::poll_fn(|cx| match running.as_mut().poll(cx) {
        std::task::Poll::Ready(done) => std::task::Poll::Ready(Some(done)),
        std::task::Poll::Pending => std::task::Poll::Ready(None),
    });
    let done = done.await;
    if done.is_some() {
        *task = None;
    }
    done
}

impl<D: Disk> Committer<D> {
    /// Removes the index from the disk and from memory. Unless housekeeping rebuilds the index, the next startup does.
    pub(super) async fn drop_names(&mut self) -> Result<(), StoreError> {
        // No task may write another manifest after this.
        self.upkeep = Upkeep { rebuilds: self.upkeep.rebuilds, ..Upkeep::default() };
        let removed = sorted::discard(&self.volume.disk).await;
        // The next startup must not trust the remaining files. To ensure this, refuse all further changes, so that
        // the journal stays as it is. After a shortage, housekeeping tries again.
        if let Some(error) = removed.as_ref().err().filter(|error| error.kind != DiskErrorKind::Busy) {
            self.mountpath().fail(error.to_string());
        }
        self.mountpath().has_stale_index.store(removed.is_err(), Relaxed);
        self.mountpath().names.stop();
        self.forget_lost_groups();
        self.has_lost_extents = self.keeper.is_some();
        Ok(removed?)
    }

    /// Retries the removal of an index that a shortage has prevented.
    pub(super) async fn drop_stale_names(&mut self) {
        if self.mountpath().has_stale_index.load(Relaxed) && self.mountpath().poisoned().is_none() {
            self.upkeep.lost = self.drop_names().await.is_ok();
        }
    }

    /// Handles an error of the index. A failed write poisons the mountpath, as any other does. After other
    /// errors the index is built anew.
    async fn note_names(&mut self, error: ReadError) {
        match error {
            ReadError::Disk(error) if error.kind == DiskErrorKind::Io && error.operation != "read" => {
                self.mountpath().poison(&StoreError::Disk(error));
            }
            ReadError::Damaged | ReadError::Disk(_) => self.upkeep.lost = self.drop_names().await.is_ok(),
        }
    }

    /// Begins to build a lost index anew, once the disk has room for it.
    async fn restart_names(&mut self) -> bool {
        let space = self.mountpath().space();
        let may = self.upkeep.rebuilds < REBUILDS_MAX && space.free > space.total() / FREE_SHARE_MIN;
        if !(self.upkeep.lost && may && self.journal.is_some()) || self.is_stuck().await {
            return false;
        }
        self.upkeep.rebuilds += 1;
        match (sorted::make_dir(&self.volume.disk).await, self.volume.buckets().await) {
            (Ok(()), Ok(buckets)) => {
                self.upkeep.lost = false;
                self.mountpath().names.start_anew(&buckets);
            }
            (Err(error), _) => self.note_names(error.into()).await,
            // The next housekeeping tries again.
            (Ok(()), Err(_)) => return false,
        }
        true
    }

    /// Marks these buckets in the manifest as having relaxed changes, before such a change can reach the disk. After a
    /// power loss, the journal may lack some of these changes.
    pub(super) async fn mark_relaxed(&mut self, buckets: impl Iterator<Item = &Bucket>) {
        let index = &self.volume.mountpath.names;
        let is_new = |any, bucket| index.mark_relaxed(bucket) | any;
        if self.has_bug(Bug::RelaxedNotMarked) || !buckets.fold(false, is_new) {
            return;
        }
        self.publish_names().await;
    }

    /// Appends rows to the log of the index.
    pub(super) async fn log_rows(&mut self, rows: &[Changed]) {
        let (disk, index) = (&self.volume.disk, &self.volume.mountpath.names);
        if rows.is_empty() || !index.is_on() || self.has_bug(Bug::RowsNotLogged) {
            return;
        }
        if let Err(error) = sorted::append(disk, &mut self.upkeep.log, index, rows).await {
            self.note_names(error.into()).await;
        }
    }

    pub(super) async fn publish_names(&mut self) {
        let (index, boot) = (&self.volume.mountpath.names, self.mountpath().options().boot);
        if let Err(error) = sorted::publish(&self.volume.disk, index, boot).await {
            self.note_names(error.into()).await;
        }
    }

    /// Makes room in the journal for the names of these changes. Relaxed changes are counted too, although they may not
    /// use the room. If a full disk keeps the journal from being emptied, the changes go on without the index.
    pub(super) async fn make_room_for_names(
        &mut self,
        requests: &[Request<D::File>],
    ) -> Result<(), StoreError> {
        if !self.mountpath().names.is_on() {
            return Ok(());
        }
        let bytes = |(bucket, name): (&Bucket, Option<&ObjectName>)| {
            entry_bytes(bucket, name.map_or(0, |name| name.as_str().len()), 0, 0)
        };
        match self.make_room(requests.iter().map(|request| bytes(request.change.key())).sum()).await {
            Err(StoreError::NoSpace(_)) => {
                self.drop_names().await?;
                self.upkeep.lost = true;
                Ok(())
            }
            made => made,
        }
    }

    /// Runs step 2, and in parallel appends the names of durable changes to the journal. Before that, it appends the
    /// rows of relaxed changes to the log of the index.
    pub(super) async fn sync_files_and_log(&mut self, steps: &mut [Step<D::File>]) {
        let is_named = |step: &&Step<D::File>| {
            step.error.is_none() && step.changes_names() && !matches!(step.listed, Listed::Same)
        };
        let named = || steps.iter().filter(is_named);
        let of_extents = Vec::from_iter(steps.iter().filter_map(|step| self.changed_extent_row(step)));
        let has_extents = !of_extents.is_empty();
        if !self.mountpath().names.is_on() || named().next().is_none() && !has_extents {
            return self.sync_files(steps).await;
        }
        let relaxed = || named().filter(|step| !step.durable);
        self.mark_relaxed(relaxed().map(|step| &step.name.0)).await;
        let rows: Vec<Changed> =
            relaxed().filter_map(|step| self.changed_row(step)).chain(of_extents).collect();
        self.log_rows(&rows).await;
        if let Some(ChangeLog { number, file, .. }) = self.upkeep.log.as_ref().filter(|_| has_extents) {
            self.upkeep.unsynced.entry(*number).or_insert_with(|| file.clone());
        }
        let is_durable = |step: &&Step<D::File>| step.durable && step.name.1.is_some();
        let names: Vec<_> =
            steps.iter().filter(is_named).filter(is_durable).map(|s| s.name.clone()).collect();
        if names.is_empty() || self.has_bug(Bug::NamesNotLogged) {
            return self.sync_files(steps).await;
        }
        let Some(mut journal) = self.journal.take() else { return self.sync_files(steps).await };
        let entries: Vec<Entry<'_>> = names
            .iter()
            .map(|(bucket, name)| Entry {
                kind: Kind::Void,
                durable: true,
                commit: CommitId::default(),
                bucket,
                name: name.as_ref(),
                record: &[],
                content: &[],
            })
            .collect();
        let append = journal.append_beside(&entries, true);
        let ((), appended) = join(self.sync_files(steps), append).await;
        self.journal = Some(journal);
        if let Err(error) = self.note_append(appended) {
            for step in steps.iter_mut().filter(|step| step.changes_names() && step.error.is_none()) {
                step.error = Some(error.clone());
            }
        }
    }

    /// The row that a change will give its name.
    fn changed_row(&self, step: &Step<D::File>) -> Option<Changed> {
        let (bucket, name) = &step.name;
        let row = match &step.listed {
            Listed::Set(record) => ChangedRow::Facts(facts(record)),
            Listed::Gone => ChangedRow::Removed,
            Listed::Same => return None,
        };
        Some((self.mountpath().names.key_of(bucket, name.as_ref()?)?, row))
    }

    /// Updates the indexes after a failed change whose outcome is unknown: the change may have taken effect, but may
    /// not be durable.
    pub(super) async fn doubt(&mut self, (bucket, name): &(Bucket, Option<ObjectName>)) {
        self.mountpath().index.forget(bucket);
        let found = match (self.mountpath().is_halted(), name) {
            // The mountpath is poisoned, so stop using the index and let listings walk the directories. The next
            // startup finds the changed names in the journal.
            (true, _) => return self.mountpath().names.stop(),
            // A bucket's removal failed, and the journal may have no entry for it. Write a new manifest instead.
            (false, None) => return self.publish_names().await,
            (false, Some(name)) => {
                let row = self.mountpath().names.key_of(bucket, name).map(|key| (key, ChangedRow::Unknown));
                self.log_rows(row.as_slice()).await;
                let key = (bucket.clone(), name.clone());
                row_on_disk(&self.volume, &key).await.map(|facts| (name, facts))
            }
        };
        match found {
            Ok((name, facts)) => self.mountpath().names.set_facts(bucket, name, facts.as_deref()),
            Err(_) => self.mountpath().names.rebuild(bucket),
        }
    }

    /// Whether all names of the journal's full segment are in runs, so that the segment may be emptied. If not, starts
    /// writing a run.
    pub(super) async fn has_flushed_names(&mut self) -> bool {
        let index = &self.volume.mountpath.names;
        let needed = *self.upkeep.needed.get_or_insert_with(|| index.changes());
        self.poll_flush().await;
        if self.mountpath().names.has_flushed(needed) || self.has_bug(Bug::EmptiedBeforeFlush) {
            self.upkeep.needed = None;
            return true;
        }
        self.begin_flush();
        false
    }

    fn begin_flush(&mut self) {
        if self.upkeep.flush.is_none() {
            let (disk, mountpath) = (self.volume.disk.clone(), self.mountpath().clone());
            self.upkeep.flush = Some(Box::pin(sorted::flush(disk, mountpath)));
        }
    }

    /// Advances the flush of the in-memory table to a run, and starts a flush if the table is too large. If there are
    /// far too many runs, it does a step of a merge first.
    pub(super) async fn poll_flush(&mut self) {
        if self.mountpath().names.has_many_runs() {
            match self.merge_some().await {
                Ok(false) if self.upkeep.ending.is_none() => {
                    // The disk has no room for the result of a merge. Treat that as a failure of the index, because
                    // without merges the number of runs would grow without bound.
                    self.note_names(DiskError::of_file("merge", DiskErrorKind::NoSpace).into()).await;
                }
                Ok(_) => {}
                Err(error) => self.note_names(error).await,
            }
        }
        if self.upkeep.flush.is_none() && self.mountpath().names.is_crowded() {
            self.begin_flush();
        }
        if let Some(Err(error)) = poll_once(&mut self.upkeep.flush).await {
            self.note_names(error.into()).await;
        }
    }

    /// Waits until the first `changes` changes are in runs.
    pub(super) async fn flush_names(&mut self, changes: u64) {
        while !self.mountpath().is_halted() && !self.mountpath().names.has_flushed(changes) {
            self.begin_flush();
            let Some(flush) = self.upkeep.flush.take() else { return };
            if let Err(error) = flush.await {
                self.note_names(error.into()).await;
            }
        }
    }

    /// Notes at a clean stop that all relaxed changes are durable.
    pub(super) async fn clear_relaxed(&mut self) -> Result<(), StoreError> {
        let (index, boot) = (&self.volume.mountpath.names, self.mountpath().options().boot);
        if index.clear_relaxed() {
            sorted::publish(&self.volume.disk, index, boot).await?;
        }
        Ok(())
    }

    /// Whether a background task of the index (a flush, or the end of a merge or build) waits for the disk. Changes
    /// need not wait for these tasks.
    pub fn is_saving_names(&self) -> bool {
        self.upkeep.flush.is_some() || self.upkeep.ending.is_some()
    }

    /// Waits until one background task of the index ends; there may be more housekeeping then. If no task runs, it
    /// waits forever. The future can be dropped at any time.
    pub async fn save_names(&mut self) {
        let tasks = [&mut self.upkeep.flush, &mut self.upkeep.ending];
        let mut tasks = tasks.map(|task| (task.is_some() && !self.volume.mountpath.is_halted(), task));
        let ended = std::future::poll_fn(|cx| {
            for (_, task) in tasks.iter_mut().filter(|(runs, _)| *runs) {
                if let Some(running) = task
                    && let std::task::Poll::Ready(done) = running.as_mut().poll(cx)
                {
                    **task = None;
                    return std::task::Poll::Ready(done);
                }
            }
            std::task::Poll::Pending
        });
        if let Err(error) = ended.await {
            self.note_names(error.into()).await;
        }
    }

    /// Does the next small piece of work on the index. Returns `false` if there is none.
    pub(super) async fn keep_names(&mut self) -> bool {
        if !self.mountpath().names.is_on() {
            return self.restart_names().await;
        }
        if self.mountpath().names.is_damaged() {
            self.note_names(ReadError::Damaged).await;
            return true;
        }
        if let Some(Err(error)) = poll_once(&mut self.upkeep.ending).await {
            self.note_names(error.into()).await;
        }
        match self.merge_some().await {
            Ok(false) => {}
            Ok(true) => return true,
            Err(error) => {
                self.note_names(error).await;
                return true;
            }
        }
        match self.build_some().await {
            Ok(more) => more,
            Err(StoreError::Disk(error) | StoreError::NoSpace(error)) => {
                self.note_build(error).await;
                false
            }
            Err(error) => {
                self.upkeep.lost = self.drop_names().await.is_ok() && error.is_shortage();
                false
            }
        }
    }

    /// Handles an error of a build. If a file cannot be read, there is no index until the next start. After any
    /// other error, such as a full disk, the committer tries again.
    async fn note_build(&mut self, error: DiskError) {
        let is_io = error.kind == DiskErrorKind::Io;
        if is_io && !["read", "open", "xattr_get", "next_entry"].contains(&error.operation) {
            return self.mountpath().poison(&StoreError::Disk(error));
        }
        self.upkeep.lost = self.drop_names().await.is_ok() && !is_io;
    }

    async fn merge_some(&mut self) -> Result<bool, ReadError> {
        let (disk, mountpath) = (self.volume.disk.clone(), self.mountpath().clone());
        if self.upkeep.ending.is_some() {
            return Ok(false);
        }
        let Some(merging) = &mut self.upkeep.merging else {
            self.upkeep.merging = Merging::begin(&disk, &mountpath).await?;
            return Ok(self.upkeep.merging.is_some());
        };
        if merging.step().await?
            && let Some(merging) = self.upkeep.merging.take()
        {
            self.upkeep.ending = Some(Box::pin(merging.end(disk, mountpath)));
        }
        Ok(true)
    }

    async fn build_some(&mut self) -> Result<bool, StoreError> {
        let Some(build) = &mut self.upkeep.build else {
            if self.upkeep.ending.is_none() {
                self.upkeep.build = Build::begin(&self.volume).await?;
                match self.upkeep.build {
                    Some(_) => self.mountpath().has_rebuilt.store(true, Ordering::Relaxed),
                    None => self.upkeep.rebuilds = 0,
                }
            }
            return Ok(self.upkeep.build.is_some());
        };
        if !build.is_done() {
            build.step().await?;
            return Ok(true);
        }
        if self.upkeep.ending.is_some() {
            return Ok(false);
        }
        if let Some(build) = self.upkeep.build.take() {
            let (disk, mountpath) = (self.volume.disk.clone(), self.mountpath().clone());
            self.upkeep.ending = Some(Box::pin(build.end(disk, mountpath)));
        }
        Ok(true)
    }
}

/// Whether the change removes a whole bucket.
pub(super) fn removes_bucket<F>(request: &Request<F>) -> bool {
    matches!(request.change, Change::DestroyBucket { .. })
}
