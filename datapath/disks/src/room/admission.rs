//! Decides whether a new copy is worth the eviction of one that is in use. It knows no disk and no clock.
//!
//! While clients cycle through more data than fits, a copy of a name that was evicted before would be evicted again before its next
//! read. So it is stored only in place of idle copies, and is otherwise served and dropped.

use parking_lot::Mutex;

use super::history::{History, State};

/// The counts are halved at this many dropped downloads, so that they follow the workload.
const DROPS_MAX: u32 = 64;
/// Dropping downloads does not pay if one in this many returns soon.
const DROPS_FOR_RETURN: u32 = 4;
/// Then one in this many is still dropped, to detect a change.
const SAMPLE: u64 = 32;

#[derive(Default)]
pub(super) struct Admission(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    drops: u32,
    /// The misses of names that were last read a short while ago.
    returns: u32,
}

impl Admission {
    /// Judges a miss. A name that returns within `soon_ms` is likely to do so again.
    pub(super) fn is_worthy(&self, history: &History, digest: u64, (now_ms, soon_ms): (u64, u64)) -> bool {
        let mut counts = self.0.lock();
        match history.past(digest) {
            None if history.is_new(digest) => return true,
            Some(past) if past.state != State::Evicted => return true,
            Some(past) if now_ms.saturating_sub(past.read_ms) < soon_ms => {
                counts.returns = DROPS_MAX.min(counts.returns + 1);
                return true;
            }
            _ => {}
        }
        counts.returns * DROPS_FOR_RETURN > counts.drops && !(digest >> 24).is_multiple_of(SAMPLE)
    }

    /// Notes a download that was not stored.
    pub(super) fn note_drop(&self) {
        let counts = &mut *self.0.lock();
        counts.drops += 1;
        if counts.drops == DROPS_MAX {
            *counts = Counts { drops: counts.drops / 2, returns: counts.returns / 2 };
        }
    }
}
