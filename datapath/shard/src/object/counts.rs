//! Counts how the reads of remote buckets are served.

use crate::object::place::Place;
use crate::shard::Shard;

/// Counts the bytes of a read that the cache had, and those that had to come from the origin.
pub(crate) fn read(shard: &Shard, place: &Place, hit_bytes: u64, missed_bytes: u64) {
    shard.metrics.record_read(&place.bucket, hit_bytes, missed_bytes, (hit_bytes > 0).into());
}

/// Counts further bytes of a read that is counted already.
pub(crate) fn more(shard: &Shard, place: &Place, hit_bytes: u64, missed_bytes: u64) {
    shard.metrics.record_read(&place.bucket, hit_bytes, missed_bytes, 0);
}

/// Counts a HEAD that a cached object has answered.
pub(crate) fn head(shard: &Shard, place: &Place) {
    if place.bucket.is_remote() && place.demand().want == weir_cache::Want::Opening {
        shard.metrics.record_read(&place.bucket, 0, 0, 1);
    }
}
