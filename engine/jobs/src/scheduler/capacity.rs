//! Watches how full this target's disks are. It logs when a disk passes a watermark. It begins an eviction job when
//! a disk is too full and an `ais://` bucket has `lru.enabled`. Cached copies need no job: the node's evictor
//! removes them before a disk is that full.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{ClusterConfig, ClusterView, Fill, Job, JobOrder, NodeId};
use weir_types::limits::CAPACITY_LOOK_SECONDS_MIN;
use weir_work::{MountpathFacts, percent};

use super::auto_jobs::AutoJob;
use crate::core::Core;
use crate::kinds::evict;

const LOOK_MIN: Duration = Duration::from_secs(CAPACITY_LOOK_SECONDS_MIN);

/// A target's knowledge of its disks' space.
#[derive(Default)]
pub(super) struct Capacity {
    looked: Option<Instant>,
    /// Disks above a watermark, by their paths.
    full: BTreeMap<String, Fill>,
    /// Number of times that all disks have dropped back below the watermarks.
    times: u64,
    evictions: AutoJob,
}

impl Capacity {
    /// Checks the disks if a check is due. Begins an eviction if a disk is too full and an `ais://` bucket
    /// allows it.
    pub(super) async fn tend(&mut self, core: &Core, view: &ClusterView, own: &NodeId) {
        let rest = rest(&view.config);
        if self.looked.is_some_and(|at| runtime::since(at) < rest) {
            return;
        }
        self.looked = Some(runtime::now());
        let Ok(mountpaths) = core.backend.mountpaths().await else { return };
        self.see(&view.config, &mountpaths);
        let order = JobOrder::MakeRoom { target: own.clone() };
        let others = |job: &Job| job.is_active() && job.order.kind() == order.kind() && job.order != order;
        let runs = view.jobs.iter().any(|job| others(job) && job.parts.contains_key(own));
        if !self.full.is_empty() && !runs && evict::switched_on(view).iter().any(|bucket| !bucket.is_remote())
        {
            self.evictions.tend(core, view, self.times, self.times, order).await;
        }
    }

    /// Notes how full the disks are, and logs changes.
    fn see(&mut self, config: &ClusterConfig, mountpaths: &[MountpathFacts]) {
        let mut full = BTreeMap::new();
        for mountpath in mountpaths.iter().filter(|mountpath| mountpath.disabled.is_none()) {
            let total = mountpath.total();
            let percent = percent(mountpath.used, total);
            let (path, fill) = (&mountpath.path, config.space.fill(mountpath.used, total));
            let before = self.full.get(path).copied().unwrap_or_default();
            match fill {
                same if same == before => {}
                Fill::Room => tracing::info!("{path} has free space again: {percent} % are used"),
                Fill::High => tracing::warn!("{path} is above space.highwm: {percent} % are used"),
                Fill::Out => {
                    tracing::error!(
                        "{path} is above space.out_of_space, writes are refused: {percent} % are used"
                    );
                }
            }
            if fill > Fill::Room {
                full.insert(path.clone(), fill);
            }
        }
        if full.is_empty() && !self.full.is_empty() {
            self.times += 1;
        }
        self.full = full;
    }
}

/// Interval between two checks: the shorter of AIS's two intervals. While there is much room, AIS waits for
/// `lru.capacity_upd_time` (10 min). A disk may fill up within that time. It would then refuse writes before
/// anybody is warned and before space is freed.
fn rest(config: &ClusterConfig) -> Duration {
    config.periodic.stats_time.min(config.lru.capacity_upd_time).max(LOOK_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mountpath(path: &str, used: u64) -> MountpathFacts {
        MountpathFacts { path: path.into(), used, free: 1000 - used, ..MountpathFacts::default() }
    }

    #[test]
    fn disks_are_looked_at_every_few_seconds() {
        let mut config = ClusterConfig::default();
        assert_eq!(rest(&config).as_secs(), 10, "an empty disk may be full before ten minutes are over");
        config.lru.capacity_upd_time = Duration::ZERO;
        assert_eq!(rest(&config), LOOK_MIN);
    }

    #[test]
    fn full_disks_count_until_there_is_room() {
        let (mut seen, config) = (Capacity::default(), ClusterConfig::default());
        let mut see = |one: u64, other: u64| {
            let gone = MountpathFacts { disabled: Some("EIO".into()), ..mountpath("/gone", 1000) };
            seen.see(&config, &[mountpath("/1", one), mountpath("/2", other), gone]);
            (seen.full.values().copied().collect::<Vec<_>>(), seen.times)
        };
        assert_eq!(see(900, 10), (vec![], 0));
        assert_eq!(see(901, 10), (vec![Fill::High], 0));
        assert_eq!(see(980, 920), (vec![Fill::Out, Fill::High], 0));
        assert_eq!(see(700, 920), (vec![Fill::High], 0));
        assert_eq!(see(700, 700), (vec![], 1));
        assert_eq!(see(700, 700), (vec![], 1));
    }
}
