//! The state of the cluster at one time, gathered from all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{join, join_all, join5};
use serde::de::DeserializeOwned;
use weir_agreement::{PeerAnswer, PeerCall, runtime};
use weir_ais::live::{
    CacheRow, CertificateState, ClusterRow, DiskRow, DiskState, JobRow, JobState, LiveJson, NodeRole,
    NodeRow, NodeState, Problem,
};
use weir_ais::{CapacityWithDisks, Mountpaths, NodeStateFlags, NodeStatus, Snap, What, rfc3339};
use weir_cluster::{Bmd, ClusterView, Fill, Job, Node, NodeFlags, Role};
use weir_types::{Bucket, Provider};

use super::{cache, problems};
use crate::api::silent_since;
use crate::core::ControlCore;

/// How long a node may take to answer. A node that is slower than this is shown without its figures.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Maximum number of ended jobs that the page shows besides the running ones.
const ENDED_MAX: usize = 20;
/// Most users, buckets and clients that the page shows.
const BUSIEST_MAX: usize = 5;

/// Most doubts about documents that the page shows.
const DOUBTS_MAX: usize = 20;

/// The rows of a [`LiveJson`], and the further facts from which its problems follow.
#[derive(Default, Debug)]
pub(super) struct Live {
    pub(super) cluster: ClusterRow,
    pub(super) nodes: Vec<NodeRow>,
    pub(super) disks: Vec<DiskRow>,
    pub(super) jobs: Vec<JobRow>,
    /// The IDs of the jobs that wait for their turn, which is no problem.
    pub(super) queued_jobs: BTreeSet<String>,
    pub(super) cache: Vec<CacheRow>,
    pub(super) waits: Vec<weir_ais::WaitsJson>,
    pub(super) write_back: Vec<weir_ais::WriteBackJson>,
    /// With their hosts. The page shows them among the problems.
    pub(super) origins: Vec<(String, crate::cache::OriginProblems)>,
    pub(super) activity: crate::activity::Gathered,
    /// Each remote bucket that an `ais://` bucket of its name hides from S3 clients. The page shows them among the problems.
    pub(super) hidden: Vec<Bucket>,
    /// The doubts about the documents of buckets. The page shows them among the problems.
    pub(super) doubts: Vec<(Bucket, String)>,
    /// The buckets that lose objects with a disk.
    pub(super) unprotected: Vec<Bucket>,
    /// The protected buckets, each with the number of targets that it may lose.
    pub(super) protected: Vec<(Bucket, i64)>,
    /// Those of them that need more targets than are in service.
    pub(super) too_wide: Vec<Bucket>,
    /// The page shows it among the problems.
    pub(super) domain_risk: Option<Problem>,
    /// The failure domain whose loss would take the quorum. The page shows it among the problems.
    pub(super) quorum_domain: Option<String>,
    pub(super) clocks: super::clock::Skews,
}

/// Sends a node one of the `what=` queries of AIS's clients. `None` if the node does not answer in time.
pub(crate) async fn ask<T: DeserializeOwned>(
    core: &ControlCore,
    node: &Node,
    what: What,
    body: &[u8],
) -> Option<T> {
    let call = PeerCall::About { node: node.id.clone(), what, body: body.to_vec() };
    match core.ask_api(node, call, ANSWER_MAX).await {
        Ok(PeerAnswer::Told { status: 200, body, .. }) => serde_json::from_slice(&body).ok(),
        _ => None,
    }
}

/// The whole state.
pub(super) async fn gather(core: &ControlCore) -> LiveJson {
    let Ok(view) = core.view() else { return LiveJson::default() };
    let live = facts(core, &view, cache::rows(core, &view)).await;
    let problems = problems::find(&live);
    let Live { cluster, mut nodes, disks, jobs, cache, waits, write_back, activity, .. } = live;
    let super::history::Shown { rates, series: history } = super::History::of_cluster(core, &view).await;
    for node in &mut nodes {
        if let Some(work) = rates.get(node.id.as_str()) {
            (node.gets_per_second, node.puts_per_second) = (work.gets, work.puts);
            (node.get_bytes_per_second, node.put_bytes_per_second) = (work.get_bytes, work.put_bytes);
        }
    }
    let activity = Some(activity.report);
    LiveJson {
        cluster,
        nodes,
        disks,
        jobs,
        cache,
        waits,
        write_back,
        history,
        activity,
        problems,
        is_activity_denied: false,
        without_redundancy: without_redundancy(&view),
    }
}

