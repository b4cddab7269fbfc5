//! Starts and stops jobs (AIS: xactions), and answers queries about them.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_agreement::{Command, ControlError, Refused, runtime};
use weir_ais::{
    AisError, BckJson, JobBuckets, JobMsg, JobQuery, JobStatus, LeftOut, Snap, StartMsg, Unsupported, What,
    running_name,
};
use weir_cluster::{
    ClusterView, Done, Job, JobCaller, JobId, JobOrder, Jobs, NodeId, Part, Role, Selection, Smap,
};
use weir_jobs::{begin_rebalance, resilver};
use weir_types::Template;
use weir_types::limits::{COMMAND_BYTES_MAX, TEMPLATE_NAMES_MAX};

use super::job_permissions::caller;
use super::{
    Answer, behind, copy, download, error, json, mirror, on_demand, others, own_jobs, prefetch, sort,
};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// All kinds of jobs and their alternative names in AIS. A query about another kind is an error, unless such a
/// job exists.
const JOB_KINDS: [&str; 55] = [
    "election",
    "elect-primary",
    "rebalance",
    "etl-inline",
    "lru",
    "lru-eviction",
    "cleanup-store",
    "cleanup",
    "summary-bck",
    "summary",
    "summary-shard",
    "shard-summary",
    "resilver",
    "rechunk",
    "index-shard",
    "shard-index",
    "ec-get",
    "ec-put",
    "ec-resp",
    "put-copies",
    "archive",
    "copy-listrange",
    "copy-objects",
    "etl-listrange",
    "etl-objects",
    "blob-download",
    "download",
    "dsort",
    "promote",
    "promote-files",
    "evict-listrange",
    "evict-objects",
    "evict-remote-bck",
    "evict-remote-bucket",
    "delete-listrange",
    "delete-objects",
    "prefetch-listrange",
    "prefetch-objects",
    "ec-encode",
    "ec-bucket",
    "make-n-copies",
    "mirror",
    "scrub",
    "move-bck",
    "rename-bucket",
    "rename-prefix",
    "copy-bck",
    "copy-bucket",
    "etl-bck",
    "etl-bucket",
    "list",
    "get-batch",
    "create-inventory",
    "load-lom-cache",
    "warm-up-metadata",
];

/// How long a finished job is still shown as running, in nanoseconds. This applies to the kinds of jobs that
/// wait for more work in AIS.
const IDLE_NS: u64 = 10_000_000_000;
/// Bit position of the number of workers in `Snap::packed`, as in AIS.
const WORKERS_SHIFT: u32 = 10;

/// Refuses a template that stands for too many names.
pub(super) fn bounded(selection: &Selection) -> Result<(), AisError> {
    if let Selection::Template(text) = selection {
        let count = Template::parse(text).map_or(0, |template| template.count());
        if count > TEMPLATE_NAMES_MAX {
            let what = format!("{text:?} expands to {count} names: expected at most {TEMPLATE_NAMES_MAX}");
            return Err(AisError::Bad(what));
        }
    }
    Ok(())
}

/// Starts a job under an ID from [`own_jobs::new_id`].
pub(super) async fn start_as(
    core: &ControlCore,
    id: JobId,
    order: JobOrder,
    asked: &Asked<'_>,
) -> Result<(), AisError> {
    propose(core, id, order, Some(caller(core, asked)?)).await
}

async fn propose(
    core: &ControlCore,
    id: JobId,
    order: JobOrder,
    caller: Option<JobCaller>,
) -> Result<(), AisError> {
    let destination = copy::new_destination(core, &order).await?;
    let start = Command::StartJob {
        id: id.clone(),
        order: Box::new(order.clone()),
        now_ns: runtime::now_ns(),
        caller,
    };
    let bytes = start.encode().map_or(usize::MAX, |bytes| bytes.len());
    if bytes > COMMAND_BYTES_MAX {
        return Err(AisError::Bad(format!(
            "the job and its list of names take {bytes} bytes: expected at most {COMMAND_BYTES_MAX}; \
             divide the list among several jobs, or give a template or a prefix"
        )));
    }
    let _place = own_jobs::place(core, &id, &order).await?;
    if let Some((_, to)) = copy::buckets_of(&order) {
        core.keep_remote_name(to).await.map_err(error::of)?;
    }
    if let Some((bucket, props)) = destination {
        match core.create_bucket(bucket, props).await {
            // Another job has created it meanwhile.
            Ok(_) | Err(ControlError::Refused(Refused::BucketExists(_))) => {}
            Err(failed) => return Err(error::of(failed)),
        }
    }
    core.raft.propose(start).await.map(drop).map_err(error::of)
}

