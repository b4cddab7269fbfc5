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
//! have reported. After a restart it repeats only its phase, and skips the new shards that exist. If a target stays
//! away, the others begin again without it, or fail: see [`attempts`].
//!
//! No phase needs more memory for more samples: they are in files, except for one run and one piece of each file.

mod attempts;
mod create;
mod extract;
mod files;
mod inputs;
mod key_map;
mod keys;
mod live;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cluster::{
    Gaps, Job, JobOrder, NodeId, SortAttempt, SortGap, SortOrder, SortPhase, SortPlan, SortReaction,
    SortReport, hrw,
};

use crate::core::Core;
use crate::runner::parts::Progress;
use crate::runner::walk::is_there;

use live::Live;
pub(crate) use live::Sorts;

/// Pause between two checks of the other targets' reports.
const LOOK: Duration = Duration::from_millis(50);
/// Pause before a report or a request is repeated.
const AGAIN: Duration = Duration::from_millis(200);

/// Why a target's part ends early.
enum Stop {
    /// The job was stopped, or another target has failed.
    Over,
    /// The sort needs a new attempt, or another target has begun one.
    Again,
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
    attempt: SortAttempt,
}

/// Carries out this target's part.
pub(crate) async fn run(core: &Core, job: &Job, order: &SortOrder, own: &NodeId, progress: &Arc<Progress>) {
    let live = core.sorts.open(&job.id, order.reports.get(own));
    let attempt = live.get().notes.attempt;
    let mut work = Work { core, job, order, own, progress, live, attempt };
    if let Err(stop) = work.attempts().await {
        if let Stop::Failed(why) = stop {
            progress.fail(why);
        }
        // The report only tells users how far the sort came, so one try is enough.
        let _ = core.raft.propose(work.report_command()).await;
    }
    core.sorts.close(&job.id);
}

