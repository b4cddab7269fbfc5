//! The limits and counters of a node's requests to all of its origins.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::{Method, Request};
use weir_types::{Bucket, BucketName, CacheCounts, CacheTally};

use super::problems::Problems;
use crate::endpoint::Site;
use crate::flow::{Budget, Waiter};
use crate::threads::Threads;
use crate::{OriginError, OriginStats, OriginsConfig, RemoteBucket};

/// State that all origin threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: OriginsConfig,
    pub(crate) threads: Threads,
    pub(crate) budget: Arc<Budget>,
    pub(crate) counters: Counters,
    pub(crate) problems: Problems,
}

/// The counters behind [`OriginStats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) requests: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) resumes: AtomicU64,
    pub(crate) repeats: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The requests, and the bytes that arrived, by bucket.
    pub(crate) buckets: CacheTally,
}

impl Counters {
    /// Counts a request that is about to be sent.
    pub(crate) fn request<B>(&self, bucket: Option<&RemoteBucket>, request: &Request<B>) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Some(bucket) = bucket {
            let mut counts = CacheCounts { origin_requests: 1, ..CacheCounts::default() };
            match *request.method() {
                Method::GET if crate::quota::is_listing() => counts.origin_lists = 1,
                Method::GET | Method::HEAD => counts.origin_reads = 1,
                Method::DELETE => {}
                _ => counts.origin_writes = 1,
            }
            self.buckets.add(&bucket.local(), counts);
        }
    }

    /// Counts bytes of an object that have arrived, whether a reader gets them or not.
    pub(crate) fn arrived(&self, bucket: &Bucket, origin_bytes: u64) {
        self.buckets.add(bucket, CacheCounts { origin_bytes, ..CacheCounts::default() });
    }
}

impl Shared {
    pub(crate) fn new(config: OriginsConfig, threads: Threads) -> Self {
        let budget = Arc::new(Budget::new(config.sizes));
        Self { config, threads, budget, counters: Counters::default(), problems: Problems::default() }
    }

    /// Counts a read that waits for an origin. Fails if too many do.
    pub(crate) fn admit_read<'s>(&self, site: &'s Site) -> Result<Waiter<'s>, OriginError> {
        site.waiting.admit(&site.url, self.config.sizes.origin_requests, std::time::Instant::now())
    }

    /// Like [`Site::ready`]. A failure to get credentials becomes a problem for the operator.
    pub(crate) async fn ready(
        &self,
        site: &Site,
        bucket: Option<(&BucketName, &str)>,
    ) -> Result<(), OriginError> {
        let ready = site.ready(bucket, self.config.throttled_max).await;
        if let Err(error @ (OriginError::Config { .. } | OriginError::Unreachable { .. })) = &ready {
            self.problems.note_bad_credentials(site, error);
        }
        ready
    }

    /// Notes that an origin has rejected the node's own credentials. Without any, a client has merely asked for private data.
    pub(crate) fn note_rejection(&self, site: &Site, error: &OriginError) {
        site.warn_of_refusal(error);
        if site.credentials().is_some() {
            self.problems.note_bad_credentials(site, error);
        }
    }

    pub(crate) fn stats(&self) -> OriginStats {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let c = &self.counters;
        OriginStats {
            requests: of(&c.requests),
            failures: of(&c.failures),
            retries: of(&c.retries),
            resumes: of(&c.resumes),
            repeats: of(&c.repeats),
            bytes: of(&c.bytes),
            streams: self.budget.requests_in_use() as u64,
        }
    }
}
