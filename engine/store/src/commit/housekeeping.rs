//! Housekeeping: work that no request waits for. It runs one disk call at a time, while the committer's thread has time
//! to spare.

use std::collections::VecDeque;

use weir_types::{Bucket, ObjectName};

use super::removal::Removal;
use super::{Committer, Uploader};
use crate::layout::BucketDirs;
use crate::volume::Look;
use crate::{Access, CommitId, Disk, DiskError, DiskErrorKind, DiskPath, Record, StoreError, work};

/// The search for sidecars whose object is gone.
pub(super) struct Sweep<D: Disk> {
    /// Buckets that still need a search.
    buckets: VecDeque<Bucket>,
    /// The directory that is being searched.
    reading: Option<(Bucket, D::Dir)>,
}

impl<D: Disk> Default for Sweep<D> {
    fn default() -> Self {
        Self { buckets: VecDeque::new(), reading: None }
    }
}

/// Directory trees that are removed in the background.
pub(super) struct Discarded<D: Disk> {
    /// The root directories of the trees, in `%wk/`. The last one in the list is removed first.
    roots: Vec<DiskPath>,
    /// The tree that is being removed.
    current: Option<Removal<D>>,
    /// Trees that could not be removed. A later call of [`Committer::do_housekeeping`] retries them after the others.
    failed: Vec<DiskPath>,
}

impl<D: Disk> Default for Discarded<D> {
    fn default() -> Self {
        Self { roots: Vec::new(), current: None, failed: Vec::new() }
    }
}

impl<D: Disk> Discarded<D> {
    pub(super) fn push(&mut self, root: DiskPath) {
        self.roots.push(root);
    }
}

impl<D: Disk> Committer<D> {
    /// Does housekeeping while `goes_on` returns `true`; `goes_on` is called after every one or two disk calls. Returns
    /// whether there is more to do.
    ///
    /// Housekeeping removes abandoned work files and the directories of removed buckets. It keeps work files ready,
    /// frees the memory of indexes, merges and builds the index of names, and searches for sidecars without an object.
    /// It also asks the disk for its free space.
    ///
    /// The committer's thread calls this when there is nothing to commit, and from time to time under constant load.
    pub async fn do_housekeeping(&mut self, mut goes_on: impl FnMut() -> bool) -> bool {
        self.drop_stale_names().await;
        if self.mountpath().is_halted() {
            return false;
        }
        self.refresh_work_files().await;
        self.look_at_space().await;
        if let Some(dir) = self.over.pop()
            && let Err(error) = self.remove_upload(&dir, true).await
        {
            self.note_leftover(error);
            self.over.push(dir);
        }
        let failed = std::mem::take(&mut self.discarded.failed);
        self.discarded.roots.splice(0..0, failed);
        while self.tend_once().await {
            if !goes_on() {
                return true;
            }
        }
        false
    }

    /// Does the next small piece of housekeeping. Returns `false` if there is none.
    async fn tend_once(&mut self) -> bool {
        if self.mountpath().is_halted() {
            return false;
        }
        self.remove_doomed().await
            || self.mountpath().index.free_some()
            || self.tend_extents().await
            || self.keep_names().await
            || self.sweep_one().await
    }

    /// Continues to remove trees. Returns `false` if there is none.
    async fn remove_doomed(&mut self) -> bool {
        let next = || self.discarded.roots.pop().map(Removal::new);
        let Some(mut removal) = self.discarded.current.take().or_else(next) else { return false };
        match removal.step(&self.volume.disk).await {
            Ok(true) => {}
            Ok(false) => self.discarded.current = Some(removal),
            Err(error) => {
                self.note_leftover(error);
                self.discarded.failed.extend(removal.into_root());
            }
        }
        true
    }

    /// Asks the disk for its free space. The committer's thread calls this on an idle disk too: removed files may free
    /// their space only later, and other programs may use the file system.
    pub async fn look_at_space(&self) {
        if let Ok(space) = self.volume.disk.space().await {
            self.mountpath().note_space(space);
        }
    }

