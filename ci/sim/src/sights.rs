//! Judges what programs see of a remote bucket, by the states that its origin really had.
//!
//! | promise | it does not hold |
//! |---|---|
//! | an answer is one that the origin gave within the greatest age, which is 0 in a new cluster | for a stored listing, while a target hangs |
//! | no answer goes back behind one that a client has got, or behind an event | while the origin is down, at an owner without a lease, and between two owners at the moment of a change |
//! | once all writes have ended, the copy of an immutable name is the origin's object | if the owners have changed |
//! | a listing and an event count as such answers | while targets cannot be reached |
//! | a HEAD and its ranges are of one version, unless the origin or the rule changed meanwhile | for a small object that another request has refreshed. A remembered answer may be older than the ranges |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_cache::Want;
use weir_types::ObjectName;

use crate::checks::Wrong;
use crate::origin::{self, Origin, State};
use crate::readers::{AGE, Faults, Rule};
use crate::trace;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Read(Want),
    Listing,
    Write,
    Event,
}

/// An answer that a client has just got.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sight {
    pub(super) kind: Kind,
    pub(super) state: State,
    pub(super) begun: Duration,
    /// The version of the cluster map under which it was given.
    pub(super) map: u64,
    pub(super) is_stale: bool,
}

/// An earlier answer, behind which later ones must not go.
#[derive(Clone, Copy, Debug)]
struct Floor {
    kind: Kind,
    /// The number of the earliest state that it may have shown.
    number: usize,
    ended: Duration,
    map: u64,
}

/// The requests of one program for one name.
pub(super) struct Query {
    name: ObjectName,
    begun: Duration,
    /// The number of this query among those of its name, if no other one was in progress.
    alone_as: Option<u64>,
    answers: Vec<(State, u64)>,
}

impl Query {
    pub(super) fn push(&mut self, state: State, map: u64) {
        self.answers.push((state, map));
    }
}

#[derive(Default)]
struct OfName {
    floors: Vec<Floor>,
    queries_begun: u64,
    queries_ended: u64,
}

#[derive(Clone)]
pub(super) struct Sights(Arc<Mutex<Seen>>);

struct Seen {
    rule: Rule,
    faults: Faults,
    names: BTreeMap<ObjectName, OfName>,
    /// When the first process had each version of the cluster map.
    maps: BTreeMap<u64, Duration>,
    /// When the rule `no_cache` was acknowledged.
    unkept_since: Option<Duration>,
    /// Whether all writes and downloads have ended.
    is_at_rest: bool,
    answered: u64,
    failed: u64,
    wrong: Option<Wrong>,
}

impl Sights {
    pub(super) fn new(rule: Rule, faults: Faults) -> Self {
        let (names, maps, unkept_since, is_at_rest, answered, failed, wrong) = Default::default();
        let seen = Seen { rule, faults, names, maps, unkept_since, is_at_rest, answered, failed, wrong };
        Self(Arc::new(Mutex::new(seen)))
    }

    pub(super) fn judge(&self) -> Result<(), Wrong> {
        self.0.lock().wrong.clone().map_or(Ok(()), Err)
    }

    /// The number of requests, and of those with an answer.
    pub(super) fn count(&self) -> (u64, u64) {
        let seen = self.0.lock();
        (seen.answered + seen.failed, seen.answered)
    }

    pub(super) fn note_map(&self, version: u64) {
        self.0.lock().maps.entry(version).or_insert_with(|| origin::with(|_, now| now));
    }

    pub(super) fn keep_nothing(&self) {
        self.0.lock().unkept_since = Some(origin::with(|_, now| now));
    }

    pub(super) fn keeps_nothing(&self) -> bool {
        self.0.lock().unkept_since.is_some()
    }

    pub(super) fn note_rest(&self) {
        self.0.lock().is_at_rest = true;
    }

    pub(super) fn note_failure(&self) {
        self.0.lock().failed += 1;
    }

    pub(super) fn note(&self, name: &ObjectName, sight: Sight) {
        trace(format_args!("a client sees of {name}: {sight:?}"));
        let seen = &mut *self.0.lock();
        seen.answered += u64::from(sight.kind != Kind::Listing);
        if let Err(wrong) = origin::with(|origin, now| seen.note(origin, name, sight, now)) {
            seen.wrong.get_or_insert(format!("{name}: {sight:?} {wrong}"));
        }
    }

    /// Notes that the cluster has taken an event about the state with this number.
    pub(super) fn note_event(&self, name: &ObjectName, number: usize, map: u64) {
        trace(format_args!("the event about state {number} of {name} is taken"));
        let floor = Floor { kind: Kind::Event, number, ended: origin::with(|_, now| now), map };
        self.0.lock().names.entry(name.clone()).or_default().floors.push(floor);
    }

