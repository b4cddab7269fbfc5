//! Remembers the origins that have failed a moment ago, so that readers with a copy need not all wait for them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use weir_types::limits::{CHECK_PATIENCE_SECONDS, OUTAGE_SECONDS};

use crate::cache::{Moment, Name, SECOND};

#[derive(Default)]
pub(crate) struct Outages {
    /// By the ID of the bucket.
    all: Mutex<HashMap<u64, Outage>>,
    /// Set unless `all` is empty.
    has_any: AtomicBool,
}

struct Outage {
    /// The digest of the only name that has failed. One damaged object says nothing about the others.
    only: Option<u64>,
    until: Moment,
    /// The first reader after this time asks the origin again.
    next_try: Moment,
}

impl Outage {
    fn concerns(&self, name: Name<'_>, now: Moment) -> bool {
        now < self.until && self.only.is_none_or(|only| only == name.digest)
    }
}

impl Outages {
    pub(crate) fn note_failure(&self, name: Name<'_>, now: Moment) {
        let mut all = self.all.lock();
        // A reader that has met one failure finds the next one only when its patience ends.
        all.retain(|_, outage| now < outage.until + CHECK_PATIENCE_SECONDS * SECOND);
        let is_only = all.get(&name.bid).is_none_or(|outage| outage.only == Some(name.digest));
        let (until, next_try) = (now + OUTAGE_SECONDS * SECOND, now + SECOND);
        all.insert(name.bid, Outage { only: is_only.then_some(name.digest), until, next_try });
        self.has_any.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_answer(&self, name: Name<'_>, now: Moment) {
        if self.has_any.load(Ordering::Relaxed) {
            let mut all = self.all.lock();
            all.retain(|bid, outage| *bid != name.bid && now < outage.until);
            self.has_any.store(!all.is_empty(), Ordering::Relaxed);
        }
    }

    /// Whether the origin has failed a moment ago.
    pub(crate) fn is_down(&self, name: Name<'_>, now: Moment) -> bool {
        self.has_any.load(Ordering::Relaxed)
            && self.all.lock().get(&name.bid).is_some_and(|outage| outage.concerns(name, now))
    }

    /// Whether a reader should do without the origin. One reader at a time does not: it finds out when the outage ends.
    pub(crate) fn spares(&self, name: Name<'_>, now: Moment) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let mut all = self.all.lock();
        let Some(outage) = all.get_mut(&name.bid).filter(|outage| outage.concerns(name, now)) else {
            return false;
        };
        if now < outage.next_try {
            return true;
        }
        outage.next_try = now + (CHECK_PATIENCE_SECONDS + 1) * SECOND;
        outage.until = outage.next_try;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rig;

    #[test]
    fn one_reader_at_a_time_tries_an_origin_that_has_failed_for_two_names() {
        let (rig, outages) = (Rig::new(), Outages::default());
        let spared = |now| [0, 1, 2].map(|number| outages.spares(rig.name(number), now));
        outages.note_failure(rig.name(0), 0);
        assert_eq!(spared(1), [true, false, false]);
        outages.note_failure(rig.name(1), 0);
        assert_eq!(
            [spared(1), spared(SECOND), spared(5 * SECOND)],
            [[true; 3], [false, true, true], [true; 3]]
        );
        assert_eq!(spared(60 * SECOND), [false; 3], "nobody has asked for long");
        outages.note_answer(rig.name(2), 6 * SECOND);
        assert_eq!(spared(6 * SECOND), [false; 3]);
    }

    #[test]
    fn a_single_reader_finds_out_that_the_origin_hangs() {
        let (rig, outages, second) = (Rig::new(), Outages::default(), CHECK_PATIENCE_SECONDS * SECOND + 1);
        outages.note_failure(rig.name(0), 0);
        outages.note_failure(rig.name(1), second);
        assert!(outages.spares(rig.name(2), second));
    }
}
