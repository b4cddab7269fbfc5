//! Sorts the samples of shards into new shards (AIS: dSort).
//!
//! | phase | done by | reads | writes |
//! |---|---|---|---|
//! | extraction | each target, for its shards | member positions, and keys in the content | sorted runs of samples |
//! | sorting | one target | the runs of all targets | the plan: the samples of each new shard |
//! | creation | the owner of each new shard | the plan, and the members out of the old shards | the new shards |
//!
//! Runs and plan are objects in a bucket that exists as long as the job runs, so they are stored, moved and removed
//! like all objects. Each target reports the end of a phase to the replicated state, and begins the next one when all
//! have reported. After a restart it repeats only its phase, and skips the new shards that exist.
//!
//! No phase needs more memory for more samples: they are in files, except for one run and one piece of each file.

mod create;
mod extract;
mod files;
mod key_map;
mod keys;
mod live;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::{Job, JobOrder, NodeId, SortOrder, SortPhase, SortReaction, SortReport, hrw};

use crate::core::Core;
use crate::jobs::{Progress, is_there};
use crate::raft::command::Command;
use crate::runtime;

use live::Live;
pub(crate) use live::Sorts;

/// Pause between two checks of the other targets' reports.
const LOOK: Duration = Duration::from_millis(50);
/// Pause before a report is proposed again.
const AGAIN: Duration = Duration::from_millis(200);

/// Why a target's part ends early.
enum Stop {
    /// The job was stopped, or another target has failed.
    Over,
    /// This target has failed.
    Failed(String),
}

/// A target's part of a sort.
struct Work<'w> {
    core: &'w Core,
    job: &'w Job,
    order: &'w SortOrder,
    own: &'w NodeId,
    progress: &'w Arc<Progress>,
    live: Arc<Live>,
}

/// Carries out this target's part.
pub(crate) async fn run(core: &Core, job: &Job, order: &SortOrder, own: &NodeId, progress: &Arc<Progress>) {
    let live = core.parts.sorts.open(&job.id, order.reports.get(own));
    let work = Work { core, job, order, own, progress, live };
    if let Err(Stop::Failed(why)) = work.phases().await {
        progress.fail(why);
    }
    core.parts.sorts.close(&job.id);
}

impl Work<'_> {
    async fn phases(&self) -> Result<(), Stop> {
        if self.live.get().extraction.ended_ns.is_none() {
            self.begin(|report| &mut report.extraction);
            extract::run(self).await?;
            self.end(|report| &mut report.extraction).await?;
        }
        self.wait(|job, order| order.have_ended(job.parts.keys(), |report| report.extraction)).await?;
        if self.live.get().sorting.ended_ns.is_none() {
            self.begin(|report| &mut report.sorting);
            if self.sorts_for_all() {
                let plan = plan::run(self).await?;
                self.live.change(|report| report.plan = Some(plan));
            } else {
                self.wait(|_, order| order.plan().is_some()).await?;
            }
            self.end(|report| &mut report.sorting).await?;
        }
        self.begin(|report| &mut report.creation);
        if !self.order.dry_run {
            create::run(self).await?;
        }
        self.end(|report| &mut report.creation).await
    }

    /// Whether this target merges the samples of all targets. The job's ID decides, so that jobs spread over
    /// the targets.
    fn sorts_for_all(&self) -> bool {
        self.is_picked(self.job.parts.keys(), hrw::digest(self.job.id.as_str().as_bytes()))
    }

    /// Whether this target is the one among `targets` that gets the work with this digest.
    fn is_picked<'t>(&self, targets: impl Iterator<Item = &'t NodeId>, digest: u64) -> bool {
        hrw::pick(targets.map(|id| (hrw::digest(id.as_str().as_bytes()), id)), digest) == Some(self.own)
    }

    fn begin(&self, phase: fn(&mut SortReport) -> &mut SortPhase) {
        self.live.change(|report| phase(report).started_ns = Some(crate::now_ns()));
    }

    /// Reports the end of a phase to all.
    async fn end(&self, phase: fn(&mut SortReport) -> &mut SortPhase) -> Result<(), Stop> {
        self.live.change(|report| phase(report).ended_ns = Some(crate::now_ns()));
        self.report().await
    }

    async fn report(&self) -> Result<(), Stop> {
        loop {
            let report = Command::ReportSort {
                job: self.job.id.clone(),
                target: self.own.clone(),
                report: Box::new(self.live.get()),
            };
            match self.core.raft.propose(report).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::debug!("{}: cannot commit a progress report yet: {error}", self.job.id)
                }
            }
            self.goes_on()?;
            runtime::sleep(AGAIN).await;
        }
    }

    /// Fails if the job is over: it was stopped, a bucket is gone, or another target has failed.
    fn goes_on(&self) -> Result<(), Stop> {
        let view = self.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        let SortOrder { from, from_bid, to, to_bid, .. } = self.order;
        let is_same = |bucket, bid| bid == 0 || is_there(&view, bucket, bid, self.progress);
        let job = view.jobs.get(self.job.id.as_str()).ok_or(Stop::Over)?;
        let has_failed = job.parts.values().any(|part| part.done.error.is_some());
        match self.progress.is_over() || has_failed || !is_same(from, *from_bid) || !is_same(to, *to_bid) {
            true => Err(Stop::Over),
            false => Ok(()),
        }
    }

    /// Waits until the job's record fulfils a condition.
    async fn wait(&self, until: impl Fn(&Job, &SortOrder) -> bool) -> Result<(), Stop> {
        loop {
            self.goes_on()?;
            if self.current().is_some_and(|job| of_sort(&job).is_some_and(|order| until(&job, order))) {
                return Ok(());
            }
            runtime::sleep(LOOK).await;
        }
    }

    /// The job's record as it is at present.
    fn current(&self) -> Option<Arc<Job>> {
        self.core.view().ok()?.jobs.get(self.job.id.as_str()).cloned()
    }

    /// Handles a problem in the input as the user chose: ignores it, adds a warning, or fails the job.
    fn react(&self, reaction: SortReaction, what: String) -> Result<(), Stop> {
        match reaction {
            SortReaction::Ignore => Ok(()),
            SortReaction::Warn => {
                self.live.warn(what);
                Ok(())
            }
            SortReaction::Abort => Err(Stop::Failed(what)),
        }
    }
}

/// The order of a job that sorts.
pub(crate) fn of_sort(job: &Job) -> Option<&SortOrder> {
    match &job.order {
        JobOrder::Sort(order) => Some(order),
        _ => None,
    }
}

/// Runs a computation away from the control thread.
async fn on_worker<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
    runtime::on_worker(work).await.map_err(Stop::Failed)
}
