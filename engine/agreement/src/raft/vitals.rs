//! Facts about this Raft member that stay current while Raft's core waits for the disk, and the clock for judging faults.

use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::ballot::Ballot;
use crate::runtime::{self, Bug, injected};

/// The control thread reads its clock every 100 ms. Beyond this gap between two readings, it did not run.
const GAP_MAX: Duration = Duration::from_millis(300);
/// The state disk hangs if a write is pending, and none has finished for this long.
const STALLED_AFTER: Duration = Duration::from_secs(3);
/// The state disk is slow if a recent sync took this long.
const SLOW_SYNC: Duration = Duration::from_millis(200);

/// A reading of a clock that stops while the control thread does not run. A process that was frozen or starved of CPU
/// therefore blames nobody for the silence. Leases never use this clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Awake(pub(crate) Duration);

impl Awake {
    /// The running time since `earlier`.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// The log store and the peers' handlers write these facts, and leases and elections read them.
#[derive(Default)]
pub(crate) struct Vitals {
    pub(crate) ballot: Mutex<Ballot>,
    /// Index of the last entry that this run has given to the log store.
    pub(crate) appended: AtomicU64,
    /// When the control listener last received a heartbeat or a probe.
    pub(crate) called_at: Mutex<Awake>,
    clock: Mutex<(Option<Instant>, Awake)>,
    writes: Mutex<Writes>,
}

#[derive(Default)]
struct Writes {
    pending: usize,
    /// When a write last finished, or began on an idle disk.
    progress_at: Awake,
    /// The longest recent sync. It fades over several syncs, because a slow disk finishes some of them quickly.
    recent_sync: Duration,
}

/// A write of the state file. It is pending until this is dropped.
pub(super) struct PendingWrite<'v> {
    vitals: &'v Vitals,
    is_durable: bool,
}

impl Vitals {
    /// Reads the clock. Only the control thread may call this.
    pub(crate) fn awake(&self) -> Awake {
        let (now, (read_at, awake)) = (runtime::now(), &mut *self.clock.lock());
        let gap = read_at.replace(now).map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        awake.0 += if injected(Bug::OwnPauseCounted) { gap } else { gap.min(GAP_MAX) };
        *awake
    }

    pub(super) fn begin_write(&self, is_durable: bool) -> PendingWrite<'_> {
        let (now, mut writes) = (self.awake(), self.writes.lock());
        if writes.pending == 0 {
            writes.progress_at = now;
        }
        writes.pending += 1;
        PendingWrite { vitals: self, is_durable }
    }

    /// Whether a write of the state file is pending.
    pub(crate) fn is_writing(&self) -> bool {
        self.writes.lock().pending > 0
    }

    /// Whether the state disk hangs.
    pub(crate) fn is_stalled(&self) -> bool {
        let (now, writes) = (self.awake(), self.writes.lock());
        writes.pending > 0 && now.since(writes.progress_at) >= STALLED_AFTER
    }

    /// Whether the state disk syncs slowly.
    pub(crate) fn is_slow(&self) -> bool {
        self.writes.lock().recent_sync >= SLOW_SYNC
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        // The last reading is exact enough, and a task may be dropped outside its runtime.
        let now = self.vitals.clock.lock().1;
        let mut writes = self.vitals.writes.lock();
        if self.is_durable {
            writes.recent_sync = now.since(writes.progress_at).max(writes.recent_sync * 3 / 4);
        }
        writes.pending -= 1;
        writes.progress_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_quick_sync_does_not_make_a_disk_fast() {
        let vitals = Vitals::default();
        let sync = |millis| {
            vitals.writes.lock().pending += 1;
            vitals.clock.lock().1.0 += Duration::from_millis(millis);
            drop(PendingWrite { vitals: &vitals, is_durable: true });
            vitals.is_slow()
        };
        assert_eq!([1, 400, 1, 1, 1].map(sync), [false, true, true, true, false]);
    }
}
