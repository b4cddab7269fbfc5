//! The state of the cluster at one time, gathered from all nodes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{join, join_all, join4};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use weir_agreement::{PeerAnswer, PeerCall, runtime};
use weir_ais::{CapacityWithDisks, NodeHealth, NodeStateFlags, NodeStatus, Snap, What, rfc3339};
use weir_cluster::{Bmd, ClusterView, Fault, Fill, Job, Node, NodeFlags, Role};
use weir_types::{Bucket, Provider};

use super::cache::{self, CacheRow};
use super::history::Series;
use super::problems::{self, Problem};
use crate::api::map_json;
use crate::core::ControlCore;

/// How long a node may take to answer. A node that is slower than this is shown without its figures.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Maximum number of ended jobs that the page shows besides the running ones.
const ENDED_MAX: usize = 20;

/// Most doubts about documents that the page shows.
const DOUBTS_MAX: usize = 20;

/// All data that the page shows. Programs read it too, so the field names must not change.
#[derive(Serialize, Default, Debug)]
pub(super) struct Live {
    pub(super) cluster: ClusterRow,
    pub(super) nodes: Vec<NodeRow>,
    pub(super) disks: Vec<DiskRow>,
    pub(super) jobs: Vec<JobRow>,
    pub(super) cache: Vec<CacheRow>,
    pub(super) write_back: Vec<weir_ais::WriteBackJson>,
    /// The causes by URL. The page shows them among the problems.
    #[serde(skip)]
    pub(super) origins: crate::cache::OriginProblems,
    /// Each remote bucket that an `ais://` bucket of its name hides from S3 clients. The page shows them among the problems.
    #[serde(skip)]
    pub(super) hidden: Vec<Bucket>,
    /// The doubts about the documents of buckets. The page shows them among the problems.
    #[serde(skip)]
    pub(super) doubts: Vec<(Bucket, String)>,
    /// The buckets that lose objects with a disk.
    #[serde(skip)]
    pub(super) unprotected: Vec<Bucket>,
    /// The protected buckets, each with the number of targets that it may lose.
    #[serde(skip)]
    pub(super) protected: Vec<(Bucket, i64)>,
    /// The page shows it among the problems.
    #[serde(skip)]
    pub(super) domain_risk: Option<Problem>,
    /// The failure domain whose loss would take the quorum. The page shows it among the problems.
    #[serde(skip)]
    pub(super) quorum_domain: Option<String>,
    pub(super) history: Series,
    pub(super) problems: Vec<Problem>,
}

#[derive(Serialize, Default, Debug)]
pub(super) struct ClusterRow {
    pub(super) uuid: String,
    pub(super) version: &'static str,
    /// RFC 3339.
    pub(super) time: String,
    pub(super) buckets: usize,
    /// Whether a majority of the gateways confirms a leader, so that this node can accept changes.
    pub(super) has_leader: bool,
    /// Whether an upgrade awaits `weir cluster finalize`.
    pub(super) needs_finalize: bool,
    /// The share of the disks that a rebuild may fill, in percent. `None` without protected buckets.
    pub(super) rebuild_percent_max: Option<i64>,
}

