//! Shows and stops the requests of this process that clients see as jobs ([`weir_cluster::OnDemand`]).

use std::sync::atomic::Ordering::Relaxed;

use weir_agreement::runtime::now_ns;
use weir_ais::{JobBuckets, JobMsg, JobQuery, Snap};
use weir_cluster::{ClusterView, DemandedJob, OnDemand};

fn fits(job: &DemandedJob, id: &str, kind: &str, buckets: &JobBuckets) -> bool {
    ["", job.id.as_str()].contains(&id)
        && ["", job.kind].contains(&kind)
        && buckets.first().is_none_or(|bucket| *bucket == job.bucket)
}

/// Snapshots of the jobs that match.
pub(super) fn snaps(view: &ClusterView, query: &JobQuery) -> Vec<Snap> {
    let snap = |job: &DemandedJob| {
        let ended_ns = job.ended_ns(now_ns());
        let mut snap = Snap::new(job.id.as_str(), job.kind, job.started_ns, ended_ns);
        (snap.bck, snap.is_idle) = ((&job.bucket).into(), job.is_idle());
        (snap.stats.loc_objs, snap.stats.loc_bytes) =
            (job.done.count.load(Relaxed), job.done.bytes.load(Relaxed));
        if job.is_stopped() {
            (snap.aborted, snap.abort_err) = (true, "user abort".into());
        }
        (!query.active_only || ended_ns.is_none()).then_some(snap)
    };
    let all = view.ledger.on_demand.all();
    all.iter()
        .filter(|job| fits(job, &query.id, &query.kind, &query.buckets))
        .filter_map(|job| snap(job))
        .collect()
}

/// Whether a request to stop jobs may refer to `get-batch` jobs. A request to stop all jobs does not, so that
/// it cannot break off clients' reads.
pub(super) fn may_be_meant(view: &ClusterView, msg: &JobMsg) -> bool {
    msg.kind == OnDemand::BATCH
        || (msg.kind.is_empty() && !msg.id.is_empty() && view.jobs.get(&msg.id).is_none())
}

/// Stops the running jobs of batches that match.
pub(super) fn stop(view: &ClusterView, msg: &JobMsg) {
    for job in view.ledger.on_demand.all().iter().filter(|_| may_be_meant(view, msg)) {
        if fits(job, &msg.id, OnDemand::BATCH, &msg.buckets) && job.ended_ns(now_ns()).is_none() {
            job.stop(now_ns());
        }
    }
}
