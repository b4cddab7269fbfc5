//! Counts how the reads of remote buckets are served.

use crate::object::place::Place;
use crate::shard::Shard;

/// Counts the bytes of a read that the cache had, and those that had to come from the origin.
pub(crate) fn read(shard: &Shard, place: &Place, hit_bytes: u64, missed_bytes: u64) {
    shard.metrics.record_read(&place.bucket, hit_bytes, missed_bytes);
}