/// Starts a job of an administrator, and returns its ID.
pub(super) async fn start(core: &ControlCore, order: JobOrder, asked: &Asked<'_>) -> Answer {
    let caller = JobCaller { as_admin: true, ..caller(core, asked)? };
    answer_with(core, JobId::generate(runtime::random()), order, Some(caller)).await
}

/// Starts a job that belongs to the caller, and returns its ID.
pub(super) async fn start_for(core: &ControlCore, order: JobOrder, asked: &Asked<'_>) -> Answer {
    answer_with(core, own_jobs::new_id("", asked)?, order, Some(caller(core, asked)?)).await
}

/// Starts a job that applies a bucket's properties, and returns its ID. Like them, it outlasts its caller's permissions.
pub(super) async fn start_upkeep(core: &ControlCore, id: JobId, order: JobOrder) -> Answer {
    answer_with(core, id, order, None).await
}

async fn answer_with(core: &ControlCore, id: JobId, order: JobOrder, caller: Option<JobCaller>) -> Answer {
    propose(core, id.clone(), order, caller).await?;
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id.to_string()))
}

/// Starts a rebalance if objects may be away from their owners and none runs. Returns the ID of the rebalance
/// that runs, or an empty body if nothing has to move.
async fn start_rebalance(core: &ControlCore) -> Answer {
    let id = begin_rebalance(core).await.map_err(error::of)?;
    let id = id.map(|id| id.to_string()).unwrap_or_default();
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id))
}

/// Starts a job by its kind, if users may start that kind, and returns its ID.
pub(super) async fn start_kind(core: &ControlCore, mut msg: StartMsg, asked: &Asked<'_>) -> Answer {
    let buckets = std::mem::take(&mut msg.buckets).into_iter();
    msg.buckets = buckets.map(|bucket| behind(core, bucket)).collect::<Result<_, _>>()?;
    let order = match msg.kind.as_str() {
        "lru" | "lru-eviction" => {
            if let Some(bucket) = msg.buckets.iter().find(|bucket| !bucket.is_remote()) {
                return Err(AisError::NotRemote { action: "lru", bucket: bucket.clone() });
            }
            JobOrder::EvictCold { buckets: msg.buckets }
        }
        "cleanup" | "cleanup-store" => JobOrder::CleanUp,
        "make-n-copies" | "mirror" => mirror::order(core, &msg.buckets, false)?,
        "scrub" => mirror::order(core, &msg.buckets, true)?,
        "prefetch-listrange" | "prefetch-objects" => return prefetch::start(core, &msg.buckets, asked).await,
        "rebalance" => return start_rebalance(core).await,
        "resilver" => return start_resilvers(core, &msg.node).await,
        kind => return Err(Unsupported::new("start", format!("{kind:?}")).into()),
    };
    start(core, order, asked).await
}

/// Starts a resilver at one target or at all that are in service, and returns the ID of the first.
async fn start_resilvers(core: &ControlCore, node: &str) -> Answer {
    let view = core.view().map_err(error::of)?;
    let mut first = None;
    for target in view.smap.targets.values() {
        if !(node == target.id.as_str() || node.is_empty() && target.is_active()) {
            continue;
        }
        let id = resilver::start(core, &target.id).await.map_err(error::of)?;
        first.get_or_insert(id);
    }
    let id = first.ok_or_else(|| AisError::NodeNotFound(node.to_owned()))?;
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id.to_string()))
}

/// Stops all running jobs that match. It is no error if none does. If the message names a bucket, only jobs
/// that work on nothing else are stopped.
pub(super) async fn stop(core: &ControlCore, msg: &JobMsg, body: &[u8]) -> Answer {
    let view = core.view().map_err(error::of)?;
    if on_demand::may_be_meant(&view, msg) {
        return others::change_all(core, body).await;
    }
    let query = JobQuery { id: msg.id.clone(), kind: msg.kind.clone(), ..JobQuery::default() };
    let is_meant = |job: &&Arc<Job>| {
        job.runs() && fits(job, &query) && (!msg.id.is_empty() || is_only_of(&job.order, &msg.buckets))
    };
    for job in view.jobs.iter().filter(is_meant) {
        let stop = Command::StopJob { id: job.id.clone(), why: "user abort".into() };
        core.raft.propose(stop).await.map_err(error::of)?;
    }
    Ok(ControlResponse::new(200))
}

