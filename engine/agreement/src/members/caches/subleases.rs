//! A gateway's table of its cache nodes, as values without I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_types::limits::{ADMISSIONS_MAX, CACHE_NODES_PER_GATEWAY_MAX};

use super::CacheReport;
use crate::raft::admission::Admission;
use crate::raft::types::RaftId;

/// For this long after its last request, a cache node is reported to the leader.
const REPORTED_FOR: Duration = Duration::from_secs(1);

/// The cache nodes by their sessions.
#[derive(Default)]
pub(crate) struct Subleases(BTreeMap<u64, Session>);

struct Session {
    heard_at: Instant,
    standing: Standing,
    sublease: Option<Sublease>,
}

/// A cache node's relation to the map.
pub(super) enum Standing {
    Online(RaftId),
    Joining(Admission),
    Leaving,
}

#[derive(Clone, Copy)]
struct Sublease {
    until: Instant,
    /// The holder acts on no state before this index.
    applied: u64,
    /// The index that the last renewal required. The next one waits for it, so that a stuck holder delays no change for long.
    owed: u64,
}

impl Session {
    fn held(&self, now: Instant) -> Option<Sublease> {
        self.sublease.filter(|sublease| now < sublease.until)
    }
}

impl Subleases {
    /// Notes a request. Returns `false` if the table is full.
    pub(super) fn hear(&mut self, session: u64, standing: Standing, applied: u64, now: Instant) -> bool {
        let known = self.0.get(&session);
        if known.is_none() && self.0.len() >= CACHE_NODES_PER_GATEWAY_MAX {
            return false;
        }
        let held = known.and_then(|known| known.held(now));
        let sublease = held.map(|held| Sublease { applied: held.applied.max(applied), ..held });
        self.0.insert(session, Session { heard_at: now, standing, sublease });
        true
    }

    pub(super) fn holds(&self, session: u64, now: Instant) -> bool {
        self.0.get(&session).is_some_and(|known| known.held(now).is_some())
    }

    /// Grants a sublease that takes effect at log index `owed`, or returns `false`.
    pub(super) fn grant(&mut self, session: u64, owed: u64, until: Instant, now: Instant) -> bool {
        let Some(known) = self.0.get_mut(&session) else { return false };
        let held = known.held(now);
        if held.is_some_and(|held| held.applied < held.owed) {
            return false;
        }
        known.sublease = Some(Sublease { until, applied: held.map_or(owed, |held| held.applied), owed });
        true
    }

    pub(super) fn release(&mut self, session: u64) {
        self.0.remove(&session);
    }

    /// The index that every holder has applied. `None` without holders.
    pub(super) fn applied(&self, now: Instant) -> Option<u64> {
        self.0.values().filter_map(|known| known.held(now)).map(|held| held.applied).min()
    }

    /// Lists the cache nodes that were heard recently, and forgets those whose subleases have ended too.
    pub(super) fn report(&mut self, now: Instant) -> CacheReport {
        let is_recent = |known: &Session| now < known.heard_at + REPORTED_FOR;
        self.0.retain(|_, known| is_recent(known) || known.held(now).is_some());
        let mut report = CacheReport::default();
        for known in self.0.values().filter(|known| is_recent(known)) {
            match &known.standing {
                Standing::Online(id) => report.online.push(*id),
                Standing::Joining(one) if report.joining.len() < ADMISSIONS_MAX => {
                    report.joining.push(one.clone())
                }
                Standing::Joining(_) | Standing::Leaving => {}
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_that_applies_nothing_delays_changes_for_one_sublease() {
        let (begin, mut table) = (Instant::now(), Subleases::default());
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut poll = |second, applied, index| {
            table.hear(1, Standing::Online(7), applied, at(second));
            (table.grant(1, index, at(second + 3), at(second)), table.applied(at(second)))
        };
        assert_eq!(poll(0, 8, 10), (true, Some(10)), "it has no lease before it reaches 10");
        assert_eq!(poll(1, 10, 11), (true, Some(10)));
        assert_eq!(poll(3, 10, 12), (false, Some(10)));
        assert_eq!(poll(4, 10, 12), (true, Some(12)));
    }

    #[test]
    fn a_full_table_keeps_its_sessions_until_they_fall_silent() {
        let (now, mut table, max) =
            (Instant::now(), Subleases::default(), CACHE_NODES_PER_GATEWAY_MAX as u64);
        assert!((0..max).all(|session| table.hear(session, Standing::Online(session), 0, now)));
        assert!(!table.hear(max, Standing::Leaving, 0, now) && table.hear(0, Standing::Online(0), 0, now));
        assert_eq!(table.report(now).online.len(), CACHE_NODES_PER_GATEWAY_MAX);
        assert!(table.report(now + REPORTED_FOR).online.is_empty());
        assert!(table.hear(max, Standing::Leaving, 0, now + REPORTED_FOR));
    }
}
