//! How long a call waits for the end of an outage.

use std::time::Duration;

use crate::Outage;

/// How long a call is retried, from its first failure on, in nanoseconds.
const TIMEOUT_NS: u64 = 60_000_000_000;
/// The same while a directory is renamed, which copies all its bytes.
const RENAME_TIMEOUT_NS: u64 = 60 * TIMEOUT_NS;
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The failed attempts of one call.
#[derive(Default, Debug)]
pub struct Backoff {
    /// Their number.
    failures: u32,
    /// Since when it waits, and whether that is for a rename.
    since: Option<(u64, bool)>,
}

impl Backoff {
    /// The pause before the next attempt. `None` after the timeout.
    pub fn next(&mut self, outage: Outage, now_ns: u64) -> Option<Duration> {
        let is_rename = outage == Outage::Rename;
        self.since.take_if(|(_, was_rename)| *was_rename != is_rename);
        let waited_ns = now_ns - self.since.get_or_insert((now_ns, is_rename)).0;
        let pause = (Duration::from_millis(10) * self.failures.saturating_pow(2)).min(PAUSE_MAX);
        self.failures += 1;
        (waited_ns <= if is_rename { RENAME_TIMEOUT_NS } else { TIMEOUT_NS }).then_some(pause)
    }
}