    /// Removes abandoned work files and creates work files in advance.
    pub(super) async fn refresh_work_files(&mut self) {
        if self.mountpath().is_halted() {
            return;
        }
        let abandoned = std::mem::take(&mut *self.mountpath().abandoned.lock());
        for path in abandoned {
            self.discard(&path).await;
        }
        let wanted = self.mountpath().options().ready_files;
        while self.mountpath().ready.lock().len() < wanted && !self.mountpath().is_halted() {
            match work::create(&self.volume.disk, self.mountpath(), false).await {
                Ok(ready) => self.mountpath().ready.lock().push_back(ready),
                Err(error) => return self.note_leftover(error),
            }
        }
    }

    pub(crate) fn doom_later(&mut self, dir: DiskPath) {
        self.discarded.push(dir);
    }

    pub(crate) async fn doom_now(&mut self, dir: &DiskPath) -> Result<(), DiskError> {
        self.remove_later(dir).await
    }

    pub(crate) fn sweep_later(&mut self, bucket: Bucket) {
        self.sweep.buckets.push_back(bucket);
    }

    pub(crate) fn count_upload(&mut self, bucket: &Bucket, user: Uploader) {
        self.uploads.add(bucket, user, 1);
    }

    /// Checks the next sidecar, and removes it if no object refers to it. Returns `false` once all were
    /// checked.
    async fn sweep_one(&mut self) -> bool {
        let Some((bucket, mut reader)) = self.sweep.reading.take() else {
            return self.sweep_next_bucket().await;
        };
        let swept = async {
            let Some(entry) = self.volume.disk.next_entry(&mut reader).await? else { return Ok(false) };
            let Some(id) = CommitId::parse(&entry.name) else { return Ok(true) };
            // Check only sidecars of earlier epochs. One of the current epoch is in use, or was removed
            // with its object.
            if id.sequence >> 40 < self.mountpath().identity().epoch {
                self.remove_orphan(&bucket, id).await?;
            }
            Ok::<_, StoreError>(true)
        };
        match swept.await {
            Ok(false) => {}
            Ok(true) => self.sweep.reading = Some((bucket, reader)),
            Err(error) => self.poison_if_io(&error),
        }
        true
    }

    async fn sweep_next_bucket(&mut self) -> bool {
        let Some(bucket) = self.sweep.buckets.pop_front() else { return false };
        let Ok(dirs) = BucketDirs::of(&bucket) else { return true };
        match self.volume.disk.open_dir(&dirs.beside).await {
            Ok(reader) => self.sweep.reading = Some((bucket, reader)),
            Err(error) if error.kind == DiskErrorKind::NotFound => {}
            Err(error) => self.note_leftover(error),
        }
        true
    }

    /// Removes a file in `%ck` unless it is in use. Its record names an object, whose own record must refer back to it.
    async fn remove_orphan(&mut self, bucket: &Bucket, id: CommitId) -> Result<(), StoreError> {
        let dirs = BucketDirs::of(bucket)?;
        let path = dirs.beside.join(id.to_string())?;
        let Look::Here(located) = self.volume.locate_at(path.clone(), Access::Buffered).await? else {
            return Ok(());
        };
        if let Some(Ok(Record { name: Some(name), .. })) = located.record {
            if self.refers_to(&dirs, &name, id).await? {
                return Ok(());
            }
            // The last process may have died before it synced the change. A power loss would then bring back the
            // record that needs this file.
            self.make_durable(&(bucket.clone(), name)).await?;
        }
        self.discard(&path).await;
        Ok(())
    }

    async fn refers_to(
        &self,
        dirs: &BucketDirs,
        name: &ObjectName,
        id: CommitId,
    ) -> Result<bool, StoreError> {
        let object = self.volume.locate(dirs, name, Access::Buffered).await?.located;
        Ok(match object.and_then(|o| o.record) {
            Some(Ok(record)) => record.files_beside().any(|file| file == id),
            // The unreadable record may refer to the file, so keep it.
            Some(Err(_)) => true,
            None => false,
        })
    }
}
