//! An owner's part of a page, and the demand for its names.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Span;
use crate::cache::{Moment, SECOND};

/// An old page stays this long, because the next epoch can list from the same names at once.
const KEPT_OLD: u64 = 3600 * SECOND;

pub(super) struct Page {
    pub(super) asked: Moment,
    /// The TTL of the copy for which the page was ordered, in nanoseconds.
    ttl: u64,
    marks: Box<[u64]>,
    /// One bit for each mark that has confirmed a copy, and the number of these bits.
    used: Box<[AtomicU64]>,
    uses: AtomicU32,
    /// The number of HEADs in the page's span during one TTL, and the end of that time.
    checks: Mutex<(u32, Moment)>,
    pub(super) bytes: usize,
}

impl Page {
    pub(super) fn new(span: &Span, marks: Vec<u64>, asked: Moment, ttl: u64) -> Self {
        Self {
            asked,
            ttl,
            used: (0..marks.len().div_ceil(64)).map(|_| AtomicU64::new(0)).collect(),
            uses: AtomicU32::new(0),
            checks: Mutex::default(),
            bytes: span.bytes() + size_of_val(marks.as_slice()) * 65 / 64,
            marks: marks.into(),
        }
    }

    pub(super) fn find(&self, mark: u64) -> Option<usize> {
        self.marks.binary_search(&mark).ok()
    }

    /// Notes that a mark has confirmed a copy. Returns the number of such marks if it is a new one.
    pub(super) fn note_use(&self, at: usize) -> Option<u32> {
        let (word, bit) = (&self.used[at / 64], 1 << (at % 64));
        let is_new =
            word.load(Ordering::Relaxed) & bit == 0 && word.fetch_or(bit, Ordering::Relaxed) & bit == 0;
        is_new.then(|| self.uses.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub(super) fn uses(&self) -> u32 {
        self.uses.load(Ordering::Relaxed)
    }

    /// Notes that a name in the page's span has needed a HEAD.
    pub(super) fn note_check(&self, now: Moment) {
        let mut checks = self.checks.lock();
        *checks = if now < checks.1 {
            (checks.0.saturating_add(1), checks.1)
        } else {
            (1, now.saturating_add(self.ttl))
        };
    }

    /// The number of HEADs that a renewal is expected to save this owner.
    pub(super) fn demand(&self) -> u32 {
        self.uses().max(self.checks.lock().0)
    }

    pub(super) fn is_kept(&self, now: Moment) -> bool {
        now < self.asked.saturating_add(self.ttl).saturating_add(KEPT_OLD)
    }
}
