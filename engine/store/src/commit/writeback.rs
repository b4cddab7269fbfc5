//! Write-back: turns changes in the journal into plain files.
//!
//! A file written here needs no sync of its own. Until the whole file system was synced, the journal keeps
//! the change, and recovery writes it back again after a crash. A new name can therefore be created directly
//! under its final path. Its record is set last, because a file without a record is no object. Only a file
//! that readers may have open is replaced by a rename.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use weir_types::{Bucket, ObjectName};

use super::beside::stale_beside;
use super::{Bug, Committer, dirs};
use crate::journal::{Backlog, Entry, Key, Kind, OnDisk, entry_bytes};
use crate::layout::BucketDirs;
use crate::record::RECORD_XATTR;
use crate::{
    Access, Change, CommitId, Disk, DiskError, DiskErrorKind, DiskPath, PendingWriteBack, Record, Request,
    StoreError,
};

/// Names written back in one go, before the committer looks at other work.
pub(super) const FILED_AT_ONCE: usize = 16;
/// While the journal's full segment waits for write-back, the committer writes back at least this many
/// names after each batch.
const FILED_AFTER_BATCH_MIN: usize = 16;

impl<D: Disk> Committer<D> {
    /// Writes back up to `max` names, the ones that have waited longest first. Then begins to empty a journal
    /// segment whose changes are all written back. Returns whether more names can be written back at once.
    pub async fn write_back_some(&mut self, max: usize) -> bool {
        for _ in 0..max {
            if self.mountpath().is_halted() {
                return false;
            }
            let Some(journal) = &mut self.journal else { return false };
            let Some((key, on_disk)) = journal.backlog.next() else { break };
            let Err(error) = self.file_waiting(&key, on_disk).await else { continue };
            // The change stays acknowledged. It also stays in the journal, which keeps a segment until all
            // its changes are written back.
            self.stick(key);
            if !matches!(error, StoreError::NoSpace(_)) && !error.is_shortage() {
                self.mountpath().poison(&error);
                return false;
            }
            self.shortage = Some(error).filter(StoreError::is_shortage);
        }
        self.step_emptying().await;
        self.journal.as_ref().is_some_and(|j| j.backlog.waiting() > 0)
    }

    /// Writes back names after a batch: those that are due, and enough to bound the memory of waiting names. `filed`
    /// names were written back during the batch.
    pub(super) async fn file_after_batch(&mut self, batch: usize, filed: usize) {
        let Some(journal) = &self.journal else { return };
        let names = match (journal.is_pressed(), journal.is_late()) {
            // Write back faster than changes arrive, so that the segment is empty when it is needed.
            (true, _) => (2 * batch).max(FILED_AFTER_BATCH_MIN),
            (false, true) => batch,
            (false, false) => 0,
        };
        self.write_back_some(names.saturating_sub(filed)).await;
    }

    /// Writes back up to `max` names if some are due. Returns whether more are due.
    pub async fn write_back_due(&mut self, max: usize) -> bool {
        let late = |this: &Self| this.journal.as_ref().is_some_and(|j| j.is_late());
        late(self) && self.write_back_some(max).await && late(self)
    }

    /// The committer's thread calls this about every half second. Names that already waited at the last tick become due
    /// for [`write_back_due`](Self::write_back_due). Returns whether the journal or the extents need further ticks.
    pub async fn tick(&mut self) -> bool {
        let has_extents_due = self.tick_extents().await;
        let Some(journal) = &mut self.journal else { return false };
        journal.tick();
        let lag = &self.mountpath().lag_ticks;
        lag.store(lag.load(Relaxed).saturating_sub(1), Relaxed);
        self.step_emptying().await;
        !self.mountpath().is_halted()
            && (has_extents_due || self.journal.as_ref().is_some_and(|j| !j.is_settled()))
    }

    /// Whether names wait for write-back.
    pub fn has_pending_write_back(&self) -> bool {
        !self.mountpath().is_halted() && self.journal.as_ref().is_some_and(|j| j.backlog.waiting() > 0)
    }

