//! The leader's table of the other processes, as values without I/O: their leases, their progress in the log,
//! and their last keepalives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use weir_cluster::{ClusterView, Node, NodeId};
use weir_types::limits::{LEASE_MILLIS, NODES_MAX};

use super::monitor::{Mark, Monitor};
use super::process::Process;
use crate::raft::types::RaftId;
use crate::raft::vitals::Awake;
use crate::runtime::{self, Bug, injected};

/// Duration of a lease.
pub(super) const LEASE: Duration = Duration::from_millis(LEASE_MILLIS);
/// A process that was silent for this long is away. This is longer than a lease, so the lease has expired by
/// then.
pub(crate) const AWAY_AFTER: Duration = Duration::from_millis(LEASE_MILLIS + 2000);
/// How long one confirmation by a majority proves the leadership. This is shorter than the time that a voter
/// waits before it votes for another process.
const CLAIM: Duration = Duration::from_millis(1000);
/// How many processes may be joining at once. Beyond that the table is cleared, and all of them are
/// challenged again.
const JOINING_MAX: usize = NODES_MAX;

/// The leader's knowledge of the other processes during one term. It is dropped when the leadership ends.
///
/// Leases that the previous leader granted may run until one lease duration after the start of this term.
/// Until then every process counts as a lease holder.
#[derive(Debug)]
pub(crate) struct LeaderState {
    pub term: u64,
    since: Instant,
    /// Every change up to this index may have been acknowledged. A process that has not applied all of them
    /// gets no lease.
    answered: u64,
    /// When the last successful confirmation by a majority was requested.
    quorum_at: Option<Instant>,
    heard: BTreeMap<String, PeerState>,
    /// The ID of the process that was heard last from each control listener.
    listeners: BTreeMap<String, String>,
    /// When a gateway last reported each online cache node.
    pub(super) caches: BTreeMap<RaftId, Awake>,
    pub(super) caches_tended_at: Awake,
    /// New processes that are not on the map yet: the nonce of the challenge, and the time of the last
    /// message.
    joining: BTreeMap<String, (u64, Instant)>,
    /// Leadership is being handed over to another process: no new change begins.
    pub(crate) handing_over: bool,
    /// The end of the log when the term began.
    pub(super) inherited: u64,
    /// For each other voter: when it last answered, and when its last confirmation was requested.
    pub(super) voters: BTreeMap<RaftId, (Awake, Option<Instant>)>,
    /// Like `quorum_at`, but also while the leader has not applied the inherited log.
    pub(super) counted: Option<Instant>,
    pub(super) monitor: Monitor,
    /// The silent processes whose marks are being committed. They get no lease, because their keys fail over with the mark.
    fenced: Vec<NodeId>,
}

#[derive(Debug)]
struct PeerState {
    at: Instant,
    lent_until: Option<Instant>,
    /// Control listener of the process, if known.
    endpoint: Option<String>,
    /// Every run of the process that may hold a lease has applied the log up to this index, and so have its cache nodes.
    applied: u64,
    /// The run of the process that was heard last, if known. Delayed messages of an earlier run may still
    /// arrive.
    run_id: Option<u64>,
    /// The end of the log when this run was first heard. An earlier run may have applied changes that other
    /// nodes already act on, long before they are acknowledged. So this run gets no lease before it has
    /// applied them too.
    must_apply: u64,
    /// How often the run has changed.
    lives: u64,
}

impl PeerState {
    fn new(at: Instant, applied: u64, run_id: Option<u64>, must_apply: u64) -> Self {
        Self { at, lent_until: None, endpoint: None, applied, run_id, must_apply, lives: 0 }
    }

    /// Notes the progress that a run of the process reports. `end` is the end of the leader's log. A new run
    /// starts again from its last snapshot, so its progress may be smaller.
    fn says(&mut self, applied: u64, run_id: u64, end: u64) {
        if self.run_id == Some(run_id) {
            self.applied = self.applied.max(applied);
        } else {
            self.run_id = Some(run_id);
            self.lives += 1;
            self.must_apply = end;
            self.applied = self.applied.min(applied);
        }
    }
}

