//! Follows the readers of partial objects, and decides how far to download ahead of them. Pure.
//!
//! Only two events count: a reader misses a block, or is the first to read a block that was downloaded ahead. So reading
//! cached bytes again never causes a download. A reader that goes forward over several requests gets as many blocks
//! ahead as it has read. So at most half of the downloaded blocks go unread. The distance has a limit, which grows
//! while the reader catches up with the downloads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use weir_store::clock::Clock;
use weir_types::limits::{
    BLOCKS_AHEAD_FIRST, BLOCKS_AHEAD_MAX, BLOCKS_OF_REQUEST_MAX, CACHE_BLOCK_BYTES, PARTIAL_COMPLETIONS_MAX,
    PARTIAL_OBJECTS_FOLLOWED_MAX, fitted,
};
use weir_types::{BlocksId, ByteRange};

use super::fragments::Fragments;

/// Parts of the table, each with its own lock, so that shards rarely wait for each other.
const STRIPES: usize = 64;
/// Forward readers that are followed in one object. Parallel downloads use 10 to 30 requests at a time.
const RUNS_MAX: usize = 32;
/// A range continues another one if at most this many bytes lie between them, such as the header of a tar's member.
const GAP_BYTES_MAX: u64 = 4096;
/// A reader is sequential once it has read this many adjacent ranges.
const SERIES_MIN: u8 = 12;
/// Or this many with this many bytes. Two ranges are often chance, and a few tiny ones are the header of a record. This does
/// not hold for samples: each may have several members, and a shuffle of a small shard often yields three neighbours.
const SHORT_SERIES_MIN: (u8, u64) = (2, 128 << 10);
/// A shuffle yields such a short series by chance once its recent ranges cover much of the object. So a short series counts only
/// beside this many other series, or if their number times its range's length is at most one of this many parts of the object.
const OTHER_SERIES_MAX: (u64, u64) = (3, 32);
/// Groups of 64 blocks of one object in which unread blocks are known.
const MARK_WORDS_MAX: usize = 64;

/// The progress of the partial objects that were read last, for all shards of a node.
pub struct Partials {
    stripes: Box<[Mutex<Clock<Mutex<Progress>>>]>,
    completions: AtomicUsize,
    pub(super) fragments: Fragments,
}

#[derive(Default)]
struct Progress {
    /// The run that advanced last is at the end.
    runs: Vec<Run>,
    /// The latest missed ranges, the newest last: the range, and the number and bytes of the ranges that it continues.
    missed: Vec<(ByteRange, (u8, u64))>,
    /// Blocks that were downloaded ahead, and that nobody has read: a bit for each, by the block's number over 64.
    marked: BTreeMap<u64, u64>,
    /// All blocks before this one were found on the disks.
    stored_before: u64,
    is_completing: bool,
    /// Whether the table of fragments has learned those that were stored before.
    is_recalled: bool,
}

/// Neighbouring blocks that were read in order.
struct Run {
    read: Range<u64>,
    /// The blocks before this one are requested.
    requested_before: u64,
    /// The most blocks to have ahead.
    ahead_max: u64,
}

/// A read of one block.
pub(super) struct BlockRead {
    pub(super) number: u64,
    pub(super) is_missing: bool,
    /// The blocks that the client's request has.
    pub(super) request: Range<u64>,
    /// The number of the object's blocks.
    pub(super) count: u64,
}

impl Progress {
    /// Returns the blocks to download ahead. `None` if the read is a plain hit.
    fn read(&mut self, read: &BlockRead) -> Option<Range<u64>> {
        let after = read.number + 1;
        let was_marked = self.unmark(read.number);
        if !(was_marked || read.is_missing) {
            return None;
        }
        let known = self.runs.iter().rposition(|run| run.read.end == read.number || run.read.end == after);
        let mut run = match known {
            Some(at) => self.runs.remove(at),
            None => Run { read: read.number..after, requested_before: after, ahead_max: BLOCKS_AHEAD_FIRST },
        };
        run.read.end = after;
        // The block is on its way, but too late.
        if was_marked && read.is_missing {
            run.ahead_max = (run.ahead_max + BLOCKS_OF_REQUEST_MAX).min(BLOCKS_AHEAD_MAX);
        }
        // A client that asks for much and leaves early, as a video player does, must not cost the full window.
        let window = (BLOCKS_OF_REQUEST_MAX + 2 * (read.number - run.read.start)).min(run.ahead_max);
        let by_earlier_requests = read.request.start.saturating_sub(run.read.start);
        let until = (read.request.end + by_earlier_requests).min(read.number + window).min(read.count);
        // Any reader of a run's first block may be the one that claims it. Each must claim its neighbours too.
        let from = if run.read.start == read.number { after } else { run.requested_before.max(after) };
        // Wait until the blocks fill a request, unless the reader is about to run out of them.
        let is_due =
            until.saturating_sub(from) >= BLOCKS_OF_REQUEST_MAX.min(from - after) || until == read.count;
        run.requested_before = if is_due { from.max(until) } else { from };
        let ahead = from..run.requested_before;
        if self.runs.len() == RUNS_MAX {
            self.runs.remove(0);
        }
        self.runs.push(run);
        Some(ahead)
    }

