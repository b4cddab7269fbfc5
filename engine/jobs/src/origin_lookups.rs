//! Lookups of remote buckets at their origins. Concurrent requests for one bucket share a single lookup.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use weir_agreement::ControlError;
use weir_cluster::BucketInfo;
use weir_types::Bucket;

type Found = Result<BucketInfo, ControlError>;

/// The lookups in progress. Their number is bounded by the number of requests.
#[derive(Default)]
pub(crate) struct OriginLookups(Mutex<HashMap<Bucket, Arc<OnceCell<Found>>>>);

impl OriginLookups {
    /// Waits for the lookup of `bucket` that is in progress, or starts `find`.
    pub(crate) async fn join(&self, bucket: &Bucket, find: impl Future<Output = Found>) -> Found {
        let cell = self.0.lock().entry(bucket.clone()).or_default().clone();
        let found = cell.get_or_init(|| find).await.clone();
        // Later requests start a new lookup.
        let mut cells = self.0.lock();
        if cells.get(bucket).is_some_and(|now| Arc::ptr_eq(now, &cell)) {
            cells.remove(bucket);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use weir_types::{BucketName, Provider};

    use super::*;
    use weir_agreement::Refused;

    #[tokio::test]
    async fn concurrent_lookups_share_one_answer() {
        let bucket = Bucket::global(Provider::Aws, BucketName::new("many").unwrap());
        let (origin_lookups, asked) = (OriginLookups::default(), AtomicUsize::new(0));
        let ask = || async {
            asked.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            Err(Refused::BucketNotFound(bucket.clone()).into())
        };
        let answers =
            futures_util::future::join_all((0..100).map(|_| origin_lookups.join(&bucket, ask()))).await;
        assert!(answers.iter().all(Result::is_err));
        assert_eq!(asked.load(Ordering::Relaxed), 1);
        assert!(origin_lookups.join(&bucket, ask()).await.is_err());
        assert_eq!(asked.load(Ordering::Relaxed), 2, "an answer is not kept");
    }
}