impl Work<'_> {
    async fn attempts(&mut self) -> Result<(), Stop> {
        let mut ended = self.phases().await;
        // A request may fail for the very reason that makes a new attempt due.
        while ended.is_err()
            && (matches!(ended, Err(Stop::Again)) || matches!(self.goes_on(), Err(Stop::Again)))
        {
            ended = self.follow_attempts().await;
            if ended.is_ok() {
                ended = self.phases().await;
            }
        }
        ended
    }

    async fn phases(&self) -> Result<(), Stop> {
        self.goes_on()?;
        if !self.is_worker(self.own) {
            return self.wait(|order| order.is_complete(&self.attempt).then_some(())).await;
        }
        if self.live.get().extraction.ended_ns.is_none() {
            self.begin(|report| &mut report.extraction);
            extract::run(self).await?;
            self.live.change(|report| report.extraction.ended_ns = Some(runtime::now_ns()));
        }
        self.report().await?;
        let extracted =
            self.wait(|order| self.reports(order, |report| report.extraction.ended_ns.is_some())).await?;
        if self.live.get().sorting.ended_ns.is_none() {
            self.begin(|report| &mut report.sorting);
            if self.sorts_for_all() {
                let plan = plan::run(self, &extracted).await?;
                self.live.change(|report| report.plan = Some(plan));
            } else {
                self.plan().await?;
            }
            self.end(|report| &mut report.sorting).await?;
        }
        self.begin(|report| &mut report.creation);
        if !self.order.dry_run {
            create::run(self, &self.plan().await?).await?;
        }
        self.end(|report| &mut report.creation).await
    }

    /// Waits for the plan.
    async fn plan(&self) -> Result<SortPlan, Stop> {
        self.wait(|order| order.plan(&self.attempt).cloned()).await
    }

    /// The reports of all targets of this attempt, if each of them fulfils a condition.
    fn reports(&self, order: &SortOrder, is_ready: impl Fn(&SortReport) -> bool) -> Option<Vec<SortReport>> {
        let ready = |id| order.report(id, &self.attempt).filter(|report| is_ready(report));
        let reports: Option<Vec<&SortReport>> = self.workers().map(ready).collect();
        reports.map(|reports| reports.into_iter().cloned().collect())
    }

    /// Whether this target merges the samples of all targets. The job's ID decides, so that jobs spread over
    /// the targets.
    fn sorts_for_all(&self) -> bool {
        self.is_picked(self.workers(), hrw::digest(self.job.id.as_str().as_bytes()))
    }

    /// Whether this target is the one among `targets` that gets the work with this digest.
    fn is_picked<'t>(&self, targets: impl Iterator<Item = &'t NodeId>, digest: u64) -> bool {
        hrw::pick_node(targets, digest) == Some(self.own)
    }

    fn begin(&self, phase: fn(&mut SortReport) -> &mut SortPhase) {
        self.live.change(|report| phase(report).started_ns = Some(runtime::now_ns()));
    }

    /// Reports the end of a phase to all.
    async fn end(&self, phase: fn(&mut SortReport) -> &mut SortPhase) -> Result<(), Stop> {
        self.live.change(|report| phase(report).ended_ns = Some(runtime::now_ns()));
        self.report().await
    }

    fn report_command(&self) -> Command {
        let report = Box::new(self.live.get());
        Command::ReportSort { job: self.job.id.clone(), target: self.own.clone(), report }
    }

    async fn report(&self) -> Result<(), Stop> {
        loop {
            match self.core.raft.propose(self.report_command()).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::debug!("{}: cannot commit a progress report yet: {error}", self.job.id)
                }
            }
            self.goes_on()?;
            runtime::sleep(AGAIN).await;
        }
    }

    /// Fails if the job is over: it was stopped, a bucket is gone, or another target has failed. Also fails if
    /// this attempt cannot reach its end.
    fn goes_on(&self) -> Result<(), Stop> {
        let view = self.core.view().map_err(|error| Stop::Failed(error.to_string()))?;
        let SortOrder { from, from_bid, to, to_bid, .. } = self.order;
        let is_same = |bucket, bid| bid == 0 || is_there(&view, bucket, bid, self.progress);
        let job = view.jobs.get(self.job.id.as_str()).ok_or(Stop::Over)?;
        let has_failed = job.parts.values().any(|part| part.done.error.is_some());
        match self.progress.is_over() || has_failed || !is_same(from, *from_bid) || !is_same(to, *to_bid) {
            true => Err(Stop::Over),
            false => self.expect_workers(&view, job),
        }
    }

    /// Waits until `found` returns a value for the job's record.
    async fn wait<T>(&self, found: impl Fn(&SortOrder) -> Option<T>) -> Result<T, Stop> {
        loop {
            self.goes_on()?;
            if let Some(found) = self.current().and_then(|job| found(of_sort(&job)?)) {
                return Ok(found);
            }
            runtime::sleep(LOOK).await;
        }
    }

    /// The job's record as it is at present.
    fn current(&self) -> Option<Arc<Job>> {
        self.core.view().ok()?.jobs.get(self.job.id.as_str()).cloned()
    }

    /// Notes input that the sort leaves out, or fails if the user chose that.
    fn leave_out(&self, kind: SortGap, gaps: &Gaps) -> Result<(), Stop> {
        let Some(first) = first_of(gaps) else { return Ok(()) };
        if self.order.reactions.to(kind) == SortReaction::Abort {
            let (setting, flag) = (kind.as_str(), kind.as_str().replace('_', "-"));
            let part = if matches!(kind, SortGap::MissingKey | SortGap::MalformedLine) {
                "key map"
            } else {
                "input"
            };
            return Err(Stop::Failed(format!(
                "{first}. The sort has stopped, because the setting {setting} is abort: correct the {part}, or continue \
                 past such faults with `weir dsort --{flag} warn`"
            )));
        }
        self.live.change(|report| report.notes.leave_out(kind, gaps));
        Ok(())
    }

    fn leave_out_one(&self, kind: SortGap, name: &str, why: &str) -> Result<(), Stop> {
        let mut gaps = Gaps::default();
        gaps.add(name, why);
        self.leave_out(kind, &gaps)
    }

    /// Handles equal names in a shard. An archive has one member for a name, so the others are gaps. A file of records
    /// keeps all records.
    fn note_duplicates(&self, duplicates: &Gaps, are_records: bool) -> Result<(), Stop> {
        match (self.order.reactions.duplicates, first_of(duplicates)) {
            (SortReaction::Ignore, _) if are_records => Ok(()),
            (SortReaction::Warn, Some(first)) if are_records => {
                self.live.warn(format!("{first}; all are kept"));
                Ok(())
            }
            _ => self.leave_out(SortGap::Duplicate, duplicates),
        }
    }
}

/// Names the first gap, and counts the others.
fn first_of(gaps: &Gaps) -> Option<String> {
    let more = if gaps.count > 1 { format!(" and {} more", gaps.count - 1) } else { String::new() };
    gaps.first.first().map(|gap| format!("{:?}{more}: {}", gap.name, gap.why))
}

/// The order of a job that sorts.
pub fn of_sort(job: &Job) -> Option<&SortOrder> {
    match &job.order {
        JobOrder::Sort(order) => Some(order),
        _ => None,
    }
}

/// Runs a computation away from the control thread.
async fn on_worker<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stop> {
    runtime::on_worker(work).await.map_err(|error| Stop::Failed(error.to_string()))
}
