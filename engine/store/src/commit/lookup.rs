//! Finds the present object of a name that is about to change.
//!
//! The kernel may have to read the object's inode from the disk. So these lookups do not block the thread, and those of
//! one batch run in parallel.

use weir_types::{Bucket, ObjectName};

use super::Committer;
use crate::layout::BucketDirs;
use crate::volume::{Found, Located, Look};
use crate::{Access, Disk, DiskErrorKind, Record, StoreError};

impl<D: Disk> Committer<D> {
    /// Finds the file of a name, and whether its plain path is blocked.
    pub(super) async fn find_place(
        &self,
        dirs: &BucketDirs,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<Found<D::File>, StoreError> {
        // A new name has no escaped file. The look at its plain path blocks: the kernel has not cached a new name, so
        // each one would cost a kernel worker, and the rename reads the same directory anyway.
        if self.mountpath().names.lacks(bucket, name)
            && let Some(path) = dirs.plain(name)
            && matches!(self.volume.locate_at(path, Access::Buffered).await?, Look::Absent)
        {
            return Ok(Found { located: None, blocked: false });
        }
        self.parallel.locate(dirs, name, Access::Buffered).await
    }

    /// The record of the present object. Set `sure` when a decision depends on the record. A relaxed object from an
    /// earlier boot is then verified completely, and an unreadable record is an error.
    pub(super) async fn present(
        &self,
        dirs: &BucketDirs,
        name: &ObjectName,
        located: Option<&Located<D::File>>,
        sure: bool,
    ) -> Result<Option<Record>, StoreError> {
        let Some(located) = located else { return Ok(None) };
        if !sure {
            return Ok(located.record.clone().and_then(Result::ok));
        }
        match self.volume.object_of(&dirs.beside, name, located.clone()).await {
            // The sidecar is lost, so readers find no object either.
            Err(StoreError::Disk(e)) if e.kind == DiskErrorKind::NotFound => Ok(None),
            object => Ok(object?.map(|object| Record::clone(object.record()))),
        }
    }

    /// The file and the record of an object, or `NotFound`. A relaxed object from an earlier boot is verified first.
    pub(super) async fn present_file(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<(D::File, Record), StoreError> {
        let absent = || StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
        let dirs = BucketDirs::of(bucket)?;
        let located =
            self.parallel.locate(&dirs, name, Access::Buffered).await?.located.ok_or_else(absent)?;
        let record = self.present(&dirs, name, Some(&located), true).await?.ok_or_else(absent)?;
        Ok((located.file, record))
    }
}
