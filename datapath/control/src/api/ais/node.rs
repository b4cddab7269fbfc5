//! Answers queries about a node of this process: its view of the cluster, its state, its statistics. A
//! gateway and a target in one process share everything except their IDs and the disks, which belong to the
//! target.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use weir_agreement::runtime;
use weir_ais::{
    AIS_VERSION, AisError, Capacity, CapacityMountpath, CapacityWithDisks, DaemonPut, LocalConfig,
    NodeStateFlags, NodeStateInfo, NodeStats, NodeStatus, SnodeJson, TargetSysInfo, Unsupported, What,
    bmd_json, cluster_config_json, node_config_json,
};
use weir_cluster::{ClusterView, Node, NodeId, Role};
use weir_work::percent;

use super::{Answer, error, etl, host, jobs, json};
use crate::api::{map_json, space};
use crate::contact::{LeaseStatus, PromiseRequest};
use crate::core::ControlCore;
use crate::disks::mountpaths_json;
use crate::log::LogTail;
use crate::membership::RemovalQuery;
use crate::{Certificate, ControlResponse};

/// The ID under which this process answers.
pub(super) fn own(core: &ControlCore) -> Result<NodeId, AisError> {
    let id = core.raft.published().me().id().cloned();
    id.ok_or_else(|| AisError::Internal("a process without a role".into()))
}

/// Answers a `what=` query about one node.
pub(super) async fn about(core: &ControlCore, id: &NodeId, what: What, body: &[u8]) -> Answer {
    let view = core.view().map_err(error::of)?;
    Ok(match what {
        What::Smap => json(&map_json(core.raft.published().absences(), &view.smap)),
        What::Bmd => on_worker(move || json(&bmd_json(&view.bmd))).await?,
        What::Config => json(&node_config_json(&local_config(core).await?, &view)),
        What::ClusterConfig => json(&cluster_config_json(&view)),
        What::Snode => json(&SnodeJson::from(find(&view, id)?)),
        What::SysInfo if find(&view, id)?.role == Role::Target => json(&sys_info(core).await?),
        What::SysInfo => json(&sys_info(core).await?.mem_cpu),
        What::NodeStats if body == crate::page::History::SELECTOR => json(&core.figures.history.shown()),
        What::NodeStats => json(&stats(core, &view, id).await?),
        What::NodeStatus if body == LeaseStatus::SELECTOR => json(&LeaseStatus::of(core, &view)),
        What::NodeStatus => match serde_json::from_slice::<PromiseRequest>(body) {
            Ok(request) => json(&request.grant(core)),
            Err(_) => match serde_json::from_slice::<RemovalQuery>(body) {
                Ok(query) => json(&query.answer(core)),
                Err(_) => json(&status(core, &view, id).await?),
            },
        },
        What::Metrics => {
            let tracker = tracker(core, Role::Target);
            json(&tracker.keys().map(|name| (name, metric_kind(name))).collect::<BTreeMap<_, _>>())
        }
        What::Mountpaths => json(&mountpaths_json(core.backend.mountpaths().await.map_err(error::of)?)),
        What::Disk => {
            let disks = core.disks.now(core.backend.as_ref()).await;
            json(&CapacityWithDisks { capacity: capacity(core).await?, disks })
        }
        What::Remote => super::attached::show(core, &view).await,
        What::Backends => {
            let providers = core.backend.remote_providers();
            json(&providers.iter().map(|p| p.as_str()).collect::<Vec<_>>())
        }
        What::TargetIps => text(target_hosts(&view)),
        What::SoftwareVersion => text(AIS_VERSION),
        What::TlsCertificate => json(&certificate(core, "show")?.facts().shown(runtime::now_ns())),
        What::Log { severity, offset, all } => log(severity != 'i', offset, all).await?,
        What::JobStatus | What::JobStatusAll | What::JobSnaps | What::JobsRunning => {
            return jobs::of_node(core, &what, body);
        }
        What::Change => return change(core, None, body).await,
        What::Etl => return etl::told(core, body),
        What::Cache => match serde_json::from_slice(body) {
            Ok(question) => super::activity::told(core, question).await?,
            Err(_) => super::cache::told(core, body).await?,
        },
    })
}

