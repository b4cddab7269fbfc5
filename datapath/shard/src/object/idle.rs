//! Finds abandoned appends and multipart uploads: those that have not changed for a long time.

use weir_disks::RingDisk;
use weir_store::{StoreError, Volume};
use weir_types::{Bucket, CustomMeta, ObjectName, reserved};

/// A multipart upload may rest this much longer than an append, in nanoseconds: a week. Its client may resume it.
const UPLOAD_GRACE_NS: u64 = 7 * 24 * 3600 * 1_000_000_000;

/// Data that was appended to an object but not flushed, or uploaded but not completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdleAppend {
    /// The object's name.
    pub name: ObjectName,
    /// ID of the upload.
    pub upload: String,
    /// Total size of its parts, in bytes.
    pub bytes: u64,
}

/// The appends of a bucket, on one disk, that have not changed since `since_ns`. Uploads that clients created
/// as such are included after another week.
pub async fn idle_appends(
    volume: &Volume<RingDisk>,
    bucket: &Bucket,
    since_ns: u64,
) -> Result<Vec<IdleAppend>, StoreError> {
    let mut idle = Vec::new();
    for upload in volume.uploads(bucket).await? {
        let since_ns = since_ns.saturating_sub(grace_ns(&upload.record.custom));
        if upload.record.modified_ns >= since_ns {
            continue;
        }
        let parts = match volume.parts(bucket, &upload.name, &upload.id).await {
            // It was flushed in the meantime.
            Err(StoreError::NoSuchUpload { .. }) => continue,
            parts => parts?,
        };
        if parts.iter().all(|part| part.record.modified_ns < since_ns) {
            let bytes = parts.iter().fold(0u64, |all, part| all.saturating_add(part.record.size));
            idle.push(IdleAppend { name: upload.name, upload: upload.id, bytes });
        }
    }
    Ok(idle)
}

fn grace_ns(custom: &CustomMeta) -> u64 {
    if reserved::value(custom, reserved::APPEND).is_some() { 0 } else { UPLOAD_GRACE_NS }
}
