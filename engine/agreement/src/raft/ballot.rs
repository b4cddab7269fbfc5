//! A voter's promise to its leader, as values without I/O.
//!
//! A voter that confirms a leader promises to cast no vote for [`PROMISE`]. A vote counts only after Raft has stored
//! it, so the log store enforces the promise: it calls [`Ballot::cast`] and waits before it writes a vote. Neither step
//! needs Raft's queue or the disk. [Decision 21](../../../../docs/decisions/0021-leases.md) has the safety argument.

use std::time::{Duration, Instant};

use super::types::{RaftId, Vote};
use super::vitals::Awake;
use crate::runtime::{Bug, injected};

/// How long a voter casts no vote after it has confirmed a leader. It equals Raft's own wait after a heartbeat.
pub(crate) const PROMISE: Duration = Duration::from_millis(1200);
/// How long the winner of an election may take to store its vote and its first entry, before which it calls nobody.
const TAKES_OFFICE: Duration = Duration::from_secs(3);

/// This process's knowledge of votes and leaders. Unlike Raft's metrics, it is current while Raft waits for the disk.
#[derive(Default, Debug)]
pub(crate) struct Ballot {
    /// The greatest vote that this process has stored, is storing, or has received from a leader.
    pub(crate) vote: Vote,
    /// The last leader that has called this run of the process.
    pub(crate) followed: Option<RaftId>,
    /// When this process last heard a current leader, itself included. Its start counts too, because the previous run
    /// may have made a promise.
    pub(crate) led_at: Awake,
    /// When this process last began or finished storing a vote.
    pub(crate) voted_at: Option<Awake>,
    /// When this process last granted a pre-vote.
    pub(crate) endorsed_at: Option<Awake>,
    promised_until: Option<Instant>,
}

impl Ballot {
    /// Confirms the leader with this vote and makes the promise, unless a greater vote is known.
    pub(crate) fn confirm(&mut self, leader: Vote, now: Instant, awake: Awake) -> bool {
        let is_current = leader >= self.vote || injected(Bug::OldLeaderConfirmed);
        if is_current && !injected(Bug::PromiseBroken) {
            (self.promised_until, self.led_at) = (Some(now + PROMISE), awake);
        }
        is_current
    }

    /// Notes entries, a snapshot or a heartbeat from the leader with this vote.
    pub(crate) fn follow(&mut self, leader: Vote, awake: Awake) {
        if leader >= self.vote {
            (self.vote, self.followed, self.led_at) = (leader, Some(leader.leader_id.node_id), awake);
        }
    }

    /// Confirms no leader below `vote` from here on. Returns how long the caller must wait before it stores the vote.
    /// A committed vote elects nobody: it only records the winner.
    pub(crate) fn cast(&mut self, vote: Vote, now: Instant, awake: Awake) -> Option<Duration> {
        if vote > self.vote {
            self.vote = vote;
        }
        self.voted_at = Some(awake);
        self.promised_until.filter(|_| !vote.committed)?.checked_duration_since(now)
    }

    /// Whether this process, `own`, has just won an election, and has not been confirmed yet.
    pub(crate) fn is_taking_office(&self, own: RaftId, awake: Awake) -> bool {
        self.leader() == Some(own)
            && self.voted_at.is_some_and(|at| self.led_at < at && awake.since(at) < TAKES_OFFICE)
    }

    /// The leader of the greatest vote, if it has won its election.
    pub(crate) fn leader(&self) -> Option<RaftId> {
        self.vote.committed.then_some(self.vote.leader_id.node_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_winner_takes_office_until_its_first_confirmation_or_a_timeout() {
        let (now, at, mut ballot) = (Instant::now(), |s| Awake(Duration::from_secs(s)), Ballot::default());
        ballot.cast(Vote::new(3, 1), now, at(1));
        assert!(!ballot.is_taking_office(1, at(1)), "a candidate");
        ballot.cast(Vote::new_committed(3, 1), now, at(2));
        assert_eq!(
            [(1, 4), (2, 4), (1, 5)].map(|(own, s)| ballot.is_taking_office(own, at(s))),
            [true, false, false]
        );
        ballot.confirm(ballot.vote, now, at(3));
        assert!(!ballot.is_taking_office(1, at(4)));
    }

    #[test]
    fn a_vote_waits_for_the_promise_and_ends_the_confirmations() {
        let (now, awake, mut ballot) = (Instant::now(), Awake::default(), Ballot::default());
        let (old, new) = (Vote::new_committed(3, 1), Vote::new_committed(4, 2));
        assert_eq!(ballot.cast(Vote::new(3, 1), now, awake), None);
        assert!(ballot.confirm(old, now, awake));
        assert_eq!((ballot.cast(old, now, awake), ballot.leader()), (None, Some(1)));
        assert_eq!(ballot.cast(Vote::new(4, 2), now + PROMISE / 4, awake), Some(PROMISE * 3 / 4));
        assert!(!ballot.confirm(old, now + PROMISE / 2, awake), "the vote is not stored yet");
        ballot.follow(old, awake);
        assert_eq!(ballot.leader(), None);
        assert!(ballot.confirm(new, now + PROMISE, awake));
        assert_eq!(ballot.cast(Vote::new(5, 3), now + PROMISE * 3, awake), None);
    }
}