/// Answers a query to one node, about its own parts of jobs.
pub(super) fn of_node(core: &ControlCore, what: &What, body: &[u8]) -> Answer {
    let view = core.view().map_err(error::of)?;
    if let Some(answer) = download::part(core, &view, body) {
        return answer;
    }
    if let Some(answer) = sort::part(core, body) {
        return answer;
    }
    if let Some(names) = core.parts.listings.answer(&view, body) {
        return Ok(ControlResponse::new(200).body("application/octet-stream", names));
    }
    let query = known(&view, body)?;
    if *what != What::JobSnaps {
        return of_records(&view, what, &query);
    }
    let own = core.raft.published().me().target.clone();
    let snaps = own.map(|target| {
        // Do not filter by node: a target may have received objects of a rebalance in which it has no part.
        let of_any = JobQuery { node: String::new(), ..query.clone() };
        let parts = view.jobs.iter().filter(|job| fits(job, &of_any));
        let snaps: Vec<Snap> =
            parts.filter_map(|job| snap(core, job, &target)).chain(on_demand::snaps(&view, &query)).collect();
        (target.to_string(), snaps)
    });
    let snaps: BTreeMap<String, Vec<Snap>> = snaps.into_iter().collect();
    if !query.id.is_empty() && snaps.values().all(Vec::is_empty) {
        return Err(query.not_found());
    }
    Ok(json(&snaps))
}