/// `--replicas 1` marks its choice by tolerating no failure.
fn without_redundancy(view: &ClusterView) -> String {
    let has_several_targets = view.smap.targets.len() > 1;
    let is_exposed = |bucket: &&Bucket| {
        let props = view.bmd.get(bucket).map(|info| &info.props).filter(|_| !bucket.is_internal());
        props.is_some_and(|props| props.ec.parity_slices > 0 && (has_several_targets || props.copies() == 1))
    };
    Bucket::listed(&Vec::from_iter(view.bmd.unprotected().filter(is_exposed).cloned()))
}

/// Only the problems, which need no count of the cached objects.
pub(super) async fn problems(core: &ControlCore) -> Option<Vec<Problem>> {
    let view = core.view().ok()?;
    let origins = crate::cache::of_cluster(core, &view, crate::cache::Question::Totals);
    Some(problems::find(
        &facts(
            core,
            &view,
            origins.map(|sums| cache::Rows { origins: sums.origins, ..cache::Rows::default() }),
        )
        .await,
    ))
}

/// Asks all nodes at once.
async fn facts(core: &ControlCore, view: &ClusterView, cache: impl Future<Output = cache::Rows>) -> Live {
    let all = view.smap.gateways.values().chain(view.smap.targets.values());
    let nodes = join_all(all.map(|node| node_row(core, view, node)));
    let disks = join_all(
        view.smap
            .targets
            .values()
            .filter(|node| node.is_here())
            .map(|node| disk_rows(core, view, node).map(move |rows| (node, rows))),
    );
    let write_back = crate::cache::pending::overview(core, view, view.write_back.iter().collect(), None);
    let activity = crate::activity::recent(core, view, BUSIEST_MAX);
    let (mut nodes, disks, activity, jobs, (cache::Rows { buckets: cache, waits, origins }, write_back)) =
        join5(nodes, disks, activity, jobs(core, view), join(cache, write_back)).await;
    let cluster = ClusterRow {
        uuid: view.smap.uuid.to_string(),
        version: env!("CARGO_PKG_VERSION").into(),
        time: rfc3339(runtime::now_ns()),
        buckets: view
            .bmd
            .iter()
            .filter(|(bucket, _)| bucket.slices_of().is_none() && !bucket.holds_entries())
            .count(),
        rebuild_percent_max: view.bmd.replicas().map(|_| view.config.space.highwm),
        has_leader: core.raft.lease().holds(Instant::now()),
    };
    let mut all_disks = Vec::new();
    for (target, rows) in disks {
        let Some(node) = nodes.iter_mut().find(|node| node.id == target.id.as_str()) else { continue };
        match rows {
            Some(rows) => {
                all_disks.extend(rows.into_iter().map(|disk| super::faults::with_symptoms(disk, node)))
            }
            None => node.state = NodeState::Silent,
        }
    }
    Live {
        cluster,
        nodes,
        disks: all_disks,
        jobs,
        queued_jobs: view
            .jobs
            .iter()
            .filter(|job| job.queued.is_some())
            .map(|job| job.id.to_string())
            .collect(),
        cache,
        waits,
        write_back,
        origins,
        activity,
        hidden: hidden(&view.bmd),
        doubts: doubts(view),
        unprotected: view.bmd.unprotected().cloned().collect(),
        too_wide: (view.bmd.iter().filter(|(bucket, _)| view.bmd.is_protected(bucket)))
            // Write-back takes the replicas that the cluster can give.
            .filter(|(bucket, _)| bucket.entries_of().is_none())
            .filter(|(_, info)| info.props.ec.targets_needed() > view.smap.active_targets().count())
            .map(|(bucket, _)| bucket.clone())
            .collect(),
        protected: Vec::from_iter((view.bmd.iter().filter(|(bucket, _)| view.bmd.is_protected(bucket))).map(
            |(bucket, info)| {
                (bucket.entries_of().unwrap_or_else(|| bucket.clone()), info.props.ec.parity_slices)
            },
        )),
        domain_risk: super::domains::risk(view),
        quorum_domain: core.raft.quorum_domain(),
        clocks: super::clock::skews(core, view).await,
    }
}

fn doubts(view: &ClusterView) -> Vec<(Bucket, String)> {
    let of_document = |(bucket, document): (&Bucket, _)| {
        Vec::from_iter(
            crate::api::doubts(view, bucket, document).into_iter().map(|doubt| (bucket.clone(), doubt)),
        )
    };
    view.documents.iter().flat_map(of_document).take(DOUBTS_MAX).collect()
}

