//! Judges write-back by the changes that programs have made, the answers that they got, and the order at the origin.
//!
//! A change is *settled* once it is acknowledged, or a reader has seen it. One that is not may take effect later, or never.
//!
//! | promise | it is broken if |
//! |---|---|
//! | order | the origin gets a change while it lacks one that was settled before that change began |
//! | nothing returns | the origin gets a change after a later one of the same name |
//! | reads never go back | a read or a listing shows a state that a settled change had replaced before it began |
//! | nothing is lost | at the end, the origin lacks a settled change, or has a state that a read must not show |
//! | a flush is true | it succeeds while the origin lacks a change that was settled before it began |
//!
//! An operator *waives* changes by a discard, or by accepting a loss. That excuses them only for later flushes, and does
//! not excuse a pending deletion that overtakes them. While a refused change is repaired, only its successor and the
//! deletions leave their places.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_types::ObjectName;

use crate::origin::State;
use crate::{Wrong, trace};

/// The prefix of the keys that others write at the origin too. No promise covers their reads.
pub(super) const SHARED: &str = "commit/";

#[derive(Default)]
pub(super) struct Promises {
    changes: BTreeMap<u64, Change>,
    /// The settled changes that the origin lacks, by the time at which they were settled.
    lacking: BTreeSet<(Duration, u64)>,
    /// The changes that the origin never takes.
    refused: BTreeSet<u64>,
    waivers: Vec<Waiver>,
    pub(super) flushes: u64,
    wrong: Option<Wrong>,
    pub(super) asked: u64,
    pub(super) answered: u64,
}

struct Waiver {
    /// The key of a discard. `None` for a loss.
    name: Option<ObjectName>,
    begun: Duration,
    /// It covers the changes that began until then.
    until: Duration,
    /// Whether the operator has confirmed the pending deletions since.
    is_confirmed: bool,
}

struct Change {
    name: ObjectName,
    state: State,
    begun: Duration,
    settled: Option<Duration>,
    has_arrived: bool,
}

impl Change {
    fn precedes(&self, other: &Self) -> bool {
        self.settled.is_some_and(|settled| settled < other.begun)
    }
}

impl Promises {
    pub(super) fn begin(&mut self, number: u64, name: &ObjectName, state: State, now: Duration) {
        self.changes.insert(
            number,
            Change { name: name.clone(), state, begun: now, settled: None, has_arrived: false },
        );
    }

    pub(super) fn settle(&mut self, number: u64, now: Duration) {
        let Some(change) = self.changes.get_mut(&number).filter(|change| change.settled.is_none()) else {
            return;
        };
        trace(format_args!("change {number} of {} is settled", change.name));
        change.settled = Some(now);
        if !change.has_arrived {
            self.lacking.insert((now, number));
        }
    }

    /// Notes that the origin carries a change out.
    pub(super) fn arrive(&mut self, number: u64) {
        let Some(change) = self.changes.get(&number) else { return };
        let name = &change.name;
        let is_repair = self.refused.iter().any(|refused| self.changes[refused].name == *name);
        let may_overtake = |earlier: &Change, its: &u64| {
            let is_held = |waiver: &Waiver| {
                change.state.is_none()
                    && earlier.state.is_some()
                    && earlier.name != *name
                    && !waiver.is_confirmed
                    && change.settled.is_some_and(|settled| settled < waiver.begun)
            };
            let is_deferred = earlier.state.is_none() && !self.refused.is_empty();
            self.waivers_of(earlier).any(|waiver| !is_held(waiver))
                || self.is_superseded(*its)
                || (is_deferred || self.is_refused(*its)) && (change.state.is_some() || is_repair)
                || is_repair && change.state.is_some()
        };
        let mut earlier = self.lacking.iter().take_while(|(settled, _)| *settled < change.begun);
        let overtaken = earlier.find(|(_, its)| !may_overtake(&self.changes[its], its));
        let overtaken = overtaken.map(|(_, earlier)| format!("before change {earlier}"));
        let is_later =
            |(_, other): &(&u64, &Change)| other.name == *name && other.has_arrived && change.precedes(other);
        // A new owner may send a superseded deletion, and then its successor again.
        let may_return =
            self.waivers_of(change).next().is_some() || change.state.is_none() && !self.refused.is_empty();
        let later = self.changes.iter().find(is_later).filter(|_| !may_return);
        if let Some(when) = overtaken.or(later.map(|(later, _)| format!("after change {later}"))) {
            self.wrong.get_or_insert(format!("the origin gets change {number} of {name} {when}"));
        }
        self.lacking.remove(&(change.settled.unwrap_or_default(), number));
        self.changes.entry(number).and_modify(|change| change.has_arrived = true);
    }