#[derive(Serialize, Default, Clone, Debug)]
pub(super) struct NodeRow {
    pub(super) id: String,
    pub(super) role: &'static str,
    pub(super) address: String,
    /// Its name, or its address if it has none.
    pub(super) host: String,
    /// Disks that it has found empty and taken in again since its start.
    pub(super) emptied_disks: u64,
    /// Whether it runs on epoll instead of io_uring.
    pub(super) io_fallback: bool,
    /// The failure domain of a target; empty for none.
    pub(super) domain: String,
    /// `ok`, `away`, `silent` (did not answer this time), `maintenance`, `leaving`, or `degraded` (holds no replicas).
    pub(super) state: &'static str,
    /// The fault for which the leader has marked it.
    #[serde(serialize_with = "fault_name")]
    pub(super) fault: Option<Fault>,
    /// Its own report. The page shows it among the problems.
    #[serde(skip)]
    pub(super) health: Option<NodeHealth>,
    /// `host:port` of its control listener, which identifies its process.
    #[serde(skip)]
    pub(super) control: String,
    /// `host:port` of its data listener.
    #[serde(skip)]
    pub(super) data: String,
    /// RFC 3339: since when the node is away.
    pub(super) away_since: Option<String>,
    pub(super) leads: bool,
    /// `ended`, `refused` or `ends soon`, if its certificate needs attention.
    pub(super) certificate: Option<&'static str>,
    pub(super) uptime_seconds: u64,
    /// Processor time of its process since the start, in percent of one core.
    pub(super) cpu_percent: f64,
    pub(super) memory_bytes: u64,
    pub(super) gets_per_second: u64,
    pub(super) puts_per_second: u64,
    pub(super) get_bytes_per_second: u64,
    pub(super) put_bytes_per_second: u64,
    /// A cache node is a gateway without a vote.
    #[serde(skip)]
    pub(super) is_cache: bool,
    /// The figures that mounts have reported to it since its start, by the names of [`weir_ais::mount::COUNTS`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) mounts: BTreeMap<&'static str, u64>,
    /// The mounts that report unsaved files to it, each with its user. The page shows them among the problems.
    #[serde(skip)]
    pub(super) unsaved: Vec<(String, weir_ais::mount::Unsaved)>,
}

#[derive(Serialize, Default, Clone, Debug)]
pub(super) struct DiskRow {
    pub(super) node: String,
    pub(super) host: String,
    pub(super) path: String,
    /// `ok`, `high` (above `space.highwm`), `full` (above `space.out_of_space`), `stalled`, `leaving` or `out`.
    pub(super) state: &'static str,
    /// Why it is out of service.
    pub(super) why: Option<String>,
    pub(super) used_bytes: u64,
    pub(super) total_bytes: u64,
    pub(super) used_percent: i32,
    pub(super) devices: Vec<String>,
    /// Utilisation of the busiest device below the mountpath, in percent.
    pub(super) busy_percent: i64,
    pub(super) read_bytes_per_second: i64,
    pub(super) written_bytes_per_second: i64,
}

#[derive(Serialize, Default, Clone, Debug)]
pub(crate) struct JobRow {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) buckets: String,
    pub(super) started: String,
    pub(super) ended: Option<String>,
    pub(super) objects: u64,
    pub(super) bytes: u64,
    /// `runs`, `done`, `stopped` or `failed`.
    pub(super) state: &'static str,
    /// The job's error, or a message about objects that the job could not process yet.
    pub(super) message: Option<String>,
}