    /// Notes a range whose bytes from `at` on are missing, in an object of `size` bytes. Returns whether its reader is sequential.
    fn is_sequential(&mut self, (range, at): (ByteRange, u64), size: u64, is_sample: bool) -> bool {
        let continues = |end: u64| range.start.checked_sub(end).is_some_and(|gap| gap <= GAP_BYTES_MAX);
        // Readers of the same range must get the same answer, or they would not share its download.
        let series = self.missed.iter().rev().find_map(|&(earlier, (count, bytes))| match earlier == range {
            true => Some((count, bytes)),
            false => continues(earlier.start + earlier.len)
                .then_some((count.saturating_add(1), bytes + earlier.len)),
        });
        let (count, bytes) = series.unwrap_or_default();
        self.missed.retain(|(earlier, _)| *earlier != range);
        self.missed.drain(..usize::from(self.missed.len() == RUNS_MAX));
        self.missed.push((range, (count, bytes)));
        let enters_next_block = at % CACHE_BLOCK_BYTES <= GAP_BYTES_MAX
            && self.runs.iter().any(|run| run.read.end == at / CACHE_BLOCK_BYTES);
        let others =
            (self.missed.iter().filter(|(_, (count, _))| *count == 0).count() as u64).saturating_sub(1);
        let is_shuffle =
            is_sample || others > OTHER_SERIES_MAX.0 && others * range.len > size / OTHER_SERIES_MAX.1;
        let is_short_series = !is_shuffle && count >= SHORT_SERIES_MIN.0 && bytes >= SHORT_SERIES_MIN.1;
        count >= SERIES_MIN || is_short_series || enters_next_block
    }

    fn mark(&mut self, numbers: impl Iterator<Item = u64>) {
        for number in numbers {
            *self.marked.entry(number / 64).or_default() |= 1 << (number % 64);
            if self.marked.len() > MARK_WORDS_MAX {
                self.marked.pop_first();
            }
        }
    }

    /// Returns whether the block was marked.
    fn unmark(&mut self, number: u64) -> bool {
        let (word, bit) = (self.marked.remove(&(number / 64)).unwrap_or(0), 1 << (number % 64));
        if word & !bit != 0 {
            self.marked.insert(number / 64, word & !bit);
        }
        word & bit != 0
    }
}

impl Default for Partials {
    fn default() -> Self {
        let stripe = |_| Mutex::new(Clock::new([fitted(PARTIAL_OBJECTS_FOLLOWED_MAX) / STRIPES, usize::MAX]));
        Self {
            stripes: (0..STRIPES).map(stripe).collect(),
            completions: AtomicUsize::new(0),
            fragments: Fragments::default(),
        }
    }
}

impl Partials {
    /// Calls `change` with the object's progress. With `adds`, an unknown object gets a new one.
    fn with<T>(&self, id: BlocksId, adds: bool, change: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        let (high, low) = id.halves();
        let mut stripe = self.stripes[(high % STRIPES as u64) as usize].lock();
        if adds && stripe.find(low).is_none() {
            stripe.keep(low, [1, 0], Mutex::default());
        }
        stripe.find(low).map(|progress| change(&mut progress.lock()))
    }

    /// Notes a read. Returns the blocks to download ahead, or `None` if the read is a plain hit.
    pub(super) fn read(&self, id: BlocksId, read: &BlockRead) -> Option<Range<u64>> {
        self.with(id, read.is_missing, |progress| progress.read(read))?
    }

