//! Lookups of remote buckets at their origins. Concurrent requests for one bucket share a single lookup.
//!
//! Credentials that are limited to a prefix may not look a bucket up. The key or prefix of the request at hand then shows
//! that the bucket exists.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use weir_agreement::ControlError;
use weir_cluster::BucketInfo;
use weir_types::{Absent, Bucket, BucketName, Class, Classified, ObjectName, Reason};

use crate::core::Core;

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

impl Core {
    /// Like [`Self::bucket`], for a request about this key or prefix.
    pub async fn bucket_with(&self, bucket: &Bucket, name: &str) -> Found {
        match self.bucket(bucket, false).await {
            Err(refusal) => self.probe_origin(bucket, name, refusal).await?,
            found => return found,
        }
        self.add_remote(bucket).await
    }

    /// Returns the error of a bucket's lookup, unless that was denied and the origin allows this key or prefix.
    pub async fn probe_origin(
        &self,
        bucket: &Bucket,
        name: &str,
        error: ControlError,
    ) -> Result<(), ControlError> {
        match ObjectName::new(name).ok().filter(|_| is_denial(&error)) {
            Some(name) => Ok(self.backend.remote()?.remote_probe(bucket, &name).await?),
            None => Err(error),
        }
    }

    /// The bucket with this name, for the S3 API, which has no providers. A bucket that only an origin knows is added.
    /// `prefix` may be empty. If no origin has the bucket and one denies the lookup, the result is that denial.
    pub async fn find_by_name(
        &self,
        name: &BucketName,
        prefix: &str,
    ) -> Result<Option<(Bucket, BucketInfo)>, ControlError> {
        if let Some((bucket, info)) = self.view()?.bmd.by_name(name) {
            return Ok(Some((bucket.clone(), info.clone())));
        }
        let mut denial = None;
        let clouds =
            self.backend.remote_providers().into_iter().map(|cloud| Bucket::global(cloud, name.clone()));
        // The configuration tells at once whether there is such a directory.
        let directory =
            Some(Bucket::of_directory(name.clone())).filter(|_| self.backend.directories().contains(name));
        for bucket in directory.into_iter().chain(clouds) {
            match self.bucket_with(&bucket, prefix).await {
                Ok(info) => return Ok(Some((bucket, info))),
                Err(error) => match error.class() {
                    Class::Absent(Absent::Bucket(_)) | Class::Refused(Reason::Unsupported) => {}
                    Class::Refused(Reason::Forbidden) => denial = denial.or(Some(error)),
                    _ => return Err(error),
                },
            }
        }
        denial.map_or(Ok(None), Err)
    }
}

fn is_denial(error: &ControlError) -> bool {
    error.class() == Class::Refused(Reason::Forbidden)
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
