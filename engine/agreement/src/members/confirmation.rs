//! The leader confirms its quorum, and gives up the leadership if it is the faulty part itself.
//!
//! Nothing here waits for Raft's queue or for a disk.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_cluster::ClusterView;

use super::PeersState;
use super::electorate::Electorate;
use super::leader_state::{LEASE, LeaderState};
use crate::peers::{PeerAnswer, PeerCall};
use crate::raft::node::RaftNode;
use crate::raft::types::{Peer, RaftId, Vote};
use crate::runtime::{self, Bug, injected};

/// Pause between two requests that confirm the quorum.
const CONFIRM: Duration = Duration::from_millis(150);
/// How long a process may take to answer. This also bounds the requests in flight.
const CONFIRM_MAX: Duration = Duration::from_millis(1000);
/// After this long without answers from a quorum, the leader only probes the voters. Its requests may still arrive, and
/// would keep them from electing another leader.
const MUTE_AFTER: Duration = Duration::from_millis(1500);
/// Pause after an attempt to give up the leadership. Meanwhile the leader learns of its successor, or renews leases.
const RESIGN_AGAIN: Duration = Duration::from_secs(10);

impl RaftNode {
    /// While this process leads: lets a quorum confirm the leadership, and extends this process's own lease.
    pub(crate) async fn confirm_forever(self) {
        let Some(peers_state) = self.peers_state().cloned() else { return };
        while !self.follows_gateway() {
            runtime::sleep(CONFIRM).await;
            if !self.leads() {
                peers_state.muted.lock().clear();
                continue;
            }
            let vote = self.raft().metrics().borrow().vote;
            let is_direct = !injected(Bug::ConfirmedInQueue);
            let confirms = self.as_leader(vote, |leading| {
                if let Ok(view) = self.view() {
                    self.watch(&peers_state, leading, vote, &view);
                }
                if is_direct && !leading.handing_over {
                    self.ask_voters(&peers_state, leading, vote);
                }
                !leading.handing_over
            });
            if confirms == Some(true) && !is_direct {
                let asked = runtime::now();
                let confirmed = runtime::timeout(CONFIRM_MAX, self.raft().ensure_linearizable()).await;
                if matches!(confirmed, Ok(Ok(_))) || injected(Bug::LeaseUnconfirmed) {
                    self.as_leader(vote, |leading| self.note_quorum(leading, asked));
                }
            }
        }
    }

    /// Runs `work` on the leader's table, if that belongs to the term of `vote`.
    fn as_leader<T>(&self, vote: Vote, work: impl FnOnce(&mut LeaderState) -> T) -> Option<T> {
        let is_own = |leading: &&mut LeaderState| vote == Vote::new_committed(leading.term, self.raft_id());
        self.peers_state()?.leading.lock().as_mut().filter(is_own).map(work)
    }

    /// Gives the monitor the map and this process's own report, and sends its probes.
    fn watch(&self, peers_state: &PeersState, leading: &mut LeaderState, vote: Vote, view: &ClusterView) {
        self.hear_caches(peers_state, leading, self.cache_report(peers_state));
        let (now, monitor) = (self.vitals().awake(), &mut leading.monitor);
        monitor.track(view, now);
        monitor.hear_leader(self.raft_id(), self.report(peers_state), now);
        view.health.set_lagging(false);
        for (id, peer) in monitor.take_probes(now) {
            self.send(peers_state, vote, id, peer, PeerCall::Who);
        }
    }

    fn ask_voters(&self, peers_state: &PeersState, leading: &mut LeaderState, vote: Vote) {
        let (voters, now) = (self.electorate(), self.vitals().awake());
        for (id, _) in &voters.others {
            leading.voters.entry(*id).or_insert((now, None));
        }
        leading.voters.retain(|id, _| voters.others.iter().any(|(voter, _)| voter == id));
        let answers = |id| leading.voters.get(&id).is_none_or(|(at, _)| now.since(*at) < MUTE_AFTER);
        let is_mute = !voters.is_quorum(answers) && !injected(Bug::DeafLeaderStays);
        *peers_state.muted.lock() = voters.others.iter().map(|(id, _)| *id).filter(|_| is_mute).collect();
        self.count_confirmations(leading, vote, &voters);
        if self.resign_if_faulty(peers_state, leading, &voters) {
            return;
        }
        for (id, peer) in voters.others {
            self.send(
                peers_state,
                vote,
                id,
                peer,
                if is_mute { PeerCall::Who } else { PeerCall::Confirm(vote) },
            );
        }
    }