    /// See [`Progress::is_sequential`].
    pub(super) fn is_sequential(
        &self,
        id: BlocksId,
        missing: (ByteRange, u64),
        size: u64,
        is_sample: bool,
    ) -> bool {
        self.with(id, true, |progress| progress.is_sequential(missing, size, is_sample)).unwrap_or(false)
    }

    /// Forgets the readers of an object that was evicted, so that new ones do not inherit their read-ahead.
    pub(super) fn restart(&self, id: BlocksId) {
        self.with(id, true, |old| {
            *old = Progress { is_completing: old.is_completing, is_recalled: true, ..Progress::default() };
        });
    }

    pub(super) fn is_recalled(&self, id: BlocksId) -> bool {
        self.with(id, false, |progress| progress.is_recalled).unwrap_or(false)
    }

    pub(super) fn set_recalled(&self, id: BlocksId) {
        self.with(id, true, |progress| progress.is_recalled = true);
    }

    /// Notes blocks that are downloaded before anybody reads them.
    pub(super) fn mark(&self, id: BlocksId, numbers: impl Iterator<Item = u64>) {
        self.with(id, true, |progress| progress.mark(numbers));
    }

    /// Whether a block was requested ahead, and nobody has read it yet.
    pub(super) fn is_marked(&self, id: BlocksId, number: u64) -> bool {
        let word = self.with(id, false, |progress| progress.marked.get(&(number / 64)).copied()).flatten();
        word.is_some_and(|word| word & 1 << (number % 64) != 0)
    }

    pub(super) fn stored_before(&self, id: BlocksId) -> u64 {
        self.with(id, false, |progress| progress.stored_before).unwrap_or(0)
    }

    pub(super) fn set_stored_before(&self, id: BlocksId, number: u64) {
        self.with(id, true, |progress| progress.stored_before = number);
    }

    /// The right to complete an object. `None` if another task has it, or if too many objects wait.
    pub(super) fn complete(&self, id: BlocksId) -> Option<Completing<'_>> {
        if self.with(id, true, |progress| std::mem::replace(&mut progress.is_completing, true))? {
            return None;
        }
        let completing = Completing { partials: self, id };
        (self.completions.fetch_add(1, Ordering::Relaxed) < PARTIAL_COMPLETIONS_MAX).then_some(completing)
    }
}

/// An object that waits for its verification.
pub(super) struct Completing<'p> {
    partials: &'p Partials,
    id: BlocksId,
}

