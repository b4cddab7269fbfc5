//! Names an extent.

use weir_types::{Bucket, ObjectName};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::place::DIGEST_BITS;
use crate::PathError;
use crate::layout::BucketDirs;

/// The name of an extent. The index has only its digest, so each read compares it with the extent's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Key<'n> {
    /// The digest of the bucket's directory.
    pub(super) bucket: u64,
    pub(super) name: &'n str,
    pub(super) digest: u64,
}

impl<'n> Key<'n> {
    pub(crate) fn of(bucket: &Bucket, name: &'n ObjectName) -> Result<Self, PathError> {
        Ok(Self::new(BucketDirs::of(bucket)?.digest, name.as_str()))
    }

    pub(super) fn new(bucket: u64, name: &'n str) -> Self {
        Self { bucket, name, digest: xxh3_64_with_seed(name.as_bytes(), bucket) >> (64 - DIGEST_BITS) }
    }
}
