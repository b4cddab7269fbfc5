//! Reads the segments that the previous process left.

use weir_types::limits::JOURNAL_BATCH_BYTES_MAX;

use super::format::{self, BLOCK_BYTES, Checks, Found, Place, Read};
use super::segment::{path, sync_files};
use super::{Bugs, USE_BITS};
use crate::object::read_full;
use crate::{BootId, Disk, DiskError, DiskErrorKind};

/// The segments that the previous process left.
pub(crate) struct Earlier<F> {
    /// The segment files that exist, the one with the lower use number first. A segment without a valid
    /// header counts as the oldest.
    pub(super) files: Vec<Left<F>>,
    /// Entries in the order in which they were appended.
    pub(crate) entries: Vec<Found>,
    /// The number of entries in the last batch.
    last_batch: usize,
}

/// A segment that the previous process left.
pub(super) struct Left<F> {
    pub(super) which: usize,
    pub(super) file: F,
    /// Its length.
    pub(super) bytes: u64,
    /// The segment's use number. `None`: the segment has no valid header.
    pub(super) number: Option<u64>,
    /// Whether this use of the segment began during the host's current boot.
    pub(super) same_boot: bool,
    /// The byte after the last valid batch.
    pub(super) end: u64,
    /// The number of valid batches.
    pub(super) batches: u32,
}

/// Reads the journal that the previous process left.
pub(crate) async fn read_earlier<D: Disk>(
    disk: &D,
    boot: BootId,
    bugs: Bugs,
) -> Result<Earlier<D::File>, DiskError> {
    let mut found = Vec::new();
    for which in 0..2 {
        let file = match disk.reopen(&path(which)?, true).await {
            Ok(file) => file,
            Err(e) if e.kind == DiskErrorKind::NotFound => continue,
            Err(e) => return Err(e),
        };
        let bytes = disk.stat(&file).await?.size;
        let (number, same_boot) = (None, false);
        let mut left = Left { which, file, bytes, number, same_boot, end: BLOCK_BYTES as u64, batches: 0 };
        let (entries, last_batch) = read_segment(disk, &mut left, boot, bugs).await?;
        found.push((left, entries, last_batch));
    }
    found.sort_by_key(|(left, ..)| left.number);
    let mut earlier = Earlier { files: Vec::new(), entries: Vec::new(), last_batch: 0 };
    for (left, entries, last_batch) in found {
        if left.batches > 0 {
            earlier.last_batch = last_batch;
        }
        earlier.files.push(left);
        earlier.entries.extend(entries);
    }
    Ok(earlier)
}

/// Reads the entries of one segment up to its end. Also returns the number of entries in its last batch.
async fn read_segment<D: Disk>(
    disk: &D,
    left: &mut Left<D::File>,
    boot: BootId,
    bugs: Bugs,
) -> Result<(Vec<Found>, usize), DiskError> {
    let (mut entries, mut last_batch) = (Vec::new(), 0);
    let header = read_full(disk, &left.file, 0, BLOCK_BYTES).await?;
    let Some(segment) = format::read_header(&header) else { return Ok((entries, last_batch)) };
    let (which, same_boot) = (left.which, format::read_boot(&header) == Some(boot));
    (left.number, left.same_boot) = (Some(segment), same_boot);
    let checks = Checks { sum: !bugs.torn_accepted, place: !bugs.stale_accepted };
    let mut place = Place { segment, number: 0 };
    while left.end < left.bytes {
        let rest = usize::try_from(left.bytes - left.end).unwrap_or(usize::MAX);
        let window = read_full(disk, &left.file, left.end, JOURNAL_BATCH_BYTES_MAX.min(rest)).await?;
        let mut within = 0;
        loop {
            let rest = window.get(within..).unwrap_or_default();
            match format::read(rest, place, JOURNAL_BATCH_BYTES_MAX, checks) {
                Read::Batch(found, length) => {
                    last_batch = found.len();
                    entries.extend(found.into_iter().map(|e| Found { same_boot, segment: which, ..e }));
                    place.number += 1;
                    within += length;
                    (left.batches, left.end) = (place.number, left.end + length as u64);
                }
                // This batch extends beyond the bytes that were read, so read again from the start of the batch.
                Read::Longer if within > 0 => break,
                Read::End if within == window.len() && within > 0 => break,
                Read::Longer | Read::End => return Ok((entries, last_batch)),
            }
        }
    }
    Ok((entries, last_batch))
}

impl<F: Clone> Earlier<F> {
    /// Whether the next process can take the journal over as it is: both segments are valid and have `bytes`.
    pub(crate) fn is_usable(&self, bytes: u64) -> bool {
        self.files.len() == 2 && self.files.iter().all(|left| left.number.is_some() && left.bytes == bytes)
    }

    /// The length of a segment.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.files.first().map_or(0, |left| left.bytes)
    }

    /// The entries of the last batch. The process may have died before it answered these changes.
    pub(crate) fn last_batch(&self) -> &[Found] {
        self.entries.get(self.entries.len() - self.last_batch..).unwrap_or_default()
    }

    /// Syncs the files that write-back wrote from these entries.
    pub(crate) async fn sync_files<D: Disk<File = F>>(&self, disk: &D, epoch: u64) -> Result<(), DiskError> {
        match self.files.first() {
            Some(left) => sync_files(disk, &left.file, epoch << USE_BITS).await,
            None => Ok(()),
        }
    }

    /// Removes the segments, the older first. Call this only after all of their entries are written back and
    /// synced.
    pub(crate) async fn remove<D: Disk<File = F>>(self, disk: &D) -> Result<(), DiskError> {
        for left in &self.files {
            let path = path(left.which)?;
            disk.unlink(&path).await?;
            disk.sync_dir(&path.parent().unwrap_or_default()).await?;
        }
        Ok(())
    }
}