    /// Sends a probe or a request for a confirmation in the background, so that no peer delays another.
    fn send(&self, peers_state: &PeersState, vote: Vote, id: RaftId, peer: Peer, call: PeerCall) {
        let (node, peers) = (self.clone(), peers_state.peers.clone());
        runtime::spawn(async move {
            let asked = runtime::now();
            let Ok(answer) = peers.call(&peer.endpoint, &peer.node, &call, CONFIRM_MAX).await else { return };
            node.as_leader(vote, |leading| {
                let now = node.vitals().awake();
                leading.monitor.note_answer(id, now);
                let Some((answered_at, confirmed)) = leading.voters.get_mut(&id) else { return };
                *answered_at = now;
                if matches!(answer, PeerAnswer::Is(true)) {
                    *confirmed = Some(asked).max(*confirmed);
                    node.count_confirmations(leading, vote, &node.electorate());
                }
            });
        });
    }

    /// Notes the latest time at which a quorum has confirmed. The leader confirms itself last, so that it is free to
    /// vote once it has lost the others.
    fn count_confirmations(&self, leading: &mut LeaderState, vote: Vote, voters: &Electorate) {
        let confirmed = |id| match id == self.raft_id() || injected(Bug::LeaseUnconfirmed) {
            true => Some(runtime::now()),
            false => leading.voters.get(&id)?.1,
        };
        let Some(asked) = voters.reached(confirmed).flatten() else { return };
        if Some(asked) <= leading.counted || leading.handing_over || !self.confirms(vote) {
            return;
        }
        leading.counted = Some(asked);
        // Until it has applied the first entry of its term, the leader's view may lack committed changes.
        if self.progress().applied >= leading.inherited {
            self.note_quorum(leading, asked);
        }
    }

    /// The voter's part: whether it confirms the leader with this vote.
    pub(crate) fn confirms(&self, leader: Vote) -> bool {
        let awake = self.vitals().awake();
        self.stopped().is_none() && self.vitals().ballot.lock().confirm(leader, runtime::now(), awake)
    }

    fn note_quorum(&self, leading: &mut LeaderState, asked: Instant) {
        leading.confirmed(asked);
        // After a restart, a new leader may not yet know that the last entries of its log were
        // committed and acknowledged. It gets no lease until it has applied all of them.
        if leading.has_all(self.progress().applied) {
            self.lease().extend(runtime::now(), asked + LEASE);
        }
        self.peers_state().inspect(|peers_state| peers_state.lent.notify_waiters());
    }

    /// Begins to transfer the leadership if this process is faulty, and the other voters are a quorum without it.
    /// Otherwise a leader that renews leases is better than none. Returns whether a transfer begins.
    fn resign_if_faulty(&self, peers_state: &PeersState, leading: &LeaderState, voters: &Electorate) -> bool {
        let (now, monitor) = (self.vitals().awake(), &leading.monitor);
        let is_deaf =
            monitor.is_leader_deaf(now) || voters.is_quorum(|id| monitor.cannot_call_leader(id, now));
        let why = if self.vitals().is_stalled() && !injected(Bug::StalledLeaderStays) {
            "its state disk hangs"
        } else if is_deaf && !injected(Bug::DeafLeaderStays) {
            "the other nodes cannot reach its control port"
        } else {
            return false;
        };
        let is_fit = |id| monitor.is_fit_to_vote(id, now);
        let Some(view) = self.view().ok().filter(|_| voters.is_quorum(is_fit)) else { return false };
        let matched = self.raft().metrics().borrow().replication.clone().unwrap_or_default();
        let fit = voters.others.iter().filter(|(id, _)| is_fit(*id));
        let successor = fit
            .filter_map(|(_, peer)| Some(view.smap.node(&peer.node)?.id.clone()))
            .filter(|id| self.electable(id).is_ok())
            .max_by_key(|id| matched.get(&id.digest()));
        let Some(successor) = successor.filter(|_| !peers_state.resigning.swap(true, Ordering::Relaxed))
        else {
            return false;
        };
        tracing::warn!("this gateway transfers leadership to {successor}, because {why}");
        let node = self.clone();
        runtime::spawn(async move {
            if let Err(error) = node.hand_over(&successor).await {
                tracing::warn!("cannot transfer leadership to {successor}: {error}");
            }
            runtime::sleep(RESIGN_AGAIN).await;
            node.peers_state().inspect(|peers_state| peers_state.resigning.store(false, Ordering::Relaxed));
        });
        true
    }
}
