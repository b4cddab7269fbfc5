//! Targets that join, leave, and enter maintenance by command.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use weir_faultdisk::rng::Rng;

use super::Event;
use crate::cluster::{Cluster, until};
use crate::error::ChaosError;

/// Time limit for a process to end by itself after its target left the cluster.
const END: Duration = Duration::from_secs(30);

pub(super) fn join(event: &Event<'_, '_>) -> Result<(), ChaosError> {
    let spare = event.cluster().spare();
    let spare = spare.ok_or_else(|| ChaosError::Usage("there is no spare target that could join".into()))?;
    event.taken.lock().insert(spare);
    enter(event.cluster(), spare)
}

pub(super) fn leave(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let target = event.take_target(dice)?;
    decommission(event.cluster(), target)
}

pub(super) fn maintenance(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let cluster = event.cluster();
    let target = event.take_target(dice)?;
    let id = cluster.node(target).id();
    act(cluster, "start-maintenance", &id, |flags| flags & 4 != 0)?;
    cluster.rested(&id)?;
    event.scene.more(event.operations)?;
    let before = known_rebalances(cluster)?;
    act(cluster, "stop-maintenance", &id, |flags| flags & 4 == 0)?;
    cluster.flagged(&id, 0)?;
    cluster.rebalanced(&before)
}

pub(super) fn erase(event: &Event<'_, '_>, dice: &mut Rng) -> Result<(), ChaosError> {
    let (cluster, target) = (event.cluster(), event.take_target(dice)?);
    let id = cluster.node(target).id();
    event.scene.lose(target, true);
    cluster.node(target).kill();
    cluster.node(target).renew(cluster.common())?;
    event.scene.more(event.operations)?;
    act(cluster, "rm-unsafe", &id, |_| false)?;
    enter(cluster, target)?;
    event.scene.lose(target, false);
    Ok(())
}

/// Starts the spare target and waits until it has all objects that it owns.
pub(super) fn enter(cluster: &Cluster, spare: usize) -> Result<(), ChaosError> {
    let before = known_rebalances(cluster)?;
    cluster.set_member(spare, true);
    cluster.start_node(spare)?;
    let id = cluster.node(spare).id();
    cluster.flagged(&id, 0)?;
    cluster.rebalanced(&before)
}

/// Decommissions a target. A new, empty target then takes over its index and becomes the spare target.
pub(super) fn decommission(cluster: &Cluster, target: usize) -> Result<(), ChaosError> {
    let id = cluster.node(target).id();
    act(cluster, "decommission-node", &id, |flags| flags & 8 != 0)?;
    cluster.off_the_map(&id)?;
    cluster.set_member(target, false);
    let mut node = cluster.node(target);
    if !node.ends(END) {
        // Kill the node: it gets no order to stop if the leader died in the meantime.
        node.kill();
    }
    node.renew(cluster.common())
}

/// The rebalances that are known now, by ID.
fn known_rebalances(cluster: &Cluster) -> Result<BTreeMap<String, bool>, ChaosError> {
    until("a gateway lists the rebalances", || cluster.rebalances())
}

/// Carries out an action on a target. If the answer was lost, the target's flags show whether it succeeded.
fn act(cluster: &Cluster, action: &str, id: &str, done: impl Fn(u64) -> bool) -> Result<(), ChaosError> {
    let body = json!({"action": action, "value": {"sid": id}});
    let is_done = |_: &crate::http::Answer| match cluster.map() {
        None => false,
        Some(map) => map["tmap"][id]["flags"].as_u64().is_none_or(&done),
    };
    cluster.command("PUT", "/v1/cluster", &body, is_done).map(drop)
}
