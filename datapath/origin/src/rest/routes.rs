//! Finds the origin that has a bucket, where several of one kind are configured.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::limits::BUCKETS_MAX;

use super::service::Reads;
use super::{About, Web};
use crate::{OriginBucket, OriginConfig, OriginError, RemoteBucket};

/// The origins of one kind, in the order of the configuration, and the buckets that were found.
#[derive(Debug)]
pub(crate) struct Routes<O> {
    all: Vec<Arc<O>>,
    /// At most [`BUCKETS_MAX`].
    found: Mutex<HashMap<RemoteBucket, Arc<O>>>,
    /// Buckets in which a name could be used, although the origin refuses to say whether they exist. At most
    /// [`BUCKETS_MAX`].
    read: Mutex<HashSet<RemoteBucket>>,
}

impl<O: Reads> Routes<O> {
    /// Fails if one of the configured origins could not serve any request.
    pub(crate) fn new(
        configs: &[OriginConfig],
        make: impl Fn(&OriginConfig) -> Result<O, OriginError>,
    ) -> Result<Self, OriginError> {
        let all = configs.iter().map(|config| make(config).map(Arc::new)).collect::<Result<_, _>>()?;
        Ok(Self { all, found: Mutex::default(), read: Mutex::default() })
    }

    pub(crate) fn all(&self) -> &[Arc<O>] {
        &self.all
    }

    /// The origin to use for a bucket: the only one, or the one that was found to have it.
    pub(crate) async fn find(&self, web: &Web, bucket: &RemoteBucket) -> Result<Arc<O>, OriginError> {
        if let Some(found) = self.found.lock().get(bucket) {
            return Ok(found.clone());
        }
        let candidates = self.candidates(bucket)?;
        if let [one] = candidates.as_slice() {
            return Ok(self.keep(bucket, one.clone()));
        }
        match self.search(web, bucket, &candidates).await {
            Ok((found, _)) => Ok(found),
            // Credentials that may read objects are not always allowed to look for buckets.
            Err((Some(hidden), _)) => Ok(self.keep(bucket, hidden)),
            Err((None, error)) => Err(error),
        }
    }

    /// Searches for the bucket anew.
    pub(crate) async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        self.found.lock().remove(bucket);
        match self.search(web, bucket, &self.candidates(bucket)?).await {
            Ok((_, found)) => Ok(found),
            Err((Some(hidden), _)) if self.read.lock().contains(bucket) => {
                Ok(OriginBucket::at(hidden.site(), bucket.name.clone()))
            }
            Err((_, error)) => Err(error),
        }
    }

    /// Notes that the origin has allowed the use of a name in the bucket. [`Self::look`] finds the bucket from then on, also if its origin
    /// refuses to say whether it is there.
    pub(crate) fn note_read(&self, bucket: &RemoteBucket) {
        let mut read = self.read.lock();
        if read.len() >= BUCKETS_MAX {
            read.clear();
        }
        read.insert(bucket.clone());
    }

    /// Forgets a bucket's origin if the bucket is not there any more. For clusters and HDFS it also forgets a server
    /// that failed, because other servers have the same buckets.
    pub(crate) fn note<T>(
        &self,
        bucket: &RemoteBucket,
        answer: Result<T, OriginError>,
    ) -> Result<T, OriginError> {
        let has_failed = matches!(answer, Err(OriginError::Unreachable { .. } | OriginError::Failed { .. }));
        let has_others = bucket.kind().has_equal_servers();
        if has_failed && has_others || matches!(answer, Err(OriginError::BucketNotFound { .. })) {
            self.found.lock().remove(bucket);
        }
        answer
    }

    fn keep(&self, bucket: &RemoteBucket, origin: Arc<O>) -> Arc<O> {
        let mut found = self.found.lock();
        if found.len() >= BUCKETS_MAX {
            found.clear();
        }
        found.insert(bucket.clone(), origin.clone());
        origin
    }

    /// Origins that may have the bucket. Never empty.
    fn candidates(&self, bucket: &RemoteBucket) -> Result<Vec<Arc<O>>, OriginError> {
        let fitting = O::candidates(&self.all, bucket)?;
        match fitting.is_empty() {
            false => Ok(fitting),
            true => Err(OriginError::NotConfigured {
                bucket: bucket.canonical(),
                wanted: bucket.endpoint.as_deref().unwrap_or(bucket.kind().as_str()).to_owned(),
            }),
        }
    }

    /// The first origin that has the bucket. If some origins deny access and all others lack the bucket, the error
    /// includes the first origin that denied access.
    async fn search(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        origins: &[Arc<O>],
    ) -> Result<(Arc<O>, OriginBucket), (Option<Arc<O>>, OriginError)> {
        let (mut doubt, mut hidden) = (None, None);
        for origin in origins {
            let found = async {
                web.ready(origin.site(), About::bucket(origin.site(), bucket)).await?;
                origin.look(web, bucket).await
            };
            match found.await {
                Ok(found) => return Ok((self.keep(bucket, origin.clone()), found)),
                Err(error) if error.is_absence() => {}
                Err(error @ OriginError::Denied { status: 401 | 403, .. }) => {
                    hidden = hidden.or(Some((Some(origin.clone()), error)));
                }
                Err(error) => doubt = doubt.or(Some((None, error))),
            }
        }
        let absent = || (None, OriginError::BucketNotFound { bucket: bucket.canonical() });
        Err(doubt.or(hidden).unwrap_or_else(absent))
    }
}
