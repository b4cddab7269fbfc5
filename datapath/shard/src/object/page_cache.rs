//! Chooses whether the reads of an open object go through the page cache.

use weir_disks::uring::Residency;
use weir_types::ByteRange;

use crate::fail::Failure;
use crate::object::opened::Opened;

/// Chooses how to read a range that is not sent to a client directly. Reads use the page cache only if the whole range
/// is cached.
pub fn choose_way(opened: &Opened, range: ByteRange) -> Result<(), Failure> {
    let Some((file, offset)) = opened.object.stored() else { return Ok(()) };
    let there = range.len > 0 && file.residency(offset + range.start, range.len) == Residency::Whole;
    through_cache(opened, there)
}

/// Chooses whether later reads of an object go through the page cache.
pub(crate) fn through_cache(opened: &Opened, cached: bool) -> Result<(), Failure> {
    opened.object.use_page_cache(cached);
    if let Some(file) = opened.object.file() {
        file.set_direct(!cached).map_err(weir_store::StoreError::from)?;
    }
    Ok(())
}
