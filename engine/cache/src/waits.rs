//! Counts the time that cache hits wait for revalidation. A hit that does not wait never comes here.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use weir_types::limits::WAITS_BUCKETS_MAX;
use weir_types::{Bucket, DirectoryWaits, Waits};

use crate::cache::{Moment, Name};

/// The waits of this process, in at most [`WAITS_BUCKETS_MAX`] buckets.
#[derive(Debug, Default)]
pub struct WaitTally(Mutex<BTreeMap<Bucket, DirectoryWaits>>);

impl WaitTally {
    /// The waits since the process started.
    pub fn by_bucket(&self) -> BTreeMap<Bucket, DirectoryWaits> {
        self.0.lock().clone()
    }

    pub(crate) fn note_hit(&self, name: Name<'_>, began: Moment, ended: Moment) {
        self.add(name, Waits { hits: 1, micros: ended.saturating_sub(began) / 1000, ..Waits::default() });
    }

    /// Notes that a cached object has been replaced or deleted.
    pub fn note_change(&self, name: Name<'_>) {
        self.add(name, Waits { changes: 1, ..Waits::default() });
    }

    fn add(&self, name: Name<'_>, more: Waits) {
        self.add_own(name, more);
        name.run.into_iter().for_each(|run| run.waits.add_own(name, more));
    }

    fn add_own(&self, Name { bucket, name, .. }: Name<'_>, more: Waits) {
        // The hub's documents have permissions, so nobody should be advised to make them immutable.
        if bucket.is_guarded() {
            return;
        }
        let mut all = self.0.lock();
        if let Some(table) = all.get_mut(bucket) {
            return table.add(name.as_str(), more);
        }
        if all.len() >= WAITS_BUCKETS_MAX {
            let micros = |table: &DirectoryWaits| {
                table.iter().map(|(_, waits)| u128::from(waits.micros)).sum::<u128>()
            };
            let least = all.iter().min_by_key(|(_, table)| micros(table)).map(|(bucket, _)| bucket.clone());
            least.and_then(|least| all.remove(&least));
        }
        all.entry(bucket.clone()).or_default().add(name.as_str(), more);
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::testing::Rig;

    #[test]
    fn a_further_bucket_replaces_the_one_with_the_shortest_waits() {
        let (rig, tally) = (Rig::new(), WaitTally::default());
        let bucket = |n: usize| Bucket::global(Provider::Aws, BucketName::new(format!("b{n}")).unwrap());
        for n in 0..=WAITS_BUCKETS_MAX {
            tally.note_hit(Name { bucket: &bucket(n), ..rig.name(0) }, 0, if n == 7 { 1000 } else { 2000 });
        }
        let kept = tally.by_bucket();
        assert_eq!((kept.len(), kept.contains_key(&bucket(7))), (WAITS_BUCKETS_MAX, false));
    }
}