    /// Clean shutdown: writes every change to its file and empties the journal. It calls `goes_on` after
    /// every few names and stops early on `false`. The journal then keeps the rest, as after a crash.
    pub async fn close(&mut self, goes_on: impl Fn() -> bool) -> Result<(), StoreError> {
        for _ in 0..2 {
            self.checkpoint_extents().await;
        }
        while self.write_back_some(FILED_AT_ONCE).await {
            if !goes_on() {
                return Err(StoreError::Unavailable(
                    "the mountpath closed before all changes were written back",
                ));
            }
        }
        self.mountpath().refuse_poisoned()?;
        let Some(journal) = &mut self.journal else { return Ok(()) };
        if !journal.backlog.is_empty() {
            // The journal keeps the changes that did not fit on the disk.
            return Ok(());
        }
        let changes = self.mountpath().names.changes();
        self.flush_names(changes).await;
        self.mountpath().refuse_poisoned()?;
        let Some(journal) = &mut self.journal else { return Ok(()) };
        let mut closed = journal.close().await.map_err(StoreError::from);
        if closed.is_ok() {
            closed = self.clear_relaxed().await;
        }
        if let Err(error) = &closed {
            self.poison_if_io(error);
        }
        closed
    }

    async fn step_emptying(&mut self) {
        if self.mountpath().is_halted() {
            return;
        }
        let is_written_back = self.journal.as_ref().is_some_and(|j| j.is_written_back());
        if is_written_back && !self.has_flushed_names().await {
            return;
        }
        self.poll_flush().await;
        let Some(journal) = &mut self.journal else { return };
        journal.begin_emptying();
        let ended = journal.poll_emptying().await;
        let _ = self.note_emptied(ended);
    }

    /// If all changes of the full segment are written back, waits until their names are in the index's runs. Then
    /// begins to empty the segment.
    pub(super) async fn flush_for_emptying(&mut self) {
        if self.journal.as_ref().is_some_and(|j| j.is_written_back()) {
            let changes = self.mountpath().names.changes();
            self.flush_names(changes).await;
            self.step_emptying().await;
        }
    }

    /// Passes on the result of emptying a segment. After a failed sync the mountpath accepts no more changes.
    pub(super) fn note_emptied(&self, ended: Result<bool, DiskError>) -> Result<bool, StoreError> {
        ended.map_err(|error| {
            let error = StoreError::from(error);
            self.poison_if_io(&error);
            error
        })
    }

    fn stick(&mut self, key: Arc<Key>) {
        if let Some(journal) = &mut self.journal {
            journal.backlog.stick(key);
        }
    }

    fn backlog(&mut self) -> Option<&mut Backlog> {
        self.journal.as_mut().map(|j| &mut j.backlog)
    }

    /// Writes a name's acknowledged state to its file. From then on readers find it on the disk.
    async fn file_waiting(&mut self, key: &Key, on_disk: OnDisk) -> Result<(), StoreError> {
        let mountpath = self.mountpath().clone();
        let (bucket, name) = key;
        let Some(state) = mountpath.acknowledged().find(bucket, name) else {
            if let Some(backlog) = self.backlog() {
                backlog.leave(key);
            }
            return Ok(());
        };
        self.file_state(key, &state, on_disk).await?;
        mountpath.set_row(bucket, name, state.listed());
        mountpath.acknowledged().remove(bucket, name);
        if let Some(backlog) = self.backlog() {
            backlog.leave(key);
        }
        Ok(())
    }

    async fn file_state(
        &mut self,
        key: &Key,
        state: &PendingWriteBack,
        on_disk: OnDisk,
    ) -> Result<(), StoreError> {
        match (state, on_disk) {
            (_, OnDisk::Unknown { commit, is_complete }) => {
                let commit = commit.unwrap_or(CommitId { map_version: u64::MAX, sequence: u64::MAX });
                self.file_located(key, state, commit, is_complete).await
            }
            (PendingWriteBack::Deleted, OnDisk::Absent) => Ok(()),
            (PendingWriteBack::Deleted, OnDisk::At { path, beside }) => {
                self.remove_filed(key, &path, beside).await
            }
            (PendingWriteBack::Put { record, content }, OnDisk::At { path, beside }) => {
                self.replace_filed(key, record, content, &path, beside).await
            }
            (PendingWriteBack::Put { record, content }, OnDisk::Absent)
                if self.create_filed(key, record, content).await? =>
            {
                Ok(())
            }
            (PendingWriteBack::Put { record, .. }, OnDisk::Absent) => {
                self.file_located(key, state, record.commit, false).await
            }
        }
    }