/// Handles a PUT to one node. It affects the whole process, because both roles share one log and one
/// configuration.
pub(super) async fn change(
    core: &ControlCore,
    assignments: Option<Vec<(String, String)>>,
    body: &[u8],
) -> Answer {
    Err(match DaemonPut::read(assignments, body)? {
        DaemonPut::ResetStats { .. } => Unsupported::new("reset", "statistics").into(),
        DaemonPut::RotateLogs => {
            LogTail::of_process().rotate();
            return Ok(ControlResponse::new(200));
        }
        DaemonPut::LoadCertificate => {
            let certificate = certificate(core, "load")?;
            let Err(why) = on_worker(move || certificate.reload()).await? else {
                return Ok(ControlResponse::new(200));
            };
            AisError::Bad(format!("{} keeps its old certificate: {why}", super::node_name(core)))
        }
        DaemonPut::StopJob(msg) => {
            super::on_demand::stop(&*core.view().map_err(error::of)?, &msg);
            return Ok(ControlResponse::new(200));
        }
        DaemonPut::Unsupported(what) => what.into(),
    })
}

fn certificate(core: &ControlCore, action: &'static str) -> Result<Arc<dyn Certificate>, AisError> {
    let absent = || Unsupported::new(action, "a certificate: no TLS is configured").into();
    core.config.certificate.clone().ok_or_else(absent)
}

/// The latest lines of this process's log: the current page of [`LogTail`] as text or, with `all`, both pages
/// as an archive.
async fn log(severe: bool, offset: u64, all: bool) -> Answer {
    let log = LogTail::of_process();
    if !all {
        return Ok(text(log.text(severe, offset)?));
    }
    let archive = on_worker(move || log.archive(severe)).await?;
    let archive = archive.map_err(|e| AisError::Internal(format!("an archive of the log: {e}")))?;
    Ok(ControlResponse::new(200).body("application/x-gzip", archive))
}

fn find<'v>(view: &'v ClusterView, id: &NodeId) -> Result<&'v Node, AisError> {
    view.smap.node(id.as_str()).ok_or_else(|| AisError::NodeNotFound(id.to_string()))
}

fn text(text: impl Into<Bytes>) -> ControlResponse {
    ControlResponse::new(200).body("text/plain; charset=utf-8", text)
}

/// Runs long work away from the control thread.
pub(super) async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AisError> {
    runtime::on_worker(work).await.map_err(error::of)
}

/// Host names of the targets' three listeners. AIS lists them for firewall rules.
fn target_hosts(view: &ClusterView) -> String {
    let mut hosts = Vec::new();
    for target in view.smap.targets.values() {
        for net in [&target.public, &target.intra_control, &target.intra_data] {
            if !hosts.contains(&net.host.as_str()) {
                hosts.push(net.host.as_str());
            }
        }
    }
    hosts.join(",")
}

async fn local_config(core: &ControlCore) -> Result<LocalConfig, AisError> {
    let (config, facts) = (&core.config.member, core.backend.mountpaths().await.map_err(error::of)?);
    let mut local = LocalConfig {
        fspaths: facts.into_iter().map(|m| (m.path, m.label)).collect(),
        confdir: config.state_dir.display().to_string(),
        ..LocalConfig::default()
    };
    let net = &mut local.host_net;
    (net.hostname, net.port) = (config.public.host.clone(), config.public.port.to_string());
    net.hostname_intra_control = config.intra_control.host.clone();
    net.port_intra_control = config.intra_control.port.to_string();
    net.hostname_intra_data = config.intra_data.host.clone();
    net.port_intra_data = config.intra_data.port.to_string();
    Ok(local)
}

