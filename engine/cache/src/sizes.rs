//! Remembers the sizes that stored listings and remembered answers show to clients.
//!
//! Many programs trust such a size, and read exactly that many bytes. If the origin has replaced the object since, they
//! would take a part of the new one for the whole. The owner recognises such a read by its last byte, and refuses it.

use weir_store::clock::Clock;
use weir_types::limits::{SHOWN_SIZES_MAX, fitted};

use crate::cache::{Moment, SECOND};
use crate::stripes::{STRIPES, Stripes};

/// For how long after the first refusal others are refused too. A reader in blocks may end at that byte by chance.
const REFUSED_FOR: u64 = 10 * SECOND;

/// By the digest of the name: the size, and the time at which it is forgotten.
pub(crate) struct Sizes(Stripes<Clock<(u64, Moment)>>);

impl Default for Sizes {
    fn default() -> Self {
        Self(Stripes::new(|| Clock::new([fitted(SHOWN_SIZES_MAX) / STRIPES, 0])))
    }
}

impl Sizes {
    pub(crate) fn note(&self, digest: u64, size: u64) {
        self.0.lock(digest).keep(digest, [1, 0], (size, Moment::MAX));
    }

    pub(crate) fn forget(&self, digest: u64) {
        self.0.lock(digest).remove(digest);
    }

    /// Whether a read that ends before byte `end` relies on a size that the object no longer has.
    pub(crate) fn misleads(&self, digest: u64, end: u64, size: u64, now: Moment) -> bool {
        let mut sizes = self.0.lock(digest);
        let Some(&(shown, until)) = sizes.find(digest) else { return false };
        let misleads = shown == end && shown != size && now < until;
        if misleads {
            sizes.keep(digest, [1, 0], (shown, until.min(now + REFUSED_FOR)));
        }
        misleads
    }
}