fn hidden(bmd: &Bmd) -> Vec<Bucket> {
    let is_hidden = |remote: &&Bucket| {
        let own = Bucket::global(Provider::Ais, remote.name.clone());
        let is_global = **remote == Bucket::global(remote.provider, remote.name.clone());
        let has_the_name = bmd.by_name(&remote.name).is_some_and(|(bucket, _)| *bucket == own);
        *remote != &own && is_global && has_the_name && bmd.behind(&own).as_ref() != Some(*remote)
    };
    bmd.iter().map(|(bucket, _)| bucket).filter(is_hidden).cloned().collect()
}

async fn node_row(core: &ControlCore, view: &ClusterView, node: &Node) -> NodeRow {
    let status: Option<NodeStatus> = match node.is_here() || node.fault().is_some() {
        true => ask(core, node, What::NodeStatus, &[]).await,
        false => None,
    };
    let state = match () {
        () if !node.is_here() => NodeState::Away,
        () if status.is_none() => NodeState::Silent,
        () if node.flags.any(NodeFlags::DECOMMISSION) => NodeState::Leaving,
        () if node.flags.any(NodeFlags::MAINTENANCE) => NodeState::Maintenance,
        () if node.fault().is_some() => NodeState::Degraded,
        () => NodeState::Ok,
    };
    let mut row = NodeRow {
        id: node.id.to_string(),
        // Use Weir's term, not AIS's "proxy", so that the page matches Weir's documentation.
        role: if node.role == Role::Gateway { NodeRole::Gateway } else { NodeRole::Target },
        domain: view.smap.domains.stated(node.id.as_str()).to_owned(),
        address: node.public.to_string(),
        host: node.host().to_owned(),
        state,
        fault: node.fault(),
        control: node.intra_control.authority(),
        data: node.intra_data.authority(),
        away_since: silent_since(core.raft.published().absences(), node),
        leads: node.id == view.smap.primary,
        is_cache: node.is_cache(),
        is_drained: node.flags.any(weir_cluster::NodeFlags::MAINTENANCE_REBALANCED),
        ..NodeRow::default()
    };
    if let Some(status) = status {
        row.uptime_seconds = status.stats.tracker.get("up.ns.time").copied().unwrap_or(0) / 1_000_000_000;
        row.emptied_disks = status.stats.tracker.get(weir_work::EMPTIED_DISKS).copied().unwrap_or(0);
        row.unreachable_issuers.clone_from(&status.unreachable_issuers);
        row.io_fallback = status.stats.tracker.contains_key(weir_work::IO_FALLBACK);
        // A process with both roles has one set of figures.
        if node.role != Role::Gateway || view.smap.targets.values().all(|target| target.public != node.public)
        {
            let count =
                |(name, _)| Some((String::from(name), *status.stats.tracker.get(&format!("mount.{name}"))?));
            row.mounts = weir_ais::mount::COUNTS.into_iter().filter_map(count).collect();
        }
        let alerts = [
            (NodeStateFlags::CERTIFICATE_EXPIRED, CertificateState::Expired),
            (NodeStateFlags::CERTIFICATE_INVALID, CertificateState::Refused),
            (NodeStateFlags::CERTIFICATE_ENDS_SOON, CertificateState::ExpiresSoon),
        ];
        row.certificate =
            alerts.into_iter().find(|(flag, _)| status.cluster.flags.any(*flag)).map(|(_, is)| is);
        (row.health, row.vitals) = (status.health, status.vitals);
        row.unsaved = status.unsaved;
        row.fingerprints = status.fingerprints;
        let process = status.sys_info.mem_cpu.proc;
        (row.cpu_percent, row.memory_bytes) = (process.cpu.percent, process.mem.resident);
    }
    row
}

async fn disk_rows(core: &ControlCore, view: &ClusterView, target: &Node) -> Option<Vec<DiskRow>> {
    let space = ask::<CapacityWithDisks>(core, target, What::Disk, &[]);
    let states = ask::<Mountpaths>(core, target, What::Mountpaths, &[]);
    let (Some(space), Some(states)) = join(space, states).await else { return None };
    let mut rows = Vec::new();
    let Mountpaths { available, waiting_dd, disabled, why } = &states;
    for (paths, state) in
        [(available, DiskState::Ok), (waiting_dd, DiskState::Leaving), (disabled, DiskState::Out)]
    {
        for path in paths {
            let mut row = DiskRow {
                node: target.id.to_string(),
                host: target.host().to_owned(),
                path: path.to_owned(),
                state,
                why: why.get(path).cloned(),
                ..DiskRow::default()
            };
            if let Some(mountpath) = space.capacity.mountpaths.get(path) {
                (row.used_bytes, row.total_bytes) =
                    (mountpath.used, mountpath.used.saturating_add(mountpath.avail));
                (row.used_percent, row.devices) = (mountpath.pct_used, mountpath.disks.clone());
                row.state = match view.config.space.fill(row.used_bytes, row.total_bytes) {
                    Fill::High if state == DiskState::Ok => DiskState::High,
                    Fill::Out if state == DiskState::Ok => DiskState::Full,
                    _ => state,
                };
            }
            for device in row.devices.iter().filter_map(|device| space.disks.get(device)) {
                row.busy_percent = row.busy_percent.max(device.util);
                row.read_bytes_per_second += device.read_bps;
                row.written_bytes_per_second += device.write_bps;
            }
            rows.push(row);
        }
    }
    Some(rows)
}