fn fault_name<S: serde::Serializer>(fault: &Option<Fault>, to: S) -> Result<S::Ok, S::Error> {
    fault.map(Fault::as_str).serialize(to)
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

/// Asks all nodes at once.
pub(super) async fn gather(core: &ControlCore) -> Live {
    let Ok(view) = core.view() else { return Live::default() };
    let all = view.smap.gateways.values().chain(view.smap.targets.values());
    let nodes = join_all(all.map(|node| node_row(core, &view, node)));
    let disks = join_all(
        view.smap
            .targets
            .values()
            .filter(|node| node.is_here())
            .map(|node| disk_rows(core, &view, node).map(move |rows| (node, rows))),
    );
    let write_back = crate::cache::pending::overview(core, &view, view.write_back.iter().collect(), None);
    let (mut nodes, disks, jobs, ((cache, origins), write_back)) =
        join4(nodes, disks, jobs(core, &view), join(cache::rows(core, &view), write_back)).await;
    let rates = core.figures.history.rates();
    for node in &mut nodes {
        if let Some(work) = rates.iter().find(|(id, _)| id.as_str() == node.id).map(|(_, work)| work) {
            (node.gets_per_second, node.puts_per_second) = (work.gets, work.puts);
            (node.get_bytes_per_second, node.put_bytes_per_second) = (work.get_bytes, work.put_bytes);
        }
    }
    let cluster = ClusterRow {
        uuid: view.smap.uuid.to_string(),
        version: env!("CARGO_PKG_VERSION"),
        time: rfc3339(runtime::now_ns()),
        buckets: view
            .bmd
            .iter()
            .filter(|(bucket, _)| bucket.slices_of().is_none() && !bucket.holds_entries())
            .count(),
        rebuild_percent_max: view.bmd.replicas().map(|_| view.config.space.highwm),
        needs_finalize: view.format < weir_cluster::Format::NEWEST,
        has_leader: core.raft.lease().holds(Instant::now()),
    };
    let mut all_disks = Vec::new();
    for (target, rows) in disks {
        let Some(node) = nodes.iter_mut().find(|node| node.id == target.id.as_str()) else { continue };
        match rows {
            Some(rows) => {
                all_disks.extend(rows.into_iter().map(|disk| super::faults::with_symptoms(disk, node)))
            }
            None => node.state = "silent",
        }
    }
    let mut live = Live {
        cluster,
        nodes,
        disks: all_disks,
        jobs,
        cache,
        write_back,
        origins,
        hidden: hidden(&view.bmd),
        doubts: doubts(&view),
        unprotected: view.bmd.unprotected().cloned().collect(),
        protected: Vec::from_iter((view.bmd.iter().filter(|(bucket, _)| view.bmd.is_protected(bucket))).map(
            |(bucket, info)| {
                (bucket.entries_of().unwrap_or_else(|| bucket.clone()), info.props.ec.parity_slices)
            },
        )),
        domain_risk: super::domains::risk(&view),
        quorum_domain: core.raft.quorum_domain(),
        history: core.figures.history.series(),
        problems: Vec::new(),
    };
    live.problems = problems::find(&live);
    live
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
        *remote != &own && is_global && bmd.get(&own).is_some() && bmd.behind(&own).as_ref() != Some(*remote)
    };
    bmd.iter().map(|(bucket, _)| bucket).filter(is_hidden).cloned().collect()
}

async fn node_row(core: &ControlCore, view: &ClusterView, node: &Node) -> NodeRow {
    let status: Option<NodeStatus> = match node.is_here() || node.fault().is_some() {
        true => ask(core, node, What::NodeStatus, &[]).await,
        false => None,
    };
    let state = match () {
        () if !node.is_here() => "away",
        () if status.is_none() => "silent",
        () if node.flags.any(NodeFlags::DECOMMISSION) => "leaving",
        () if node.flags.any(NodeFlags::MAINTENANCE) => "maintenance",
        () if node.fault().is_some() => "degraded",
        () => "ok",
    };
    let map = map_json(core.raft.published().absences(), &view.smap, view.format);
    let part = if node.role == Role::Gateway { "pmap" } else { "tmap" };
    let since = map.get(part).and_then(|nodes| nodes.get(node.id.as_str())?.get("silent_since")?.as_str());
    let mut row = NodeRow {
        id: node.id.to_string(),
        // Use Weir's term, not AIS's "proxy", so that the page matches Weir's documentation.
        role: if node.role == Role::Gateway { "gateway" } else { "target" },
        domain: view.smap.domains.stated(node.id.as_str()).to_owned(),
        address: node.public.to_string(),
        host: node.host().to_owned(),
        state,
        fault: node.fault(),
        control: node.intra_control.authority(),
        data: node.intra_data.authority(),
        away_since: since.map(str::to_owned),
        leads: node.id == view.smap.primary,
        is_cache: node.is_cache(),
        ..NodeRow::default()
    };
    if let Some(status) = status {
        row.uptime_seconds = status.stats.tracker.get("up.ns.time").copied().unwrap_or(0) / 1_000_000_000;
        row.emptied_disks = status.stats.tracker.get(weir_work::EMPTIED_DISKS).copied().unwrap_or(0);
        row.io_fallback = status.stats.tracker.contains_key(weir_work::IO_FALLBACK);
        // A process with both roles has one set of figures.
        if node.role != Role::Gateway || view.smap.targets.values().all(|target| target.public != node.public)
        {
            let count = |(name, _)| Some((name, *status.stats.tracker.get(&format!("mount.{name}"))?));
            row.mounts = weir_ais::mount::COUNTS.into_iter().filter_map(count).collect();
        }
        let alerts = [
            (NodeStateFlags::CERTIFICATE_EXPIRED, "ended"),
            (NodeStateFlags::CERTIFICATE_INVALID, "refused"),
            (NodeStateFlags::CERTIFICATE_ENDS_SOON, "ends soon"),
        ];
        row.certificate =
            alerts.into_iter().find(|(flag, _)| status.cluster.flags.any(*flag)).map(|(_, is)| is);
        row.health = status.health;
        row.unsaved = status.unsaved;
        let process = status.sys_info.mem_cpu.proc;
        (row.cpu_percent, row.memory_bytes) = (process.cpu.percent, process.mem.resident);
    }
    row
}

