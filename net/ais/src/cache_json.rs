//! The figures of the cache, as `/v1/cache` returns them.

use serde::{Deserialize, Serialize};
use weir_cluster::NodeId;
use weir_types::CacheCounts;

use crate::{CacheRuleJson, WriteBackJson};

/// The response to [`crate::CacheOp::Show`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CacheJson {
    /// The remote buckets of which the caller may list something.
    pub buckets: Vec<CacheBucketJson>,
    /// As in [`DefaultTtlJson`].
    #[serde(deserialize_with = "Option::deserialize")]
    pub default_max_age: Option<String>,
    /// The file names that each read revalidates, unless a rule states a TTL.
    pub pointer_files: Vec<String>,
    /// The directories whose hits have waited longest for revalidation. Release 0.6.0 has none.
    #[serde(default)]
    pub waits: Vec<WaitsJson>,
    /// The targets whose share the figures lack.
    pub missing_targets: Vec<NodeId>,
    /// The targets whose first count of cached objects is still running.
    pub counting_targets: Vec<NodeId>,
    /// The age of the oldest count.
    pub counted_seconds_ago: u64,
}

/// The response to [`crate::CacheOp::SetDefault`].
#[derive(Debug, Serialize, Deserialize)]
pub struct DefaultTtlJson {
    /// The TTL of objects without a rule. It is `null`, and never missing, if they do not expire.
    #[serde(deserialize_with = "Option::deserialize")]
    pub default_max_age: Option<String>,
}

/// A remote bucket with its rules. It is also the response to [`crate::CacheOp::Set`], without figures.
#[derive(Debug, Serialize, Deserialize)]
pub struct CacheBucketJson {
    /// The bucket, as in `s3://data`.
    pub bucket: String,
    /// Only for callers who may list the whole bucket.
    #[serde(flatten)]
    pub figures: Option<FiguresJson>,
    /// Only with the figures, and if the origin charges fees.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fees: Option<FeesJson>,
    /// The TTL of listings and HEAD results.
    pub metadata_ttl: Option<String>,
    /// The rules for the keys that the caller may list.
    pub rules: Vec<CacheRuleJson>,
    /// The write-back rules for those keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_back: Vec<WriteBackJson>,
}

/// The figures of one remote bucket.
#[derive(Debug, Serialize, Deserialize)]
pub struct FiguresJson {
    /// Its content in the cache.
    #[serde(flatten)]
    pub cached: Cached,
    /// Its traffic since each node started.
    #[serde(flatten)]
    pub counts: CacheCounts,
    /// The share of the bytes read that came from the cache, from 0 to 1. `None` before the first read.
    pub hit_rate: Option<f64>,
}

/// The cached part of one remote bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Cached {
    /// Objects that are cached whole.
    pub cached_objects: u64,
    /// Objects of which only some blocks are cached.
    pub partial_objects: u64,
    /// Bytes of the whole objects and of the blocks. Mirrored copies count once.
    pub cached_bytes: u64,
}

impl std::ops::AddAssign for Cached {
    fn add_assign(&mut self, more: Self) {
        self.cached_objects = self.cached_objects.saturating_add(more.cached_objects);
        self.partial_objects = self.partial_objects.saturating_add(more.partial_objects);
        self.cached_bytes = self.cached_bytes.saturating_add(more.cached_bytes);
    }
}

/// The cache hits in one directory that have waited for revalidation, since each node started. The response to
/// [`crate::CacheOp::Waits`] is an array of these.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WaitsJson {
    /// The directory, as in `s3://data/train/`.
    pub uri: String,
    /// The number of these hits.
    pub hits: u64,
    /// The sum of their waits. The waits of concurrent readers overlap.
    pub wait_micros: u64,
    /// Whether a cached object has changed in the directory or below it.
    pub has_changes: bool,
    /// The shell command that marks the directory immutable. `None` where that is not advisable.
    pub command: Option<String>,
}

/// Fees in US dollars at list prices, since each node started.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FeesJson {
    /// For all requests to the origin.
    pub spent_usd: f64,
    /// The part of `spent_usd` for revalidation.
    pub revalidation_usd: f64,
    /// The price of the reads that the cache has served, less `revalidation_usd`. It may be negative.
    pub saved_usd: f64,
    /// How to lower the fees.
    pub advice: Option<String>,
}
