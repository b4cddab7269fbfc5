//! How a sort changes the replicated state. The sort's work bucket exists only while the job runs, no matter
//! how the job ends.

use std::sync::Arc;

use weir_cluster::{BucketProps, ClusterView, JobId, JobOrder, SortOrder};

use super::command::Refused;

/// Prepares a sort, or refuses it. A refusal changes nothing.
pub(super) fn begin(view: &mut ClusterView, sort: &mut SortOrder, now_ns: u64) -> Result<(), Refused> {
    let from = view.bmd.expect(&sort.from)?;
    sort.from_bid = from.bid;
    let props = match sort.from.is_remote() {
        false => from.props.clone(),
        // The properties of a remote bucket describe its origin, so the destination gets the defaults instead.
        true => BucketProps::inherit(&view.config, &sort.to),
    };
    let present = view.bmd.get(&sort.to).map(|to| to.bid);
    if present.is_some() && !sort.dry_run {
        view.bmd.takes_objects(&sort.to)?;
    }
    let mut work = BucketProps::inherit(&view.config, &sort.work);
    // A sort that loses a target begins again, so replicas of its files would serve nobody.
    work.ec.enabled = false;
    let bmd = Arc::make_mut(&mut view.bmd);
    bmd.create(sort.work.clone(), work, now_ns)?;
    if present.is_none()
        && !sort.dry_run
        && let Err(error) = bmd.create(sort.to.clone(), props, now_ns)
    {
        bmd.destroy(&sort.work)?;
        return Err(error.into());
    }
    sort.to_bid = if sort.dry_run { 0 } else { bmd.expect(&sort.to)?.bid };
    Ok(())
}

/// IDs of the sorts that run.
pub(super) fn running(view: &ClusterView) -> Vec<JobId> {
    let is_sort = |job: &&Arc<weir_cluster::Job>| job.runs() && matches!(job.order, JobOrder::Sort(_));
    view.jobs.iter().filter(is_sort).map(|job| job.id.clone()).collect()
}

/// Removes the buckets of the sorts that a command has ended. The leader then deletes their data.
pub(super) fn follow(view: &mut ClusterView, running: &[JobId]) {
    for id in running {
        let Some(job) = view.jobs.get(id.as_str()).filter(|job| !job.runs()).cloned() else { continue };
        if let JobOrder::Sort(sort) = &job.order {
            let bmd = Arc::make_mut(&mut view.bmd);
            // A user may have removed it already.
            let _ = bmd.begin_removal(&sort.work).and_then(|_| bmd.destroy(&sort.work));
        }
    }
}
