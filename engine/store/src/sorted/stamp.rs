//! The stamp: the number of a durable manifest, kept outside the directory of the index.
//!
//! An index whose manifest has a lower number is an old copy that somebody put back. It lacks names that the journal
//! has forgotten. The stamp is an attribute of the journal, and needs no sync: an earlier value only detects less.

use crate::{Access, Disk, DiskError, DiskErrorKind, journal};

const XATTR: &str = "user.weir.names";

/// The file with the stamp: the first segment of the journal. `None` during the first start, before the journal exists.
pub(super) struct Stamp<D: Disk>(Option<D::File>);

impl<D: Disk> Stamp<D> {
    pub(super) async fn open(disk: &D) -> Result<Self, DiskError> {
        match disk.open(&journal::path(0)?, Access::Buffered).await {
            Err(error) if error.kind == DiskErrorKind::NotFound => Ok(Self(None)),
            opened => Ok(Self(Some(opened?))),
        }
    }

    /// The lowest number that the current manifest can have. 0 if the disk has no stamp.
    pub(super) async fn read(&self, disk: &D) -> Result<u64, DiskError> {
        let Some(file) = &self.0 else { return Ok(0) };
        let value = disk.xattr_get(file, XATTR).await?;
        Ok(value.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes))
    }

    /// Notes that the manifest with this number is durable.
    pub(super) async fn write(&self, disk: &D, number: u64) -> Result<(), DiskError> {
        let Some(file) = &self.0 else { return Ok(()) };
        disk.xattr_set(file, XATTR, &number.to_le_bytes()).await
    }
}
