//! The leader's failure detector, as values without I/O. This file records keepalives and answers. `links` finds the
//! process behind broken data links, and `marks` decides the flags on the map.
//!
//! A wrong verdict costs availability, and never data: leases alone guard a change of owners.
//! [Decision 100](../../../../../docs/decisions/0100-gray-failures.md) has the reasons.

mod links;
mod marks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use weir_cluster::{ClusterView, NodeId, Smap};
use weir_types::limits::KEEPALIVE_MILLIS;

pub(super) use marks::{Mark, is_held};

use super::leader_state::LEASE;
use super::process::{Process, members};
use crate::peers::Report;
use crate::raft::types::{Peer, RaftId};
use crate::raft::vitals::Awake;
use crate::runtime::{Bug, injected};

/// After this long without a message in one direction, the leader probes a process.
pub(super) const PROBE_AFTER: Duration = Duration::from_secs(1);
/// Messages with shorter gaps are a [`Streak`]. One lost keepalive stays below it.
const GAP: Duration = Duration::from_millis(1900);
/// How long messages must pass in one direction only, before that counts as a fault.
const ONE_WAY_FOR: Duration = Duration::from_secs(2);
/// A process that is behind, and applies nothing for this long, lags although it reports no cause.
const STUCK_FOR: Duration = Duration::from_secs(10);
/// A process stutters once it has been silent for a whole lease this many times in a row.
const LAPSES: u32 = 2;
/// A streak of this length ends a row of lapses.
const LAPSES_FORGOTTEN: Duration = Duration::from_secs(10);

/// The leader's observations during one term.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    /// The previous leader, if this process has followed it. It was silent during the election already.
    pub(super) predecessor: Option<RaftId>,
    /// The last map.
    tracked: Option<Arc<Smap>>,
    all: BTreeMap<RaftId, Watched>,
}

/// The first and the last of a series of messages without a [`GAP`].
#[derive(Clone, Copy, Debug)]
struct Streak {
    first: Awake,
    last: Awake,
}

impl Streak {
    fn lasts(&self, now: Awake) -> bool {
        now.since(self.last) < GAP
    }

    fn extend(streak: &mut Option<Self>, now: Awake) {
        let first = streak.filter(|streak| streak.lasts(now)).map_or(now, |streak| streak.first);
        *streak = Some(Self { first, last: now });
    }
}

/// One process of the map, which may be the leader.
#[derive(Debug)]
struct Watched {
    process: Process,
    tracked_at: Awake,
    probed_at: Awake,
    keepalives: Option<Streak>,
    /// Its answers to the leader's probes and confirmations.
    answers: Option<Streak>,
    run_id: u64,
    lapses: u32,
    evidence: Evidence,
    hold_down: marks::HoldDown,
}

/// The content of the current streak of keepalives.
#[derive(Debug, Default)]
struct Evidence {
    report: Report,
    applied: u64,
    /// Since when the process has been behind the leader without applying an entry.
    stuck_since: Option<Awake>,
    uncalled_since: Option<Awake>,
    /// The time of its first lease. A process that starts opens its data port only afterwards.
    leased_at: Option<Awake>,
    /// The targets that it cannot reach, and since when.
    unreachable: BTreeMap<NodeId, Awake>,
}

impl Watched {
    fn new(process: Process, now: Awake) -> Self {
        Self {
            process,
            tracked_at: now,
            probed_at: now,
            keepalives: None,
            answers: None,
            run_id: 0,
            lapses: 0,
            evidence: Evidence::default(),
            hold_down: marks::HoldDown::default(),
        }
    }

    fn heard_at(&self) -> Awake {
        self.keepalives.map_or(self.tracked_at, |streak| streak.last)
    }

    fn is_heard(&self, now: Awake) -> bool {
        self.keepalives.is_some_and(|streak| streak.lasts(now))
    }

    /// Whether keepalives have shown a condition for `time`. Silence proves nothing.
    fn has_shown(&self, since: Option<Awake>, time: Duration) -> bool {
        since.is_some_and(|since| self.heard_at().since(since) >= time)
    }

