//! Decides whether a full disk caches the block of a small range that is missing. Pure.
//!
//! Random small ranges of a dataset that does not fit would each download a block that is evicted before its next read.
//! So such a range passes through, unless it repeats or continues a recent miss. Misses are forgotten as admitted blocks
//! fill the disk, which keeps the downloads low even if every range returns in each epoch.

use std::collections::HashSet;

use parking_lot::Mutex;
use weir_cluster::hrw::mix;
use weir_types::ByteRange;
use weir_types::limits::CACHE_BLOCK_BYTES;

/// From this length on, a range is worth its blocks.
pub(super) const SMALL_BYTES: u64 = CACHE_BLOCK_BYTES / 4;
/// A period ends when its admitted blocks fill one of this many parts of the disk. Misses count for two periods.
const PERIOD_PARTS: u64 = 8;
/// It also ends with this many offsets, which take about 300 KB.
const OFFSETS_MAX: usize = 28_000;

#[derive(Default)]
pub(super) struct Misses(Mutex<Periods>);

#[derive(Default)]
struct Periods {
    /// Hashes of the offsets at which the missed ranges begin and end, for this period and the one before.
    offsets: [HashSet<u64>; 2],
    admitted_bytes: u64,
}

impl Misses {
    /// Notes a miss in the object with this digest, on a disk of `total` bytes. Returns whether to cache its block.
    pub(super) fn admits(&self, digest: u64, range: ByteRange, total: u64) -> bool {
        let [start, end] = [range.start, range.start.wrapping_add(range.len)].map(|at| digest ^ mix(at));
        let periods = &mut *self.0.lock();
        let is_known = periods.offsets.iter().any(|offsets| offsets.contains(&start));
        if periods.admitted_bytes >= total / PERIOD_PARTS || periods.offsets[0].len() >= OFFSETS_MAX {
            let [last, _] = std::mem::take(&mut periods.offsets);
            *periods = Periods { offsets: [HashSet::new(), last], admitted_bytes: 0 };
        }
        periods.offsets[0].extend([start, end]);
        periods.admitted_bytes += if is_known { CACHE_BLOCK_BYTES } else { 0 };
        is_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: u64 = 16 << 10;

    #[test]
    fn a_range_that_repeats_or_continues_a_miss_is_cached() {
        let misses = Misses::default();
        let reads = [(1, 0), (1, 0), (2, 0), (2, LEN), (2, 2 * LEN), (2, 4 * LEN), (1, 4 * LEN)];
        let admitted =
            reads.map(|(digest, start)| misses.admits(digest, ByteRange { start, len: LEN }, 1 << 30));
        assert_eq!(admitted, [false, true, false, true, true, false, false]);
    }

    /// Half of the dataset is cached. Without the rule, each byte that is read would cost 32 from the origin.
    #[test]
    fn random_ranges_of_twice_the_disk_cost_a_few_times_their_bytes_in_any_epoch() {
        for blocks in [128, 1024, 1 << 20] {
            let (misses, ranges) = (Misses::default(), blocks * CACHE_BLOCK_BYTES / LEN);
            let is_cached = |read: u64| {
                let range = ByteRange { start: mix(read) % ranges * LEN, len: LEN };
                misses.admits(1, range, blocks / 2 * CACHE_BLOCK_BYTES)
            };
            let fetched: u64 =
                (0..50_000).map(|read| if is_cached(read) { CACHE_BLOCK_BYTES } else { LEN }).sum();
            assert!(fetched <= 4 * 100_000 * LEN, "{blocks} blocks: {} times", fetched / (100_000 * LEN));
            assert!(misses.0.lock().offsets.iter().all(|offsets| offsets.len() <= OFFSETS_MAX + 1));
        }
    }
}
