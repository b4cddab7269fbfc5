//! The keys that a gateway has recently redirected.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Names that a gateway remembers from its last redirects. With more, random reads of a dataset would look like repeats.
const RECENT_NAMES: usize = 64;
/// Names of which a gateway remembers that they do not spread, mostly because they are small.
const QUIET_NAMES: usize = 16 << 10;
/// Such a name is asked about again after at most this many nanoseconds, because it may have been overwritten.
const QUIET_NANOS: u64 = 60_000_000_000;

/// The names that a gateway has redirected, by their digests. All shards share the tables without a lock.
pub struct Repeats {
    recent: Box<[AtomicU64]>,
    quiet: Box<[AtomicU64]>,
}

impl Default for Repeats {
    fn default() -> Self {
        let table = |names| (0..names).map(|_| AtomicU64::new(0)).collect();
        Self { recent: table(RECENT_NAMES), quiet: table(QUIET_NAMES) }
    }
}

impl Repeats {
    /// Notes a redirect. Returns whether the key was redirected a moment ago, and may have hot replicas.
    pub(crate) fn may_be_hot(&self, digest: u64, now_ns: u64) -> bool {
        self.quiet[digest as usize % QUIET_NAMES].load(Relaxed) != mark(digest, now_ns)
            && self.recent[digest as usize % RECENT_NAMES].swap(digest, Relaxed) == digest
    }

    /// Notes that the key gets no hot replicas.
    pub(crate) fn note_quiet(&self, digest: u64, now_ns: u64) {
        self.quiet[digest as usize % QUIET_NAMES].store(mark(digest, now_ns), Relaxed);
    }
}

/// The digest in the sum keeps the marks of all keys from expiring at the same time.
fn mark(digest: u64, now_ns: u64) -> u64 {
    digest ^ (now_ns.wrapping_add(digest) / QUIET_NANOS)
}
