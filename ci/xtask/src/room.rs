//! Decides when one more test may start beside those that run.
//!
//! A further test on busy processors ends the run no sooner. It makes the others slower, until their timeouts expire.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// This many tests run at a time, however busy the processors are.
const ALWAYS: usize = 2;
/// Each further test starts only after the processors were idle for this share of [`PERIOD`].
const IDLE_PERCENT: u64 = 20;
const PERIOD: Duration = Duration::from_secs(1);

/// The tests that run.
#[derive(Debug, Default)]
pub(crate) struct Room {
    running: AtomicUsize,
    /// Only one test waits for idle processors, so that one idle period starts one test.
    door: Mutex<()>,
}

impl Room {
    /// Waits until there is room, and then runs the test that `next` returns. Returns `None` if there is none.
    pub(crate) fn run<T, R>(&self, next: impl FnOnce() -> Option<T>, run: impl FnOnce(T) -> R) -> Option<R> {
        let door = self.door.lock().unwrap_or_else(PoisonError::into_inner);
        let is_free = || self.running.load(Ordering::Relaxed) < ALWAYS;
        while !is_free() && !was_idle(is_free) {}
        let test = next()?;
        self.running.fetch_add(1, Ordering::Relaxed);
        drop(door);
        let result = run(test);
        self.running.fetch_sub(1, Ordering::Relaxed);
        Some(result)
    }
}

/// Watches the processors for one period, or until `stop` holds. Without figures from the kernel, they count as idle.
fn was_idle(stop: impl Fn() -> bool) -> bool {
    const STEPS: u32 = 20;
    let read = || Ticks::parse(&std::fs::read_to_string("/proc/stat").ok()?);
    let before = read();
    (0..STEPS).take_while(|_| !stop()).for_each(|_| std::thread::sleep(PERIOD / STEPS));
    before.zip(read()).is_none_or(|(before, now)| now.has_room_since(before))
}

/// Time of all processors since the host started.
#[derive(Debug, Clone, Copy)]
struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    /// Parses the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal.
    fn parse(text: &str) -> Option<Self> {
        let words = text.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        Some(Self { idle: ticks.get(3)? + ticks.get(4)?, all: ticks.iter().sum() })
    }

    fn has_room_since(self, before: Self) -> bool {
        self.idle.saturating_sub(before.idle) * 100 >= self.all.saturating_sub(before.all) * IDLE_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_disks_is_room_and_stolen_time_is_not() {
        let ticks = |line: &str| Ticks::parse(&format!("cpu  {line} 0 0\ncpu0 1 2 3")).unwrap();
        let before = ticks("10 0 10 500 10 0 0 0");
        assert!(ticks("110 0 70 520 30 0 0 0").has_room_since(before));
        assert!(!ticks("110 0 100 505 15 0 0 0").has_room_since(before));
        assert!(!ticks("30 0 10 510 10 0 0 170").has_room_since(before));
        assert!(Ticks::parse("intr 1 2").is_none());
    }
}
