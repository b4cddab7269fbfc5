//! Begins a rebalance for a user, or for a job that needs every object at its owner.

use std::time::Duration;

use weir_agreement::{Command, ControlError, Refused, runtime};
use weir_cluster::{ClusterView, Job, JobId, JobOrder};

use crate::core::Core;

/// How long a stopped rebalance may take to end, before another one begins.
const END_MAX: Duration = Duration::from_secs(10);
/// Pause between two checks whether the stopped rebalance has ended.
const LOOK: Duration = Duration::from_millis(50);

/// Begins a rebalance because a user asks for it, or because a job needs every object at its owner. Works
/// even if `rebalance.enabled` is false. Returns the ID of the rebalance that runs, or `None` if every object
/// is at its owner.
pub async fn begin_rebalance(core: &Core) -> Result<Option<JobId>, ControlError> {
    let asked = runtime::now();
    while runtime::since(asked) < END_MAX {
        let view = core.view()?;
        let Some(moving) = &view.moving else { return Ok(None) };
        let running = view.jobs.rebalances_to(moving.version).find(|job| job.runs());
        let change = match running {
            Some(job) if job.stopped.is_some() => None,
            Some(job) if is_unwanted(&view, job) => Some(stop(job)),
            Some(job) => return Ok(Some(job.id.clone())),
            None => {
                let order = Box::new(JobOrder::Rebalance { version: moving.version });
                let id = view.jobs.next_rebalance()?;
                Some(Command::StartJob { id, order, now_ns: runtime::now_ns(), caller: None })
            }
        };
        match change {
            None => runtime::sleep(LOOK).await,
            Some(change) => match core.raft.propose(change).await {
                // Another process began a rebalance first, or the owners changed again.
                Ok(_) | Err(ControlError::Refused(Refused::Invalid(_))) => {}
                Err(error) => return Err(error),
            },
        }
    }
    Err(ControlError::NoAgreement("the rebalance that was stopped has not ended yet".into()))
}

/// Whether the rebalance began automatically although `rebalance.enabled` is false. Only the first rebalance
/// to a set of owners is automatic: after it was stopped, the leader does not begin another.
pub(crate) fn is_unwanted(view: &ClusterView, job: &Job) -> bool {
    let mut others = job.order.rebalances().into_iter().flat_map(|version| view.jobs.rebalances_to(version));
    !view.config.rebalance.enabled && others.all(|other| other.started_ns >= job.started_ns)
}

pub(crate) fn stop(job: &Job) -> Command {
    Command::StopJob { id: job.id.clone(), why: "rebalance.enabled is false".into() }
}
