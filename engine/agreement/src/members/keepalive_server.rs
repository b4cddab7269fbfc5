//! Answers keepalives on the leader: a lease for a process that is on the map and up to date, admission for a
//! new one.

use weir_cluster::{ClusterView, Fault, Node};

use super::PeersState;
use super::admission::Applicant;
use super::monitor::is_held;
use crate::peers::{Keepalive, KeepaliveAnswer};
use crate::raft::admission::{Admission, asks_to_cache, expect_room};
use crate::raft::node::RaftNode;
use crate::raft::pure_cache;
use crate::runtime::{self, Bug, injected};

impl RaftNode {
    /// Answers the keepalive of a process. One that `is_stopping` gets leases although it is marked away, so that it
    /// can finish the requests that it has begun.
    pub fn hear(&self, hello: Keepalive, is_stopping: bool) -> KeepaliveAnswer {
        let (Some(peers_state), Ok(view)) = (self.peers_state(), self.view()) else {
            return KeepaliveAnswer::NotLeader;
        };
        if hello.nodes.iter().any(asks_to_cache) {
            return KeepaliveAnswer::FollowGateway;
        }
        let introduced = self.note_address(peers_state, &view, &hello);
        if !self.leads() {
            let leader = introduced.or_else(|| self.leader());
            return leader.map_or(KeepaliveAnswer::NotLeader, |(endpoint, id)| {
                KeepaliveAnswer::Redirect(endpoint, id)
            });
        }
        let Some(main) = hello.nodes.first() else { return KeepaliveAnswer::Removed };
        let known = |n: &Node| view.smap.node(n.id.as_str()).is_some();
        let is_new = is_new(&hello);
        if !is_new && !hello.nodes.iter().any(known) {
            return KeepaliveAnswer::Removed;
        }
        if is_new && let Err(why) = expect_room(&view, &hello.nodes) {
            return KeepaliveAnswer::Refused(why);
        }
        // The monitor would never hear of a target whose gateway the map shows as a cache node.
        if hello.nodes.len() > 1 && view.smap.node(main.id.as_str()).is_some_and(Node::is_cache) {
            return KeepaliveAnswer::Refused(
                "this node has joined as a cache node: empty its state directory to give it a target".into(),
            );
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
        let is_shown = hello.nodes.iter().filter(|n| is_new || known(n)).all(is_current);
        let settled = is_member && is_shown;
        // A delayed keepalive from the time when a process was new may arrive after the process was removed,
        // while its old lease still runs. The challenge distinguishes such a replay from a live process.
        if let Some(nonce) = leading.challenge(id, hello.fresh && !settled, hello.nonce, now) {
            return KeepaliveAnswer::Challenge { nonce };
        }
        let Keepalive { applied, run_id, key, .. } = hello;
        let (by_all, domain) =
            (hello.caches.applied.unwrap_or(applied).min(applied), hello.report.domain.clone());
        self.hear_caches(peers_state, leading, hello.caches);
        let (number, awake, monitor) = (main.id.digest(), self.vitals().awake(), &mut leading.monitor);
        monitor.track(&view, awake);
        monitor.hear(number, (applied, run_id), hello.report, view.index, awake);
        let is_lagging = view.smap.node(id).is_some_and(|node| node.fault() == Some(Fault::Lagging));
        let may_lease = settled && !is_lagging && !monitor.is_stuck(number);
        // The leader cannot call a process at a new address before it has admitted it.
        let may_admit = monitor.may_return(number) || !is_member || !is_mapped(&view, main);
        let lease = leading.hear(id, (applied, by_all, run_id), self.progress().last_log, may_lease, now);
        if lease.is_some() {
            leading.monitor.note_lease(number, awake);
        }
        leading.lives_at(id, &endpoint);
        // The map keeps the flag of a cache node that has restarted with another role.
        leading.caches.entry(number).and_modify(|heard_at| *heard_at = awake);
        match (settled, is_stopping) {
            (false, false) if may_admit => {
                let is_ready =
                    !is_shown && (hello.nodes.iter().any(known) || is_member && leading.has_all(applied));
                let admission = Admission { nodes: hello.nodes, is_new, key, domain };
                peers_state.enqueue(Applicant {
                    admission,
                    term: leading.term,
                    needs_log: !is_member,
                    is_ready,
                });
            }
            (true, true) => self.mark_restarting(peers_state, hello.nodes),
            _ => {}
        }
        lease.map_or(if is_lagging { KeepaliveAnswer::Lagging } else { KeepaliveAnswer::Wait }, |left| {
            KeepaliveAnswer::Lease { millis: u64::try_from(left.as_millis()).unwrap_or(u64::MAX) }
        })
    }

    /// Without a lease, notes a gateway's new address. Returns another gateway that has moved, to which the sender should
    /// tell its address too: the seeds may not name every voter.
    fn note_address(
        &self,
        state: &PeersState,
        view: &ClusterView,
        hello: &Keepalive,
    ) -> Option<(String, String)> {
        let main = hello.nodes.first().filter(|_| !self.lease().holds(runtime::now()))?;
        let mapped = view.smap.gateways.get(&main.id).filter(|node| !node.is_cache())?;
        let (id, moved) = (main.id.as_str(), &state.peers.moved);
        moved.note(id, mapped.intra_control.authority(), main.intra_control.authority());
        moved.other_than(id)
    }

    fn is_member(&self, main: &Node) -> bool {
        self.raft().metrics().borrow().membership_config.membership().get_node(&main.id.digest()).is_some()
    }
}

/// Whether the sender may be added to the map.
fn is_new(hello: &Keepalive) -> bool {
    hello.fresh || injected(Bug::RemovedIsTakenIn)
}

/// Whether the node [is on the map as it is](is_mapped), and is not marked away for its silence or its stop.
pub(super) fn is_on(view: &ClusterView, node: &Node) -> bool {
    is_mapped(view, node)
        && view.smap.node(node.id.as_str()).is_some_and(|node| node.is_here() || is_held(node))
}

/// Whether the node is on the map, and has the same data there as in `node`. The node's flags are not compared: only
/// the map decides them.
pub(super) fn is_mapped(view: &ClusterView, node: &Node) -> bool {
    view.smap.node(node.id.as_str()).is_some_and(|m| Node { flags: m.flags, ..node.clone() } == *m)
}