async fn disk_rows(core: &ControlCore, view: &ClusterView, target: &Node) -> Option<Vec<DiskRow>> {
    let space = ask::<CapacityWithDisks>(core, target, What::Disk, &[]);
    let states = ask::<Value>(core, target, What::Mountpaths, &[]);
    let (Some(space), Some(states)) = join(space, states).await else { return None };
    let mut rows = Vec::new();
    for (list, state) in [("available", "ok"), ("waiting_dd", "leaving"), ("disabled", "out")] {
        for path in states.get(list).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
        {
            let why = states.get("why").and_then(|why| why.get(path)?.as_str());
            let mut row = DiskRow {
                node: target.id.to_string(),
                host: target.host().to_owned(),
                path: path.to_owned(),
                state,
                why: why.map(str::to_owned),
                ..DiskRow::default()
            };
            if let Some(mountpath) = space.capacity.mountpaths.get(path) {
                (row.used_bytes, row.total_bytes) =
                    (mountpath.used, mountpath.used.saturating_add(mountpath.avail));
                (row.used_percent, row.devices) = (mountpath.pct_used, mountpath.disks.clone());
                row.state = match view.config.space.fill(row.used_bytes, row.total_bytes) {
                    Fill::High if state == "ok" => "high",
                    Fill::Out if state == "ok" => "full",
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
    job_rows(core, view, all).await.into_iter().map(|(_, row)| row).collect()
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
    if running > 0 {
        // Only the targets know how far their parts are.
        let targets = view.smap.targets.values().filter(|node| node.is_here());
        let asked = targets.map(|target| {
            ask::<BTreeMap<String, Vec<Snap>>>(core, target, What::JobSnaps, br#"{"show_active":true}"#)
        });
        for snap in join_all(asked).await.into_iter().flatten().flat_map(BTreeMap::into_values).flatten() {
            snaps.entry(snap.id.clone()).or_default().push(snap);
        }
    }
    jobs.into_iter()
        .map(|job| (job, job_row(job, snaps.get(job.id.as_str()).map_or(&[], Vec::as_slice))))
        .collect()
}

fn job_row(job: &Job, snaps: &[Snap]) -> JobRow {
    let buckets = match (job.order.copies(), job.order.bucket()) {
        (Some(copy), _) => format!("{} → {}", copy.from, copy.to),
        (None, bucket) => bucket.map(ToString::to_string).unwrap_or_default(),
    };
    let (state, message) = match (job.runs(), job.stopped.as_deref(), job.error()) {
        (true, ..) => ("runs", snaps.iter().map(|snap| snap.ctlmsg.as_str()).find(|left| !left.is_empty())),
        // Its error says which of the two directories is complete.
        (false, _, Some(error)) if job.order.renames_prefix().is_some() => ("failed", Some(error)),
        (false, Some(why), _) => ("stopped", Some(why)),
        (false, None, Some(error)) => ("failed", Some(error)),
        (false, None, None) => ("done", None),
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
    }
}
