//! The figures of the cache, for `weir cache`, the metrics and the live page, and the room that pins may take.

mod cached;
pub(crate) mod events;
mod fees;
pub(crate) mod pending;
mod pins;
mod report;

use serde::{Deserialize, Serialize};
use weir_types::CacheCounts;

pub(crate) use cached::{Cached, LastCount};
pub(crate) use fees::Fees;
pub(crate) use pins::pin_sizes;
pub(crate) use report::{OriginProblems, Question, Report, of_cluster, of_process};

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
