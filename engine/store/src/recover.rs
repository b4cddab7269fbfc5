//! Recovery: the committer's first work after startup. It opens the journal, and removes work files and finished
//! uploads.

use weir_types::Bucket;

use crate::commit::Uploader;
use crate::extents::is_file_of_extents;
use crate::layout::{self, BucketDirs};
use crate::volume::Look;
use crate::{
    Access, Committer, Disk, DiskError, DiskErrorKind, DiskPath, EntryKind, StoreError, Volume,
    layout::UPLOAD_FILE,
};

/// The result of [`Committer::recover`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// Work files and half-removed directories that were found in `%wk/`.
    pub work_files: usize,
    /// Uploads in progress.
    pub uploads: usize,
    /// Buckets that have a directory on this mountpath, or names that wait for write-back.
    pub buckets: usize,
    /// Names whose last acknowledged change recovery found in the journal. Their files may not have been durable.
    pub refiled: usize,
}

impl<D: Disk> Volume<D> {
    /// The buckets that have a directory on this mountpath.
    pub async fn buckets(&self) -> Result<Vec<Bucket>, StoreError> {
        // Read these before the directories. Then a bucket whose first write-back happens in between is found.
        let mut out = self.mountpath.acknowledged().buckets();
        for (name, provider) in dirs_in(&self.disk, &DiskPath::root()).await?.into_iter().filter_map(|name| {
            let provider = layout::provider_of_dir(&name)?;
            Some((name, provider))
        }) {
            let mut open = vec![(DiskPath::root().join(&name)?, weir_types::Namespace::default())];
            while let Some((dir, namespace)) = open.pop() {
                for name in dirs_in(&self.disk, &dir).await? {
                    let Ok(text) = std::str::from_utf8(&name) else { continue };
                    let inner = match (text.strip_prefix('@'), text.strip_prefix('#')) {
                        (Some(uuid), _) if namespace.is_global() => {
                            Some(weir_types::Namespace { uuid: uuid.into(), name: String::new() })
                        }
                        (_, Some(ns)) if namespace.name.is_empty() => {
                            Some(weir_types::Namespace { uuid: namespace.uuid.clone(), name: ns.into() })
                        }
                        _ => None,
                    };
                    match (inner, weir_types::BucketName::new(text)) {
                        (Some(inner), _) => open.push((dir.join(&name)?, inner)),
                        (None, Ok(name)) => out.push(Bucket { provider, namespace: namespace.clone(), name }),
                        _ => {}
                    }
                }
            }
        }
        out.sort();
        out.dedup();
        Ok(out)
    }
}

impl<D: Disk> Committer<D> {
    /// Cleans up after the previous process. Call it once, before the first change. It removes work files, recovers the
    /// changes in the journal, and removes uploads that are complete or never began.
    ///
    /// It opens only objects that the journal, the end of the index's log, or an upload refers to. Its time therefore
    /// does not grow with the number of objects. Sidecars without an object are found later, by
    /// [`do_housekeeping`](Self::do_housekeeping).
    pub async fn recover(&mut self) -> Result<Recovered, StoreError> {
        let mut found = Recovered::default();
        let has_extents = self.sweep_work_dir(&mut found).await?;
        found.refiled = self.open_journal().await?;
        self.recover_extents(has_extents).await?;
        for bucket in self.volume().buckets().await? {
            found.buckets += 1;
            self.recover_uploads(&bucket, &mut found).await?;
            self.sweep_later(bucket);
        }
        Ok(found)
    }

    /// Returns whether it has left files of extents.
    async fn sweep_work_dir(&mut self, found: &mut Recovered) -> Result<bool, StoreError> {
        let work = layout::work_dir();
        let mut entries = Vec::new();
        self.volume().disk().list_dir(&work, &mut |entry| entries.push(entry)).await?;
        let (extents, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| is_file_of_extents(&entry.name));
        for entry in entries {
            let path = work.join(&entry.name)?;
            found.work_files += 1;
            match entry.kind {
                EntryKind::Dir => self.doom_later(path),
                EntryKind::File | EntryKind::Other => gone_ok(self.volume().disk().unlink(&path).await)?,
            }
        }
        Ok(!extents.is_empty())
    }

    async fn recover_uploads(&mut self, bucket: &Bucket, found: &mut Recovered) -> Result<(), StoreError> {
        let dirs = BucketDirs::of(bucket)?;
        for id in dirs_in(self.volume().disk(), &dirs.uploads).await? {
            let dir = dirs.uploads.join(&id)?;
            if self.volume().mountpath().options().keeps_uploads
                && let Some(user) = self.uploader(&dirs, &dir, &id).await?
            {
                self.count_upload(bucket, user);
                found.uploads += 1;
            } else {
                self.doom_now(&dir).await?;
            }
        }
        Ok(())
    }

    /// The user of an open upload. `None` if the upload never began, or its object is already complete.
    async fn uploader(
        &self,
        dirs: &BucketDirs,
        dir: &DiskPath,
        id: &[u8],
    ) -> Result<Option<Uploader>, StoreError> {
        let upload = self.volume().locate_at(dir.join(UPLOAD_FILE)?, Access::Buffered).await?;
        let Look::Here(upload) = upload else { return Ok(None) };
        let Some(Ok(upload)) = upload.record else { return Ok(upload.record.map(|_| Uploader::default())) };
        let Some(name) = &upload.name else { return Ok(None) };
        let object = self.volume().locate(dirs, name, Access::Buffered).await?.located;
        let record = object.and_then(|o| o.record).and_then(Result::ok);
        let is_complete = record.and_then(|r| r.upload).is_some_and(|u| u.as_bytes() == id);
        Ok((!is_complete).then(|| Uploader::of(&upload.custom)))
    }
}

/// Names of the subdirectories of a directory. An absent directory has none.
pub(crate) async fn dirs_in<D: Disk>(disk: &D, dir: &DiskPath) -> Result<Vec<Vec<u8>>, DiskError> {
    let mut out = Vec::new();
    let listed = disk
        .list_dir(dir, &mut |entry| {
            if entry.kind == EntryKind::Dir {
                out.push(entry.name);
            }
        })
        .await;
    gone_ok(listed)?;
    Ok(out)
}

fn gone_ok(done: Result<(), DiskError>) -> Result<(), DiskError> {
    match done {
        Err(e) if e.kind == DiskErrorKind::NotFound => Ok(()),
        done => done,
    }
}
