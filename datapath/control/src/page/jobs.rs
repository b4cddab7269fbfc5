//! The problems of jobs.

use weir_agreement::runtime;
use weir_ais::live::{JobState, Kind, Problem};
use weir_cluster::{ClusterView, Job, JobOrder};

use super::live::Live;
use super::problems::warning;

/// How long a failed job is a problem, in nanoseconds. `weir job ls` shows it for longer.
const FAILURE_LASTS_NS: u64 = 3600 * 1_000_000_000;

/// See [`weir_ais::live::JobRow::is_history`].
pub(super) fn is_history(view: &ClusterView, job: &Job) -> bool {
    let Some(ended_ns) = job.ended_ns else { return false };
    let is_dry_run = |order: &JobOrder| match order {
        JobOrder::Sort(sort) => sort.dry_run,
        order => order.copies().is_some_and(|copy| copy.dry_run),
    };
    let repeats = |other: &Job| {
        other.started_ns >= ended_ns
            && other.id != job.id
            && (other.order.kind(), other.order.bucket()) == (job.order.kind(), job.order.bucket())
            && !is_dry_run(&other.order)
    };
    // `cluster remove --lost` gives up a target's part of the rebalance on purpose.
    let mut failed = job.parts.iter().filter(|(_, part)| part.done.error.is_some()).peekable();
    let is_given_up = matches!(job.order, JobOrder::Rebalance { .. })
        && failed.peek().is_some()
        && failed.all(|(target, _)| !view.smap.targets.contains_key(target));
    is_dry_run(&job.order)
        || is_given_up
        || runtime::now_ns().saturating_sub(ended_ns) > FAILURE_LASTS_NS
        || view.jobs.iter().any(|other| repeats(other))
}

pub(super) fn find(live: &Live) -> Vec<Problem> {
    let mut found = Vec::new();
    for job in live.jobs.iter().filter(|job| !live.queued_jobs.contains(&job.id)) {
        let (id, kind, message) = (&job.id, &job.kind, job.message.as_deref().unwrap_or_default());
        match job.state {
            JobState::Failed if !job.is_history => found.push(warning(
                Kind::JobFailed,
                format!("Job {kind} {id} failed: {message}"),
                format!("For details: weir job ls {id}. This warning ends when the job is run again, or after an hour"),
            )),
            JobState::Running if !message.is_empty() && kind == "rename-prefix" => found.push(warning(
                Kind::JobStuck,
                format!("Job {kind} {id} cannot finish, and mounts wait for its directories: {message}"),
                format!("Fix the cause, and the job continues. To give up and unlock them: weir job stop {id}"),
            )),
            JobState::Running if !message.is_empty() => found.push(warning(
                Kind::JobStuck,
                format!("Job {kind} {id} cannot finish: {message}"),
                format!("It retries until the cause is fixed. Follow it: weir job ls {id}"),
            )),
            _ => {}
        }
    }
    found
}
