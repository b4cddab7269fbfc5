//! Requests about the whole cluster: health, `what=` queries, configuration, jobs.

use std::sync::Arc;
use std::time::Instant;

use weir_agreement::{Command, runtime};
use weir_ais::headers::names;
use weir_ais::live::{Problem, Severity};
use weir_ais::{AisError, ClusterPut, HealthQuery, NodeStateInfo, Unsupported, What};
use weir_cluster::Role;

use super::{Answer, error, jobs, json, members, node, others};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// `/v1/health`.
pub(super) async fn health(core: &ControlCore, query: HealthQuery) -> Answer {
    if let Some(answer) = probe(core, query) {
        return answer;
    }
    let view = core.view().map_err(error::of)?;
    Ok(with_uptime(core, json(&NodeStateInfo::new(&view, node::state(core, &view).await?))))
}

/// `/v1/health?problems=true`: fails with the first critical problem of the cluster.
pub(super) async fn problems(core: &Arc<ControlCore>) -> Answer {
    let critical = |all: Arc<[Problem]>| all.iter().find(|one| one.severity == Severity::Critical).cloned();
    let what = match crate::page::current_problems(core).await.map(critical) {
        Some(None) => return Ok(with_uptime(core, ControlResponse::new(200))),
        // The route may be open to everybody, and the text may name objects.
        Some(Some(Problem { kind, .. })) => format!("critical problem {}: see weir top", kind.as_str()),
        None => "this node does not know the state of the cluster".into(),
    };
    Err(AisError::Unavailable { what, retry_s: 1 })
}

/// Answers a probe from memory, on any thread. `None` for the query that needs the disks.
pub(super) fn probe(core: &ControlCore, query: HealthQuery) -> Option<Answer> {
    let view = core.view().ok()?;
    let passes = match query {
        HealthQuery::Alive => Ok(true),
        HealthQuery::Ready if core.is_clock_refused(&view) => Err(crate::NotInService::Clock),
        HealthQuery::Ready => Ok(core.backend.is_ready()),
        HealthQuery::Serving => core.takes_clients(&view).map(|()| true),
        // A follower need not ask the leader: its own valid lease shows that a leader was active recently.
        HealthQuery::PrimaryReady if !core.raft.lease().holds(Instant::now()) => Ok(false),
        HealthQuery::PrimaryReady => core.is_current(&view).map(|()| true),
        HealthQuery::InService => core.in_service().map(|()| true),
        HealthQuery::IsPrimary => Ok(core.raft.would_lead(Instant::now())),
        HealthQuery::State { .. } | HealthQuery::Problems => return None,
    };
    Some(match passes {
        Ok(passes) => Ok(with_uptime(core, ControlResponse::new(if passes { 200 } else { 503 }))),
        Err(why) => Err(AisError::Unavailable { what: why.to_string(), retry_s: 1 }),
    })
}

/// Each gateway reports the uptime of its own process as the cluster's uptime too.
fn with_uptime(core: &ControlCore, response: ControlResponse) -> ControlResponse {
    let up = core.started.elapsed().as_nanos().to_string();
    response.with(names::NODE_UPTIME, up.as_str()).with(names::CLUSTER_UPTIME, up)
}

/// `/v1/cluster?what=`.
pub(super) async fn about(core: &ControlCore, what: What, asked: &Asked<'_>) -> Answer {
    let me = core.raft.published().me();
    match what {
        What::NodeStats | What::SysInfo => {
            let gateway = me.gateway.iter().cloned().collect();
            let (gateways, targets) = match what {
                // As in AIS, only the gateway that is asked reports its own statistics.
                What::NodeStats => (gateway, others::here(core, Role::Target)?),
                _ => (others::here(core, Role::Gateway)?, others::here(core, Role::Target)?),
            };
            let proxy = others::of_each(core, gateways, &what).await?;
            let target = others::of_each(core, targets, &what).await?;
            Ok(json(&serde_json::json!({ "proxy": proxy, "target": target })))
        }
        What::Mountpaths => {
            let targets = others::of_each(core, others::here(core, Role::Target)?, &what).await?;
            Ok(json(&serde_json::json!({ "targets": targets })))
        }
        What::JobStatus | What::JobStatusAll | What::JobSnaps | What::JobsRunning => {
            jobs::of_cluster(core, &what, &asked.body).await
        }
        other => node::about(core, &node::own(core)?, other, &asked.body).await,
    }
}

/// `PUT /v1/cluster`.
pub(super) async fn change(
    core: &Arc<ControlCore>,
    assignments: Option<Vec<(String, String)>>,
    transient: bool,
    asked: &Asked<'_>,
) -> Answer {
    let now_ns = runtime::now_ns();
    let command = match ClusterPut::read(assignments, &asked.body)? {
        ClusterPut::SetConfig(_) if transient => {
            return Err(Unsupported::new("set", "configuration that does not survive a restart").into());
        }
        ClusterPut::SetConfig(config) => {
            let present = core.view().map_err(error::of)?.config.clone();
            present.patched(&config)?;
            present.expect_effect(&config)?;
            Command::SetConfig { config, now_ns }
        }
        ClusterPut::ResetConfig => {
            core.raft.propose(Command::ResetConfig { now_ns }).await.map_err(error::of)?;
            // That command switches eviction off, as it does in nodes of earlier versions.
            let config = weir_cluster::ConfigPatch::new([("lru.enabled".into(), "true".into())], false)?;
            Command::SetConfig { config, now_ns }
        }
        ClusterPut::StartJob(msg) => return jobs::start_kind(core, msg, asked).await,
        ClusterPut::StopJob(msg) => return jobs::stop(core, &msg, &asked.body).await,
        ClusterPut::ResetStats { .. } => return Err(Unsupported::new("reset", "statistics").into()),
        ClusterPut::RotateLogs => return others::change_all(core, &asked.body).await,
        ClusterPut::Node(action) => return members::act(core, &action).await,
        ClusterPut::Finalize => {
            // This release has the format of the previous one, and migrates older clusters before it serves.
            return Ok(json(&weir_ais::FinalizedJson {
                changed: false,
                format: weir_cluster::Format::NEWEST,
            }));
        }
        ClusterPut::Shutdown => return members::shutdown(core).await,
        ClusterPut::Unsupported(what) => return Err(what.into()),
    };
    core.raft.propose(command).await.map_err(error::of)?;
    Ok(ControlResponse::new(200))
}
