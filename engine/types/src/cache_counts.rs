//! Counters of the cache, by remote bucket. Shards, origin threads and eviction each keep a tally of their own.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use crate::Bucket;
use crate::limits::COUNTED_BUCKETS_MAX;

/// The work for one remote bucket since a process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheCounts {
    /// Bytes that readers got from the cache.
    pub hit_bytes: u64,
    /// Bytes that readers got and that had to come from the origin.
    pub missed_bytes: u64,
    /// Bytes of objects that arrived from the origin, for readers or ahead of them.
    pub origin_bytes: u64,
    /// Requests to the origin.
    pub origin_requests: u64,
    /// Objects that were evicted to make room.
    pub evicted_objects: u64,
    /// Bytes of the objects and blocks that were evicted to make room.
    pub evicted_bytes: u64,
    /// Reads that the cache served. Each would have cost a request without it.
    pub hit_requests: u64,
    /// The GETs and HEADs among the requests to the origin.
    pub origin_reads: u64,
    /// The pages of listings among them.
    pub origin_lists: u64,
    /// The PUTs and POSTs among them.
    pub origin_writes: u64,
    /// Requests that revalidated one cached object.
    pub revalidation_reads: u64,
    /// Pages that were listed to revalidate cached objects.
    pub revalidation_lists: u64,
    /// Revalidations that found an object changed or deleted.
    pub revalidation_changes: u64,
}

impl std::ops::AddAssign for CacheCounts {
    #[inline]
    fn add_assign(&mut self, more: Self) {
        self.hit_bytes = self.hit_bytes.saturating_add(more.hit_bytes);
        self.missed_bytes = self.missed_bytes.saturating_add(more.missed_bytes);
        self.origin_bytes = self.origin_bytes.saturating_add(more.origin_bytes);
        self.origin_requests = self.origin_requests.saturating_add(more.origin_requests);
        self.evicted_objects = self.evicted_objects.saturating_add(more.evicted_objects);
        self.evicted_bytes = self.evicted_bytes.saturating_add(more.evicted_bytes);
        self.hit_requests = self.hit_requests.saturating_add(more.hit_requests);
        self.origin_reads = self.origin_reads.saturating_add(more.origin_reads);
        self.origin_lists = self.origin_lists.saturating_add(more.origin_lists);
        self.origin_writes = self.origin_writes.saturating_add(more.origin_writes);
        self.revalidation_reads = self.revalidation_reads.saturating_add(more.revalidation_reads);
        self.revalidation_lists = self.revalidation_lists.saturating_add(more.revalidation_lists);
        self.revalidation_changes = self.revalidation_changes.saturating_add(more.revalidation_changes);
    }
}

/// The counts of at most [`COUNTED_BUCKETS_MAX`] buckets.
#[derive(Debug, Default)]
pub struct CacheTally(Mutex<BTreeMap<Bucket, CacheCounts>>);

impl CacheTally {
    /// Adds to the counts of a bucket. Only the first call for a bucket allocates.
    #[inline]
    pub fn add(&self, bucket: &Bucket, more: CacheCounts) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(counts) = all.get_mut(bucket) {
            *counts += more;
        } else if all.len() < COUNTED_BUCKETS_MAX {
            all.insert(bucket.clone(), more);
        }
    }

    /// Adds the counts to the buckets that `sums` has. A full tally forgets all other buckets.
    pub fn add_to(&self, sums: &mut BTreeMap<Bucket, CacheCounts>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = all.len() >= COUNTED_BUCKETS_MAX;
        all.retain(|bucket, counts| sums.get_mut(bucket).map(|sum| *sum += *counts).is_some() || !is_full);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BucketName, Provider};

    #[test]
    fn a_full_tally_makes_room_and_keeps_the_known_buckets() {
        let bucket = |n: usize| Bucket::global(Provider::Aws, BucketName::new(format!("b{n}")).unwrap());
        let (tally, one) = (CacheTally::default(), CacheCounts { hit_bytes: 1, ..CacheCounts::default() });
        let hits = || {
            let mut sums = [0, COUNTED_BUCKETS_MAX].map(|n| (bucket(n), CacheCounts::default())).into();
            tally.add_to(&mut sums);
            Vec::from_iter(sums.values().map(|counts| counts.hit_bytes))
        };
        (0..=COUNTED_BUCKETS_MAX).chain([0]).for_each(|n| tally.add(&bucket(n), one));
        assert_eq!(hits(), [2, 0]);
        tally.add(&bucket(COUNTED_BUCKETS_MAX), one);
        assert_eq!(hits(), [2, 1]);
    }
}
