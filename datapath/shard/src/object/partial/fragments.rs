//! Remembers the fragments of blocks, and decides when a miss is worth the whole block. Pure.
//!
//! Fragments cost an origin the same bytes and requests as no cache, and serve the same ranges again. They fail if the
//! ranges differ from run to run, which shows as overlaps. And many tiny ones cost a file and a request each.

use parking_lot::Mutex;
use weir_cluster::hrw::mix;
use weir_store::clock::Clock;
use weir_types::limits::{CACHE_BLOCK_BYTES, FRAGMENTED_BLOCKS_MAX, fitted};
use weir_types::{BlocksId, ByteRange, bytes_of_number, is_fragment, number_within};

/// Parts of the table, each with its own lock, so that shards rarely wait for each other.
const STRIPES: usize = 64;
/// A block with this many fragments is downloaded whole.
const FRAGMENTS_MAX: usize = 16;
/// So is one whose fragments have this many bytes in common.
pub(super) const OVERLAP_BYTES_MAX: u64 = CACHE_BLOCK_BYTES / 4;
/// The most fragments that make up the block of a sequential reader. Each gap costs a request.
const TILES_MAX: usize = 4;

/// The fragments of the blocks that were missed last, for all shards of a node.
pub(super) struct Fragments(Box<[Mutex<Clock<Mutex<Block>>>]>);

#[derive(Default)]
struct Block {
    /// The fragments that are stored or arriving. The evictor may have taken some.
    numbers: Vec<u64>,
    /// Those that are arriving, and the block itself if it is.
    arriving: Vec<u64>,
}

/// The way to get a missing part of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Advice {
    Fragment,
    /// Download the block.
    Block,
    /// Follow the download of the block.
    Arriving,
}

fn bytes(fragment: u64) -> std::ops::Range<u64> {
    let ByteRange { start, len } = bytes_of_number(fragment, u64::MAX);
    start..start + len
}

impl Block {
    fn is_arriving(&self) -> bool {
        self.arriving.iter().any(|number| !is_fragment(*number))
    }

    fn add(&mut self, number: u64) {
        if is_fragment(number) && !self.numbers.contains(&number) {
            self.numbers.drain(..usize::from(self.numbers.len() >= FRAGMENTS_MAX));
            self.numbers.push(number);
        }
    }

    /// The fragments that together have `wanted`, in order. Empty if a byte is missing.
    fn cover(&self, wanted: ByteRange) -> Vec<u64> {
        let (mut cover, mut at) = (Vec::new(), wanted.start);
        while at < wanted.start + wanted.len {
            let with_byte = self.numbers.iter().filter(|number| bytes(**number).contains(&at));
            let Some(longest) = with_byte.max_by_key(|number| bytes(**number).end) else { return Vec::new() };
            at = bytes(*longest).end;
            cover.push(*longest);
        }
        cover
    }

    /// The fragments, old and new, that together make the block with these bytes. Empty if the block is better downloaded whole.
    fn tiles(&self, block: ByteRange) -> Vec<u64> {
        let (mut tiles, mut at, end, mut known) = (Vec::new(), block.start, block.start + block.len, 0);
        while at < end && !self.numbers.is_empty() {
            let old = self.cover(ByteRange { start: at, len: 1 }).pop();
            let next =
                self.numbers.iter().map(|number| bytes(*number).start).filter(|start| *start > at).min();
            let gap = ByteRange { start: at, len: next.unwrap_or(end) - at };
            let tile = old.unwrap_or_else(|| number_within(at / CACHE_BLOCK_BYTES, gap, end));
            known += old.map_or(0, |old| bytes(old).end - at);
            at = bytes(tile).end;
            tiles.push(tile);
        }
        if known < OVERLAP_BYTES_MAX || tiles.len() > TILES_MAX || self.is_arriving() {
            Vec::new()
        } else {
            tiles
        }
    }

    fn advice(&self, wanted: ByteRange) -> Advice {
        let mut all = Vec::from_iter(self.numbers.iter().map(|number| bytes(*number)));
        all.push(wanted.start..wanted.start + wanted.len);
        all.sort_by_key(|range| range.start);
        let (overlap, _) = all.iter().fold((0, 0), |(overlap, end), range| {
            (overlap + range.end.min(end).saturating_sub(range.start), range.end.max(end))
        });
        match self.numbers.len() {
            _ if self.is_arriving() => Advice::Arriving,
            count if count >= FRAGMENTS_MAX || overlap >= OVERLAP_BYTES_MAX => Advice::Block,
            _ => Advice::Fragment,
        }
    }
}

impl Default for Fragments {
    fn default() -> Self {
        let stripe = |_| Mutex::new(Clock::new([fitted(FRAGMENTED_BLOCKS_MAX) / STRIPES, usize::MAX]));
        Self((0..STRIPES).map(stripe).collect())
    }
}

impl Fragments {
    /// The entries of one version of an object in the bucket with this ID.
    pub(super) fn of(&self, bid: u64, id: BlocksId) -> OfObject<'_> {
        OfObject { table: self, key: id.halves().1 ^ mix(bid) }
    }
}

#[derive(Clone, Copy)]
pub(super) struct OfObject<'f> {
    table: &'f Fragments,
    key: u64,
}

