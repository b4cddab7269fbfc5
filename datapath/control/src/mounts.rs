//! This node's soft state for mounts: the unsaved files that they report, and the free space that they show.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use weir_agreement::runtime;
use weir_ais::mount::Unsaved;
use weir_jobs::Core;
use weir_types::Bucket;

/// How long a report counts. A mount repeats it every 2 s.
const REPORT_TTL: Duration = Duration::from_secs(15);
/// Most mounts with unsaved files that a node remembers.
const REPORTS_MAX: usize = 256;
/// The same for one user, so that nobody can displace the reports of others.
const REPORTS_OF_USER_MAX: usize = 32;
/// How long the sum of the disks is reused.
const SPACE_TTL: Duration = Duration::from_secs(5);
/// How long the targets may take to state their space. The mount needs the same answer for its failover.
const SPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// The last reports, by user and mount ID.
type Reports = BTreeMap<(String, String), (Instant, Unsaved)>;
/// Total and free bytes.
type Space = (u64, u64);

#[derive(Default)]
pub(crate) struct Mounts {
    reports: Mutex<Reports>,
    /// When the targets were last asked, and the last sum that they all answered.
    disks: tokio::sync::Mutex<(Option<Instant>, Option<Space>)>,
}

impl Mounts {
    fn current(&self) -> MutexGuard<'_, Reports> {
        let mut reports = self.reports.lock();
        reports.retain(|_, (at, _)| runtime::since(*at) < REPORT_TTL);
        reports
    }

    /// Replaces a mount's last report.
    pub(crate) fn note(&self, user: &str, report: Unsaved) {
        let (mut reports, key) = (self.current(), (user.to_owned(), report.mount.clone()));
        reports.remove(&key);
        if report.unsaved + report.notices > 0
            && reports.len() < REPORTS_MAX
            && reports.keys().filter(|(other, _)| other == user).count() < REPORTS_OF_USER_MAX
        {
            reports.insert(key, (runtime::now(), report));
        }
    }

    /// The mounts with unsaved files, each with its user.
    pub(crate) fn unsaved(&self) -> Vec<(String, Unsaved)> {
        self.current().iter().map(|((user, _), (_, report))| (user.clone(), report.clone())).collect()
    }

    /// The space for a bucket's objects, by its quota and the disks. `None` for a remote bucket.
    pub(crate) async fn space(&self, core: &Core, bucket: &Bucket) -> Option<Space> {
        let view = core.view().ok().filter(|_| !bucket.is_remote())?;
        let info = view.bmd.get(bucket)?;
        let (data, stored) = match info.props.scheme(u64::MAX) {
            Some(scheme) => (u64::from(scheme.data), scheme.slices() as u64),
            None => (1, u64::from(info.props.replicas())),
        };
        let net = |bytes: u64| bytes / (stored * info.props.copies() as u64).max(1) * data;
        let disks = self.disks(core, view.config.space.out_of_space.unsigned_abs()).await;
        let used = u64::try_from(view.ledger.used(info.bid).bytes).unwrap_or(0);
        let quota = view.budgets.quota(bucket).and_then(|quota| quota.bytes);
        let limits = [
            disks.map(|(total, free)| (net(total), net(free))),
            quota.map(|most| (most, most.saturating_sub(used))),
        ];
        limits.into_iter().flatten().reduce(|a, b| (a.0.min(b.0), a.1.min(b.1)))
    }

    /// The space of all disks, up to the percentage at which they refuse writes.
    async fn disks(&self, core: &Core, percent: u64) -> Option<Space> {
        let (asked, sum) = &mut *self.disks.lock().await;
        if asked.is_none_or(|at| runtime::since(at) > SPACE_TTL) {
            if let Ok(Ok(all)) = runtime::timeout(SPACE_TIMEOUT, core.all_mountpaths()).await {
                let in_service = all.iter().filter(|disk| disk.disabled.is_none() && !disk.leaving);
                *sum = Some(in_service.fold((0, 0), |(total, free), disk| {
                    let usable = disk.total() / 100 * percent;
                    (total + usable, free + usable.saturating_sub(disk.used))
                }));
            }
            *asked = Some(runtime::now());
        }
        *sum
    }
}