    /// Makes the origin refuse a change for ever.
    pub(super) fn refuse(&mut self, number: u64) {
        trace(format_args!("the origin refuses change {number}"));
        self.refused.insert(number);
    }

    pub(super) fn is_refused(&self, number: u64) -> bool {
        self.refused.contains(&number)
    }

    /// Whether a repair has brought a later change of the same key to the origin.
    fn is_superseded(&self, number: u64) -> bool {
        let change = &self.changes[&number];
        (self.is_refused(number) || change.state.is_none() && !self.refused.is_empty())
            && self
                .changes
                .values()
                .any(|other| other.name == change.name && other.has_arrived && !other.precedes(change))
    }

    /// Notes that an operator begins a discard of a key, or accepts a loss. Returns the waiver's number.
    pub(super) fn waive(&mut self, name: Option<ObjectName>, now: Duration) -> usize {
        trace(format_args!("an operator waives {name:?}"));
        self.waivers.push(Waiver { name, begun: now, until: Duration::MAX, is_confirmed: false });
        self.waivers.len() - 1
    }

    pub(super) fn end_waiver(&mut self, number: usize, now: Duration) {
        self.waivers[number].until = now;
    }

    /// Notes that an operator confirms the held deletions.
    pub(super) fn confirm(&mut self) {
        self.waivers.iter_mut().for_each(|waiver| waiver.is_confirmed = true);
    }

    fn waivers_of(&self, change: &Change) -> impl Iterator<Item = &Waiver> {
        self.waivers.iter().filter(|waiver| {
            change.begun <= waiver.until && waiver.name.as_ref().is_none_or(|name| *name == change.name)
        })
    }

    /// Judges a flush that has succeeded.
    pub(super) fn flushed(&mut self, begun: Duration) {
        self.flushes += 1;
        if let Some(number) = self.lacking(begun) {
            self.fail(format!("a flush from {begun:?} on succeeds without change {number}"));
        }
    }

    pub(super) fn fail(&mut self, wrong: Wrong) {
        self.wrong.get_or_insert(wrong);
    }

    /// Judges the state that a read or a listing has shown.
    pub(super) fn see(&mut self, by: &str, name: &ObjectName, state: State, begun: Duration, now: Duration) {
        let of_name = || self.changes.values().filter(|change| change.name == *name);
        let certain = || of_name().filter(|change| change.settled.is_some_and(|settled| settled < begun));
        let is_possible =
            |change: &Change| change.state == state && !certain().any(|later| change.precedes(later));
        if !(of_name().any(is_possible)
            || state.is_none() && certain().next().is_none()
            || self.waivers.iter().any(|waiver| waiver.name.as_ref().is_none_or(|waived| waived == name)))
        {
            self.wrong.get_or_insert(format!(
                "{by} from {begun:?} on shows {state:?} as {name}, which was replaced before"
            ));
        }
        state.into_iter().for_each(|write| self.settle(write, now));
    }

    /// The names that any change has had.
    pub(super) fn names(&self) -> BTreeSet<ObjectName> {
        self.changes
            .values()
            .map(|change| change.name.clone())
            .filter(|name| !name.as_str().starts_with(SHARED))
            .collect()
    }

    /// A change that the origin lacks, and that was settled and not waived before a time.
    pub(super) fn lacking(&self, time: Duration) -> Option<u64> {
        let is_waived =
            |number: &u64| self.waivers_of(&self.changes[number]).any(|waiver| waiver.begun <= time);
        let mut settled =
            self.lacking.iter().take_while(|(settled, _)| *settled < time).map(|(_, number)| *number);
        settled.find(|number| !is_waived(number) && !self.is_superseded(*number))
    }

    pub(super) fn judge(&self) -> Result<(), Wrong> {
        self.wrong.clone().map_or(Ok(()), Err)
    }
}
