//! Begins the job for the lifecycle rules of each bucket: after each midnight, and when the rules have changed.
//!
//! Jobs that must wait for a target have a limit of their own, so they take no place from those that can end.

use std::time::{Duration, Instant};

use weir_agreement::{Command, runtime};
use weir_cluster::{ClusterView, Job, JobId, JobOrder, NodeId};
use weir_types::Bucket;
use weir_types::limits::EXPIRIES_RUNNING_MAX;

use crate::core::Core;
use crate::gather::may_hold;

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
        let expires = |job: &&Job| job.runs() && matches!(job.order, JobOrder::Expire { .. });
        let jobs = view.jobs.iter().map(|job| -> &Job { job }).filter(expires);
        let running: Vec<(&Job, &Bucket)> = jobs.filter_map(|job| Some((job, job.order.bucket()?))).collect();
        let is_withdrawn = |(job, bucket): &&(&Job, &Bucket)| {
            job.stopped.is_none() && !view.expiry_stands(bucket) && must_wait(view, bucket)
        };
        if let Some((job, bucket)) = running.iter().find(is_withdrawn) {
            let stop =
                Command::StopJob { id: job.id.clone(), why: "its lifecycle rules were changed".into() };
            if let Err(error) = core.raft.propose(stop).await {
                tracing::debug!(%bucket, "cannot stop the job for the old lifecycle rules yet: {error}");
                self.not_before = Some(runtime::now() + ASK_AGAIN);
            }
            return;
        }
        let is_free = |(bucket, _): &(&Bucket, u64)| {
            let waits = must_wait(view, bucket);
            running.iter().filter(|(_, other)| must_wait(view, other) == waits).count() < EXPIRIES_RUNNING_MAX
                && running.iter().all(|(_, other)| other != bucket)
                && view.bmd.takes_objects(bucket).is_ok()
                && view.may_expire(bucket)
        };
        let now_ns = core.expiry_clock.now_ns();
        let due = view.documents.due(now_ns).filter(is_free).min_by_key(|(_, last_ns)| *last_ns);
        let Some((bucket, _)) = due else { return };
        let Some(info) = view.bmd.get(bucket) else { return };
        let order = Box::new(JobOrder::Expire { bucket: bucket.clone(), bid: info.bid });
        let start = Command::StartJob { id: JobId::generate(runtime::random()), order, now_ns, caller: None };
        if let Err(error) = core.raft.propose(start).await {
            tracing::debug!(%bucket, "cannot carry out the lifecycle rules yet: {error}");
            self.not_before = Some(runtime::now() + ASK_AGAIN);
        }
    }
}

/// Whether a target that is away may have objects of the bucket.
fn must_wait(view: &ClusterView, bucket: &Bucket) -> bool {
    view.smap.targets.values().any(|target| !target.is_here() && may_hold(view, bucket, target))
}
