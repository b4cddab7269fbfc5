//! Decides when a job starts, and at which targets.
//!
//! In the replay of a positional log there is no queue, and every target gets a part.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_cluster::{
    ClusterView, CopyOrder, Division, JobId, JobOrder, Links, NodeId, Protected, Queued, hrw,
};
use weir_types::limits::{JOBS_QUEUED_MAX, JOBS_RUNNING_MAX};

use super::command::Refused;
use super::migrate::is_positional;

/// The successors of a key's owner that stand by during an archive or a download. If the key moves further, the job reports it.
const STANDBYS: usize = 3;

/// A new job's place in the queue. `None` if it starts at once.
pub(super) fn place(view: &ClusterView, id: &JobId, order: &JobOrder) -> Result<Option<Queued>, Refused> {
    match !is_positional(view) {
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
    !matches!(order, JobOrder::Promote(_) | JobOrder::RenamePrefix(_))
        && !order.copies().is_some_and(CopyOrder::is_rename)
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
        None if is_positional(view) => view.smap.active_targets().map(|target| target.id.clone()).collect(),
        None => match protected_owners(view, order).map(BTreeSet::from_iter).or_else(|| writers(view, order))
        {
            Some(owners) => owners.into_iter().cloned().collect(),
            None => order.owners(&view.smap).into_iter().cloned().collect(),
        },
    }
}

/// The owners of the few keys that an archive or a download writes, and the targets that would take those keys over.
fn writers<'v>(view: &'v ClusterView, order: &JobOrder) -> Option<BTreeSet<&'v NodeId>> {
    let is_few = |count: usize| (1..view.smap.active_targets().count()).contains(&count);
    let (bucket, keys) = match order {
        JobOrder::Archive(order) if is_few(1) => (&order.to, vec![order.name.as_str()]),
        JobOrder::Download(order) => match &order.links {
            Links::Named(links) if is_few(links.len()) => {
                (&order.bucket, links.keys().map(String::as_str).collect())
            }
            _ => return None,
        },
        _ => return None,
    };
    let of_key = |key: &&str| {
        let digest = hrw::object_digest(bucket, key);
        let online = view.smap.active_targets().filter(|target| target.is_here());
        let mut all =
            hrw::pick_many(online.map(|target| (target.id.digest(), &target.id)), digest, 1 + STANDBYS);
        all.extend(view.witnessed(bucket, key, digest).iter().flat_map(Protected::witnesses));
        all.extend(view.owner_of(bucket, key, digest).map(|owner| &owner.id));
        all
    };
    let active = BTreeSet::from_iter(view.smap.active_targets().map(|target| &target.id));
    Some(keys.iter().flat_map(of_key).filter(|id| active.contains(id)).collect())
}

/// The owner of each key of a job on a few protected keys. `None` for other jobs, and after so many losses that a key
/// can get another owner without a new version of the owners.
pub(super) fn protected_owners<'v>(
    view: &'v ClusterView,
    order: &'v JobOrder,
) -> Option<impl Iterator<Item = &'v NodeId>> {
    let (replicas, bid) = (view.bmd.replicas()?, view.bmd.get(order.walks()?)?.bid);
    let owners = order.key_digests()?.filter_map(move |digest| replicas.of(bid, digest)?.owner());
    (!is_positional(view) && replicas.has(bid) && !replicas.may_be_unsure(bid)).then_some(owners)
}
