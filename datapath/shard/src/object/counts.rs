//! Counts how the reads of remote buckets are served.

use crate::object::place::Place;
use crate::shard::Shard;

/// Counts the bytes of a read that the cache had, and those that had to come from the origin.
pub(crate) fn read(_shard: &Shard, _place: &Place, _hit_bytes: u64, _missed_bytes: u64) {}
