//! Answers the requests that change the cluster's membership: a new leader, actions on nodes, and shutdown.

use weir_agreement::PeerCall;
use weir_ais::{AisError, NodeAction, NodeActionKind, Unsupported};
use weir_cluster::{NodeId, Role};

use super::{Answer, error};
use crate::ControlResponse;
use crate::core::ControlCore;

/// Carries out an action on nodes. Answers with the ID of the rebalance that the action causes, if any.
pub(super) async fn act(core: &ControlCore, action: &NodeAction) -> Answer {
    let view = core.view().map_err(error::of)?;
    let drops_objects =
        action.kind == NodeActionKind::Decommission && action.rm_user_data && action.skip_rebalance;
    for id in &action.nodes {
        let node = view.smap.node(id).ok_or_else(|| AisError::NodeNotFound(id.clone()))?;
        if drops_objects && node.role == Role::Target {
            let what =
                format!("the objects of {node} before they are moved (rm_user_data with skip_rebalance)");
            return Err(Unsupported::new("remove", what).into());
        }
    }
    let rebalance = crate::membership::act(&core.jobs, action).await.map_err(error::of)?;
    let id = rebalance.map(|id| id.to_string()).unwrap_or_default();
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id))
}

/// `PUT /v1/cluster/proxy/<id>`.
pub(super) async fn set_primary(core: &ControlCore, id: &str) -> Answer {
    let id = NodeId::new(id)?;
    core.raft.set_primary(&id).await.map_err(error::of)?;
    Ok(ControlResponse::new(200))
}

/// Stops every process, this one last.
pub(super) async fn shutdown(core: &ControlCore) -> Answer {
    let view = core.view().map_err(error::of)?;
    let own = core.raft.published().me().clone();
    for node in view.smap.targets.values().chain(view.smap.gateways.values()).filter(|n| !own.is(n)) {
        if let Err(error) = core.at_target(node, PeerCall::Stop).await {
            tracing::warn!("cannot tell {node} to stop: {error}");
        }
    }
    core.backend.request_stop();
    Ok(ControlResponse::new(200))
}
