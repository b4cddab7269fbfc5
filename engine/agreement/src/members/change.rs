//! Proposes commands: forwards a command to the leader, commits it to the log, and waits for every live node
//! to apply it.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, select};
use weir_types::limits::PEER_CALL_MILLIS_MAX;

use super::PeersState;
use super::leader_state::LaggingPeer;
use super::process::Process;
use crate::ControlError;
use crate::peers::{PeerAnswer, PeerCall, PeerError, Proposed};
use crate::raft::command::{Applied, Command};
use crate::raft::node::RaftNode;
use crate::runtime::{self, Bug, injected};

/// How long a command waits for a leader: longer than an election takes.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
/// Pause between two checks for a leader.
const LEADER_LOOK: Duration = Duration::from_millis(50);
/// Timeout of one request that asks a node whether it has applied a change. The request is repeated.
const ASK_MAX: Duration = Duration::from_secs(1);
/// Pause before a failed request is repeated.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// How long a change may wait for its turn, and how long Raft may then take to commit it.
const AGREE_MAX: Duration = Duration::from_secs(4);
/// How long a change yields to a failover on a slow disk: longer than the silence before the mark, plus its commit. Raft
/// stores all queued entries before it applies any, so even a later entry delays the failover.
const YIELD_MAX: Duration = Duration::from_secs(8);

impl RaftNode {
    /// Commits the command through the leader, wherever it is. When this resolves, every live node has
    /// applied the command, this node included. Any thread may call this.
    pub async fn propose(&self, command: Command) -> Result<Applied, ControlError> {
        let node = self.clone();
        self.thread().run(Box::pin(async move { node.propose_here(command).await })).await?
    }

    async fn propose_here(&self, command: Command) -> Result<Applied, ControlError> {
        let Some(peers_state) = self.peers_state() else { return self.write(command).await };
        let begin = runtime::now();
        // The first read of a bucket waits for this command, so it must outlast the loss of the leader.
        let is_idempotent = matches!(command, Command::AddRemoteBucket { .. });
        loop {
            let outcome = if self.leads() {
                self.propose_leading(command.clone()).await
            } else if let Some((endpoint, id)) = self.leader() {
                let answer = pin!(forward(peers_state, &endpoint, &id, &command));
                select(answer, pin!(self.until_replaced(&id))).await.factor_first().0
            } else {
                Proposed::NotLeader
            };
            let has_time = runtime::since(begin) < LEADER_WAIT_MAX;
            match outcome {
                Proposed::Applied(applied) => return self.caught_up(applied).await,
                Proposed::Refused(refused) => return Err(refused.into()),
                Proposed::Unknown(_) if has_time && is_idempotent => runtime::sleep(LEADER_LOOK).await,
                Proposed::Unknown(why) => return Err(ControlError::NoAgreement(why)),
                Proposed::NotLeader if has_time => runtime::sleep(LEADER_LOOK).await,
                Proposed::NotLeader => {
                    return Err(ControlError::NoAgreement("no leader has a quorum".into()));
                }
            }
        }
    }

    /// Resolves once another gateway than `leader` leads. A deaf or frozen leader never answers.
    async fn until_replaced(&self, leader: &str) -> Proposed {
        loop {
            runtime::sleep(ASK_MAX).await;
            if self.leads() || self.leader().is_some_and(|(_, id)| id != leader) {
                return Proposed::Unknown("the leader was replaced; the change may still take effect".into());
            }
        }
    }

    async fn caught_up(&self, applied: Applied) -> Result<Applied, ControlError> {
        let within = Some(Duration::from_millis(PEER_CALL_MILLIS_MAX));
        let here = self.raft().wait(within).applied_index_at_least(Some(applied.index), "a change").await;
        here.map(|_| applied).map_err(|e| {
            ControlError::NoAgreement(format!(
                "the change is committed, but this node has not applied it yet: {e}"
            ))
        })
    }