async fn jobs(core: &ControlCore, view: &ClusterView) -> Vec<JobRow> {
    let all = view.jobs.iter().map(AsRef::as_ref).collect();
    let with_verdict = |(job, row)| JobRow { is_history: super::jobs::is_history(view, job), ..row };
    job_rows(core, view, all).await.into_iter().map(with_verdict).collect()
}

/// The running ones of some jobs, then the ones that ended last.
pub(crate) async fn job_rows<'j>(
    core: &ControlCore,
    view: &ClusterView,
    mut jobs: Vec<&'j Job>,
) -> Vec<(&'j Job, JobRow)> {
    jobs.sort_by_key(|job| (!job.runs(), std::cmp::Reverse(job.ended_ns.unwrap_or(job.started_ns))));
    let running = jobs.iter().filter(|job| job.runs()).count();
    jobs.truncate(running + ENDED_MAX);
    let mut snaps: BTreeMap<String, Vec<Snap>> = BTreeMap::new();
    // Only the targets know how far their parts are.
    let has_part = |node: &Node| jobs[..running].iter().any(|job| job.parts.contains_key(&node.id));
    let targets = Vec::from_iter(view.smap.targets.values().filter(|node| node.is_here() && has_part(node)));
    let asked = targets.into_iter().map(|target| {
        ask::<BTreeMap<String, Vec<Snap>>>(core, target, What::JobSnaps, br#"{"show_active":true}"#)
    });
    let mut answers = BTreeMap::from_iter(join_all(asked).await.into_iter().flatten().flatten());
    for snap in answers.values_mut().flat_map(std::mem::take) {
        snaps.entry(snap.id.clone()).or_default().push(snap);
    }
    let row = |job: &'j Job| {
        let mut row = job_row(job, snaps.get(job.id.as_str()).map_or(&[], Vec::as_slice));
        let silent =
            job.parts.iter().find(|(id, part)| part.ended_ns.is_none() && !answers.contains_key(id.as_str()));
        row.message = row.message.or(silent.map(|(id, _)| format!("t[{id}] does not report its progress")));
        (job, row)
    };
    jobs.into_iter().map(row).collect()
}

fn job_row(job: &Job, snaps: &[Snap]) -> JobRow {
    let failure = job.failure();
    let buckets = match (job.order.copies(), job.order.bucket()) {
        (Some(copy), _) => format!("{} → {}", copy.from, copy.to),
        (None, bucket) => bucket.map(ToString::to_string).unwrap_or_default(),
    };
    let (state, message) = match (job.runs(), job.stopped.as_deref(), failure.as_deref()) {
        (true, ..) => {
            (JobState::Running, snaps.iter().map(|snap| snap.ctlmsg.as_str()).find(|left| !left.is_empty()))
        }
        // Its error says which of the two directories is complete.
        (false, _, Some(error)) if job.order.renames_prefix().is_some() => (JobState::Failed, Some(error)),
        (false, Some(why), _) => (JobState::Stopped, Some(why)),
        (false, None, Some(error)) => (JobState::Failed, Some(error)),
        (false, None, None) => (JobState::Done, None),
    };
    let (objects, bytes) = match job.runs() {
        true => snaps.iter().map(|snap| &snap.stats).fold((0, 0), |(objects, bytes), stats| {
            (objects + stats.loc_objs + stats.out_objs, bytes + stats.loc_bytes + stats.out_bytes)
        }),
        false => job
            .parts
            .values()
            .fold((0, 0), |(objects, bytes), part| (objects + part.done.objects, bytes + part.done.bytes)),
    };
    JobRow {
        id: job.id.to_string(),
        kind: job.order.kind().to_owned(),
        buckets,
        started: rfc3339(job.started_ns),
        ended: job.ended_ns.map(rfc3339),
        objects,
        bytes,
        state,
        message: message.map(str::to_owned),
        is_history: false,
    }
}