/// Answers a query to the cluster.
pub(super) async fn of_cluster(core: &ControlCore, what: &What, body: &[u8]) -> Answer {
    let view = core.view().map_err(error::of)?;
    let query = known(&view, body)?;
    if *what != What::JobSnaps {
        return of_records(&view, what, &query);
    }
    let mut all = BTreeMap::new();
    // Only a rebalance involves targets that have no part.
    let job = view.jobs.get(&query.id).filter(|job| job.order.rebalances().is_none());
    let is_asked = |id: &&NodeId| asks(&query, id) && job.is_none_or(|job| job.parts.contains_key(*id));
    for target in others::here(core, Role::Target)?.iter().filter(is_asked) {
        match others::about(core, target, What::JobSnaps, body).await {
            Ok(answer) if answer.status == 200 => {
                let of_target: BTreeMap<String, serde_json::Value> = serde_json::from_slice(&answer.body)
                    .map_err(|e| AisError::Internal(format!("the response of {target} is not JSON: {e}")))?;
                all.extend(of_target);
            }
            // This target does not know the job.
            Ok(_) | Err(AisError::JobNotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    for (target, snaps) in of_the_gone(&view.jobs, &view.smap, &query) {
        all.insert(target, serde_json::json!(snaps));
    }
    if let Some(job) = job.filter(|job| all.is_empty() && fits(job, &query)) {
        // The parts have just passed to other targets, or their targets have not applied the job's start yet.
        for (target, part) in job.parts.iter().filter(|(id, _)| asks(&query, id)) {
            all.insert(target.to_string(), serde_json::json!([snap_of(job, part, part.done.clone())]));
        }
    }
    if !query.id.is_empty() && all.is_empty() {
        return Err(query.not_found());
    }
    Ok(json(&all))
}

/// Snapshots of parts whose targets are away or have left the map. They come from the job records, because the targets
/// cannot be asked.
fn of_the_gone(jobs: &Jobs, smap: &Smap, query: &JobQuery) -> BTreeMap<String, Vec<Snap>> {
    let mut gone: BTreeMap<String, Vec<Snap>> = BTreeMap::new();
    for job in jobs.iter().filter(|job| fits(job, query)) {
        let parts = job.parts.iter().filter(|(id, _)| smap.targets.get(*id).is_none_or(|t| !t.is_here()));
        for (target, part) in parts.filter(|(id, _)| asks(query, id)) {
            let mut snap = snap_of(job, part, part.done.clone());
            if part.ended_ns.is_none() {
                snap.ctlmsg = format!("waits for t[{target}], which is offline");
            }
            gone.entry(target.to_string()).or_default().push(snap);
        }
    }
    gone
}

/// Answers a query from the job records, which are the same on every node.
fn of_records(view: &ClusterView, what: &What, query: &JobQuery) -> Answer {
    let mut jobs: Vec<&Arc<Job>> = view.jobs.iter().filter(|job| fits(job, query)).collect();
    jobs.sort_by_key(|job| (job.runs(), job.started_ns));
    match what {
        What::JobStatusAll => Ok(json(&jobs.into_iter().map(|job| status(job)).collect::<Vec<_>>())),
        What::JobsRunning => {
            let running = jobs.into_iter().filter(|job| job.runs() || idles(job));
            let names = running.map(|job| running_name(job.order.kind(), job.id.as_str()));
            Ok(json(&names.collect::<Vec<_>>()))
        }
        // This query has one result: the latest job of the kind.
        _ => jobs.last().map(|job| json(&status(job))).ok_or_else(|| query.not_found()),
    }
}

/// Whether a finished job is still shown as running. In AIS, jobs of this kind wait for more work before they
/// end.
fn idles(job: &Job) -> bool {
    matches!(job.order.kind(), "copy-listrange" | "etl-listrange" | "archive")
        && job.ended_ns.is_some_and(|ended_ns| runtime::now_ns().saturating_sub(ended_ns) < IDLE_NS)
}

/// Reads a query. An unknown kind or bucket is an error, because no job can ever match it.
fn known(view: &ClusterView, body: &[u8]) -> Result<JobQuery, AisError> {
    let query = JobQuery::read(body)?;
    let is_known =
        |kind: &str| JOB_KINDS.contains(&kind) || view.jobs.iter().any(|job| job.order.kind() == kind);
    if !query.kind.is_empty() && !is_known(&query.kind) {
        return Err(query.not_found());
    }
    match query.buckets.first() {
        // If the query names a job's ID, the bucket may be missing: the job may have renamed or removed it.
        Some(bucket) if query.id.is_empty() => view.bmd.expect(bucket).map(drop)?,
        _ => {}
    }
    Ok(query)
}

fn asks(query: &JobQuery, target: &NodeId) -> bool {
    query.node.is_empty() || query.node == target.as_str()
}

fn fits(job: &Job, query: &JobQuery) -> bool {
    let kind = job.order.kind();
    (query.id.is_empty() || query.id == job.id.as_str())
        && (query.kind.is_empty() || query.kind == kind || query.kind == display_name(kind))
        && (!query.active_only || job.runs() || idles(job))
        && (query.node.is_empty() || job.parts.contains_key(query.node.as_str()))
        && (!query.id.is_empty() || is_about(&job.order, &query.buckets))
}

/// Whether a job works on these buckets. A job of the whole cluster matches every bucket, as in AIS.
fn is_about(order: &JobOrder, buckets: &JobBuckets) -> bool {
    match (buckets, order) {
        (JobBuckets::One(bucket), JobOrder::EvictCold { buckets }) => {
            buckets.is_empty() || buckets.contains(bucket)
        }
        (JobBuckets::One(bucket), order) => {
            order.bucket().is_none_or(|own| own == bucket)
                || order.copies().is_some_and(|copy| copy.to == *bucket)
        }
        _ => is_only_of(order, buckets),
    }
}

/// Whether a job works on these buckets and on nothing else.
fn is_only_of(order: &JobOrder, buckets: &JobBuckets) -> bool {
    match (buckets, order) {
        (JobBuckets::Any, _) => true,
        (JobBuckets::One(bucket), order) => only_bucket(order) == Some(bucket),
        (JobBuckets::Pair(from, to), order) => order.from_and_to() == Some((from, to)),
    }
}

/// The bucket of a job that has exactly one. For a copy, that is its source.
fn only_bucket(order: &JobOrder) -> Option<&weir_types::Bucket> {
    match order {
        JobOrder::EvictCold { buckets } if buckets.len() == 1 => buckets.first(),
        order => order.bucket(),
    }
}

/// The alternative name of a kind that Weir runs.
fn display_name(kind: &str) -> &str {
    match kind {
        "delete-listrange" => "delete-objects",
        "evict-listrange" => "evict-objects",
        "copy-listrange" => "copy-objects",
        "copy-bck" => "copy-bucket",
        "etl-bck" => "etl-bucket",
        "etl-listrange" => "etl-objects",
        "prefetch-listrange" => "prefetch-objects",
        "promote" => "promote-files",
        "move-bck" => "rename-bucket",
        "lru" => "lru-eviction",
        "cleanup-store" => "cleanup",
        kind => kind,
    }
}

/// The error of a stopped rename also says which of its directories is complete.
fn why_stopped(job: &Job) -> Option<&str> {
    let why = job.stopped.as_deref()?;
    Some(job.order.renames_prefix().and(job.error()).unwrap_or(why))
}

fn status(job: &Job) -> JobStatus {
    let aborted = why_stopped(job).filter(|_| !job.runs());
    JobStatus {
        kind: job.order.kind().into(),
        uuid: job.id.to_string(),
        err: aborted.map(str::to_owned).or_else(|| job.failure()).unwrap_or_default(),
        end_time: job.ended_ns.unwrap_or(0),
        aborted: aborted.is_some(),
        left_out: LeftOut::of(job.gaps()),
    }
}

/// This target's part of the running rebalance.
pub(super) fn running_rebalance(core: &ControlCore, view: &ClusterView, target: &NodeId) -> Option<Snap> {
    let mut running = view.jobs.iter().filter(|job| job.runs() && job.order.rebalances().is_some());
    running.find_map(|job| snap(core, job, target))
}

/// A snapshot of this target's part of a job.
fn snap(core: &ControlCore, job: &Job, target: &NodeId) -> Option<Snap> {
    let received = core.received.of(&job.id);
    let mut snap = match job.parts.get(target) {
        Some(part) if part.ended_ns.is_some() => {
            let ctlmsg = core.parts.explanation(&job.id).unwrap_or_default();
            Snap { ctlmsg, ..snap_of(job, part, part.done.clone()) }
        }
        Some(part) if job.queued.is_some() => Snap {
            ctlmsg: "queued: it starts when other jobs have ended".into(),
            ..snap_of(job, part, Done::default())
        },
        Some(part) => {
            let (done, left) = core.parts.progress(&job.id).unwrap_or_default();
            Snap { ctlmsg: left.unwrap_or_default(), ..snap_of(job, part, done) }
        }
        // A target with nothing to send has no part in a rebalance, but it may receive objects.
        None if received.0 > 0 => {
            snap_of(job, &Part { ended_ns: job.ended_ns, ..Part::default() }, Done::default())
        }
        None => return None,
    };
    (snap.stats.in_objs, snap.stats.in_bytes) = received;
    Some(snap)
}

/// A snapshot of a part with the progress `done`.
fn snap_of(job: &Job, part: &Part, done: Done) -> Snap {
    let mut snap = Snap::new(job.id.as_str(), job.order.kind(), job.started_ns, part.ended_ns);
    snap.bck = only_bucket(&job.order).map(BckJson::from).unwrap_or_default();
    if let Some((from, to)) = job.order.from_and_to() {
        (snap.src_bck, snap.dst_bck) = (from.into(), to.into());
    }
    if let Some(copy) = job.order.copies() {
        snap.packed = u64::from(copy.workers) << WORKERS_SHIFT;
    }
    match job.order.rebalances() {
        Some(_) => (snap.stats.out_objs, snap.stats.out_bytes) = (done.objects, done.bytes),
        None => (snap.stats.loc_objs, snap.stats.loc_bytes) = (done.objects, done.bytes),
    }
    snap.err = done.error.unwrap_or_default();
    snap.left_out = LeftOut::of(done.gaps);
    if let Some(why) = why_stopped(job).filter(|_| part.ended_ns.is_some()) {
        (snap.aborted, snap.abort_err) = (true, why.to_owned());
    }
    snap
}

#[cfg(test)]
mod tests {
    use weir_cluster::{ClusterUuid, NetInfo, Node};

    use super::*;

    #[test]
    fn parts_of_targets_that_have_left_are_shown() {
        let target = |id: &str| NodeId::new(id).unwrap();
        let (job, other) = (JobId::new("g7").unwrap(), JobId::new("g8").unwrap());
        let mut jobs = Jobs::default();
        let gateway = Node::new(target("gateway1"), Role::Gateway, NetInfo::new("127.0.0.1", 1));
        let smap = Smap::new(ClusterUuid::new("cluster01").unwrap(), 0, gateway);
        for id in [&job, &other] {
            let order = JobOrder::Rebalance { version: 3 };
            jobs.start(id.clone(), order, 1, vec![target("left0001"), target("left0002")]);
        }
        let done = Done { objects: 5, bytes: 50, ..Done::default() };
        jobs.end_part(&job, &target("left0001"), done, 2);
        jobs.leave(&target("left0002"), |_| false);
        let query = JobQuery { id: "g7".into(), ..JobQuery::default() };
        let gone = of_the_gone(&jobs, &smap, &query);
        let sent = |id: &str| (gone[id].len(), gone[id][0].stats.out_objs, gone[id][0].stats.out_bytes);
        assert_eq!((sent("left0001"), sent("left0002")), ((1, 5, 50), (1, 0, 0)));
        assert!(gone["left0002"][0].err.contains("left the cluster"));
        let query = JobQuery { node: "left0001".into(), ..JobQuery::default() };
        let gone = of_the_gone(&jobs, &smap, &query);
        assert_eq!((gone.len(), gone["left0001"].len()), (1, 2));
        assert!(of_the_gone(&jobs, &smap, &JobQuery { id: "g9".into(), ..JobQuery::default() }).is_empty());
    }
}
