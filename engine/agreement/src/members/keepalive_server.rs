//! Answers keepalives on the leader: a lease for a process that is on the map and up to date, admission for a
//! new one.

use weir_cluster::{ClusterView, Fault, Node, NodeFlags};

use super::monitor::is_held;
use super::{LeaderState, PeersState};
use crate::ControlError;
use crate::peers::{Keepalive, KeepaliveAnswer};
use crate::raft::command::Command;
use crate::raft::node::RaftNode;
use crate::raft::pure_cache;
use crate::raft::types::Peer;
use crate::runtime::{self, Bug, injected};

impl RaftNode {
    /// Answers the keepalive of a process. One that `is_stopping` gets leases although it is marked away, so that it
    /// can finish the requests that it has begun.
    pub fn hear(&self, mut hello: Keepalive, is_stopping: bool) -> KeepaliveAnswer {
        let (Some(peers_state), Ok(view)) = (self.peers_state(), self.view()) else {
            return KeepaliveAnswer::NotLeader;
        };
        if !self.leads() {
            return KeepaliveAnswer::NotLeader;
        }
        let Some(main) = hello.nodes.first() else { return KeepaliveAnswer::Removed };
        let known = |n: &Node| view.smap.node(n.id.as_str()).is_some();
        let is_new = is_new(&hello);
        if !is_new && !hello.nodes.iter().any(known) {
            return KeepaliveAnswer::Removed;
        }
        // Once the map shows a target as ephemeral, its keepalives need not walk over all buckets again.
        if !view.smap.node(main.id.as_str()).is_some_and(Node::is_ephemeral)
            && let Err(why) = pure_cache::admit(&view, main)
        {
            return KeepaliveAnswer::Refused(why);
        }
        if hello.applied > self.progress().last_log {
            // The process has a newer state than this one, so this one cannot vouch for it.
            return KeepaliveAnswer::Wait;
        }
        let mut leading = peers_state.leading.lock();
        let Some(leading) = leading.as_mut() else { return KeepaliveAnswer::NotLeader };
        let (id, endpoint, now) = (main.id.as_str(), main.intra_control.authority(), runtime::now());
        // Wait if this ID was heard from another address, or another ID from this address, within the last
        // lease duration. In the second case the sender may have been removed from the map and replaced. Its
        // delayed messages must not admit it again beside its successor.
        if leading.is_elsewhere(&view, main, now) || leading.is_taken(id, &endpoint, now) {
            return KeepaliveAnswer::Wait;
        }
        let is_member = self.is_member(main);
        let is_current = |n: &Node| if is_stopping { is_mapped(&view, n) } else { is_on(&view, n) };
        let settled = is_member && hello.nodes.iter().filter(|n| is_new || known(n)).all(is_current);
        // A delayed keepalive from the time when a process was new may arrive after the process was removed,
        // while its old lease still runs. The challenge distinguishes such a replay from a live process.
        if let Some(nonce) =
            leading.challenge(id, (hello.fresh || asks_to_cache(main)) && !settled, hello.nonce, now)
        {
            return KeepaliveAnswer::Challenge { nonce };
        }
        let said = (hello.applied, hello.run_id);
        let (number, awake, monitor) = (main.id.digest(), self.vitals().awake(), &mut leading.monitor);
        monitor.track(&view.smap, awake);
        monitor.hear(number, said, std::mem::take(&mut hello.report), view.index, awake);
        let is_lagging = view.smap.node(id).is_some_and(|node| node.fault() == Some(Fault::Lagging));
        let may_lease = settled && !is_lagging && !monitor.is_stuck(number);
        // The leader cannot call a process at a new address before it has admitted it.
        let may_admit = monitor.may_return(number) || !is_member || !is_mapped(&view, main);
        let lease = leading.hear(id, said, self.progress().last_log, may_lease, now);
        if lease.is_some() {
            leading.monitor.note_lease(number, awake);
        }
        leading.lives_at(id, &endpoint);
        match (settled, is_stopping) {
            (false, false) if may_admit => self.admit(peers_state, hello),
            (true, true) => self.mark_restarting(peers_state, &view, hello.nodes),
            _ => {}
        }
        lease.map_or(if is_lagging { KeepaliveAnswer::Lagging } else { KeepaliveAnswer::Wait }, |left| {
            KeepaliveAnswer::Lease { millis: u64::try_from(left.as_millis()).unwrap_or(u64::MAX) }
        })
    }

    /// Adds a process to the map and to the Raft members, in the background. Each process has at most one
    /// admission in progress.
    fn admit(&self, peers_state: &PeersState, hello: Keepalive) {
        let Some(main) = hello.nodes.first().map(|n| n.id.to_string()) else { return };
        if !peers_state.admitting.lock().insert(main.clone()) {
            return;
        }
        let node = self.clone();
        runtime::spawn(async move {
            if let Err(error) = node.admit_nodes(&hello).await {
                tracing::warn!("cannot admit {main}: {error}");
            }
            if let Some(peers_state) = node.peers_state() {
                peers_state.admitting.lock().remove(&main);
            }
        });
    }

