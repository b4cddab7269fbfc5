//! Finds the number of requests in flight beyond which more of them only wait. Pure.
//!
//! While nothing is saturated, a request takes as long in a crowd as alone. Throttling, a full network, busy cores and
//! busy disks all make it take longer. So the window grows until requests take twice their best time, and stays there.

use std::time::Duration;

/// The narrowest window.
pub(super) const WIDTH_MIN: usize = 4;
/// The window settles where requests take this many times their best time. The surplus covers their variation.
const SLOWDOWN_WANTED: f64 = 2.0;
/// Below this slowdown no limit is in sight, and the window grows by [`GROWTH_MAX`].
const SLOWDOWN_UNNOTICED: f64 = 1.25;
/// The factor by which one round may widen or narrow the window.
const GROWTH_MAX: f64 = 4.0;
/// The window does not grow while requests take longer than this. They would come close to their time limits.
const LONG: Duration = Duration::from_secs(10);
/// Bodies up to this size take the same time, in bytes.
const SMALL_BYTES: u64 = 64 << 10;
/// Classes of sizes, each twice the one before. Only requests of one class are compared.
const CLASSES: usize = 16;

/// The period in which a request began. Only the requests of the latest one tell the effect of the present width.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Round(u64);

#[derive(Debug)]
pub(crate) struct Window {
    width: usize,
    round: Round,
    /// Whether the width has held work back in this round.
    is_needed: bool,
    /// The time of this round's requests together.
    took: Duration,
    classes: [Class; CLASSES],
}

/// Costs in seconds per byte.
#[derive(Clone, Copy, Debug, Default)]
struct Class {
    /// The lowest mean of a round.
    best: Option<f64>,
    sum: f64,
    count: u32,
}

impl Window {
    pub(crate) fn new(width: usize) -> Self {
        let (round, took, classes) = Default::default();
        Self { width, round, is_needed: false, took, classes }
    }

    pub(crate) fn width(&self) -> usize {
        self.width
    }

    pub(crate) fn round(&self) -> Round {
        self.round
    }

    /// Notes that a wider window would have saved time.
    pub(crate) fn note_need(&mut self) {
        self.is_needed = true;
    }

    /// Notes a request that has succeeded. The window does not grow beyond `width_max`.
    pub(crate) fn note(&mut self, round: Round, bytes: u64, took: Duration, width_max: usize) {
        if round != self.round {
            return;
        }
        let bytes = bytes.max(SMALL_BYTES);
        let class = &mut self.classes[((bytes / SMALL_BYTES).ilog2() as usize).min(CLASSES - 1)];
        class.sum += took.as_secs_f64().max(f64::EPSILON) / bytes as f64;
        class.count += 1;
        self.took += took;
        let count: u32 = self.classes.iter().map(|class| class.count).sum();
        if count as usize >= self.width / 2 {
            self.end_round(count, width_max);
        }
    }

    fn end_round(&mut self, count: u32, width_max: usize) {
        let mut slowdown = 0.0;
        for class in self.classes.iter_mut().filter(|class| class.count > 0) {
            let mean = class.sum / f64::from(class.count);
            // So few requests cannot be the cause of a delay: the origin itself has become slower.
            let best = class.best.filter(|_| self.width > WIDTH_MIN).map_or(mean, |best| best.min(mean));
            slowdown += class.sum / best / f64::from(count);
            *class = Class { best: Some(best), ..Class::default() };
        }
        let factor = if slowdown < SLOWDOWN_UNNOTICED { GROWTH_MAX } else { SLOWDOWN_WANTED / slowdown };
        let may_grow = self.is_needed && self.took / count < LONG;
        let factor = factor.clamp(1.0 / GROWTH_MAX, if may_grow { GROWTH_MAX } else { 1.0 });
        self.width = ((self.width as f64 * factor).round() as usize).min(width_max).max(WIDTH_MIN);
        (self.round, self.is_needed, self.took) = (Round(self.round.0 + 1), false, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATENCY: Duration = Duration::from_millis(50);

    /// The width after ten rounds at an origin that serves `capacity` requests at a time. `request` gives the size and
    /// the time of a request without a queue.
    fn settled(window: &mut Window, capacity: usize, request: impl Fn(usize) -> (u64, Duration)) -> usize {
        for _ in 0..10 {
            let (round, width) = (window.round(), window.width());
            window.note_need();
            for (bytes, alone) in (0..width).map(&request) {
                window.note(round, bytes, alone.mul_f64((width as f64 / capacity as f64).max(1.0)), 3000);
            }
        }
        window.width()
    }

    #[test]
    fn the_window_follows_the_capacity_up_and_down() {
        let mut window = Window::new(32);
        for (capacity, width) in [(100, 200), (1000, 2000), (100_000, 3000), (5, 10), (300, 600)] {
            assert_eq!(settled(&mut window, capacity, |_| (1000, LATENCY)), width, "{capacity}");
        }
    }

    #[test]
    fn large_objects_among_small_ones_are_no_sign_of_a_limit() {
        let mut window = Window::new(32);
        settled(&mut window, 100, |_| (1000, LATENCY));
        let mixed = |n: usize| if n.is_multiple_of(3) { (8 << 20, 20 * LATENCY) } else { (1000, LATENCY) };
        assert_eq!(settled(&mut window, 100_000, mixed), 3000);
    }

    #[test]
    fn an_origin_that_stays_slower_gets_a_wide_window_again() {
        let mut window = Window::new(32);
        settled(&mut window, 100, |_| (1000, LATENCY));
        assert_eq!(settled(&mut window, 100, |_| (1000, 10 * LATENCY)), 200);
    }

    #[test]
    fn the_window_grows_neither_without_need_nor_for_long_requests() {
        let mut window = Window::new(32);
        (0..1000).for_each(|_| window.note(window.round(), 1000, LATENCY, 3000));
        assert_eq!(window.width(), 32);
        assert_eq!(settled(&mut window, 100_000, |_| (1 << 30, 2 * LONG)), 32);
    }
}