/// A process that may hold a lease and has not applied a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LaggingPeer {
    pub(super) process: Process,
    /// How many runs of the process were known when it was asked. The answer comes from the last of them, or
    /// from a newer run that is not known yet.
    lives: Option<u64>,
}

impl LeaderState {
    /// Begins a term. `last_log` is the end of the log that the leader took over.
    pub(crate) fn new(term: u64, last_log: u64, now: Instant) -> Self {
        Self {
            term,
            since: now,
            answered: last_log,
            quorum_at: None,
            heard: BTreeMap::new(),
            listeners: BTreeMap::new(),
            caches: BTreeMap::new(),
            caches_tended_at: Awake::default(),
            joining: BTreeMap::new(),
            handing_over: false,
            inherited: last_log,
            voters: BTreeMap::new(),
            counted: None,
            monitor: Monitor::default(),
            fenced: Vec::new(),
        }
    }

    /// Notes that a majority confirmed the leadership. `asked` is the time of the request.
    pub(super) fn confirmed(&mut self, asked: Instant) {
        self.quorum_at = self.quorum_at.max(Some(asked));
    }

    /// Whether no other process can lead at `now`.
    pub(crate) fn is_sure(&self, now: Instant) -> bool {
        self.quorum_at.is_some_and(|at| now < at + CLAIM || injected(Bug::ClaimForEver))
    }

    /// Whether a process at log index `applied` has every change that may have been acknowledged.
    pub(super) fn has_all(&self, applied: u64) -> bool {
        applied >= self.answered || injected(Bug::LeaseBehind)
    }

    /// Whether the map shows this node at another address, and the node was heard within the last lease
    /// duration.
    pub(super) fn is_elsewhere(&self, view: &ClusterView, node: &Node, now: Instant) -> bool {
        let moved = view.smap.node(node.id.as_str()).is_some_and(|m| m.intra_control != node.intra_control);
        moved && self.heard.get(node.id.as_str()).is_some_and(|h| now < h.at + LEASE)
    }

    /// Whether a process with another ID was heard from this listener within the last lease duration.
    pub(super) fn is_taken(&self, id: &str, endpoint: &str, now: Instant) -> bool {
        let other = self.listeners.get(endpoint).filter(|other| *other != id);
        other
            .and_then(|other| self.heard.get(other))
            .is_some_and(|heard| heard.endpoint.as_deref() == Some(endpoint) && now < heard.at + LEASE)
    }

    /// Notes the control listener of a process that was heard.
    pub(super) fn lives_at(&mut self, id: &str, endpoint: &str) {
        self.listeners.insert(endpoint.to_owned(), id.to_owned());
        if let Some(heard) = self.heard.get_mut(id)
            && heard.endpoint.as_deref() != Some(endpoint)
        {
            heard.endpoint = Some(endpoint.to_owned());
        }
    }

    /// Returns the nonce that a new process must echo, or `None` once it has. A correct echo (`said`) proves
    /// that the message is not a replay. `is_new` says that the process is not on the map yet. A process on
    /// the map loses its nonce, so that it gets a fresh challenge if it ever joins again.
    pub(super) fn challenge(
        &mut self,
        id: &str,
        is_new: bool,
        said: Option<u64>,
        now: Instant,
    ) -> Option<u64> {
        if !is_new {
            self.joining.remove(id);
            return None;
        }
        if self.joining.len() >= JOINING_MAX && !self.joining.contains_key(id) {
            self.joining.clear();
        }
        let by_chance = || (u64::from_le_bytes(runtime::random()), now);
        let (nonce, at) = self.joining.entry(id.to_owned()).or_insert_with(by_chance);
        *at = now;
        (said != Some(*nonce)).then_some(*nonce)
    }

    /// Whether the process has been challenged and is not on the map yet.
    pub(super) fn is_joining(&self, id: &str) -> bool {
        self.joining.contains_key(id)
    }

