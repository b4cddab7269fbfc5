//! Begins the job for the lifecycle rules of each bucket: after each midnight, and when the rules have changed.

use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{ClusterView, JobId, JobOrder, NodeId};
use weir_types::Bucket;
use weir_types::limits::EXPIRIES_RUNNING_MAX;

use crate::core::Core;
use crate::runner::parts::start_as;

/// Pause after a job could not be begun.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// The state of the target that begins these jobs. The time of each bucket's last job is in the replicated state.
#[derive(Default)]
pub(super) struct Expiries {
    not_before: Option<Instant>,
}

impl Expiries {
    /// Begins the job of the bucket that has waited longest, if this is the first target in service.
    pub(super) async fn tend(&mut self, core: &Core, view: &ClusterView, own: &NodeId) {
        let is_first =
            view.smap.active_targets().find(|target| target.is_here()).is_some_and(|first| first.id == *own);
        if !is_first || self.not_before.is_some_and(|then| runtime::now() < then) {
            return;
        }
        let expires = |order: &&JobOrder| matches!(order, JobOrder::Expire { .. });
        let orders = view.jobs.iter().filter(|job| job.runs()).map(|job| &job.order);
        let running: Vec<&Bucket> = orders.filter(expires).filter_map(JobOrder::bucket).collect();
        let is_free = |(bucket, _): &(&Bucket, u64)| {
            !running.contains(bucket)
                && view.bmd.takes_objects(bucket).is_ok()
                && view.bmd.behind(bucket).is_none()
        };
        let due = view.documents.due(runtime::now_ns()).filter(is_free).min_by_key(|(_, last_ns)| *last_ns);
        let Some((bucket, _)) = due.filter(|_| running.len() < EXPIRIES_RUNNING_MAX) else { return };
        let Some(info) = view.bmd.get(bucket) else { return };
        let order = JobOrder::Expire { bucket: bucket.clone(), bid: info.bid };
        if let Err(error) = start_as(core, JobId::generate(runtime::random()), order).await {
            tracing::debug!(%bucket, "cannot carry out the lifecycle rules yet: {error}");
            self.not_before = Some(runtime::now() + ASK_AGAIN);
        }
    }
}