    /// Looks the name up on the disk and writes `state` back, unless the object found has a greater commit ID.
    /// `is_complete` means that a file with the same commit ID has all its bytes, though they may not be durable.
    pub(super) async fn file_located(
        &mut self,
        key: &Key,
        state: &PendingWriteBack,
        commit: CommitId,
        is_complete: bool,
    ) -> Result<(), StoreError> {
        let (bucket, name) = key;
        let dirs = BucketDirs::of(bucket)?;
        let found = self.volume.locate(&dirs, name, Access::Buffered).await?;
        let located = found.located;
        if let Some(located) = &located
            && let Some(Ok(present)) = &located.record
        {
            if present.commit > commit {
                return Ok(());
            }
            if let PendingWriteBack::Put { content, .. } = state
                && (is_complete && present.commit == commit && located.stat.size == present.size)
            {
                return self.write_again(&located.path, present, content).await;
            }
        }
        let beside = stale_beside(&dirs.beside, located.as_ref().and_then(|old| old.readable()), None);
        match (state, &located) {
            (PendingWriteBack::Deleted, None) => Ok(()),
            (PendingWriteBack::Deleted, Some(located)) => {
                let path = located.path.clone();
                self.remove_filed(key, &path, beside).await
            }
            (PendingWriteBack::Put { record, content }, _) => {
                let (to, before) = self.destination(&dirs, name, located.as_ref(), found.blocked)?;
                if !before.is_empty() && !self.has_bug(Bug::NoSyncBeforeEscape) {
                    let mut sync = dirs::ToSync::default();
                    before.into_iter().for_each(|dir| sync.add_if_there(dir));
                    self.sync_dirs(sync).await?;
                }
                self.replace_filed(key, record, content, &to, beside).await
            }
        }
    }

    /// Rewrites the content and record of an existing file in place. After a failed write the kernel may have dropped
    /// them from its caches, and a sync by this process would not report that. Rewriting costs far less than a new
    /// file.
    async fn write_again(&self, path: &DiskPath, record: &Record, content: &[u8]) -> Result<(), StoreError> {
        let bytes = self.mountpath().encode(record)?;
        let file = self.volume.disk.reopen(path, false).await?;
        self.write_content(&file, content).await?;
        Ok(self.volume.disk.xattr_set(&file, RECORD_XATTR, &bytes).await?)
    }

    /// Creates a new name's file under its plain path. Returns `false` if something blocks that path.
    async fn create_filed(&mut self, key: &Key, record: &Record, content: &[u8]) -> Result<bool, StoreError> {
        let Some(path) = BucketDirs::of(&key.0)?.plain(&key.1) else { return Ok(false) };
        let made = match self.volume.disk.create(&path, false).await {
            Err(e) if e.kind == DiskErrorKind::NotFound => match self.make_dirs_above(&key.0, &path).await {
                Ok(()) => self.volume.disk.create(&path, false).await,
                Err(e) => Err(e),
            },
            made => made,
        };
        use DiskErrorKind as K;
        let file = match made {
            Ok(file) => file,
            Err(e) if matches!(e.kind, K::AlreadyExists | K::IsDirectory | K::NotDirectory | K::TooLong) => {
                return Ok(false);
            }
            Err(e) => return Err(e.into()),
        };
        let bytes = self.mountpath().encode(record)?;
        let filled = async {
            self.write_content(&file, content).await?;
            self.volume.disk.xattr_set(&file, RECORD_XATTR, &bytes).await
        };
        if let Err(error) = filled.await {
            self.discard(&path).await;
            return Err(error.into());
        }
        Ok(true)
    }

    /// Creates the file at `to`, or replaces it by a rename.
    async fn replace_filed(
        &mut self,
        key: &Key,
        record: &Record,
        content: &[u8],
        to: &DiskPath,
        beside: Vec<DiskPath>,
    ) -> Result<(), StoreError> {
        let bytes = if to.is_within(&BucketDirs::of(&key.0)?.named) {
            self.mountpath().encode(&Record { name: Some(key.1.clone()), ..record.clone() })?
        } else {
            self.mountpath().encode(record)?
        };
        let work = self.work_file_of(content).await?;
        self.set_record(&work, &bytes).await?;
        self.rename_making_dirs(&key.0, work.path(), to).await?;
        work.named();
        for path in beside {
            self.discard(&path).await;
        }
        Ok(())
    }

    async fn remove_filed(
        &mut self,
        key: &Key,
        path: &DiskPath,
        beside: Vec<DiskPath>,
    ) -> Result<(), StoreError> {
        let dirs = BucketDirs::of(&key.0)?;
        match self.volume.disk.unlink(path).await {
            Err(e) if e.kind != DiskErrorKind::NotFound => return Err(e.into()),
            _ => {}
        }
        let Some(dir) = path.parent() else { return Ok(()) };
        let escaped = path.is_within(&dirs.named);
        if escaped {
            // If a power loss brought back an escaped name, it could conflict with the same name under its
            // plain path.
            let mut sync = dirs::ToSync::default();
            sync.add_if_there(dir.clone());
            self.sync_dirs(sync).await?;
        }
        for path in beside {
            self.discard(&path).await;
        }
        let until = if escaped { &dirs.named } else { &dirs.objects };
        self.remove_empty(dir, until).await;
        Ok(())
    }