    /// Adds the nodes of a process to the map. A new process first follows the log as a learner. It goes on
    /// the map once it has every acknowledged change, because from then on it owns names and serves them at
    /// once.
    async fn admit_nodes(&self, hello: &Keepalive) -> Result<(), ControlError> {
        let Some(main) = hello.nodes.first() else { return Ok(()) };
        let view = self.view()?;
        if hello.nodes.iter().all(|node| view.smap.node(node.id.as_str()).is_none()) {
            self.add_learner(main).await?;
            let has_all = |leading: &LeaderState| leading.has_all(hello.applied);
            if !self.peers_state().is_some_and(|c| c.leading.lock().as_ref().is_some_and(has_all)) {
                return Ok(());
            }
        }
        note_successors(&view, &hello.nodes);
        for node in &hello.nodes {
            let view = self.view()?;
            let known = view.smap.node(node.id.as_str()).is_some();
            if is_on(&view, node) {
                continue;
            }
            if is_new(hello) {
                let admit = if asks_to_cache(node) { Command::AdmitCache } else { Command::Admit };
                self.write(admit(Box::new(node.clone()))).await?;
            } else if known {
                self.admit_again(node).await?;
            }
        }
        self.add_learner(main).await
    }

    /// Updates a node that is on the map, and clears its away flag. Fails if the node has been removed.
    ///
    /// The view does not show a removal that waits in the log, and [`Command::Admit`] would put the node back with its
    /// old objects. So an empty change of its flags goes first, which is refused after a removal. A command of its own
    /// would do that in one step, but earlier releases would stop at it during an upgrade.
    pub(super) async fn admit_again(&self, node: &Node) -> Result<(), ControlError> {
        let Some(peers_state) = self.peers_state() else { return Ok(()) };
        let _alone = peers_state.removing.lock().await;
        let (term, none) = (self.term_led(), NodeFlags::default());
        if !injected(Bug::ReturnAfterRemoval) {
            self.write(Command::SetFlags { node: node.id.clone(), set: none, clear: none }).await?;
        }
        if self.term_led() != term {
            return Err(ControlError::NoAgreement("another gateway became the leader meanwhile".into()));
        }
        self.write(Command::Admit(Box::new(node.clone()))).await.map(drop)
    }

    fn is_member(&self, main: &Node) -> bool {
        self.raft().metrics().borrow().membership_config.membership().get_node(&main.id.digest()).is_some()
    }

    /// Makes a process a Raft member, unless it is one already.
    async fn add_learner(&self, main: &Node) -> Result<(), ControlError> {
        let Some(peers_state) = self.peers_state() else { return Ok(()) };
        let _alone = peers_state.adding.lock().await;
        let id = main.id.digest();
        if !self.is_member(main) {
            let peer = Peer { node: main.id.to_string(), endpoint: main.intra_control.authority() };
            let added = self.raft().add_learner(id, peer, false).await;
            added.map_err(|e| ControlError::NoAgreement(e.to_string()))?;
        }
        Ok(())
    }
}

/// Whether the sender may be added to the map. A cache node always may, because it has no objects that could be outdated.
fn is_new(hello: &Keepalive) -> bool {
    hello.fresh || hello.nodes.iter().any(asks_to_cache) || injected(Bug::RemovedIsTakenIn)
}

/// Whether a node of a keepalive is that of a cache node. Only [`Command::AdmitCache`] sets its flag on the map.
fn asks_to_cache(node: &Node) -> bool {
    node.flags.any(NodeFlags::NON_ELECTABLE)
}

/// Warns if a new node has the address of a node on the map, and says what to do. Either an operator emptied
/// the state directory, or the address was given to another node.
fn note_successors(view: &ClusterView, nodes: &[Node]) {
    for new in nodes.iter().filter(|new| view.smap.node(new.id.as_str()).is_none()) {
        let all = view.smap.gateways.values().chain(view.smap.targets.values());
        for old in all
            .filter(|old| !old.is_cache() && old.role == new.role && old.intra_control == new.intra_control)
        {
            tracing::warn!(
                "{} joins at {}, the address of {}. If the state directory of {} is lost, remove that node: \
                 weir cluster remove --lost {}",
                new.id,
                new.intra_control.authority(),
                old.id,
                old.id,
                old.id,
            );
        }
    }
}

/// Whether the node [is on the map as it is](is_mapped), and is not marked away for its silence or its stop.
pub(super) fn is_on(view: &ClusterView, node: &Node) -> bool {
    is_mapped(view, node)
        && view.smap.node(node.id.as_str()).is_some_and(|node| node.is_here() || is_held(node))
}

/// Whether the node is on the map, and has the same data there as in `node`. The node's flags are not compared: only
/// the map decides them.
fn is_mapped(view: &ClusterView, node: &Node) -> bool {
    view.smap.node(node.id.as_str()).is_some_and(|m| Node { flags: m.flags, ..node.clone() } == *m)
}