/// The target's disk space.
pub(super) async fn capacity(core: &ControlCore) -> Result<Capacity, AisError> {
    let mut mountpaths = BTreeMap::new();
    let all = core.backend.mountpaths().await.map_err(error::of)?;
    let view = core.view().map_err(error::of)?;
    let cs_err = space::words(&view.config, &all);
    for facts in all.into_iter().filter(|facts| facts.disabled.is_none()) {
        let pct_used = i32::try_from(percent(facts.used, facts.total())).unwrap_or(100);
        let mut mountpath = CapacityMountpath {
            mountpath_label: facts.label,
            disks: facts.disks,
            used: facts.used,
            avail: facts.free,
            pct_used,
            ..CapacityMountpath::default()
        };
        mountpath.fs.fs = facts.device;
        mountpath.fs.fs_type = facts.fs_type;
        mountpath.fs.fs_id = facts.fs_id;
        mountpaths.insert(facts.path, mountpath);
    }
    Ok(Capacity { cs_err, ..Capacity::new(mountpaths) })
}

/// AIS's name for a node's uptime, in nanoseconds.
const UPTIME: &str = "up.ns.time";

/// A node's statistics under AIS's names. Only the target counts requests. Mounts report to any node.
fn tracker(core: &ControlCore, role: Role) -> BTreeMap<String, u64> {
    let uptime = u64::try_from(core.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let mut counters = core.backend.counters();
    counters.retain(|name, _| {
        role == Role::Target || name.starts_with("mount.") || name == weir_work::IO_FALLBACK
    });
    let counters = counters.into_iter().map(|(name, v)| (name, u64::try_from(v).unwrap_or(0)));
    counters.chain([(UPTIME.to_owned(), uptime)]).collect()
}

/// The kind of a statistic, as AIS names it.
fn metric_kind(name: &str) -> &'static str {
    match name {
        UPTIME => "special",
        _ if name.ends_with(".size") => "size",
        _ if name.ends_with(".ns.total") => "total",
        _ => "counter",
    }
}

/// A node's statistics and disk space. A gateway has no space.
pub(super) async fn stats(
    core: &ControlCore,
    view: &ClusterView,
    id: &NodeId,
) -> Result<NodeStats, AisError> {
    let node = find(view, id)?;
    let capacity = match node.role {
        Role::Gateway => Capacity::default(),
        Role::Target => capacity(core).await?,
    };
    let mut tracker = tracker(core, node.role);
    // AIS leaves out counters that are zero, and `ais performance` divides sizes by every counter that it gets.
    tracker.retain(|_, value| *value > 0);
    Ok(NodeStats { snode: node.into(), tracker, capacity })
}

/// The state flags of this process: whether it has started, and whether disks have failed or are too full.
pub(super) async fn state(core: &ControlCore, view: &ClusterView) -> Result<NodeStateFlags, AisError> {
    let mountpaths = core.backend.mountpaths().await.map_err(error::of)?;
    Ok(core.flags() | space::flags(&view.config, &mountpaths))
}

async fn status(core: &ControlCore, view: &ClusterView, id: &NodeId) -> Result<NodeStatus, AisError> {
    let node = find(view, id)?;
    let flags = match node.role {
        Role::Gateway => core.flags(),
        Role::Target => state(core, view).await?,
    };
    let state = NodeStateInfo::new(view, flags);
    let stats = stats(core, view, id).await?;
    let mut status = NodeStatus::new(node, view, state, stats, sys_info(core).await?);
    status.health = Some(core.health(view));
    status.unreachable_issuers = core.config.gate.unreachable_issuers();
    status.vitals = crate::vitals::of_process(core, view).await;
    status.unsaved = core.mounts.unsaved();
    status.fingerprints = core.config.fingerprints.clone();
    let client_ca = core.config.certificate.as_ref().and_then(|certificate| certificate.facts().client_ca);
    status.fingerprints.extend(client_ca.map(|digest| ("tls.client_ca".into(), format!("{digest:x}"))));
    status.rebalance_snap = jobs::running_rebalance(core, view, id);
    Ok(status)
}

/// Memory, CPU and disk space of this host.
pub(super) async fn sys_info(core: &ControlCore) -> Result<TargetSysInfo, AisError> {
    let capacity = capacity(core).await?;
    let fs_capacity = capacity.total_used.saturating_add(capacity.total_avail);
    Ok(TargetSysInfo {
        mem_cpu: on_worker(host::mem_cpu).await?,
        fs_used: capacity.total_used,
        fs_capacity,
        pct_fs_used: percent(capacity.total_used, fs_capacity),
    })
}