    /// Prepares a change that bypasses the journal: the journal's entries for its name must become void first. Before a
    /// bucket is destroyed, makes room for the journal entry that records the removal.
    pub(super) async fn settle(&mut self, request: &Request<D::File>) -> Result<(), StoreError> {
        if self.journal.is_none() || self.mountpath().is_halted() {
            return Ok(());
        }
        match &request.change {
            Change::Put(put) => self.leave_journal(&(put.bucket.clone(), put.name.clone())).await,
            Change::SetCustom { bucket, name, .. }
            | Change::SetCopies { bucket, name, .. }
            | Change::Delete { bucket, name, .. }
            | Change::Evict { bucket, name }
            | Change::Release { bucket, name, .. }
            | Change::MakeFile { bucket, name }
            | Change::Adopt { bucket, name, .. } => self.leave_journal(&(bucket.clone(), name.clone())).await,
            Change::DestroyBucket { bucket } => self.make_room(entry_bytes(bucket, 0, 0, 0)).await,
            _ => Ok(()),
        }
    }

    /// Makes the name's file the only source of its state: written back, durable, and with its journal
    /// entries void. If an entry still counted, a crash during a later relaxed change could bring back the
    /// older state.
    async fn leave_journal(&mut self, key: &Key) -> Result<(), StoreError> {
        let Some(journal) = &self.journal else { return Ok(()) };
        if !journal.is_live(key) {
            return Ok(());
        }
        if let Some(on_disk) = journal.backlog.on_disk(key) {
            let filed = self.file_waiting(key, on_disk).await;
            if let Err(error) = &filed {
                self.poison_if_io(error);
            }
            filed?;
        }
        if self.has_bug(Bug::OtherWayBeforeDurable) {
            return Ok(());
        }
        self.make_durable(key).await?;
        self.append_mark(Kind::Void, &key.0, Some(&key.1)).await?;
        if let Some(journal) = &mut self.journal {
            journal.note_void(key);
        }
        Ok(())
    }

    /// Makes the disk state of a name durable: its file and directories, or its absence.
    pub(super) async fn make_durable(&mut self, key: &Key) -> Result<(), StoreError> {
        let (bucket, name) = key;
        let dirs = BucketDirs::of(bucket)?;
        let mut sync = dirs::ToSync::default();
        match self.volume.locate(&dirs, name, Access::Buffered).await?.located {
            None => self.dirs_of_plain(&dirs, name).into_iter().for_each(|dir| sync.add_if_there(dir)),
            Some(located) => {
                if let Err(error) = self.volume.disk.sync(&located.file).await {
                    let error = StoreError::Disk(error);
                    self.mountpath().poison(&error);
                    return Err(error);
                }
                self.add_parents(&mut sync, &located.path);
            }
        }
        self.sync_dirs(sync).await
    }

    /// Appends an entry without content and syncs the journal.
    async fn append_mark(
        &mut self,
        kind: Kind,
        bucket: &Bucket,
        name: Option<&ObjectName>,
    ) -> Result<(), StoreError> {
        self.make_room(entry_bytes(bucket, name.map_or(0, |n| n.as_str().len()), 0, 0)).await?;
        let commit = self.mountpath().next_commit();
        let entry = Entry { kind, durable: true, commit, bucket, name, record: &[], content: &[] };
        self.append_entries(&[entry], true).await
    }

    /// Forgets the waiting changes of a bucket whose directory was removed. They are not written back, nor
    /// read from memory. Their journal entries are void before the removal is answered.
    pub(super) async fn forget_pending_write_back(&mut self, bucket: &Bucket) -> Result<(), StoreError> {
        if let Some(backlog) = self.backlog() {
            backlog.leave_bucket(bucket);
        }
        self.mountpath().acknowledged().remove_bucket(bucket);
        // Record the removal if the journal has entries, or if there is an index: either may still refer to the bucket.
        let live = self.journal.as_ref().is_some_and(|j| j.has_live()) || self.mountpath().names.is_on();
        if live && !self.has_bug(Bug::NoTombstone) {
            self.append_mark(Kind::Destroy, bucket, None).await?;
        }
        Ok(())
    }
}