    /// Notes a keepalive, and returns the remaining time of the lease that answers it. `may` says whether the
    /// process is allowed a lease. `end` is the end of the leader's log. `by_all` is the index that its cache nodes have
    /// applied too. Changes wait for that one, but the process's own lease does not.
    pub(super) fn hear(
        &mut self,
        id: &str,
        (applied, by_all, run_id): (u64, u64, u64),
        end: u64,
        may: bool,
        now: Instant,
    ) -> Option<Duration> {
        let may = may && !self.fenced.iter().any(|fenced| fenced.as_str() == id);
        let has_all = self.has_all(applied);
        let heard =
            self.heard.entry(id.to_owned()).or_insert_with(|| PeerState::new(now, by_all, Some(run_id), end));
        heard.at = now;
        if may && !has_all && heard.run_id == Some(run_id) && by_all > heard.applied {
            // In a stream of changes, a slow process would never have the last one. So changes wait for it as for a
            // lease holder, for as long as it makes progress.
            heard.lent_until = heard.lent_until.max(Some(now + LEASE));
        }
        heard.says(by_all, run_id, end);
        if !may || !has_all || applied < heard.must_apply {
            return None;
        }
        let left = self.quorum_at?.checked_add(LEASE)?.checked_duration_since(now)?;
        // The node counts its lease from the time of its request, which was before `now`.
        heard.lent_until = heard.lent_until.max(Some(now + left));
        Some(left)
    }

    /// Notes that a process that was behind has applied the log up to `index`. Ignored if another run of the
    /// process was heard since the request.
    pub(super) fn applied(&mut self, behind: &LaggingPeer, index: u64, now: Instant) {
        let id = behind.process.id.as_str();
        match self.heard.get_mut(id) {
            Some(heard) if Some(heard.lives) == behind.lives => heard.applied = heard.applied.max(index),
            None if behind.lives.is_none() => {
                self.heard.insert(id.to_owned(), PeerState::new(now, index, None, index));
            }
            Some(_) | None => {}
        }
    }

    /// When the last lease that the process may hold expires. This leader or the previous one may have
    /// granted it.
    pub(super) fn lent_until(&self, id: &str) -> Instant {
        let of_before = if injected(Bug::OldLeasesForgotten) { self.since } else { self.since + LEASE };
        self.heard.get(id).and_then(|h| h.lent_until).map_or(of_before, |until| until.max(of_before))
    }

    /// The processes of `all` that may hold a lease at `now` and have not confirmed `index`. Includes
    /// processes that are away on the map: one may have returned before the flag was set.
    pub(super) fn behind(&self, all: &[Process], index: u64, now: Instant) -> Vec<LaggingPeer> {
        let behind = |p: &Process| {
            let id = p.id.as_str();
            let heard = self.heard.get(id);
            let skipped = p.away && injected(Bug::AwayHasNoLease);
            let is_behind = !skipped && heard.is_none_or(|h| h.applied < index) && now < self.lent_until(id);
            is_behind.then(|| LaggingPeer { process: p.clone(), lives: heard.map(|h| h.lives) })
        };
        all.iter().filter_map(behind).collect()
    }

    /// Whether the process can no longer act on a state older than `index`: it has applied `index`, or holds
    /// no lease. If so, this also ensures that it gets no new lease before it has applied `index`.
    pub(super) fn heeds(&mut self, process: &Process, index: u64, now: Instant) -> bool {
        let heeds = self.behind(std::slice::from_ref(process), index, now).is_empty();
        if heeds {
            self.answered(index);
        }
        heeds
    }

    /// Notes that changes up to `index` are about to be acknowledged. Call this only when no process is
    /// behind.
    pub(super) fn answered(&mut self, index: u64) {
        self.answered = self.answered.max(index);
    }

    /// The changes of the map's flags that are due: see [`Monitor::marks`].
    pub(super) fn marks(
        &mut self,
        view: &ClusterView,
        leader: RaftId,
        now: Instant,
        awake: Awake,
    ) -> Vec<Mark> {
        let mut monitor = std::mem::take(&mut self.monitor);
        let marks = monitor.marks(view, leader, |id| now < self.lent_until(id.as_str()), awake);
        self.monitor = monitor;
        let silent = marks.iter().filter(|mark| mark.is_silent && !injected(Bug::AwayHasNoLease));
        self.fenced.extend(silent.map(|mark| mark.process.id.clone()));
        marks
    }

