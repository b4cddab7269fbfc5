//! The limits and counters of a node's requests to all of its origins.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Semaphore;
use weir_types::{Bucket, CacheCounts, CacheTally};

use crate::download::Room;
use crate::{OriginStats, OriginsConfig, RemoteBucket};

/// State that all origin threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: OriginsConfig,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) room: Room,
    pub(crate) counters: Counters,
}

/// The counters behind [`OriginStats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) requests: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) resumes: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The requests, and the bytes that arrived, by bucket.
    pub(crate) buckets: CacheTally,
}

impl Counters {
    /// Counts a request that is about to be sent.
    pub(crate) fn request(&self, bucket: Option<&RemoteBucket>) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Some(bucket) = bucket {
            self.buckets.add(&bucket.local(), CacheCounts { origin_requests: 1, ..CacheCounts::default() });
        }
    }

    /// Counts bytes of an object that have arrived, whether a reader gets them or not.
    pub(crate) fn arrived(&self, bucket: &Bucket, origin_bytes: u64) {
        self.buckets.add(bucket, CacheCounts { origin_bytes, ..CacheCounts::default() });
    }
}

impl Shared {
    pub(crate) fn new(config: OriginsConfig) -> Self {
        let streams = Arc::new(Semaphore::new(config.streams_max.max(1)));
        Self { config, streams, room: Room::default(), counters: Counters::default() }
    }

    pub(crate) fn stats(&self) -> OriginStats {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let c = &self.counters;
        OriginStats {
            requests: of(&c.requests),
            failures: of(&c.failures),
            retries: of(&c.retries),
            resumes: of(&c.resumes),
            bytes: of(&c.bytes),
            streams: (self.config.streams_max.max(1) - self.streams.available_permits()) as u64,
        }
    }
}
