//! The figures of the cache, for `weir cache`, the metrics and the live page, and the room that pins may take.

mod cached;
pub(crate) mod events;
mod fees;
pub(crate) mod pending;
mod pins;
mod report;
mod waits;

use serde::{Deserialize, Serialize};
use weir_ais::{Cached, FiguresJson};
use weir_types::CacheCounts;

pub(crate) use cached::LastCount;
pub(crate) use fees::estimate_fees;
pub(crate) use pins::pin_sizes;
pub(crate) use report::{OriginProblems, Question, Report, of_cluster, of_process};
pub use waits::longest_waits;

/// The figures of one remote bucket, at one process or in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    #[serde(flatten)]
    pub(crate) cached: Cached,
    #[serde(flatten)]
    pub(crate) counts: CacheCounts,
}

impl From<Figures> for FiguresJson {
    fn from(Figures { cached, counts }: Figures) -> Self {
        Self { cached, counts, hit_rate: weir_types::usage::hit_rate(counts.hit_bytes, counts.missed_bytes) }
    }
}
