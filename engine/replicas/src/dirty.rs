//! Records whether copies of objects may be out of sync.
//!
//! When a process dies or a disk fails, a change in progress may have reached only some of the disks. Reading
//! such an object repairs its copies. A pass over all objects repairs those that nobody reads. That pass
//! stays due until one has finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Records for one node whether its copies may be out of sync. Clones share the record.
#[derive(Clone, Default)]
pub struct OutOfSync(Arc<Marks>);

#[derive(Default)]
struct Marks {
    /// How many times copies may have been left out of sync.
    made: AtomicU64,
    /// The value of `made` up to which a pass has repaired everything.
    seen_to: AtomicU64,
    /// The value of `made` after the mark of a crash.
    crash: AtomicU64,
}

impl OutOfSync {
    /// Records that some copies may be out of sync.
    pub fn mark(&self) {
        self.0.made.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the previous process ended without a clean stop.
    pub fn mark_crash(&self) {
        self.0.crash.store(self.0.made.fetch_add(1, Ordering::AcqRel) + 1, Ordering::Release);
    }

    /// Whether the repair after a crash may still complete an interrupted change.
    pub fn is_recovering(&self) -> bool {
        self.0.seen_to.load(Ordering::Acquire) < self.0.crash.load(Ordering::Acquire)
    }

    /// The number of marks so far. A repair pass reads this number when it begins, and gives it to
    /// [`OutOfSync::seen_to`] when it has finished. `None` if all copies are in sync as far as is known.
    pub fn due(&self) -> Option<u64> {
        let made = self.0.made.load(Ordering::Acquire);
        (self.0.seen_to.load(Ordering::Acquire) < made).then_some(made)
    }

    /// Records that a pass has finished. `mark` is the number that [`OutOfSync::due`] returned when the pass began.
    pub fn seen_to(&self, mark: u64) {
        self.0.seen_to.fetch_max(mark, Ordering::AcqRel);
    }

    /// Begins a change of several copies.
    pub fn change(&self) -> Changing {
        Changing { out_of_sync: self.clone(), is_whole: false }
    }
}

/// A change of several copies in progress. If it is dropped without a call of [`Changing::whole`], the copies
/// are recorded as out of sync.
pub struct Changing {
    out_of_sync: OutOfSync,
    is_whole: bool,
}

impl Changing {
    /// The change reached all copies, or none.
    pub fn whole(mut self) {
        self.is_whole = true;
    }
}

impl Drop for Changing {
    fn drop(&mut self) {
        if !self.is_whole {
            self.out_of_sync.mark();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_pass_ends_the_recovery_from_a_crash() {
        let out_of_sync = OutOfSync::default();
        out_of_sync.mark_crash();
        let first = out_of_sync.due().unwrap();
        assert!(out_of_sync.is_recovering());
        out_of_sync.mark();
        out_of_sync.seen_to(first);
        assert!(!out_of_sync.is_recovering() && out_of_sync.due().is_some());
    }

    #[test]
    fn marks_set_during_a_pass_are_due_after_it() {
        let out_of_sync = OutOfSync::default();
        out_of_sync.change().whole();
        assert_eq!(out_of_sync.due(), None);
        drop(out_of_sync.change());
        let first = out_of_sync.due().unwrap();
        out_of_sync.mark();
        out_of_sync.seen_to(first);
        let second = out_of_sync.due().unwrap();
        out_of_sync.seen_to(second);
        out_of_sync.seen_to(first);
        assert_eq!(out_of_sync.due(), None);
    }
}