    /// Notes that the last [marks](Self::marks) are in the log up to `index`. Later leases require that index.
    pub(super) fn note_marked(&mut self, index: u64) {
        if !std::mem::take(&mut self.fenced).is_empty() {
            self.answered(index);
        }
    }

    /// Forgets processes that are not in `all`, and joining processes that fell silent.
    pub(super) fn keep_only(&mut self, all: &[Process], now: Instant) {
        self.joining.retain(|_, (_, at)| now < *at + AWAY_AFTER);
        let ids = BTreeSet::from_iter(all.iter().map(|process| process.id.as_str()));
        self.heard.retain(|id, _| ids.contains(id.as_str()));
        self.listeners
            .retain(|at, id| self.heard.get(id).is_some_and(|heard| heard.endpoint.as_ref() == Some(at)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(id: &str) -> Process {
        let id = NodeId::new(id).unwrap();
        Process { endpoint: "h:1".into(), nodes: vec![id.clone()], id, away: false }
    }

    fn behind(leading: &LeaderState, all: &[Process], index: u64, now: Instant) -> Vec<String> {
        leading.behind(all, index, now).iter().map(|b| b.process.id.to_string()).collect()
    }

    #[test]
    fn a_process_that_returns_during_its_failover_gets_no_lease_before_it_knows() {
        let now = Instant::now();
        let mut leading = LeaderState::new(2, 10, now);
        leading.confirmed(now);
        leading.fenced.push(process("target01").id);
        assert_eq!(leading.hear("target01", (10, 10, 1), 10, true, now), None);
        assert_eq!(leading.hear("target02", (10, 10, 1), 10, true, now), Some(LEASE));
        leading.note_marked(11);
        assert_eq!(leading.hear("target01", (10, 10, 1), 11, true, now), None);
        assert_eq!(leading.hear("target01", (11, 11, 1), 11, true, now), Some(LEASE));
    }

    #[test]
    fn leases_of_the_term_before_are_waited_out() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        let all = [process("target01"), process("target02")];
        let soon = begin + LEASE / 2;
        assert_eq!(behind(&leading, &all, 11, soon), ["target01", "target02"]);
        let asked = leading.behind(&all[..1], 11, soon);
        leading.applied(&asked[0], 11, soon);
        assert_eq!(behind(&leading, &all, 11, soon), ["target02"]);
        assert!(leading.behind(&all, 11, begin + LEASE).is_empty());
    }

    #[test]
    fn a_lease_needs_a_majority_and_all_that_was_answered() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        assert_eq!(leading.hear("target01", (10, 10, 1), 0, true, begin), None, "nobody confirmed");
        assert!(!leading.is_sure(begin));
        leading.confirmed(begin);
        assert!(leading.is_sure(begin) && !leading.is_sure(begin + CLAIM));
        assert_eq!(leading.hear("target01", (9, 9, 1), 0, true, begin), None, "behind");
        assert_eq!(leading.hear("target01", (10, 10, 1), 0, false, begin), None, "may not");
        let later = begin + LEASE / 4;
        assert_eq!(leading.hear("target01", (10, 10, 1), 0, true, later), Some(LEASE - LEASE / 4));
        leading.answered(11);
        assert_eq!(leading.hear("target01", (10, 10, 1), 0, true, later), None);
        assert_eq!(
            leading.hear("target01", (11, 11, 1), 0, true, begin + LEASE * 2),
            None,
            "the majority's word is old"
        );
    }

    #[test]
    fn lease_holders_are_waited_for() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        let all = [process("target01")];
        let now = begin + LEASE * 3;
        leading.confirmed(now);
        assert!(leading.behind(&all, 11, now).is_empty(), "nobody has one");
        leading.hear("target01", (10, 10, 1), 0, true, now).unwrap();
        assert_eq!(behind(&leading, &all, 11, now), ["target01"]);
        assert!(leading.behind(&all, 10, now).is_empty());
        assert!(leading.behind(&all, 11, now + LEASE).is_empty());
        // The process returned while the change that marks it away was in progress.
        let away = [Process { away: true, ..process("target01") }];
        assert_eq!(behind(&leading, &away, 11, now), ["target01"]);
    }

