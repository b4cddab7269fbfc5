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

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_types::ObjectName;

use crate::origin::State;
use crate::{Wrong, trace};

#[derive(Default)]
pub(super) struct Promises {
    changes: BTreeMap<u64, Change>,
    /// The settled changes that the origin lacks, by the time at which they were settled.
    lacking: BTreeSet<(Duration, u64)>,
    /// Set once the cluster has lost more targets than it may. Old changes may then return.
    pub(super) allows_returns: bool,
    wrong: Option<Wrong>,
    pub(super) asked: u64,
    pub(super) answered: u64,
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
        if let Some((_, earlier)) = self.lacking.first().filter(|(settled, _)| *settled < change.begun) {
            self.wrong
                .get_or_insert(format!("the origin gets change {number} of {name} before change {earlier}"));
        }
        let is_later =
            |(_, other): &(&u64, &Change)| other.name == *name && other.has_arrived && change.precedes(other);
        if let Some((later, _)) = self.changes.iter().find(is_later).filter(|_| !self.allows_returns) {
            self.wrong
                .get_or_insert(format!("the origin gets change {number} of {name} after change {later}"));
        }
        self.lacking.remove(&(change.settled.unwrap_or_default(), number));
        self.changes.entry(number).and_modify(|change| change.has_arrived = true);
    }

    /// Judges the state that a read or a listing has shown.
    pub(super) fn see(&mut self, by: &str, name: &ObjectName, state: State, begun: Duration, now: Duration) {
        let of_name = || self.changes.values().filter(|change| change.name == *name);
        let certain = || of_name().filter(|change| change.settled.is_some_and(|settled| settled < begun));
        let is_possible =
            |change: &Change| change.state == state && !certain().any(|later| change.precedes(later));
        if !(of_name().any(is_possible)
            || state.is_none() && certain().next().is_none()
            || self.allows_returns)
        {
            self.wrong.get_or_insert(format!(
                "{by} from {begun:?} on shows {state:?} as {name}, which was replaced before"
            ));
        }
        state.into_iter().for_each(|write| self.settle(write, now));
    }

    /// The names that any change has had.
    pub(super) fn names(&self) -> BTreeSet<ObjectName> {
        self.changes.values().map(|change| change.name.clone()).collect()
    }

    /// A settled change that the origin lacks.
    pub(super) fn lacking(&self) -> Option<u64> {
        self.lacking.first().map(|(_, number)| *number)
    }

    pub(super) fn judge(&self) -> Result<(), Wrong> {
        self.wrong.clone().map_or(Ok(()), Err)
    }
}
