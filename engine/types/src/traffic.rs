//! The requests of a process's clients since its start, for the charts. They count as in [`crate::usage`].

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::usage::Totals;

/// What a request does with objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// A GET, or a batch.
    Read,
    /// A PUT, a part or a copy.
    Write,
    /// Anything else, such as a HEAD or a listing.
    Other,
}

/// The totals of each [`Flow`], in that order.
pub type Traffic = [Timed; 3];

/// Totals, and the distribution of their requests' times.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Timed {
    /// The totals.
    pub totals: Totals,
    /// The number of requests in each [`time_class`] that has any.
    pub times: BTreeMap<u8, u64>,
}

/// The number of time classes. The last one takes all times from about two hours on.
pub const TIME_CLASSES: usize = 128;

/// The class of a time in microseconds. Each power of two has four, so a class is at most a quarter wide.
#[inline]
pub fn time_class(micros: u64) -> usize {
    let shift = (micros | 4).ilog2() - 2;
    (4 * shift as usize + (micros >> shift) as usize).min(TIME_CLASSES - 1)
}

/// The longest time in a class, in microseconds.
fn class_end(class: u8) -> u64 {
    let class = u64::from(class).min(TIME_CLASSES as u64 - 1);
    let shift = (class / 4).saturating_sub(1);
    ((class - 4 * shift + 1) << shift) - 1
}

impl Timed {
    /// The requests since an earlier reading of the same run of a process.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let more = |(class, count): (&u8, &u64)| {
            (*class, count.saturating_sub(before.times.get(class).copied().unwrap_or(0)))
        };
        let times = self.times.iter().map(more).filter(|(_, count)| *count > 0).collect();
        Self { totals: self.totals.since(before.totals), times }
    }

    /// The 99th percentile of the times in microseconds, rounded up to the end of its class. `None` without requests.
    pub fn p99_micros(&self) -> Option<u64> {
        let mut slower = self.times.values().fold(0, |sum: u64, count| sum.saturating_add(*count)) / 100;
        let reaches =
            |(_, count): &(&u8, &u64)| slower.checked_sub(**count).map(|left| slower = left).is_none();
        self.times.iter().rev().find(reaches).map(|(class, _)| class_end(*class))
    }
}

impl AddAssign<&Self> for Timed {
    fn add_assign(&mut self, more: &Self) {
        self.totals += more.totals;
        for (class, count) in &more.times {
            let sum = self.times.entry(*class).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timed(times: &[(u64, u64)]) -> Timed {
        let times = times.iter().map(|(micros, count)| (time_class(*micros) as u8, *count)).collect();
        Timed { times, ..Timed::default() }
    }

    #[test]
    fn a_class_ends_at_most_a_quarter_after_its_times() {
        for micros in (0..5000).chain((12..32).map(|bit| (1 << bit) + bit)) {
            let end = class_end(time_class(micros) as u8);
            assert!((micros..=micros + micros / 4).contains(&end), "{micros}: {end}");
        }
        assert_eq!(time_class(u64::MAX), TIME_CLASSES - 1);
        assert_eq!(class_end(u8::MAX), (1 << 33) - 1);
    }

    #[test]
    fn the_percentile_leaves_out_the_slowest_hundredth() {
        assert_eq!(timed(&[]).p99_micros(), None);
        assert_eq!(timed(&[(7, 99), (1023, 1)]).p99_micros(), Some(7));
        assert_eq!(timed(&[(7, 98), (1023, 2)]).p99_micros(), Some(1023));
        assert_eq!(timed(&[(7, 5), (1023, 2)]).since(&timed(&[(1023, 2)])).p99_micros(), Some(7));
    }
}
