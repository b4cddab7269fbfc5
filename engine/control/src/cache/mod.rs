//! The figures of the cache, for `weir cache`, the metrics and the live page, and the room that pins may take.

mod cached;
mod pins;
mod report;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::{Bucket, CacheCounts};

pub(crate) use cached::{Cached, LastCount};
pub(crate) use pins::pin_sizes;
pub(crate) use report::{Question, Report, of_cluster, of_process};

/// The figures of one remote bucket, at one process or in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    #[serde(flatten)]
    pub(crate) cached: Cached,
    #[serde(flatten)]
    pub(crate) counts: CacheCounts,
}

/// A bucket's figures as clients get them.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FiguresJson {
    #[serde(flatten)]
    figures: Figures,
    /// The share of the bytes read that came from the cache, from 0 to 1. `None` before the first read.
    hit_rate: Option<f64>,
}

impl From<Figures> for FiguresJson {
    fn from(figures: Figures) -> Self {
        let (hit, missed) = (figures.counts.hit_bytes as f64, figures.counts.missed_bytes as f64);
        Self { figures, hit_rate: (hit + missed > 0.0).then(|| hit / (hit + missed)) }
    }
}

/// The counters of a node's shards and origin threads.
#[derive(Debug, Default)]
pub struct CacheTraffic {
    /// By bucket. The node adds to the buckets that are here, and adds no others.
    pub buckets: BTreeMap<Bucket, CacheCounts>,
    /// The bytes of all buckets, also of those that have left the cluster. So these counters never decrease.
    pub all: CacheCounts,
    /// The URLs of the origins that gave no answer to their last request, with the causes.
    pub silent_origins: BTreeMap<String, String>,
}
