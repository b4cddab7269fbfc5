//! The time by which this process deletes anything for its age. A step of the wall clock must not delete data.
//!
//! After a forward step, this clock goes on from the old time, for as long as the step was and at most [`HOLD_MAX_NS`].
//! It follows a backward step at once, so the return from one is a forward step. Steps show against `CLOCK_BOOTTIME`,
//! which counts a suspend and shares the gradual corrections of NTP.

use std::time::Duration;

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use weir_agreement::runtime;

const SECOND_NS: i128 = 1_000_000_000;
/// A shorter step is an ordinary correction.
const STEP_MIN_NS: i128 = 60 * SECOND_NS;
/// The time that an operator has to correct the clock: a day.
const HOLD_MAX_NS: i128 = 86_400 * SECOND_NS;
/// At startup, a gap of this length since the last known time counts as a step: a week.
const GAP_MIN_NS: i128 = 7 * HOLD_MAX_NS;
/// The time that NTP has to correct such a clock: an hour. With more, a node that runs only now and then would never expire
/// anything.
const START_HOLD_NS: i128 = 3600 * SECOND_NS;

/// A wall clock that ignores forward steps for a while.
pub struct ExpiryClock(Mutex<State>);

/// The offsets are those of a wall clock from the time since boot.
struct State {
    trusted_offset_ns: i128,
    last_offset_ns: i128,
    /// The time since boot from which the wall clock is trusted again.
    until_ns: i128,
}

impl ExpiryClock {
    /// `known_ns` is a time that the cluster has recorded within its last day of running.
    pub(crate) fn new(known_ns: Option<u64>) -> Self {
        Self(Mutex::new(State::new(read(), known_ns)))
    }

    /// Nanoseconds since 1970. It is never ahead of the wall clock.
    pub fn now_ns(&self) -> u64 {
        let mut state = self.0.lock();
        let now = read();
        u64::try_from(now.0 - state.behind_ns(now)).unwrap_or(0)
    }

    /// How far this clock is behind the wall clock. Call it regularly, or a step that is soon undone goes unnoticed.
    pub fn behind(&self) -> Duration {
        let mut state = self.0.lock();
        Duration::from_nanos(u64::try_from(state.behind_ns(read())).unwrap_or(u64::MAX))
    }
}

/// The wall clock, and the time since boot.
fn read() -> (i128, i128) {
    let wall_ns = i128::from(runtime::now_ns());
    if runtime::simulation().is_some() {
        return (wall_ns, wall_ns);
    }
    let boot = clock_gettime(ClockId::Boottime);
    (wall_ns, i128::from(boot.tv_sec) * SECOND_NS + i128::from(boot.tv_nsec))
}

impl State {
    fn new((wall_ns, boot_ns): (i128, i128), known_ns: Option<u64>) -> Self {
        let known_ns = known_ns.map(i128::from).filter(|known_ns| wall_ns - known_ns > GAP_MIN_NS);
        Self {
            trusted_offset_ns: known_ns.unwrap_or(wall_ns) - boot_ns,
            last_offset_ns: wall_ns - boot_ns,
            until_ns: boot_ns + START_HOLD_NS,
        }
    }

    fn behind_ns(&mut self, (wall_ns, boot_ns): (i128, i128)) -> i128 {
        let offset_ns = wall_ns - boot_ns;
        if (offset_ns - std::mem::replace(&mut self.last_offset_ns, offset_ns)).abs() > STEP_MIN_NS {
            self.until_ns = boot_ns + (offset_ns - self.trusted_offset_ns).min(HOLD_MAX_NS);
        }
        if offset_ns - self.trusted_offset_ns <= STEP_MIN_NS || boot_ns >= self.until_ns {
            self.trusted_offset_ns = offset_ns;
        }
        offset_ns - self.trusted_offset_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i128 = 86_400;
    const YEAR: i128 = 365 * DAY;

    /// The process starts `gap` seconds after the known time. Each look has the seconds since the start, the sum of the wall
    /// clock's steps, and the seconds that expiry must be behind the wall clock.
    fn check(gap: i128, looks: &[(i128, i128, i128)]) {
        let at = |since, steps| ((50 * YEAR + since + steps) * SECOND_NS, since * SECOND_NS);
        let mut state = State::new(at(0, 0), u64::try_from(at(0, -gap).0).ok());
        for &(since, steps, behind) in looks {
            assert_eq!(state.behind_ns(at(since, steps)), behind * SECOND_NS, "at {since} of {looks:?}");
        }
    }

    #[test]
    fn a_forward_step_is_ignored_until_it_is_undone_or_has_lasted() {
        check(0, &[(1, 0, 0), (2, 30, 0), (YEAR, 30, 0)]);
        check(0, &[(1, YEAR, YEAR), (20, YEAR, YEAR), (21, 0, 0)]);
        check(0, &[(9 * DAY, YEAR, YEAR), (10 * DAY - 1, YEAR, YEAR), (10 * DAY, YEAR, 0)]);
        check(0, &[(0, 90, 90), (89, 90, 90), (90, 90, 0)]);
        check(0, &[(0, 90, 90), (89, YEAR, YEAR), (DAY, YEAR, YEAR)]);
    }

    #[test]
    fn the_return_from_a_backward_step_is_a_forward_step() {
        check(0, &[(1, -YEAR, 0), (20, 0, YEAR), (DAY + 20, 0, 0)]);
    }

    #[test]
    fn a_start_long_after_the_known_time_is_a_step() {
        check(3 * DAY, &[(0, 0, 0)]);
        check(YEAR, &[(0, 0, YEAR), (3599, 0, YEAR), (3600, 0, 0)]);
        check(YEAR, &[(0, 0, YEAR), (30, -YEAR, 0)]);
        check(YEAR, &[(0, 0, YEAR), (30, DAY / 2 - YEAR, DAY / 2), (31 + DAY / 2, DAY / 2 - YEAR, 0)]);
    }
}
