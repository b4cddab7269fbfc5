//! The process of a node, and its statistics.

use std::collections::BTreeMap;

use async_trait::async_trait;
use weir_types::{Bucket, CacheCounts, Error, Provider};

use crate::MountpathFacts;

/// The process of a node: its configuration, its state and its statistics.
#[async_trait]
pub trait Host: Send + Sync {
    /// State and space of every mountpath.
    async fn mountpaths(&self) -> Result<Vec<MountpathFacts>, Error>;

    /// Providers that have an origin configured.
    fn remote_providers(&self) -> Vec<Provider>;

    /// The names of the directories that are origins.
    fn directories(&self) -> Vec<weir_types::BucketName> {
        Vec::new()
    }

    /// The figures that set the pace of jobs.
    fn load(&self) -> NodeLoad;

    /// Counters by AIS's tracker names (`get.n`, `put.size`, ...), for statistics requests.
    fn counters(&self) -> BTreeMap<String, i64>;

    /// Adds the hits and misses of the cache, and the traffic with origins.
    fn cache_traffic(&self, sums: &mut CacheTraffic);

    /// I/O counters of each disk under the mountpaths since the host started, by disk name (`nvme0n1`). File
    /// systems without a disk of their own are left out.
    fn disk_counters(&self) -> BTreeMap<String, DiskCounters>;

    /// Metrics of shards, disks and operations in Prometheus text. The control core adds its own.
    fn metrics_text(&self) -> String;

    /// Asks for a clean shutdown of the process, which follows soon.
    fn request_stop(&self);

    /// Whether the node accepts client requests: its mountpaths are attached and recovered.
    fn is_ready(&self) -> bool;
}

/// I/O counters of a disk since the host started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Reads completed.
    pub reads: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Writes completed.
    pub writes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Time in which at least one operation was in progress, in milliseconds.
    pub busy_ms: u64,
}

/// The hardware of a node, and how long its clients have waited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Disks in service.
    pub disks: usize,
    /// Shards.
    pub shards: usize,
    /// For each kind of request, since the start: the units of work, and their time in nanoseconds.
    pub waits: Vec<(u64, u64)>,
}

/// The counters of a node's shards and origin threads.
#[derive(Debug, Default)]
pub struct CacheTraffic {
    /// By bucket. The node adds to the buckets that are here, and adds no others.
    pub buckets: BTreeMap<Bucket, CacheCounts>,
    /// The bytes of all buckets, also of those that have left the cluster. So these counters never decrease.
    pub all: CacheCounts,
    /// The waits of hits for revalidation. It has only buckets that `buckets` has.
    pub waits: BTreeMap<Bucket, weir_types::DirectoryWaits>,
    /// The URLs of the origins that gave no answer to their last request, with the causes.
    pub silent_origins: BTreeMap<String, String>,
    /// The URLs of the origins for which the node has no valid credentials, with the causes.
    pub unauthenticated_origins: BTreeMap<String, String>,
    /// The URLs of the origins that returned server errors to their last requests, with the statuses.
    pub failing_origins: BTreeMap<String, String>,
}
