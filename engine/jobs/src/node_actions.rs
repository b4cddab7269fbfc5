//! Changes the cluster's membership by command: maintenance, decommissioning, shutdown.
//!
//! A target in maintenance or being decommissioned owns no names. A rebalance moves its objects to their
//! owners, and they stay readable meanwhile. Once a decommissioned target holds no objects, the leader
//! removes it from the map, and it is told to stop.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, ControlError, PeerCall, Refused, runtime};
use weir_cluster::{JobId, Node, NodeAction, NodeActionKind, NodeFlags, NodeId, Role};

use crate::core::Core;
use crate::runner::rebalances::begin_rebalance;

/// How long the response waits for the rebalance to begin, so that it can include its ID.
const BEGIN_MAX: Duration = Duration::from_secs(2);
/// Pause between two checks.
const LOOK: Duration = Duration::from_millis(50);

/// Carries out an action on several nodes, one after the other. After an error the remaining nodes are not
/// changed. Returns the ID of the rebalance that the action causes, if any.
pub async fn act(core: &Arc<Core>, action: &NodeAction) -> Result<Option<JobId>, ControlError> {
    act_with_fence(core, action, |_| std::future::ready(Ok(()))).await
}

/// Like [`act`], for targets that serve reads without a lease. A forced removal waits for `fence` before its first change,
/// so that a refusal leaves no trace, and again before other targets may write the node's keys.
pub async fn act_with_fence<F: Future<Output = Result<(), ControlError>>>(
    core: &Arc<Core>,
    action: &NodeAction,
    fence: impl Fn(NodeId) -> F,
) -> Result<Option<JobId>, ControlError> {
    let before = moving_version(core)?;
    for id in &action.nodes {
        let is_forced = action.kind == NodeActionKind::RemoveUnsafe;
        if is_forced && core.view()?.smap.node(id).is_some_and(|node| !node.is_here()) {
            fence(NodeId::new(id.as_str())?).await?;
        }
        act_on(core, action, id, &fence).await?;
    }
    let id = match moving_version(core)? {
        // The action did not change the owners. A rebalance that runs for another reason continues.
        after if after == before || after.is_none() => None,
        _ if action.skip_rebalance => {
            leave_objects(core).await?;
            None
        }
        _ if core.view()?.config.rebalance.enabled => begun(core).await,
        // A decommissioned node must hand its objects over, even if automatic rebalances are disabled.
        _ if action.kind == NodeActionKind::Decommission => begin_rebalance(core).await?,
        _ => None,
    };
    Ok(id)
}

/// The map version at which the owners last changed. `None` if every object is at its owner.
fn moving_version(core: &Core) -> Result<Option<u64>, ControlError> {
    Ok(core.view()?.moving.as_ref().map(|moving| moving.version))
}

async fn act_on<F: Future<Output = Result<(), ControlError>>>(
    core: &Arc<Core>,
    action: &NodeAction,
    id: &str,
    fence: &impl Fn(NodeId) -> F,
) -> Result<(), ControlError> {
    let view = core.view()?;
    let Some(node) = view.smap.node(id).cloned() else {
        return Err(Refused::NodeNotFound(NodeId::new(id)?).into());
    };
    if !matches!(action.kind, NodeActionKind::StopMaintenance | NodeActionKind::Shutdown) {
        refuse_leader(core, &node).await?;
    }
    match action.kind {
        NodeActionKind::StartMaintenance => {
            flag(core, &node, NodeFlags::MAINTENANCE, NodeFlags::default()).await
        }
        NodeActionKind::StopMaintenance => {
            let resting = NodeFlags::MAINTENANCE.with(NodeFlags::MAINTENANCE_REBALANCED);
            flag(core, &node, NodeFlags::default(), resting).await
        }
        NodeActionKind::Decommission => decommission(core, node, action.no_shutdown).await,
        NodeActionKind::Shutdown => stop(core, &node).await,
        NodeActionKind::RemoveUnsafe if node.is_here() => {
            Err(Refused::Invalid(format!("rm-unsafe {node}: the node is reachable; decommission it")).into())
        }
        NodeActionKind::RemoveUnsafe => {
            // The node may have returned since the check. First take its names away, and wait until the node has
            // applied that change or has no lease. Only then may the other targets stop asking it for objects.
            flag(core, &node, NodeFlags::DECOMMISSION, NodeFlags::default()).await?;
            fence(node.id.clone()).await?;
            propose(core, Command::RemoveNode { node: node.id }).await
        }
    }
}

/// Stops the rebalance that the last change of the owners caused. Objects stay where they are, and their
/// owners read them from there.
async fn leave_objects(core: &Core) -> Result<(), ControlError> {
    match begun(core).await {
        Some(id) => propose(core, Command::StopJob { id, why: "no rebalance was wanted".into() }).await,
        None => Ok(()),
    }
}

/// The rebalance that the last change of the owners caused.
async fn begun(core: &Core) -> Option<JobId> {
    let asked = runtime::now();
    loop {
        let view = core.view().ok()?;
        let version = view.moving.as_ref()?.version;
        if let Some(job) = view.jobs.rebalances_to(version).last() {
            return Some(job.id.clone());
        }
        if runtime::since(asked) > BEGIN_MAX {
            return None;
        }
        runtime::sleep(LOOK).await;
    }
}

/// Refuses the action if the node is the leader.
async fn refuse_leader(core: &Core, node: &Node) -> Result<(), ControlError> {
    let view = core.view()?;
    if view.smap.primary == node.id {
        return Err(Refused::Invalid(format!(
            "{node} is the leader: transfer leadership to another gateway first (set-primary)"
        ))
        .into());
    }
    Ok(())
}

async fn decommission(core: &Arc<Core>, node: Node, no_shutdown: bool) -> Result<(), ControlError> {
    flag(core, &node, NodeFlags::DECOMMISSION, NodeFlags::default()).await?;
    if node.role == Role::Gateway {
        propose(core, Command::RemoveNode { node: node.id.clone() }).await?;
        return if no_shutdown { Ok(()) } else { stop(core, &node).await };
    }
    if !no_shutdown {
        runtime::spawn(stop_when_gone(core.clone(), node));
    }
    Ok(())
}

/// Waits until the leader has removed the target from the map, then stops its process.
async fn stop_when_gone(core: Arc<Core>, node: Node) {
    loop {
        runtime::sleep(LOOK).await;
        let Ok(view) = core.view() else { continue };
        match view.smap.targets.get(&node.id) {
            // The decommissioning was cancelled.
            Some(target) if !target.flags.any(NodeFlags::DECOMMISSION) => return,
            Some(_) => {}
            None => break,
        }
    }
    if let Err(error) = stop(&core, &node).await {
        tracing::warn!("{node} has left, but cannot be told to stop: {error}");
    }
}

async fn stop(core: &Core, node: &Node) -> Result<(), ControlError> {
    core.at_target(node, PeerCall::Stop).await.map(drop)
}

async fn flag(core: &Core, node: &Node, set: NodeFlags, clear: NodeFlags) -> Result<(), ControlError> {
    propose(core, Command::SetFlags { node: node.id.clone(), set, clear }).await
}

async fn propose(core: &Core, command: Command) -> Result<(), ControlError> {
    core.raft.propose(command).await.map(drop)
}
