//! Answers the requests of Raft and of the leases.

use std::time::Duration;

use weir_types::limits::PEER_CALL_MILLIS_MAX;

use super::{PeerAnswer, PeerCall};
use crate::raft::node::RaftNode;
use crate::{ControlError, runtime};

/// How long a process with a hanging state disk takes to decline entries. The leader retries without a pause.
const STALLED_PAUSE: Duration = Duration::from_millis(200);

impl RaftNode {
    /// Carries out a request for which [`PeerCall::is_agreement`] holds.
    pub async fn answer(&self, call: PeerCall) -> PeerAnswer {
        let done = |result: Result<(), ControlError>| match result {
            Ok(()) => PeerAnswer::Done,
            // The caller adds "no consensus".
            Err(ControlError::NoAgreement(why)) => PeerAnswer::Failed(why),
            Err(error) => PeerAnswer::Failed(error.to_string()),
        };
        self.note_call(&call);
        match call {
            PeerCall::Who => PeerAnswer::Who(self.identity().cluster.clone()),
            PeerCall::Format => PeerAnswer::Format(weir_cluster::Format::NEWEST),
            // Raft's queue has no bound, and the leader retries for as long as the disk hangs.
            PeerCall::Append(_) | PeerCall::Snapshot(_) if self.vitals().is_stalled() => {
                runtime::sleep(STALLED_PAUSE).await;
                PeerAnswer::Is(false)
            }
            PeerCall::Append(rpc) => PeerAnswer::Append(self.raft().append_entries(*rpc).await),
            PeerCall::Vote(rpc) => self.answer_vote(rpc).await,
            PeerCall::PreVote(rpc) => PeerAnswer::Is(self.grants_pre_vote(&rpc)),
            PeerCall::Confirm(leader) => PeerAnswer::Is(self.confirms(leader)),
            PeerCall::Snapshot(rpc) => PeerAnswer::Snapshot(self.raft().install_snapshot(*rpc).await),
            PeerCall::Keepalive(hello) => PeerAnswer::Keepalive(self.hear(*hello, false)),
            PeerCall::Stopping(hello) => PeerAnswer::Keepalive(self.hear(*hello, true)),
            PeerCall::Propose(command) => PeerAnswer::Proposed(self.propose_leading(*command).await),
            PeerCall::Applied { index } => {
                let applied = self.await_applied(index).await;
                if applied.is_ok() {
                    self.await_caches(index).await;
                }
                done(applied)
            }
            PeerCall::Follow(follow) => self.answer_follow(*follow).await,
            PeerCall::Unfollow { session } => self.answer_unfollow(session),
            PeerCall::Elect => done(self.run_for_leader().await),
            PeerCall::Lead { gateway } => done(self.hand_over(&gateway).await),
            work => {
                PeerAnswer::Failed(format!("{}: expected a request of Raft or about leases", work.name()))
            }
        }
    }

    /// Notes that the control port works, and who leads, before the request waits in Raft's queue.
    fn note_call(&self, call: &PeerCall) {
        let (vitals, now) = (self.vitals(), self.vitals().awake());
        let followed = vitals.ballot.lock().followed;
        match call {
            PeerCall::Append(rpc) => vitals.ballot.lock().follow(rpc.vote, now),
            PeerCall::Snapshot(rpc) => vitals.ballot.lock().follow(rpc.vote, now),
            PeerCall::Confirm(_) | PeerCall::Who => {}
            _ => return,
        }
        *vitals.called_at.lock() = now;
        if vitals.ballot.lock().followed != followed {
            self.peers_state().inspect(|peers_state| peers_state.has_new_leader.notify_one());
        }
    }

    /// Waits until this node has applied the log up to `index`.
    pub async fn await_applied(&self, index: u64) -> Result<(), ControlError> {
        let within = Duration::from_millis(PEER_CALL_MILLIS_MAX);
        let wait = self.raft().wait(Some(within));
        let applied = wait.applied_index_at_least(Some(index), "for a peer").await;
        applied.map(drop).map_err(|e| ControlError::NoAgreement(e.to_string()))
    }
}
