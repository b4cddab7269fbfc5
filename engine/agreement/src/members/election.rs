//! Elections with a pre-vote: a voter raises its term only after a quorum has said that it would vote for it.
//!
//! So a process that was frozen, or that nobody can call, does not depose a working leader. openraft 0.9 has no
//! pre-vote, so this module replaces its election timer.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::raft::{VoteRequest, VoteResponse};

use super::PeersState;
use super::backoff::jitter;
use crate::peers::{PeerAnswer, PeerCall};
use crate::raft::ballot::PROMISE;
use crate::raft::node::RaftNode;
use crate::raft::types::{LogId, RaftId, Vote};
use crate::runtime::{self, Bug, injected};

/// Pause between two checks of the election timeout.
const TICK: Duration = Duration::from_millis(100);
/// A voter stands after this long without a leader or a vote, plus up to [`JITTER`].
const TIMEOUT: Duration = Duration::from_millis(2000);
/// The random part of each wait.
const JITTER: Duration = Duration::from_millis(400);
/// How long a voter may take to answer.
const ANSWER_MAX: Duration = Duration::from_millis(1000);
/// A gateway that is marked offline gets a pre-vote only after this long without a leader. It cannot be excluded,
/// because it may have the longest log.
const MARKED_AFTER: Duration = Duration::from_secs(4);

impl RaftNode {
    /// Stands for election whenever this voter has no leader.
    pub(crate) async fn campaign_forever(self) {
        let Some(peers_state) = self.peers_state().cloned() else { return };
        let mut extra = jitter(JITTER);
        while !self.follows_gateway() {
            runtime::sleep(TICK).await;
            let may_stand = !peers_state.awaits_restore.load(Ordering::Relaxed);
            self.raft().runtime_config().elect(may_stand && !self.has_pre_vote());
            if self.is_election_due(extra) && may_stand && self.has_pre_vote() {
                self.stand(&peers_state).await;
                extra = jitter(JITTER);
                runtime::sleep(jitter(JITTER)).await;
            }
        }
    }

    fn has_pre_vote(&self) -> bool {
        !injected(Bug::NoPreVote)
    }

    fn is_election_due(&self, extra: Duration) -> bool {
        let (now, state) = (self.vitals().awake(), self.raft().metrics().borrow().state);
        let ballot = self.vitals().ballot.lock();
        // After a start without a known leader, there is nobody to wait for.
        let timeout = if ballot.voted_at.is_none() && ballot.leader().is_none() { PROMISE } else { TIMEOUT };
        matches!(state, ServerState::Follower | ServerState::Candidate)
            && now.since(ballot.led_at.max(ballot.voted_at.unwrap_or_default())) >= timeout + extra
    }

    /// Begins an election if this process wins the pre-vote. Returns whether it began one.
    pub(super) async fn stand(&self, peers_state: &PeersState) -> bool {
        if !self.has_pre_vote() {
            return self.raft().trigger().elect().await.is_ok();
        }
        let vitals = self.vitals();
        let news = || {
            let ballot = vitals.ballot.lock();
            (ballot.vote, ballot.led_at)
        };
        let before = news();
        let request =
            VoteRequest::new(Vote::new(before.0.leader_id.term + 1, self.raft_id()), self.last_log_id());
        if vitals.is_writing() || self.stopped().is_some() || !self.wins_pre_vote(peers_state, &request).await
        {
            return false;
        }
        let endorsed_at = vitals.ballot.lock().endorsed_at;
        if endorsed_at.is_some_and(|at| vitals.awake().since(at) < JITTER) {
            // Another candidate is ahead, and a second election would depose it.
            runtime::sleep(TICK + jitter(JITTER)).await;
        }
        // Behind a pending write the election would begin at an unknown time.
        if news() != before || vitals.is_writing() {
            return false;
        }
        if vitals.is_slow() {
            self.request_votes_early(peers_state, &request);
        }
        self.raft().trigger().elect().await.is_ok()
    }

    async fn wins_pre_vote(&self, peers_state: &PeersState, request: &VoteRequest<RaftId>) -> bool {
        let (voters, call) = (self.electorate(), &PeerCall::PreVote(request.clone()));
        let mut answers = FuturesUnordered::new();
        for (id, peer) in &voters.others {
            let answer = peers_state.peers.call(&peer.endpoint, &peer.node, call, ANSWER_MAX);
            answers.push(async move { matches!(answer.await, Ok(PeerAnswer::Is(true))).then_some(*id) });
        }
        let mut granted = BTreeSet::from([self.raft_id()]);
        while !voters.is_quorum(|id| granted.contains(&id)) {
            let Some(voter) = answers.next().await else { return false };
            granted.extend(voter);
        }
        true
    }

    /// Lets the voters store their votes while this process stores its own. Raft asks them only afterwards, and waits
    /// less than a second for their syncs. Only the answers to Raft's own requests count.
    fn request_votes_early(&self, peers_state: &PeersState, request: &VoteRequest<RaftId>) {
        for (_, peer) in self.electorate().others {
            let (peers, call) = (peers_state.peers.clone(), PeerCall::Vote(request.clone()));
            runtime::spawn(
                async move { drop(peers.call(&peer.endpoint, &peer.node, &call, ANSWER_MAX).await) },
            );
        }
    }

    /// Whether this process would vote for the candidate. The answer binds nobody, and nothing is stored.
    pub(crate) fn grants_pre_vote(&self, request: &VoteRequest<RaftId>) -> bool {
        let candidate = request.vote.leader_id.node_id;
        let is_marked = self.view().is_ok_and(|view| {
            view.smap.gateways.values().any(|node| node.id.digest() == candidate && !node.is_here())
        });
        // On a slow disk, its voters time out before they hear of its victory.
        let has_won = self.vitals().ballot.lock().is_taking_office(self.raft_id(), self.vitals().awake());
        let grants = !has_won
            && self.time_without_leader() >= if is_marked { MARKED_AFTER } else { PROMISE }
            && request.last_log_id >= self.last_log_id()
            && !self.vitals().is_stalled();
        if grants {
            self.vitals().ballot.lock().endorsed_at = Some(self.vitals().awake());
        }
        grants
    }

    /// Passes a request for a vote to Raft, unless this process has a leader. Raft knows nothing of confirmations.
    pub(crate) async fn answer_vote(&self, request: VoteRequest<RaftId>) -> PeerAnswer {
        if self.time_without_leader() < PROMISE {
            let stored = self.raft().metrics().borrow().vote;
            return PeerAnswer::Vote(Ok(VoteResponse::new(stored, self.last_log_id(), false)));
        }
        PeerAnswer::Vote(self.raft().vote(request).await)
    }

    fn time_without_leader(&self) -> Duration {
        self.vitals().awake().since(self.vitals().ballot.lock().led_at)
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.raft().data_metrics().borrow().last_log
    }
}
