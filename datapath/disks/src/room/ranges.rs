//! Decides whether a crowded disk or budget caches a small range that is missing. Pure.
//!
//! Random small ranges of a dataset that does not fit would each cost a file that is evicted before its next read.
//! So such a range passes through, unless it repeats or continues a recent miss.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use weir_cluster::hrw::mix;
use weir_store::clock::Seen;
use weir_types::ByteRange;
use weir_types::limits::CACHE_BLOCK_BYTES;

/// From this length on, a range is worth its files.
const SMALL_BYTES: u64 = CACHE_BLOCK_BYTES / 4;
/// The offsets at which recent misses begin and end. Each takes 8 bytes.
const OFFSETS_MAX: usize = 16 << 10;
/// A disk or budget counts as crowded for this many milliseconds after it has evicted a copy that was not idle. Then small
/// ranges enter it again, and the next eviction shows whether the old copies are still in use.
const CROWDED_MS: u64 = 300_000;
/// That ends early once one of this many parts is free below the mark at which eviction begins.
pub(super) const ROOM_PARTS: u64 = 8;

/// How much a disk caches of a missing range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RangeRoom {
    /// Also the bytes around it, if readers are likely to need them.
    Ample,
    /// Just its bytes.
    Exact,
    /// Nothing.
    None,
}

/// The time until which new copies are not expected to stay, in milliseconds since 1970.
#[derive(Default)]
pub(super) struct Crowded(AtomicU64);

impl Crowded {
    /// Notes the eviction of a copy that clients still use: a new one would not stay either.
    pub(super) fn begin(&self, now_ms: u64) {
        self.0.store(now_ms + CROWDED_MS, Ordering::Relaxed);
    }

    /// Whether it still holds. It ends for good once there is room.
    pub(super) async fn holds(&self, now_ms: u64, has_room: impl AsyncFnOnce() -> bool) -> bool {
        if now_ms >= self.0.load(Ordering::Relaxed) {
            return false;
        }
        let has_room = has_room().await;
        if has_room {
            self.0.store(0, Ordering::Relaxed);
        }
        !has_room
    }
}

pub(super) struct Misses(Mutex<Seen>);

impl Default for Misses {
    fn default() -> Self {
        Self(Mutex::new(Seen::new(OFFSETS_MAX)))
    }
}

impl Misses {
    /// Notes a miss in the object with this digest. Returns whether to cache the range.
    pub(super) fn admits(&self, digest: u64, range: ByteRange) -> bool {
        let mut seen = self.0.lock();
        let [is_known, _] =
            [0, range.len].map(|at| seen.again(mix(digest ^ mix(range.start.wrapping_add(at)))));
        is_known || range.len >= SMALL_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cached_if_it_is_long_or_follows_a_recent_miss() {
        let misses = Misses::default();
        let admits = |digest, start, len| misses.admits(digest, ByteRange { start, len });
        assert!(
            !admits(1, 0, 9)
                && !admits(2, 0, 9)
                && admits(1, 0, 9)
                && admits(2, 9, 9)
                && admits(3, 0, SMALL_BYTES)
        );
        let epoch = || (1..100_000).filter(|n| admits(1, n << 15, 1 << 14)).count();
        assert_eq!([epoch(), epoch()], [0, 0]);
    }
}
