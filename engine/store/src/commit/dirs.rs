//! Directories: the committer creates missing ones, syncs each once a round, and removes empty ones.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use weir_types::Bucket;

use super::{Bug, Committer};
use crate::layout::{BucketDirs, UPLOAD_DIR};
use crate::{Disk, DiskError, DiskErrorKind, DiskPath, StoreError, work};

/// The most directories that are remembered as durable. When the set is full, it is cleared, and they are
/// synced again on use.
const KNOWN_DIRS_MAX: usize = 65_536;

/// Directories to sync, and the directories that these syncs make durable in their parents.
#[derive(Default)]
pub(super) struct ToSync {
    dirs: BTreeSet<DiskPath>,
    /// Directories to sync only if they exist.
    maybe: BTreeSet<DiskPath>,
    becoming_known: Vec<DiskPath>,
}

impl ToSync {
    pub(super) fn add_if_there(&mut self, dir: DiskPath) {
        self.maybe.insert(dir);
    }
}

impl<D: Disk> Committer<D> {
    /// Adds the directory of `path` to `to`. If that directory or one of its ancestors may not be durable in its
    /// parent, adds that parent too.
    pub(super) fn add_parents(&self, to: &mut ToSync, path: &DiskPath) {
        let Some(dir) = path.parent() else { return };
        to.dirs.insert(dir.clone());
        let mut above = Some(dir);
        while let Some(dir) = above {
            above = dir.parent();
            if let Some(parent) = &above
                && !self.known_dirs.contains(&dir)
                && !self.has_bug(Bug::NoParentSync)
            {
                to.dirs.insert(parent.clone());
                to.becoming_known.push(dir);
            }
        }
    }

    /// Syncs the directories in `to` in parallel. After a failure the mountpath accepts no more changes, because nobody
    /// knows which directories are durable.
    pub(super) async fn sync_dirs(&mut self, to: ToSync) -> Result<(), StoreError> {
        let disk = &self.volume.disk;
        let must = to.dirs.iter().map(|dir| (dir, true));
        let may = to.maybe.iter().filter(|dir| !to.dirs.contains(*dir)).map(|dir| (dir, false));
        let syncs = must.chain(may).map(|(dir, must)| async move {
            use DiskErrorKind as K;
            match disk.sync_dir(dir).await {
                Err(e) if !must && matches!(e.kind, K::NotFound | K::NotDirectory | K::TooLong) => Ok(()),
                done => done,
            }
        });
        let errors = join_all(syncs).await.into_iter().filter_map(Result::err);
        let done = match errors.min_by_key(|error| error.kind == DiskErrorKind::Busy) {
            None => Ok(()),
            // A directory could not be opened. These calls need no new descriptor. The second one is there because
            // ext4 does not report an aborted log to the first.
            Some(error) if error.kind == DiskErrorKind::Busy => {
                disk.sync_all().await.and(disk.sync_dir(&DiskPath::root()).await)
            }
            Some(error) => Err(error),
        };
        if let Err(error) = done {
            // Not `NoSpace`, because that error promises that nothing of the change is kept.
            let error = StoreError::Disk(error);
            self.mountpath().poison(&error);
            return Err(error);
        }
        if self.known_dirs.len() + to.becoming_known.len() > KNOWN_DIRS_MAX {
            self.known_dirs.clear();
        }
        self.known_dirs.extend(to.becoming_known);
        Ok(())
    }

    /// Renames a file, and creates missing directories above `to`.
    pub(super) async fn rename_making_dirs(
        &mut self,
        bucket: &Bucket,
        from: &DiskPath,
        to: &DiskPath,
    ) -> Result<(), DiskError> {
        match self.volume.disk.rename(from, to).await {
            Err(e) if e.kind == DiskErrorKind::NotFound => {}
            done => return done,
        }
        self.make_dirs_above(bucket, to).await?;
        self.volume.disk.rename(from, to).await
    }

    /// Creates the missing directories above a path of a bucket. It tries the deepest one first, because usually no
    /// other is missing.
    pub(super) async fn make_dirs_above(&mut self, bucket: &Bucket, to: &DiskPath) -> Result<(), DiskError> {
        let mut missing = Vec::new();
        let mut above = to.parent();
        while let Some(dir) = above.filter(|dir| !dir.is_root()) {
            match self.make_dir(bucket, &dir).await {
                Err(e) if e.kind == DiskErrorKind::NotFound => {}
                made => {
                    made?;
                    break;
                }
            }
            above = dir.parent();
            missing.push(dir);
        }
        for dir in missing.iter().rev() {
            self.make_dir(bucket, dir).await?;
        }
        Ok(())
    }

    /// Creates one directory, unless its name exists.
    async fn make_dir(&mut self, bucket: &Bucket, dir: &DiskPath) -> Result<(), DiskError> {
        match self.volume.disk.mkdir(dir).await {
            Err(e) if e.kind == DiskErrorKind::AlreadyExists => return Ok(()),
            made => made?,
        }
        self.known_dirs.remove(dir);
        if BucketDirs::of(bucket).is_ok_and(|dirs| dirs.bucket == *dir) {
            self.mountpath().begin_bucket(bucket);
        }
        Ok(())
    }

    /// Removes empty directories from `from` upwards, up to but not including `until`. They need no sync: an
    /// empty directory that comes back after a power loss holds nothing.
    pub(super) async fn remove_empty(&mut self, from: DiskPath, until: &DiskPath) {
        let mut dir = from;
        while dir != *until && dir.is_within(until) && !self.mountpath().is_halted() {
            match self.volume.disk.rmdir(&dir).await {
                Ok(()) => {}
                Err(e) if e.kind == DiskErrorKind::NotFound => {}
                Err(e) => return self.note_leftover(e),
            }
            self.known_dirs.remove(&dir);
            let Some(parent) = dir.parent() else { return };
            dir = parent;
        }
    }

    /// Moves a directory into `%wk/`, where housekeeping removes it.
    pub(super) async fn remove_later(&mut self, dir: &DiskPath) -> Result<(), DiskError> {
        let to = work::name(self.mountpath());
        self.volume.disk.rename(dir, &to).await?;
        self.forget_dirs(dir);
        self.discarded.push(to);
        Ok(())
    }

    /// Forgets that this directory and all directories below it are durable.
    fn forget_dirs(&mut self, dir: &DiskPath) {
        self.known_dirs.remove(dir);
        // An upload has no directories below its own. Uploads end often, and a search through all known
        // directories would cost milliseconds each time.
        let is_upload = dir.parent().is_some_and(|above| above.file_name() == UPLOAD_DIR.as_bytes());
        if !is_upload {
            self.known_dirs.retain(|known| !known.is_within(dir));
        }
    }

    /// Removes a file that is no longer needed. If the removal fails, the sweep finds the file later.
    pub(super) async fn discard(&mut self, path: &DiskPath) {
        if self.mountpath().is_halted() {
            return;
        }
        match self.volume.disk.unlink(path).await {
            Err(e) if e.kind != DiskErrorKind::NotFound => self.note_leftover(e),
            _ => {}
        }
    }

    /// Handles a failed removal. It only wastes space, unless the disk itself fails: an I/O error poisons the
    /// mountpath.
    pub(super) fn note_leftover(&self, error: DiskError) {
        let error = StoreError::from(error);
        if error.is_io() {
            self.mountpath().poison(&error);
        }
    }
}
