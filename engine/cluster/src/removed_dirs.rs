//! The directories that mounts have removed or made anew, so that other mounts can tell one from its successor.
//!
//! A deleted marker leaves no trace, and a cached one may be evicted. So the marker's owner keeps these times in memory.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Directories at one owner: about 2 MiB. A full table drops its older half.
const DIRS_MAX: usize = 1 << 16;

struct Table {
    times_ns: HashMap<u64, u64>,
    /// The table has all removals after this time.
    complete_ns: u64,
}

/// The removals at one target, by the digest of the marker's key. Times are nanoseconds since 1970.
pub struct RemovedDirs(Mutex<Table>);

impl RemovedDirs {
    /// Knows no removal before this time.
    pub fn since(now_ns: u64) -> Self {
        Self(Mutex::new(Table { times_ns: HashMap::new(), complete_ns: now_ns }))
    }

    /// Records a removal.
    pub fn record(&self, marker: u64, time_ns: u64) {
        let mut table = self.0.lock();
        if table.times_ns.len() >= DIRS_MAX {
            let median_ns =
                *Vec::from_iter(table.times_ns.values().copied()).select_nth_unstable(DIRS_MAX / 2).1;
            table.times_ns.retain(|_, time_ns| *time_ns > median_ns);
            table.complete_ns = table.complete_ns.max(median_ns);
        }
        table
            .times_ns
            .entry(marker)
            .and_modify(|last_ns| *last_ns = time_ns.max(*last_ns))
            .or_insert(time_ns);
    }

    /// Whether a directory was removed after this time. `None` if the table does not reach back that far.
    pub fn is_removed(&self, marker: u64, after_ns: u64) -> Option<bool> {
        let table = self.0.lock();
        let is_removed = table.times_ns.get(&marker).is_some_and(|time_ns| *time_ns > after_ns);
        (is_removed || table.complete_ns <= after_ns).then_some(is_removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_removal_is_never_denied() {
        let (dirs, end) = (RemovedDirs::since(10), 2 * DIRS_MAX as u64);
        assert_eq!([9, 10].map(|after| dirs.is_removed(0, after)), [None, Some(false)]);
        (11..=end).for_each(|time| dirs.record(time, time));
        assert!((11..=end).all(|time| dirs.is_removed(time, time - 1) != Some(false)));
        assert_eq!([end - 1, end].map(|after| dirs.is_removed(end, after)), [Some(true), Some(false)]);
        assert!(dirs.0.lock().times_ns.len() <= DIRS_MAX);
    }
}
