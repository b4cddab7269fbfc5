//! The files of the journal's segments: how they are created and emptied, and which files must be durable
//! first.

use super::format::{self, BLOCK_BYTES};
use crate::{BootId, Buffer, Disk, DiskError, DiskErrorKind, DiskPath, layout};

/// An extended attribute of a segment file, set once all files written back from the segment are durable. It holds the
/// next use number. No code reads it; [`sync_files`] tells why it is set.
const SYNCED_XATTR: &str = "user.weir.synced";
/// A new segment is filled in steps of this many bytes.
const FILL_BYTES: usize = 256 << 10;

/// The operation at which an append failed.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// The write failed. Recovery will most likely find nothing of the batch, and the next batch overwrites
    /// it.
    Write(DiskError),
    /// The sync failed: the batch may or may not be durable.
    Sync(DiskError),
}

/// The path of a segment.
pub(crate) fn path(which: usize) -> Result<DiskPath, DiskError> {
    let refused = |_| DiskError::at("journal", &DiskPath::root(), DiskErrorKind::Refused);
    let dir = DiskPath::root().join(layout::IDENTITY_DIR).map_err(refused)?;
    dir.join(format!("journal-{which}")).map_err(refused)
}

/// Writes every block of a new segment once, so that a later sync of the journal has no metadata to write.
pub(super) async fn fill<D: Disk>(disk: &D, file: &D::File, bytes: u64) -> Result<(), DiskError> {
    disk.allocate(file, bytes).await?;
    write_zeros(disk, file, 0, bytes).await
}

/// Writes zeros from `at` to `end`, and syncs the file.
pub(super) async fn write_zeros<D: Disk>(
    disk: &D,
    file: &D::File,
    mut at: u64,
    end: u64,
) -> Result<(), DiskError> {
    let mut buf = disk.buffer(FILL_BYTES).await?;
    while at < end {
        let len = FILL_BYTES.min(usize::try_from(end - at).unwrap_or(usize::MAX));
        buf.set_len(len);
        buf.fill(0);
        let (back, written) = disk.write(file, at, buf).await;
        written?;
        buf = back;
        at += len as u64;
    }
    disk.sync(file).await
}

/// Syncs the files of all changes in a segment. The segment can be reused after that.
///
/// After an error, a file system may stop working, as ext4 does when it cannot write its log. It then reports success
/// for [`Disk::sync_all`], writes nothing, and still lets the segment be overwritten. But it refuses to set an
/// attribute, because that needs its log. So after syncing the files, this function sets an attribute on the segment
/// and syncs the segment. If that fails, the segment keeps the changes.
pub(super) async fn sync_files<D: Disk>(disk: &D, segment: &D::File, number: u64) -> Result<(), DiskError> {
    disk.sync_all().await.map_err(unknown)?;
    let set = disk.xattr_set(segment, SYNCED_XATTR, &number.to_le_bytes()).await;
    // A full disk is no failure: the segment keeps its changes until there is room for the attribute.
    set.map_err(|error| if error.kind == DiskErrorKind::NoSpace { error } else { unknown(error) })?;
    disk.sync(segment).await.map_err(unknown)
}

/// Begins a new use of a segment. Its old entries no longer count.
pub(super) async fn write_header<D: Disk>(
    disk: &D,
    file: &D::File,
    number: u64,
    boot: BootId,
) -> Result<(), DiskError> {
    let mut buf = disk.buffer(BLOCK_BYTES).await?;
    buf.set_len(BLOCK_BYTES);
    format::header(number, boot, &mut buf);
    disk.write(file, 0, buf).await.1?;
    disk.sync_data(file).await.map_err(unknown)
}

/// Turns any error of a sync into an I/O error. Nobody knows which files are durable, and no later successful
/// sync may hide that.
fn unknown(error: DiskError) -> DiskError {
    DiskError { kind: DiskErrorKind::Io, ..error }
}
