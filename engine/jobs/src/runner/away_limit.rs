//! Limits the time that a job waits for a target that is away.

use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{ClusterView, Job, NodeId};

use crate::gather::may_hold;

/// Long enough for a restart of the target's process. Afterwards the job ends, and says what is missing.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The start of the current wait.
#[derive(Default)]
pub struct Absence(Option<Instant>);

impl Absence {
    /// Notes whether the job waits for a target. Returns whether it has done so for too long without a break.
    pub fn is_too_long(&mut self, waits: bool) -> bool {
        self.0 = waits.then(|| self.0.unwrap_or_else(runtime::now));
        self.0.is_some_and(|since| runtime::since(since) > WAIT_MAX)
    }
}

/// Whether a target that is in service is away.
pub(crate) fn is_any_away(view: &ClusterView) -> bool {
    view.smap.active_targets().any(|target| !target.is_here())
}

/// Whether the job can do without a target: it is away, and may have no object of the job's buckets.
pub fn is_excused(view: &ClusterView, job: &Job, target: &NodeId) -> bool {
    let Some(target) = view.smap.targets.get(target) else { return true };
    let to = job.order.copies().map(|copy| &copy.to).or(job.order.from_and_to().map(|(_, to)| to));
    let mut buckets = job.order.bucket().into_iter().chain(to);
    !target.is_here()
        && !buckets.any(|bucket| view.bmd.get(bucket).is_some() && may_hold(view, bucket, target))
}