    /// The lapses in a row, including one that is going on.
    fn lapses_at(&self, now: Awake) -> u32 {
        let Some(Streak { first, last }) = self.keepalives else { return 0 };
        let before = if last.since(first) < LAPSES_FORGOTTEN { self.lapses } else { 0 };
        before.saturating_add(u32::from(now.since(last) >= LEASE))
    }

    fn is_deaf(&self) -> bool {
        self.has_shown(self.evidence.uncalled_since, ONE_WAY_FOR)
    }

    /// Being behind is no fault by itself: the leader's own disk may delay the entries.
    fn is_stuck(&self) -> bool {
        let Evidence { report, stuck_since, .. } = &self.evidence;
        let has_cause = report.is_stalled || self.is_deaf() || self.has_shown(*stuck_since, STUCK_FOR);
        stuck_since.is_some() && has_cause && !injected(Bug::LeaseWithoutProgress)
    }

    fn is_lagging(&self) -> bool {
        let stutters =
            self.lapses >= LAPSES && !self.has_shown(self.keepalives.map(|streak| streak.first), GAP);
        self.is_stuck() || self.is_deaf() || stutters
    }

    fn cannot_call_leader(&self, now: Awake) -> bool {
        self.answers.is_some_and(|answers| {
            // A keepalive is due only after its interval.
            let due = Awake(self.heard_at().0 + Duration::from_millis(KEEPALIVE_MILLIS));
            answers.lasts(now) && answers.last.since(answers.first.max(due)) >= ONE_WAY_FOR
        })
    }
}

impl Monitor {
    /// Follows the Raft members of the map.
    pub(super) fn track(&mut self, view: &ClusterView, now: Awake) {
        if self.tracked.replace(view.smap.clone()).is_some_and(|last| Arc::ptr_eq(&last, &view.smap)) {
            return;
        }
        let mut before = std::mem::take(&mut self.all);
        for process in members(view) {
            let id = process.raft_id();
            let watched = match before.remove(&id) {
                Some(watched) => Watched { process, ..watched },
                None => Watched::new(process, now),
            };
            self.all.insert(id, watched);
        }
    }

    /// Notes a keepalive. The leader has applied the log up to `committed`.
    pub(super) fn hear(
        &mut self,
        id: RaftId,
        (applied, run_id): (u64, u64),
        report: Report,
        committed: u64,
        now: Awake,
    ) {
        let Some(watched) = self.all.get_mut(&id) else { return };
        if std::mem::replace(&mut watched.run_id, run_id) != run_id {
            (watched.keepalives, watched.lapses) = (None, 0);
        }
        watched.lapses = watched.lapses_at(now);
        if !watched.is_heard(now) {
            // A process that receives nothing waits for each keepalive's timeout, so its keepalives have gaps.
            let is_recent = watched.keepalives.is_some_and(|streak| now.since(streak.last) < LEASE);
            let uncalled_since = watched.evidence.uncalled_since.filter(|_| is_recent);
            watched.evidence = Evidence { uncalled_since, ..Evidence::default() };
            watched.hold_down.restart(now);
        }
        if self.predecessor == Some(id) && watched.keepalives.is_none() && !watched.process.away {
            // A deaf leader learns of its successor late. That must not postpone its mark.
            watched.evidence.uncalled_since = Some(watched.tracked_at);
        }
        Streak::extend(&mut watched.keepalives, now);
        let old = &watched.evidence;
        let stuck_since = old.stuck_since.filter(|_| applied <= old.applied).unwrap_or(now);
        let since = |target: &NodeId| (target.clone(), old.unreachable.get(target).copied().unwrap_or(now));
        watched.evidence = Evidence {
            applied,
            stuck_since: (applied < committed).then_some(stuck_since),
            uncalled_since: report.is_uncalled.then_some(old.uncalled_since.unwrap_or(now)),
            leased_at: old.leased_at,
            unreachable: report.symptoms.unreachable.iter().map(since).collect(),
            report,
        };
    }

    /// Notes the leader's own report.
    pub(super) fn hear_leader(&mut self, id: RaftId, report: Report, now: Awake) {
        self.hear(id, (0, 0), Report { is_uncalled: false, ..report }, 0, now);
        self.note_lease(id, now);
    }