impl OfObject<'_> {
    /// Calls `change` with the block that has the byte `at`. A block without fragments or a download has no entry.
    fn with<T>(&self, at: u64, change: impl FnOnce(&mut Block) -> T) -> T {
        let key = mix(self.key ^ mix(at / CACHE_BLOCK_BYTES));
        let mut stripe = self.table.0[(key >> 32) as usize % STRIPES].lock();
        let is_empty = |block: &Block| block.numbers.is_empty() && block.arriving.is_empty();
        let Some(mut block) = stripe.find(key).map(Mutex::lock) else {
            let mut block = Block::default();
            let result = change(&mut block);
            if !is_empty(&block) {
                stripe.keep(key, [1, 0], Mutex::new(block));
            }
            return result;
        };
        let (result, is_empty) = (change(&mut block), is_empty(&block));
        drop(block);
        if is_empty {
            stripe.remove(key);
        }
        result
    }

    /// The known fragments that together have these bytes of one block, in order. Empty if a byte is missing.
    pub(super) fn cover(&self, wanted: ByteRange) -> Vec<u64> {
        self.with(wanted.start, |block| block.cover(wanted))
    }

    /// The fragments, old and new, that together make the block with these bytes. Empty if it is better downloaded whole.
    pub(super) fn tiles(&self, bytes: ByteRange) -> Vec<u64> {
        self.with(bytes.start, |block| block.tiles(bytes))
    }

    pub(super) fn advice(&self, wanted: ByteRange) -> Advice {
        self.with(wanted.start, |block| block.advice(wanted))
    }

    /// The fragments that were stored in the block with the byte `at`.
    pub(super) fn stored(&self, at: u64) -> Vec<u64> {
        self.with(at, |block| block.numbers.iter().copied().filter(|n| !block.arriving.contains(n)).collect())
    }

    /// Notes that the download of a block or fragment begins.
    pub(super) fn expect(&self, number: u64) {
        self.with(bytes(number).start, |block| {
            block.add(number);
            block.arriving.retain(|known| *known != number);
            block.arriving.push(number);
        });
    }

    /// Notes that a fragment is on its disk.
    pub(super) fn add(&self, fragment: u64) {
        self.with(bytes(fragment).start, |block| block.add(fragment));
    }

    /// Notes that a fragment has arrived. Returns false if its block has replaced it meanwhile.
    pub(super) fn arrived(&self, fragment: u64) -> bool {
        self.with(bytes(fragment).start, |block| {
            block.arriving.extract_if(.., |known| *known == fragment).count() > 0
                || block.numbers.contains(&fragment)
        })
    }

    /// Notes that a block or fragment is neither on its disk nor arriving.
    pub(super) fn remove(&self, number: u64) {
        self.with(bytes(number).start, |block| {
            block.arriving.retain(|known| *known != number);
            block.numbers.retain(|known| *known != number);
        });
    }

    /// Notes that a block is stored. Returns its fragments, which nobody needs any more.
    pub(super) fn replace(&self, block: u64) -> Vec<u64> {
        self.with(bytes(block).start, |block| std::mem::take(block).numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads ranges of one block until the block is advised. Returns the requests and the bytes of its fragments.
    fn cost(reads: impl Iterator<Item = (u64, u64)>) -> (usize, u64, Advice) {
        let (mut block, mut advice) = (Block::default(), Advice::Fragment);
        for range in reads.map(|(start, len)| ByteRange { start, len }) {
            if block.cover(range).is_empty() {
                advice = block.advice(range);
                if advice != Advice::Fragment {
                    break;
                }
                block.numbers.push(number_within(0, range, u64::MAX));
            }
        }
        (block.numbers.len(), block.numbers.iter().map(|number| bytes(*number).count() as u64).sum(), advice)
    }

    #[test]
    fn ranges_that_repeat_or_lie_within_others_cost_their_own_bytes_once() {
        let samples = [3, 1, 7, 5, 0, 8, 2, 6, 4].map(|n| (n * 110_000, 110_000));
        let reads = samples.into_iter().chain(samples).chain([(5, 10), (100_000, 500_000)]);
        assert_eq!(cost(reads), (9, 990_000, Advice::Fragment));
    }

    #[test]
    fn large_fragments_are_completed_and_small_ones_replaced() {
        let tiles = |known: &[(u64, u64)]| {
            let numbers =
                known.iter().map(|&(start, len)| number_within(0, ByteRange { start, len }, u64::MAX));
            let tiles = Block { numbers: numbers.collect(), arriving: Vec::new() }
                .tiles(ByteRange { start: 0, len: 900_000 });
            Vec::from_iter(tiles.into_iter().map(|tile| bytes(tile).end))
        };
        assert_eq!(tiles(&[(100_000, 500_000)]), [100_000, 600_000, 900_000]);
        assert_eq!(tiles(&[(0, 500_000), (400_000, 500_000)]), [500_000, 900_000]);
        assert!(tiles(&[]).is_empty() && tiles(&[(0, 4096), (4096, 4096)]).is_empty());
    }

    #[test]
    fn tiny_or_ever_different_ranges_end_with_the_block() {
        for len in [100, 16 << 10, 64 << 10, 300 << 10] {
            let (requests, bytes, advice) =
                cost((1..1000).map(|n| (mix(n) % (CACHE_BLOCK_BYTES - len), len)));
            assert!(
                requests <= FRAGMENTS_MAX && bytes <= CACHE_BLOCK_BYTES && advice == Advice::Block,
                "{len}"
            );
        }
    }
}
