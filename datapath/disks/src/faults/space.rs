//! A disk counts as full from its first refusal of a replica until it is down to `space.highwm` again.

use weir_cluster::{Fill, Space as Watermarks};
use weir_store::Space;
use weir_types::limits::DISK_MARK_TICKS;

use super::DiskWatch;

/// A full disk is reported after this many ticks. If the other targets are full too, the leader knows that by then.
const REPORT_TICKS: u32 = 3;

/// The refusal that made a disk count as full.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    since: u32,
    /// The free bytes that it needs to return.
    bytes: u64,
}

impl DiskWatch {
    /// Notes that a protected object of this size did not fit. Returns whether a full disk is the reason.
    pub(super) fn note_refusal(&self, marks: &Watermarks, space: Space, bytes: u64) -> bool {
        let is_full = marks.is_full_for(space.used, space.total(), bytes) || lacks_inodes(marks, space);
        if is_full {
            let bytes = if marks.fill(space.used, space.total()) == Fill::Room { bytes } else { 0 };
            self.shortage.lock().get_or_insert(Shortage { since: self.now(), bytes });
        }
        is_full
    }

    /// Whether the disk has filled up so recently that the leader may not know yet.
    pub(super) fn is_newly_full(&self) -> bool {
        self.shortage.lock().is_some_and(|shortage| self.age(shortage.since) < DISK_MARK_TICKS)
    }

    /// Whether the disk is reported as full.
    pub fn is_full(&self) -> bool {
        self.shortage.lock().is_some_and(|shortage| self.age(shortage.since) >= REPORT_TICKS)
    }

    /// Ends the shortage if the disk has room again.
    pub(super) fn review_space(&self, marks: &Watermarks, space: Space) {
        self.shortage.lock().take_if(|shortage| has_room(marks, space, shortage.bytes));
    }
}

/// Whether the disk is down to `space.highwm`, and `bytes` fit.
pub(super) fn has_room(marks: &Watermarks, space: Space, bytes: u64) -> bool {
    marks.fill(space.used, space.total()) == Fill::Room && !lacks_inodes(marks, space) && bytes <= space.free
}

/// Whether the disk should not take over the replicas of another target.
pub(super) fn is_low(marks: &Watermarks, space: Space) -> bool {
    marks.is_low(space.used, space.total())
        || marks.is_low(space.files, space.files.saturating_add(space.free_files))
}

fn lacks_inodes(marks: &Watermarks, space: Space) -> bool {
    marks.fill(space.files, space.files.saturating_add(space.free_files)) != Fill::Room
}