    pub(super) fn begin_query(&self, name: &ObjectName) -> Query {
        let mut seen = self.0.lock();
        let of_name = seen.names.entry(name.clone()).or_default();
        let is_alone = of_name.queries_begun == of_name.queries_ended;
        of_name.queries_begun += 1;
        let (begun, alone_as) = (origin::with(|_, now| now), is_alone.then_some(of_name.queries_begun));
        Query { name: name.clone(), begun, alone_as, answers: Vec::new() }
    }

    pub(super) fn end_query(&self, Query { name, begun, alone_as, answers }: Query) {
        let seen = &mut *self.0.lock();
        let of_name = seen.names.entry(name.clone()).or_default();
        of_name.queries_ended += 1;
        let is_alone = alone_as == Some(of_name.queries_begun) && seen.faults == Faults::Origin;
        let asks = origin::is_large(&name) || origin::is_read_in_ranges(&name) && seen.rule != Rule::Stored;
        let may_be_remembered = seen.rule == Rule::Stored && !asks;
        let alike = answers.get(usize::from(may_be_remembered)..).unwrap_or_default();
        let is_mixed = alike.iter().any(|(state, _)| alike[0].0.is_some() && *state != alike[0].0);
        let is_promised = origin::with(|origin, now| {
            let is_calm = origin.during(&name, begun..=now).len() == 1 && !origin.was_down(begun);
            let has_one_map = answers.iter().all(|(_, map)| *map == answers[0].1);
            let has_one_rule = seen.unkept_since.is_none_or(|since| since < begun);
            is_calm && has_one_map && has_one_rule && is_alone && (asks || now - begun < AGE / 6)
        });
        if is_mixed && is_promised && seen.rule != Rule::Immutable {
            seen.wrong.get_or_insert(format!("{name}: the query from {begun:?} on has mixed {answers:?}"));
        }
    }
}

impl Seen {
    fn note(&mut self, origin: &Origin, name: &ObjectName, sight: Sight, now: Duration) -> Result<(), Wrong> {
        let was_down = origin.was_down(sight.begun);
        let since = sight.begun.saturating_sub(self.age(sight, was_down));
        let had = origin.during(name, since..=now);
        let numbers =
            Vec::from_iter(had.iter().filter(|(_, state)| *state == sight.state).map(|(at, _)| *at));
        let Some(latest) = numbers.last() else { return Err(format!("is too old: the origin had {had:?}")) };
        let floors = self.names.get(name).into_iter().flat_map(|of_name| &of_name.floors);
        let floor =
            floors.filter(|floor| self.binds(floor, sight, was_down)).max_by_key(|floor| floor.number);
        if let Some(floor) = floor.filter(|floor| *latest < floor.number) {
            return Err(format!("is state {latest}, and goes back behind {floor:?}"));
        }
        let at_least = floor.map_or(0, |floor| floor.number);
        let number = *numbers.iter().find(|number| **number >= at_least).unwrap_or(latest);
        let floor = Floor { kind: sight.kind, number, ended: now, map: sight.map };
        self.names.entry(name.clone()).or_default().floors.push(floor);
        Ok(())
    }

    /// How long before its request the origin must have had the state of an answer.
    fn age(&self, Sight { kind, begun, .. }: Sight, was_down: bool) -> Duration {
        match (kind, self.rule) {
            (Kind::Listing, Rule::Stored) if self.faults == Faults::Processes => Duration::MAX,
            (Kind::Listing, Rule::Stored) => AGE,
            (Kind::Listing | Kind::Write | Kind::Event | Kind::Read(Want::Latest), _) => Duration::ZERO,
            (_, Rule::Immutable) if self.is_at_rest => Duration::ZERO,
            (_, Rule::Immutable) => Duration::MAX,
            (Kind::Read(Want::NoCache), _) | (_, Rule::Untouched | Rule::Always) => Duration::ZERO,
            (Kind::Read(Want::Suspicious), _) if !was_down => Duration::ZERO,
            (_, Rule::MaxAge) => AGE,
            _ if self.unkept_since.is_some_and(|since| since < begun) && self.faults == Faults::Origin => {
                Duration::ZERO
            }
            _ => AGE,
        }
    }

    /// Whether a new answer must not go back behind an earlier one.
    fn binds(&self, floor: &Floor, sight: Sight, was_down: bool) -> bool {
        if floor.ended >= sight.begun || sight.is_stale {
            return false;
        }
        if floor.kind == Kind::Write && sight.kind != Kind::Listing && self.rule == Rule::Immutable {
            return true;
        }
        let is_by_message = sight.kind == Kind::Listing || matches!(floor.kind, Kind::Listing | Kind::Event);
        let is_of_earlier_map = self.maps.get(&sight.map).is_some_and(|began| floor.ended < *began);
        !was_down
            && (floor.map == sight.map || is_of_earlier_map)
            && (!is_by_message || self.faults == Faults::Origin)
    }
}