    #[test]
    fn one_listener_is_one_process() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        leading.confirmed(begin);
        leading.hear("target02", (10, 10, 1), 10, true, begin).unwrap();
        leading.lives_at("target02", "h:1");
        assert!(
            leading.is_taken("target01", "h:1", begin + LEASE / 2),
            "a late word of who was there before"
        );
        assert!(!leading.is_taken("target01", "h:2", begin + LEASE / 2));
        assert!(!leading.is_taken("target02", "h:1", begin + LEASE / 2), "its own");
        assert!(!leading.is_taken("target01", "h:1", begin + LEASE), "it left");
    }

    #[test]
    fn a_word_from_the_past_takes_nobody_in() {
        let now = Instant::now();
        let mut leading = LeaderState::new(2, 10, now);
        let mut challenge = |is_new, said| leading.challenge("target01", is_new, said, now);
        let nonce = challenge(true, None).unwrap();
        assert_eq!(challenge(true, None), Some(nonce), "sent twice");
        assert_eq!(challenge(true, Some(nonce)), None);
        assert_eq!(challenge(true, Some(nonce)), None, "it is not on the map yet");
        assert_eq!(challenge(false, Some(nonce)), None);
        // The process was removed, and its old message arrives again.
        let again = challenge(true, Some(nonce)).unwrap();
        assert_ne!(again, nonce);
        assert_eq!(challenge(true, None), Some(again));
        assert!(leading.is_joining("target01"));
        leading.keep_only(&[], now + AWAY_AFTER);
        assert!(!leading.is_joining("target01"), "it went silent");
        for other in 0..2 * JOINING_MAX {
            leading.challenge(&format!("other{other}"), true, None, now).unwrap();
        }
        assert!(leading.joining.len() <= JOINING_MAX);
    }

    #[test]
    fn a_new_life_waits_for_what_others_may_act_on() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        leading.confirmed(begin);
        assert!(leading.hear("target01", (12, 12, 1), 12, true, begin).is_some());
        // The first run and other processes have applied these changes. They are not acknowledged yet, and
        // the second run does not know them.
        assert_eq!(leading.hear("target01", (10, 10, 2), 12, true, begin), None);
        assert_eq!(leading.hear("target01", (11, 11, 2), 13, true, begin), None);
        assert!(leading.hear("target01", (12, 12, 2), 14, true, begin).is_some());
        // A run that has caught up once keeps its lease while it has all acknowledged changes, even if the log grows.
        assert!(leading.hear("target01", (12, 12, 2), 15, true, begin).is_some());
    }

    #[test]
    fn the_index_of_an_earlier_run_does_not_count() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 9, begin);
        let all = [process("target01")];
        let now = begin + LEASE * 3;
        leading.confirmed(now);
        leading.hear("target01", (10, 10, 1), 0, true, now).unwrap();
        let asked = leading.behind(&all, 11, now);
        // A second run begins before the answer of the first one arrives.
        leading.hear("target01", (9, 9, 2), 0, true, now).unwrap();
        leading.applied(&asked[0], 11, now);
        assert_eq!(behind(&leading, &all, 10, now), ["target01"]);
        // A delayed message of the first run.
        leading.hear("target01", (11, 11, 1), 0, true, now).unwrap();
        assert_eq!(behind(&leading, &all, 10, now), ["target01"]);
        leading.hear("target01", (11, 11, 2), 0, true, now).unwrap();
        let asked = leading.behind(&all, 11, now);
        leading.applied(&asked[0], 11, now);
        assert!(leading.behind(&all, 11, now).is_empty());
    }

    #[test]
    fn changes_wait_for_a_process_that_is_catching_up() {
        let begin = Instant::now();
        let mut leading = LeaderState::new(2, 10, begin);
        let all = [process("target01"), process("target02")];
        let now = begin + LEASE;
        leading.confirmed(now);
        for (applied, waited_for) in [(7, 0), (7, 0), (8, 1)] {
            assert_eq!(leading.hear("target01", (applied, applied, 1), 10, true, now), None);
            assert_eq!(leading.behind(&all, 11, now).len(), waited_for);
        }
        assert!(leading.behind(&all, 11, now + LEASE).is_empty());
        leading.keep_only(&all[1..], begin);
        assert!(leading.heard.is_empty());
    }
}
