//! Names an object, or a block of one of its versions.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::place::DIGEST_BITS;

/// The bytes of a key without its name: the bucket's ID, the version and the block.
pub(crate) const FIXED_BYTES: usize = 32;

/// The name under which extents are stored. Each read compares all of it with the extent's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key<'n> {
    pub(crate) fixed: [u8; FIXED_BYTES],
    pub(crate) name: &'n [u8],
    pub(crate) digest: u64,
}

impl<'n> Key<'n> {
    /// The key of an object's current record, with all of its bytes if it is small. Its one extent has the offset 0. A write must
    /// invalidate this key.
    pub fn of_object(bucket_id: u64, name: &'n str) -> Self {
        Self::of_block(bucket_id, name, 0, u64::MAX)
    }

    /// The key of the ranges within one [block](weir_types::limits::CACHE_BLOCK_BYTES) of a version. They never become stale,
    /// because another version has other keys.
    pub fn of_block(bucket_id: u64, name: &'n str, version: u128, block: u64) -> Self {
        let mut fixed = [0; FIXED_BYTES];
        fixed[..8].copy_from_slice(&bucket_id.to_le_bytes());
        fixed[8..24].copy_from_slice(&version.to_le_bytes());
        fixed[24..].copy_from_slice(&block.to_le_bytes());
        let digest = xxh3_64_with_seed(name.as_bytes(), xxh3_64(&fixed)) >> (64 - DIGEST_BITS);
        Self { fixed, name: name.as_bytes(), digest }
    }
}