    /// Notes that a process got a lease.
    pub(super) fn note_lease(&mut self, id: RaftId, now: Awake) {
        if let Some(watched) = self.all.get_mut(&id) {
            watched.evidence.leased_at.get_or_insert(now);
        }
    }

    /// Notes that a process has answered the leader.
    pub(super) fn note_answer(&mut self, id: RaftId, now: Awake) {
        if let Some(watched) = self.all.get_mut(&id) {
            Streak::extend(&mut watched.answers, now);
        }
    }

    /// The processes to probe: those that miss the leader's calls, and those that have just fallen silent. A healthy
    /// cluster needs no probes.
    pub(super) fn take_probes(&mut self, now: Awake) -> Vec<(RaftId, Peer)> {
        let take = |(id, watched): (&RaftId, &mut Watched)| {
            let is_doubtful = match now.since(watched.heard_at()) < PROBE_AFTER {
                true => watched.evidence.report.is_uncalled,
                false => !watched.process.away,
            };
            (is_doubtful && now.since(watched.probed_at) >= Duration::from_millis(KEEPALIVE_MILLIS)).then(
                || {
                    watched.probed_at = now;
                    (
                        *id,
                        Peer {
                            node: watched.process.id.to_string(),
                            endpoint: watched.process.endpoint.clone(),
                        },
                    )
                },
            )
        };
        self.all.iter_mut().filter_map(take).collect()
    }

    /// Whether a process gets no lease, because it does not apply the log. Changes would wait for it forever.
    pub(super) fn is_stuck(&self, id: RaftId) -> bool {
        self.all.get(&id).is_some_and(Watched::is_stuck)
    }

    /// Whether the keepalives of an online process are overdue, so that a mark may follow.
    pub(super) fn misses_a_process(&self, now: Awake) -> bool {
        self.all.values().any(|watched| !watched.process.away && !watched.is_heard(now))
    }

    /// Whether a process that was marked for its silence may return.
    pub(super) fn may_return(&self, id: RaftId) -> bool {
        self.all.get(&id).is_none_or(|watched| !watched.is_lagging() && !watched.evidence.report.is_uncalled)
    }

    /// Whether a process answers the leader, although its keepalives do not arrive.
    pub(super) fn cannot_call_leader(&self, id: RaftId, now: Awake) -> bool {
        self.all.get(&id).is_some_and(|watched| watched.cannot_call_leader(now))
    }

    /// Whether most of the other online processes, and at least two, cannot call the leader.
    pub(super) fn is_leader_deaf(&self, now: Awake) -> bool {
        let online = || self.all.values().filter(|watched| !watched.process.away);
        let unheard = online().filter(|watched| watched.cannot_call_leader(now)).count();
        unheard >= 2 && 2 * unheard >= online().count() && !injected(Bug::DeafLeaderStays)
    }

    /// Whether another process answers, and is not known to be unable to store a vote.
    pub(super) fn is_fit_to_vote(&self, id: RaftId, now: Awake) -> bool {
        self.all.get(&id).is_some_and(|watched| {
            watched.answers.is_some_and(|answers| answers.lasts(now)) && !watched.evidence.report.is_stalled
        })
    }

    /// The failure domain of each gateway: the configured one, that of its target, or its host. `None` until all online
    /// gateways were heard, so that a new leader does not move votes by partial knowledge.
    pub(super) fn domains(&self, smap: &Smap) -> Option<BTreeMap<RaftId, String>> {
        let mut domains = BTreeMap::new();
        for node in smap.gateways.values().filter(|node| !node.is_cache()) {
            let watched = self.all.get(&node.id.digest());
            let watched = watched.filter(|watched| watched.keepalives.is_some() || !node.is_here())?;
            let stated = watched.process.nodes.iter().map(|id| smap.domains.stated(id.as_str()));
            let mut known = std::iter::once(watched.evidence.report.domain.as_str()).chain(stated);
            let domain = known.find(|domain| !domain.is_empty()).unwrap_or(&node.intra_control.host);
            domains.insert(node.id.digest(), domain.to_owned());
        }
        Some(domains)
    }
}
