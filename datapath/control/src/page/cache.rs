//! The cache on the live page: the busiest remote buckets.

use std::cmp::Reverse;

use weir_ais::WaitsJson;
use weir_ais::live::CacheRow;
use weir_cluster::ClusterView;

use crate::cache::{self, Figures, OriginProblems, Question};
use crate::core::ControlCore;

/// Most buckets that the page shows. `weir cache` shows all.
const BUCKETS_MAX: usize = 20;
/// If the count of the cached objects is older, the page waits a moment for a new one.
const COUNT_SECONDS_MAX: u64 = 60;

/// The cache's part of the page.
#[derive(Default)]
pub(super) struct Rows {
    /// The remote buckets with the most bytes read, and then those with the most bytes cached.
    pub(super) buckets: Vec<CacheRow>,
    pub(super) waits: Vec<WaitsJson>,
    /// The problems with origins, by host.
    pub(super) origins: Vec<(String, OriginProblems)>,
}

pub(super) async fn rows(core: &ControlCore, view: &ClusterView) -> Rows {
    if !view.bmd.iter().any(|(bucket, _)| bucket.is_remote()) && core.backend.remote_providers().is_empty() {
        return Rows::default();
    }
    let mut sums = cache::of_cluster(core, view, Question::Buckets).await;
    // Targets count only while somebody looks. So the first look waits for a count, or it would show an empty cache.
    if !sums.counting.is_empty() || sums.counted_seconds_ago > COUNT_SECONDS_MAX {
        sums = cache::of_cluster(core, view, Question::Counted).await;
    }
    let mut all = Vec::from_iter(sums.buckets);
    all.sort_by_key(|(_, Figures { cached, counts })| {
        Reverse((counts.hit_bytes.saturating_add(counts.missed_bytes), cached.cached_bytes))
    });
    all.truncate(BUCKETS_MAX);
    let rows = all
        .into_iter()
        .map(|(bucket, figures)| CacheRow { bucket: bucket.to_string(), figures: figures.into() });
    Rows {
        buckets: rows.collect(),
        waits: cache::longest_waits(view, &sums.waits, |_, _| true),
        origins: sums.origins,
    }
}
