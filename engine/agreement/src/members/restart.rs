//! A planned stop: the process hands over its leadership and its names before it stops answering.
//!
//! | step | who | afterwards |
//! |---|---|---|
//! | 1 | a process that leads | another voter leads |
//! | 2 | its keepalives announce the stop | |
//! | 3 | the leader marks it away and restarting | requests that need its target wait; remote objects have stand-ins |
//! | 4 | the leader, once the process has applied the mark | other targets own its protected names |
//! | 5 | the leader, when it is back or [`RESTART_MAX`] has passed | requests wait no longer |
//!
//! Steps 3 and 4 are those of a silent target, only earlier. So a step that fails costs time, and never data.
//! [Decision 80](../../../../docs/decisions/0080-restarts.md) has the reasons.

use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_cluster::{ClusterView, Node, NodeFlags, NodeId, Role};
use weir_types::limits::RESTART_SECONDS_MAX;

use super::PeersState;
use super::backoff::EAGER;
use crate::ControlError;
use crate::raft::command::Command;
use crate::raft::node::RaftNode;
use crate::runtime;

/// How long a target that has announced its stop is expected back.
const RESTART_MAX: Duration = Duration::from_secs(RESTART_SECONDS_MAX);
/// How long step 1 may take. The voters alone wait 1.2 s.
const LEAD_MAX: Duration = Duration::from_secs(3);
/// How long steps 2 to 4 may take. They are three changes of the log, and a busy disk needs a second for each. Without
/// them, the clients would wait as long for the mark of a silent target.
const NAMES_MAX: Duration = Duration::from_secs(5);
/// Announcements that may fail before the process gives up. Its leader is stopping too.
const FAILURES_MAX: usize = 10;

impl RaftNode {
    /// Steps 1 and 2. Resolves when step 4 is done, or cannot be done in time. Any thread may call this.
    pub async fn prepare_to_stop(&self) {
        let node = self.clone();
        let work = async move {
            let Some(peers_state) = node.peers_state() else { return };
            peers_state.stopping.store(true, Ordering::Relaxed);
            let _ = runtime::timeout(LEAD_MAX, node.pass_the_lead()).await;
            let announced = runtime::timeout(NAMES_MAX, node.announce_stop(peers_state)).await;
            if let Err(why) = announced.unwrap_or(Err("the leader needs too long")) {
                tracing::info!("this target stops without a graceful failover: {why}");
            }
            // Without the mark, ordinary keepalives keep the lease for the drain.
            let is_marked = node.view().is_ok_and(|view| own_target(&view).is_some_and(Node::is_restarting));
            peers_state.announcing.store(is_marked, Ordering::Relaxed);
        };
        // This fails only if the control thread has ended.
        let _ = self.thread().run(Box::pin(work)).await;
    }

    async fn pass_the_lead(&self) {
        let (Ok(view), (voters, _)) = (self.view(), self.membership()) else { return };
        let may_lead = |id: &&NodeId| {
            !view.me.has(id.as_str()) && voters.contains(&id.digest()) && self.electable(id).is_ok()
        };
        for gateway in view.smap.gateways.keys().filter(may_lead) {
            if !self.leads() {
                return;
            }
            // On a task of its own: a hand-over that is dropped halfway would leave the heartbeats off.
            match self.set_primary(gateway).await {
                Ok(()) => return tracing::info!("leadership was transferred to {gateway}"),
                Err(error) => tracing::info!("cannot transfer leadership to {gateway}: {error}"),
            }
        }
    }

    /// Fails with the reason why the other nodes do not expect the stop.
    async fn announce_stop(&self, peers_state: &PeersState) -> Result<(), &'static str> {
        let mut failures = 0;
        while let Ok(view) = self.view() {
            let Some(target) = own_target(&view) else { return Ok(()) };
            let has_names = view.bmd.replicas().is_some_and(|replicas| replicas.has_all(target.id.as_str()));
            if target.is_restarting() && !has_names {
                tracing::info!("the other nodes expect this target to stop");
                return Ok(());
            }
            match () {
                () if !target.is_restarting() && !may_restart(&view, target) => {
                    return Err("the cluster's state allows no restart");
                }
                () if failures >= FAILURES_MAX => return Err("no leader takes the announcement"),
                () if self.leads() => return Err("no other gateway has become the leader"),
                () if !self.lease().holds(runtime::now()) => return Err("it has no lease"),
                () => {}
            }
            peers_state.announcing.store(true, Ordering::Relaxed);
            // Each keepalive also tells the leader how far this process has applied the log, which step 4 needs.
            self.say_hello(peers_state, &mut failures).await;
            runtime::sleep(EAGER).await;
        }
        Ok(())
    }

    /// Step 3, in the background, and for one process at a time.
    pub(super) fn mark_restarting(&self, peers_state: &PeersState, nodes: Vec<Node>) {
        let Ok(alone) = peers_state.marking_restart.clone().try_lock_owned() else { return };
        let (Ok(view), Some(main)) = (self.view(), nodes.first().map(|node| node.id.to_string())) else {
            return;
        };
        let target = nodes.iter().find_map(|node| view.smap.targets.get(&node.id));
        if !target.is_some_and(|target| may_restart(&view, target))
            || !peers_state.admitting.lock().insert(main.clone())
        {
            return;
        }
        tracing::info!("{main} is stopping: marked offline");
        let leader = self.clone();
        runtime::spawn(async move {
            // No timeout: the entries would stay in the log, and the next process would be marked too.
            if let Some(Err(error)) = leader.during_term(leader.write_restart_marks(nodes)).await {
                tracing::warn!("the map is not changed: {error}");
            }
            if let Some(peers_state) = leader.peers_state() {
                peers_state.admitting.lock().remove(&main);
            }
            drop(alone);
        });
    }

    async fn write_restart_marks(&self, nodes: Vec<Node>) -> Result<(), ControlError> {
        for node in nodes {
            let is_target = node.role == Role::Target;
            let set = if is_target { NodeFlags::AWAY.with(NodeFlags::RESTARTING) } else { NodeFlags::AWAY };
            self.write(Command::SetFlags { node: node.id, set, clear: NodeFlags::default() }).await?;
        }
        Ok(())
    }

    /// Step 5.
    pub(super) async fn end_restarts(&self, view: &ClusterView) {
        for target in view.smap.targets.values().filter(|target| target.flags.any(NodeFlags::RESTARTING)) {
            let since_ns = self.published().absences().since_ns(&target.id);
            let is_late = |since_ns| {
                Duration::from_nanos(crate::runtime::now_ns().saturating_sub(since_ns)) >= RESTART_MAX
            };
            if target.is_here() || since_ns.is_some_and(is_late) {
                let (set, clear) = (NodeFlags::default(), NodeFlags::RESTARTING);
                self.change(Command::SetFlags { node: target.id.clone(), set, clear }).await;
            }
        }
    }
}

fn own_target(view: &ClusterView) -> Option<&Node> {
    view.smap.targets.get(view.me.target.as_ref()?)
}

/// Whether a target may be marked away before it has stopped.
fn may_restart(view: &ClusterView, target: &Node) -> bool {
    // If all hosts stop together, all but one stay in sync. None of them is then needed for the others to start.
    let is_first = !view.smap.targets.values().any(Node::is_restarting);
    // The mark would undo the acknowledged PUTs that the other targets do not have yet.
    let delays_replicas = view
        .bmd
        .iter()
        .any(|(bucket, info)| view.bmd.is_protected(bucket) && info.props.replicas_after().is_some());
    target.is_here() && target.is_active() && is_first && !delays_replicas
}
