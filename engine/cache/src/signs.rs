//! Remembers when the owner last saw a sign that a name has changed at its origin. Older knowledge needs a check.
//!
//! Signs are rare and reads are not. So a read loads one number, which many names share, and takes a lock only if that
//! is later than its copy.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use weir_types::limits::{SIGNS_MAX, fitted};

use crate::cache::Moment;
use crate::stripes::{STRIPES, Stripes};

const SLOTS: u64 = 1 << 14;

pub(crate) struct Signs {
    /// The last sign of any name of each slot. The names of a slot share a stripe.
    slots: Box<[AtomicU64]>,
    names: Stripes<Names>,
}

#[derive(Default)]
struct Names {
    recent: HashMap<u64, Moment>,
    earlier: HashMap<u64, Moment>,
    /// Any name may have had a sign up to this time.
    forgotten: Moment,
    /// The last sign of every name.
    all: Moment,
}

impl Default for Signs {
    fn default() -> Self {
        Self { slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), names: Stripes::default() }
    }
}

impl Signs {
    fn slot(&self, digest: u64) -> &AtomicU64 {
        &self.slots[((digest >> 32) % SLOTS) as usize]
    }

    pub(crate) fn note(&self, digest: u64, now: Moment) {
        let mut names = self.names.lock(digest);
        if names.recent.len() >= fitted(SIGNS_MAX) / STRIPES / 2 {
            names.forgotten = names.earlier.values().copied().fold(names.forgotten, Moment::max);
            names.earlier = std::mem::take(&mut names.recent);
        }
        let now = now.max(self.count(digest) + 1);
        names.recent.insert(digest, now);
        self.slot(digest).store(now, Ordering::SeqCst);
    }

    /// Notes a sign of every name.
    pub(crate) fn note_all(&self, now: Moment) {
        for digest in (0..SLOTS).map(|slot| slot << 32) {
            let mut names = self.names.lock(digest);
            names.all = names.all.max(now);
            self.slot(digest).store(now.max(self.count(digest) + 1), Ordering::SeqCst);
        }
    }

    /// A number that changes with each sign of the name.
    pub(crate) fn count(&self, digest: u64) -> u64 {
        self.slot(digest).load(Ordering::SeqCst)
    }

    /// The name's last sign, if that is later than `known`.
    pub(crate) fn after(&self, digest: u64, known: Moment) -> Option<Moment> {
        let of_slot = Some(self.count(digest)).filter(|sign| *sign > known)?;
        let names = self.names.lock(digest);
        let own = names.recent.get(&digest).or_else(|| names.earlier.get(&digest)).copied();
        Some(own.unwrap_or(names.forgotten.min(of_slot)).max(names.all)).filter(|sign| *sign > known)
    }
}

#[cfg(test)]
mod tests {
    use weir_cluster::hrw::mix;

    use super::*;

    #[test]
    #[ignore = "slow: cargo xtask ci"]
    fn a_sign_concerns_one_name_and_is_never_lost() {
        let signs = Signs::default();
        signs.note(1, 50);
        assert_eq!([signs.after(1, 49), signs.after(1, 50), signs.after(2, 49)], [Some(50), None, None]);
        let count = signs.count(2);
        signs.note(2, 50);
        assert_ne!(signs.count(2), count, "two signs at one time");
        (0..2 * SIGNS_MAX as u64).for_each(|other| signs.note(mix(other), 100));
        assert!(signs.after(1, 49).is_some());
        let mut kept = 0;
        signs.names.each(|names| kept += names.recent.len() + names.earlier.len());
        assert!(kept <= SIGNS_MAX);
    }
}
