//! The leader's part in moving objects: it begins a rebalance after the owners changed, and removes
//! decommissioned targets once they hold no objects. It also gives the protected names of silent targets to others,
//! and begins the sync of replicas.

use std::time::Duration;

use weir_cluster::{ClusterView, Job, JobId, JobOrder, Node, NodeFlags, NodeId};

use super::PeersState;
use super::process::Process;
use crate::raft::command::Command;
use crate::raft::node::RaftNode;
use crate::runtime;

/// Pause before a rebalance that could not move everything is repeated for the first time.
const REST_MIN: Duration = Duration::from_secs(60);
/// How long an absent target may take to return before its replicas are rebuilt on other targets. A restart
/// of its host then costs a comparison instead of a copy of all its objects. Tests use a short time, because
/// simulated runs are short.
const REBUILD_AFTER: Duration = Duration::from_secs(if cfg!(test) { 8 } else { 600 });
/// How long one round of the leader waits for every process to learn of new owners. The next round waits again.
const HAND_OVER_WAIT: Duration = Duration::from_millis(200);
/// The longest pause between two rebalances.
const REST_MAX: Duration = Duration::from_secs(3600);

impl RaftNode {
    /// Begins a rebalance if one is due, and removes decommissioned targets that hold no objects from the
    /// map.
    pub(super) async fn tend_moves(&self, view: &ClusterView) {
        if let Some(start) = due(view, crate::runtime::now_ns()) {
            self.change(start).await;
        }
        for node in leaving(view) {
            self.change(Command::RemoveNode { node }).await;
        }
    }
}

impl RaftNode {
    /// Gives the names that absent targets own in protected buckets to the next targets that have the
    /// objects, and begins a sync if one is due.
    ///
    /// A target keeps its names while it may hold a lease from before it was marked away. To get another lease it must
    /// first apply that mark. It then serves none of these names until the map shows it as present.
    pub(super) async fn tend_replicas(
        &self,
        peers_state: &PeersState,
        view: &ClusterView,
        others: &[Process],
    ) {
        let Some(replicas) = view.bmd.replicas() else { return };
        if replicas.is_handing_over
            && matches!(
                runtime::timeout(HAND_OVER_WAIT, self.wait_applied(peers_state, view.index)).await,
                Ok(true)
            )
        {
            self.change(Command::HandedOver { owners: replicas.changed() }).await;
        }
        let is_away = |target: &&Node| !target.holds_replicas() && replicas.has_all(target.id.as_str());
        let away: Vec<&Node> = view.smap.targets.values().filter(is_away).collect();
        for target in &away {
            let heeds = view.me.is(target) || {
                let mut leading = peers_state.leading.lock();
                let process = others.iter().find(|process| process.nodes.contains(&target.id));
                let (Some(leading), Some(process)) = (leading.as_mut(), process) else { continue };
                leading.heeds(process, view.index, runtime::now())
            };
            if heeds {
                let node = target.id.clone();
                self.change(Command::LoseReplicas { node, has_lost_data: false, has_mirrors: false }).await;
            }
        }
        let now_ns = crate::runtime::now_ns();
        let may_return = |id: &NodeId| {
            let since_ns = self.published().absences().excluded_since_ns(id);
            since_ns.is_some_and(|since_ns| now_ns < since_ns.saturating_add(REBUILD_AFTER.as_nanos() as u64))
        };
        if !away.is_empty() || replicas.waits_for_return(may_return) {
            return;
        }
        if let Some(start) = sync_due(view, now_ns) {
            self.change(start).await;
        }
    }
}

/// Returns the command that begins a sync of replicas, if one is due. After a sync that could not do everything, the
/// next one waits for [`rest_ns`].
fn sync_due(view: &ClusterView, now_ns: u64) -> Option<Command> {
    let replicas =
        view.bmd.replicas().filter(|replicas| !replicas.is_settled() && !replicas.is_handing_over)?;
    let plan = replicas.is_wanted_anywhere().then_some(replicas.plan)?;
    let of_plan = || view.jobs.iter().filter(|job| job.order.syncs() == Some(plan));
    if of_plan().any(|job| job.runs() || job.stopped.is_some()) {
        return None;
    }
    let (count, last_ns) =
        of_plan().filter_map(|job| job.ended_ns).fold((0, 0), |(n, last), end| (n + 1, last.max(end)));
    if now_ns < last_ns.saturating_add(rest_ns(count)) {
        return None;
    }
    let order = Box::new(JobOrder::SyncReplicas { plan, map_version: 0 });
    Some(Command::StartJob { id: JobId::generate(runtime::random()), order, now_ns, caller: None })
}

/// Returns the command that begins a rebalance, if one is due. None is due while one runs, or after a user
/// stopped one since the last change of owners. After a rebalance that could not move everything, the next
/// one waits for [`rest_ns`].
fn due(view: &ClusterView, now_ns: u64) -> Option<Command> {
    let version = view.moving.as_ref()?.version;
    let holds_up = |job: &Job| job.runs() || job.stopped.is_some();
    if view.jobs.rebalances_to(version).any(|job| holds_up(job)) {
        return None;
    }
    let ends = view.jobs.rebalances_to(version).filter_map(|job| job.ended_ns);
    let (count, last_ns) = ends.fold((0, 0), |(count, last), end| (count + 1, last.max(end)));
    if now_ns < last_ns.saturating_add(rest_ns(count)) {
        return None;
    }
    let order = weir_cluster::JobOrder::Rebalance { version };
    let id = view.jobs.next_rebalance().ok()?;
    Some(Command::StartJob { id, order: Box::new(order), now_ns, caller: None })
}

/// Exponential backoff between rebalances to the same owners, in nanoseconds. `ended` is how many have ended
/// so far.
fn rest_ns(ended: u32) -> u64 {
    match ended {
        0 => 0,
        ended => (REST_MIN * 2u32.pow((ended - 1).min(10))).min(REST_MAX).as_nanos() as u64,
    }
}

fn leaving(view: &ClusterView) -> Vec<weir_cluster::NodeId> {
    let holds = |id: &str| view.moving.as_ref().is_some_and(|m| m.holders().contains(id));
    let targets = view.smap.targets.values().filter(|t| t.flags.any(NodeFlags::DECOMMISSION));
    // The sync that follows a change of owners moves the open uploads of protected buckets.
    let needs = |id: &str| {
        let is_here = view.smap.targets.get(id).is_some_and(Node::is_here);
        view.bmd.replicas().is_some_and(|replicas| replicas.needs(id) || is_here && !replicas.is_settled())
    };
    targets.filter(|t| !holds(t.id.as_str()) && !needs(t.id.as_str())).map(|t| t.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_grow_and_are_bounded() {
        let minutes = |ended| rest_ns(ended) / 60_000_000_000;
        assert_eq!([0, 1, 2, 3, 6, 7, 500].map(minutes), [0, 1, 2, 4, 32, 60, 60]);
    }
}
