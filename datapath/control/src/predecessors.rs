//! Takes lost nodes off the map without an operator, where that loses no data.
//!
//! | node | removed by |
//! |---|---|
//! | a *predecessor*: it is offline, and a new node has its role and control address, as after a pod's volumes were emptied | the new node |
//! | an ephemeral target that stays offline | the leader |

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cluster::{ClusterView, Node, NodeAction, NodeActionKind, Role};
use weir_jobs::Core;

/// Pause between two looks at the map.
const LOOK: Duration = Duration::from_secs(1);
/// How long an ephemeral target may be offline. A restart of its process takes less, and writes of its keys fail meanwhile.
const EPHEMERAL_AWAY_MAX: Duration = Duration::from_secs(60);

/// Removes each predecessor as soon as that loses nothing.
pub(crate) async fn remove_forever(core: Arc<Core>) {
    loop {
        runtime::sleep(LOOK).await;
        let Ok(view) = core.view() else { continue };
        for node in predecessors(&view).filter(|node| !may_have_last_copies(&view, node)) {
            remove(&core, node, "had the address of this node").await;
        }
    }
}

/// While this process leads, removes the ephemeral targets that stay offline, if another target can take their keys.
pub(crate) async fn expire_forever(core: Arc<Core>) {
    loop {
        runtime::sleep(LOOK).await;
        let Some(view) = core.view().ok().filter(|_| core.raft.would_lead(runtime::now())) else { continue };
        let is_lost =
            |target: &&Node| core.raft.published().absences().silent_for(&target.id) > EPHEMERAL_AWAY_MAX;
        if view.smap.active_targets().any(Node::is_here) {
            let lost =
                Vec::from_iter(view.smap.targets.values().filter(|one| one.is_ephemeral()).filter(is_lost));
            for target in lost {
                remove(&core, target, "is ephemeral and still offline").await;
            }
        }
    }
}

async fn remove(core: &Arc<Core>, node: &Node, why: &str) {
    let action = NodeAction {
        kind: NodeActionKind::RemoveUnsafe,
        nodes: vec![node.id.to_string()],
        skip_rebalance: false,
        rm_user_data: false,
        no_shutdown: true,
    };
    match crate::membership::act(core, &action).await {
        Ok(_) => tracing::info!("{} {why}: removed from the cluster", node.id),
        Err(error) => tracing::debug!("{} stays in the cluster for now: {error}", node.id),
    }
}

fn predecessors(view: &ClusterView) -> impl Iterator<Item = &Node> {
    let own = || view.me.ids().filter_map(|id| view.smap.node(id.as_str())).filter(|node| node.is_here());
    let all = view.smap.gateways.values().chain(view.smap.targets.values());
    all.filter(move |old| {
        !old.is_here() && own().any(|new| (new.role, &new.intra_control) == (old.role, &old.intra_control))
    })
}

/// The disks of a predecessor may only be unmounted, and the cluster refuses the disks of a removed target.
fn may_have_last_copies(view: &ClusterView, node: &Node) -> bool {
    let is_needed = view.bmd.replicas().is_some_and(|replicas| replicas.needs(node.id.as_str()));
    node.role == Role::Target
        && !node.is_ephemeral()
        && (is_needed || view.bmd.unprotected().next().is_some())
}
