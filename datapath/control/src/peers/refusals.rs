//! Limits the log lines about refused requests. A refused peer keeps asking, and one line for each request
//! would fill the disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Interval between two log lines about the same kind of refusal.
const REPEAT: Duration = Duration::from_secs(600);
/// Number of kinds that are remembered. Peers choose a part of the text, so the number must be limited.
const KINDS_MAX: usize = 64;

/// The logged refusals, keyed by their text without digits. Digits are dropped because a message about clocks
/// has a different number each time.
#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<String, Told>>);

struct Told {
    at: Instant,
    /// Number of refusals since the last log line.
    more: u64,
}

impl Refusals {
    /// Counts a refusal. If it must be logged now, returns how many of its kind were not logged before it.
    pub(super) fn count(&self, why: &str, now: Instant) -> Option<u64> {
        let kind: String = why.chars().filter(|c| !c.is_ascii_digit()).collect();
        let mut all = self.0.lock();
        if let Some(told) = all.get_mut(&kind)
            && now < told.at + REPEAT
        {
            told.more += 1;
            return None;
        }
        if all.len() >= KINDS_MAX && !all.contains_key(&kind) {
            all.clear();
        }
        Some(all.insert(kind, Told { at: now, more: 0 }).map_or(0, |told| told.more))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_logged_once_in_a_while() {
        let (refusals, begin) = (Refusals::default(), Instant::now());
        assert_eq!(refusals.count("clocks are 70 s apart", begin), Some(0));
        assert_eq!(refusals.count("clocks are 71 s apart", begin), None);
        assert_eq!(refusals.count("another secret", begin), Some(0));
        assert_eq!(refusals.count("clocks are 72 s apart", begin + REPEAT / 2), None);
        assert_eq!(refusals.count("clocks are 73 s apart", begin + REPEAT), Some(2));
        for kind in 0..3 * KINDS_MAX {
            refusals.count(&"x".repeat(kind), begin);
        }
        assert!(refusals.0.lock().len() <= KINDS_MAX);
    }
}
