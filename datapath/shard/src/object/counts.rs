//! Counts how the reads of remote buckets are served.

use weir_types::meter;
use weir_types::usage::Totals;

use crate::object::place::Place;
use crate::records::note;
use crate::shard::Shard;

/// Counts a read with its first bytes, which came either from the cache or from the origin.
pub(crate) fn read(shard: &Shard, place: &Place, bytes: u64, is_hit: bool) {
    let (hit_bytes, missed_bytes) = if is_hit { (bytes, 0) } else { (0, bytes) };
    shard.metrics.record_read(&place.bucket, hit_bytes, missed_bytes, (hit_bytes > 0).into());
    record(shard, place, (hit_bytes, missed_bytes), Some(is_hit));
}

/// Counts further bytes of a read that is counted already.
pub(crate) fn more(shard: &Shard, place: &Place, bytes: u64, is_hit: bool) {
    let (hit_bytes, missed_bytes) = if is_hit { (bytes, 0) } else { (0, bytes) };
    shard.metrics.record_read(&place.bucket, hit_bytes, missed_bytes, 0);
    record(shard, place, (hit_bytes, missed_bytes), None);
}

/// A batch has a hit or a miss for each item. Any other request has one in all, which its lookup has noted.
fn record(shard: &Shard, place: &Place, (hit_bytes, missed_bytes): (u64, u64), is_hit: Option<bool>) {
    if meter::with(|meter| meter.facts.is_batch) != Some(true) {
        return note::read_bytes(hit_bytes, missed_bytes);
    }
    let [hits, misses] = [true, false].map(|kind| u64::from(is_hit == Some(kind)));
    shard.count_item(&place.bucket, Totals { hits, misses, hit_bytes, missed_bytes, ..Totals::default() });
}

/// Counts a HEAD that a cached object has answered.
pub(crate) fn head(shard: &Shard, place: &Place) {
    if place.bucket.is_remote() && place.demand().want == weir_cache::Want::Opening {
        shard.metrics.record_read(&place.bucket, 0, 0, 1);
    }
}