    /// Commits a command on the leader, and waits for all lease holders to apply it.
    pub(super) async fn commit_leading(&self, command: Command) -> Proposed {
        let Some(peers_state) = self.peers_state() else { return Proposed::NotLeader };
        if let Some(refusal) = self.refusal_to_begin(peers_state) {
            return refusal;
        }
        let turn = async {
            let turn = peers_state.turns.acquire().await;
            // The disk may have become slow during that wait.
            (turn, peers_state.slow_turns.acquire_many(self.vitals().is_slow().into()).await)
        };
        let begin = runtime::now();
        let turn = runtime::timeout(AGREE_MAX, turn).await;
        while turn.is_ok() && runtime::since(begin) < YIELD_MAX && self.would_delay_failover(peers_state) {
            runtime::sleep(LEADER_LOOK).await;
        }
        if let Some(refusal) = self.refusal_to_begin(peers_state) {
            return refusal;
        }
        let Ok(turn) = turn else {
            return Proposed::Unknown("too many changes wait at the leader; this one was not made".into());
        };
        let turn = Some(turn).filter(|_| !injected(Bug::ProposalsUnbounded));
        let written = runtime::timeout(AGREE_MAX, self.write(command)).await;
        drop(turn);
        match written {
            Ok(Ok(applied)) => match self.wait_applied(peers_state, applied.index).await {
                true => Proposed::Applied(applied),
                false => {
                    Proposed::Unknown("the leader changed before every node had applied the change".into())
                }
            },
            Ok(Err(ControlError::Refused(refused))) => Proposed::Refused(refused),
            Ok(Err(e)) => Proposed::Unknown(e.to_string()),
            Err(_) => {
                Proposed::Unknown("no quorum was reached in time; the change may still take effect".into())
            }
        }
    }

    /// Whether the state disk is slow, and protected keys are failing over or are about to.
    pub(super) fn would_delay_failover(&self, peers_state: &PeersState) -> bool {
        let Some(view) = self.view().ok().filter(|_| self.vitals().is_slow()) else { return false };
        let Some(replicas) = view.bmd.replicas() else { return false };
        let now = self.vitals().awake();
        view.smap
            .targets
            .values()
            .any(|target| !target.holds_replicas() && replicas.has_all(target.id.as_str()))
            || peers_state
                .leading
                .lock()
                .as_ref()
                .is_some_and(|leading| leading.monitor.misses_a_process(now))
    }

    /// Why this process can begin no change now.
    fn refusal_to_begin(&self, peers_state: &PeersState) -> Option<Proposed> {
        let can_begin = self.leads() && peers_state.leading.lock().as_ref().is_some_and(|l| !l.handing_over);
        if !can_begin {
            return Some(Proposed::NotLeader);
        }
        let has_lost = self.lease().over_for(runtime::now()).is_some_and(|over| !over.is_zero());
        has_lost.then(|| Proposed::Unknown("the leader lost quorum".into()))
    }

    /// Waits until every process that may hold a lease has applied the log up to `index`. Returns `false` if
    /// this process loses the leadership.
    pub(super) async fn wait_applied(&self, peers_state: &PeersState, index: u64) -> bool {
        if injected(Bug::AnsweredWhenAgreed) {
            return true;
        }
        self.await_caches(index).await;
        loop {
            let Ok(view) = self.view() else { return false };
            let own = |p: &Process| peers_state.nodes.iter().any(|n| n.id == p.id);
            let others: Vec<Process> = self.lease_candidates(&view).into_iter().filter(|p| !own(p)).collect();
            if !self.leads() {
                return false;
            }
            let behind = {
                let mut leading = peers_state.leading.lock();
                let Some(leading) = leading.as_mut() else { return false };
                let behind = leading.behind(&others, index, runtime::now());
                if behind.is_empty() {
                    // Under the same lock as the check: from here on, a process gets a lease only after it
                    // has applied `index`.
                    leading.answered(index);
                    return true;
                }
                behind
            };
            join_all(behind.iter().map(|behind| self.ask(peers_state, behind, index))).await;
        }
    }

    async fn ask(&self, peers_state: &PeersState, behind: &LaggingPeer, index: u64) {
        let process = &behind.process;
        let call = PeerCall::Applied { index };
        match peers_state.peers.call(&process.endpoint, process.id.as_str(), &call, ASK_MAX).await {
            Ok(PeerAnswer::Done) => {
                if let Some(leading) = peers_state.leading.lock().as_mut() {
                    leading.applied(behind, index, runtime::now());
                }
            }
            Ok(_) | Err(_) => runtime::sleep(ASK_AGAIN).await,
        }
    }
}

async fn forward(peers_state: &PeersState, endpoint: &str, id: &str, command: &Command) -> Proposed {
    let call = PeerCall::Propose(Box::new(command.clone()));
    let within = Duration::from_millis(2 * PEER_CALL_MILLIS_MAX);
    match peers_state.peers.call(endpoint, id, &call, within).await {
        Ok(PeerAnswer::Proposed(proposed)) => proposed,
        Ok(other) => Proposed::Unknown(format!("unexpected response {other:?}")),
        Err(PeerError::Unreachable(_)) => Proposed::NotLeader,
        Err(PeerError::Failed(why) | PeerError::Refused(why)) => Proposed::Unknown(why),
    }
}
