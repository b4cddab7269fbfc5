//! How long a client's call waits for the end of an outage.

use std::time::Duration;

/// How long a call is retried without progress.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a locked key. A directory rename holds the lock while it copies all bytes.
const LOCKED_TIMEOUT: Duration = Duration::from_secs(3600);
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The failed attempts of one call.
#[derive(Default, Debug)]
pub struct Backoff {
    failures: u32,
    /// Since when it waits, and whether that is for a lock.
    since: Option<(Duration, bool)>,
}

impl Backoff {
    /// The pause before the next attempt. `None` after the timeout. `now` is of any monotonic clock.
    pub fn next(&mut self, is_locked: bool, now: Duration) -> Option<Duration> {
        self.since.take_if(|(_, was_locked)| *was_locked != is_locked);
        let waited = now - self.since.get_or_insert((now, is_locked)).0;
        let pause = (Duration::from_millis(10) * self.failures.saturating_pow(2)).min(PAUSE_MAX);
        self.failures += 1;
        (waited <= if is_locked { LOCKED_TIMEOUT } else { TIMEOUT }).then_some(pause)
    }

    /// Restarts the timeout.
    pub fn note_progress(&mut self) {
        self.since = None;
    }
}
