//! Decides when a job starts, and at which targets.
//!
//! Until the cluster is finalized, the result must be that of earlier releases: no queue, and a part at every target.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_cluster::{ClusterView, CopyOrder, Division, JobId, JobOrder, NodeId, Queued, hrw};
use weir_types::limits::{JOBS_QUEUED_MAX, JOBS_RUNNING_MAX};

use super::command::Refused;

/// A new job's place in the queue. `None` if it starts at once.
pub(super) fn place(view: &ClusterView, id: &JobId, order: &JobOrder) -> Result<Option<Queued>, Refused> {
    match view.is_finalized() {
        true if view.jobs.accepts(id, order) => match view.jobs.queue_place(id, order, view.index) {
            Some(_) if !can_wait(order) => Err(Refused::TooManyJobs(JOBS_RUNNING_MAX as u64)),
            place => Ok(place),
        },
        true => Err(Refused::TooManyJobs((JOBS_RUNNING_MAX + JOBS_QUEUED_MAX) as u64)),
        false if view.jobs.has_room() => Ok(None),
        false => Err(Refused::TooManyJobs(JOBS_RUNNING_MAX as u64)),
    }
}

/// A rename closes its source at once, so the running jobs could wait for it. A promotion needs the hosts that have its
/// files, and its caller may delete a single file after the response.
fn can_wait(order: &JobOrder) -> bool {
    !matches!(order, JobOrder::Promote(_)) && !order.copies().is_some_and(CopyOrder::is_rename)
}

/// Starts the queued jobs whose turn has come, at the targets of the current map. Call this after each command.
pub(super) fn start_due(view: &mut ClusterView) {
    while let Some(id) = view.jobs.next_due().cloned() {
        let targets = view.jobs.get(id.as_str()).map(|job| targets(view, &id, &job.order));
        let jobs = Arc::make_mut(&mut view.jobs);
        jobs.dequeue(&id);
        // A job without parts would never end.
        if let Some(targets) = targets.filter(|targets| !targets.is_empty()) {
            jobs.restart(&id, targets);
        }
    }
}

/// The targets that get a part of a job.
pub(super) fn targets(view: &ClusterView, id: &JobId, order: &JobOrder) -> Vec<NodeId> {
    match order.target() {
        Some(target) => view.smap.targets.keys().filter(|id| *id == target).cloned().collect(),
        None if order.division() == Division::Any => Vec::from_iter(
            view.smap.owner(hrw::digest(id.as_str().as_bytes())).map(|target| target.id.clone()),
        ),
        None if !view.is_finalized() => view.smap.active_targets().map(|target| target.id.clone()).collect(),
        None => match protected_owners(view, order) {
            Some(owners) => BTreeSet::from_iter(owners).into_iter().cloned().collect(),
            None => order.owners(&view.smap).into_iter().cloned().collect(),
        },
    }
}

/// The owner of each key of a job on a few protected keys. `None` for other jobs, and after so many losses that a key
/// can get another owner without a new version of the owners.
pub(super) fn protected_owners<'v>(
    view: &'v ClusterView,
    order: &'v JobOrder,
) -> Option<impl Iterator<Item = &'v NodeId>> {
    let (replicas, bid) = (view.bmd.replicas()?, view.bmd.get(order.walks()?)?.bid);
    let owners = order.key_digests()?.filter_map(move |digest| replicas.of(bid, digest)?.owner());
    (view.is_finalized() && replicas.has(bid) && !replicas.may_be_unsure(bid)).then_some(owners)
}
