//! Evicts the local parts of multipart uploads that an S3 origin has too. Such an upload goes on at the origin alone.

use weir_store::{Change, Durability, Record, StoreError};
use weir_types::{ObjectName, reserved};

use super::history::Past;
use super::survey::{Candidate, Opened, Survey, Tier, on_disk};
use crate::background::Walker;
use crate::change::change_by_name;

/// Key of the reserved metadata that marks an upload whose origin keeps the flexible checksum too.
pub const ORIGIN_CHECKSUM: &str = "weir.origin-checksum";

/// A survey reads the parts of at most this many uploads of a bucket, the oldest first.
const UPLOADS_MAX: usize = 256;

/// Whether an upload with this record keeps its parts only for the cache. Its ID must name the upload at the origin, and the
/// origin must be able to verify the client's checksum.
pub fn is_cache_only(upload: &Record) -> bool {
    let has = |key| upload.custom.get(key).is_some();
    has(reserved::UPLOAD_ID_SUFFIX) && (!has(reserved::UPLOAD_CHECKSUM) || has(ORIGIN_CHECKSUM))
}

/// The evictable uploads of a disk. They rank as written copies that nobody has read.
pub(super) async fn candidates(
    survey: &Survey<'_>,
    (at, disk): (usize, &Opened),
) -> Result<Vec<Candidate>, StoreError> {
    let mut candidates = Vec::new();
    for (number, part) in survey.parts.iter().enumerate().filter(|(_, part)| !part.has_blocks()) {
        let mut uploads = disk.volume.uploads(&part.remote).await?;
        uploads.retain(|upload| is_cache_only(&upload.record));
        uploads.sort_by_key(|upload| upload.record.modified_ns);
        for upload in uploads.into_iter().take(UPLOADS_MAX) {
            disk.expect_in_service()?;
            let parts = match disk.volume.parts(&part.remote, &upload.name, &upload.id).await {
                Ok(parts) => parts,
                // It has ended meanwhile, or a part is damaged.
                Err(
                    StoreError::NoSuchUpload { .. }
                    | StoreError::Record { .. }
                    | StoreError::Truncated { .. },
                ) => continue,
                Err(error) => return Err(error),
            };
            let Some(written_ns) = parts.iter().map(|part| part.record.modified_ns).max() else { continue };
            let past = Past::unread(written_ns / 1_000_000);
            let is_pinned = survey.view.cache.of(&part.remote, upload.name.as_str()).pinned;
            candidates.push(Candidate {
                space: None,
                rank: (if is_pinned { Tier::Last } else { Tier::Usual }, survey.rank_of_unread(past)),
                disk: at,
                part: number,
                name: upload.name.as_str().to_owned(),
                upload: Some(upload.id),
                bytes: parts.iter().map(|part| on_disk(part.record.size)).sum(),
                past,
            });
        }
    }
    Ok(candidates)
}

/// Removes the upload of a candidate. Returns whether it did.
pub(super) async fn evict(disk: &Opened, survey: &Survey<'_>, candidate: &Candidate, upload: &str) -> bool {
    let Walker { volumes, state, .. } = &*disk.walker;
    let Ok(name) = ObjectName::new(&candidate.name) else { return false };
    let (bucket, upload) = (survey.parts[candidate.part].remote.clone(), upload.to_owned());
    let change = Change::AbortUpload { bucket, name, upload, durability: Durability::Relaxed };
    let aborted = change_by_name(volumes, state, change).await;
    aborted
        .inspect_err(|error| tracing::debug!(name = candidate.name, "an upload is not evicted: {error}"))
        .is_ok()
}