impl Drop for Completing<'_> {
    fn drop(&mut self) {
        self.partials.completions.fetch_sub(1, Ordering::Relaxed);
        self.partials.with(self.id, false, |progress| progress.is_completing = false);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// An object's blocks at a node whose downloads take no time.
    #[derive(Default)]
    struct Cache {
        progress: Progress,
        stored: BTreeSet<u64>,
        misses: u64,
        requests: u64,
    }

    impl Cache {
        fn read(&mut self, request: Range<u64>) {
            for number in request.clone() {
                let is_missing = self.stored.insert(number);
                let read = BlockRead { number, is_missing, request: request.clone(), count: 10_000 };
                let ahead = self.progress.read(&read).unwrap_or_default();
                let new: Vec<u64> = ahead.filter(|number| self.stored.insert(*number)).collect();
                self.misses += u64::from(is_missing);
                self.requests += (new.len() as u64 + u64::from(is_missing)).div_ceil(BLOCKS_OF_REQUEST_MAX);
                self.progress.mark(new.into_iter());
            }
        }
    }

    #[test]
    fn single_ranges_get_their_own_blocks_only() {
        let mut cache = Cache::default();
        let requests = [9999..10_000, 0..1, 20..28, 100..400, 50..53];
        requests.iter().for_each(|request| cache.read(request.clone()));
        assert_eq!(cache.stored, requests.into_iter().flatten().collect());
        assert_eq!(cache.misses, 5, "the rest of a long range is on its way before it is read");
    }

    #[test]
    fn a_forward_reader_gets_more_and_more_ahead_in_full_requests() {
        let mut cache = Cache::default();
        for number in 0..1000 {
            cache.read(number..number + 1);
            let ahead = cache.stored.len() as u64 - (number + 1);
            assert!(ahead <= number.min(BLOCKS_AHEAD_FIRST), "{ahead} ahead of {number}");
            assert!(
                number < 100 || ahead >= BLOCKS_AHEAD_FIRST - 2 * BLOCKS_OF_REQUEST_MAX,
                "{ahead} at {number}"
            );
        }
        assert_eq!(cache.misses, 2);
        assert!(cache.requests < 150, "{}", cache.requests);
    }

    #[test]
    fn a_reader_that_waits_for_its_blocks_gets_further_ahead() {
        let (mut progress, mut requested) = (Progress::default(), 0);
        for number in 0..2000 {
            let read = BlockRead { number, is_missing: true, request: 0..10_000, count: 10_000 };
            let ahead = progress.read(&read).unwrap();
            requested = ahead.end;
            progress.mark(ahead);
        }
        assert!((BLOCKS_AHEAD_MAX - BLOCKS_OF_REQUEST_MAX..=BLOCKS_AHEAD_MAX).contains(&(requested - 1999)));
    }

    #[test]
    fn each_reader_of_a_first_block_asks_for_the_rest_of_its_request() {
        let mut progress = Progress::default();
        let read = BlockRead { number: 49, is_missing: true, request: 49..52, count: 1000 };
        assert_eq!([progress.read(&read), progress.read(&read)], [Some(50..52), Some(50..52)]);
    }

    #[test]
    fn readers_of_one_object_do_not_disturb_each_other() {
        let mut cache = Cache::default();
        for step in 0..200 {
            (0..4).map(|reader| reader * 2000 + step).for_each(|number| cache.read(number..number + 1));
        }
        assert_eq!(cache.misses, 8);
    }

    #[test]
    fn a_reader_is_sequential_from_its_third_range_on() {
        let mut progress = Progress::default();
        let starts = [9_000_000, 0, 100_000, 100_000, 500_000, 200_512, 200_512, 300_512, 400_000];
        let answers = starts.map(|start| {
            progress.is_sequential((ByteRange { start, len: 100_000 }, start), 10_000_000, false)
        });
        assert_eq!(answers, [false, false, false, false, false, true, true, true, false]);
    }

    #[test]
    fn samples_in_order_are_sequential_and_shuffled_ones_are_not() {
        let first_sequential = |numbers: &[u64], is_sample| {
            let mut progress = Progress::default();
            let mut ranges = numbers.iter().map(|n| ByteRange { start: n * 110_592, len: 110_000 });
            ranges.position(|range| progress.is_sequential((range, range.start), 150 * 110_592, is_sample))
        };
        let mut numbers = Vec::from_iter(0..150);
        assert_eq!(first_sequential(&numbers, true), Some(12));
        let mut mistaken = [0, 0];
        for seed in 0..100 {
            numbers.sort_by_key(|n| weir_cluster::hrw::mix(seed * 1000 + n));
            for is_sample in [false, true] {
                mistaken[usize::from(is_sample)] +=
                    u32::from(first_sequential(&numbers, is_sample).is_some());
            }
        }
        assert!(mistaken[0] <= 2 && mistaken[1] == 0, "{mistaken:?}");
    }

    #[test]
    fn a_few_tiny_ranges_make_no_reader_sequential() {
        let mut progress = Progress::default();
        let mut is_sequential =
            |start, len| progress.is_sequential((ByteRange { start, len }, start), 1 << 30, false);
        assert!(![(0, 30), (30, 4), (34, 500_000)].into_iter().any(|(start, len)| is_sequential(start, len)));
        assert_eq!((0..20).position(|n| is_sequential(5_000_000 + n * 512, 512)), Some(12));
    }

    #[test]
    fn a_second_pass_downloads_nothing() {
        for seed in 0..200 {
            let random = |n: u64| weir_cluster::hrw::mix(seed * 1000 + n);
            let mut requests: Vec<Range<u64>> =
                (0..100).map(|n| random(n) % 300..random(n) % 300 + 1 + (random(n) >> 32) % 4).collect();
            let mut cache = Cache::default();
            requests.iter().for_each(|request| cache.read(request.clone()));
            let stored = cache.stored.len();
            requests.sort_by_key(|request| request.start);
            requests.iter().for_each(|request| cache.read(request.clone()));
            assert_eq!(cache.stored.len(), stored, "seed {seed}");
        }
    }
}
