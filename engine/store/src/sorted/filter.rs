//! A filter over the keys of a run. It shows without a disk read that the run does not have a key.
//!
//! It is a Bloom filter in blocks of 32 bytes: a key sets one bit in each word of one block, so a lookup touches one
//! cache line. About 1 % of absent keys are false positives.

use crc_fast::CrcAlgorithm::Crc64Nvme;

/// Bits for each key.
const KEY_BITS: u64 = 10;
/// Words of a block, 32 bits each.
const WORDS: usize = 8;
const BLOCK_BYTES: usize = 4 * WORDS;
/// Odd factors, one for each word. They choose the word's bit by the upper bits of a product.
const FACTORS: [u32; WORDS] =
    [0x9e37_79b9, 0x85eb_ca6b, 0xc2b2_ae35, 0x27d4_eb2f, 0x1656_67b1, 0xd3a2_646d, 0xfd70_46c5, 0xb55a_4f09];

/// The hash of a key, which all filters share. It must never change, because filters are on the disk.
pub(super) fn hash(key: &[u8]) -> u64 {
    // A checksum alone is linear: keys that differ in few bits would share their bits in the filter.
    let mut hash = crc_fast::checksum(Crc64Nvme, key);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// The Bloom filter of one run. An empty filter rules out no key.
#[derive(Default, Debug)]
pub(super) struct Filter(Vec<[u32; WORDS]>);

impl Filter {
    /// A filter for up to `keys` keys, with at most `bytes_max` bytes. Less memory means more false positives.
    pub(super) fn new(keys: u64, bytes_max: usize) -> Self {
        let wanted = usize::try_from(keys.saturating_mul(KEY_BITS) / 8).unwrap_or(usize::MAX);
        let bytes = wanted.max(BLOCK_BYTES).min(bytes_max);
        Self(vec![[0; WORDS]; bytes / BLOCK_BYTES])
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len() * BLOCK_BYTES
    }

    /// The index of a key's block, and the part of the hash that chooses the key's bits in that block.
    fn place(&self, hash: u64) -> (usize, u32) {
        // Scales the upper half of the hash to the number of blocks.
        let block = ((hash >> 32) * self.0.len() as u64) >> 32;
        (block as usize, hash as u32)
    }

    pub(super) fn add(&mut self, hash: u64) {
        let (at, low) = self.place(hash);
        if let Some(block) = self.0.get_mut(at) {
            for (word, factor) in block.iter_mut().zip(FACTORS) {
                *word |= 1 << (low.wrapping_mul(factor) >> 27);
            }
        }
    }

    /// Whether the run may have the key. `false` is certain.
    pub(super) fn may_have(&self, hash: u64) -> bool {
        let (at, low) = self.place(hash);
        let Some(block) = self.0.get(at) else { return true };
        block.iter().zip(FACTORS).all(|(word, factor)| word & (1 << (low.wrapping_mul(factor) >> 27)) != 0)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.0.iter().flatten().flat_map(|word| word.to_le_bytes()));
    }

    /// Reads a filter. `None` if the bytes are no filter.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
        let word = |block: &[u8; BLOCK_BYTES], at: usize| {
            block.as_chunks::<4>().0.get(at).map_or(0, |word| u32::from_le_bytes(*word))
        };
        rest.is_empty().then(|| Self(blocks.iter().map(|b| std::array::from_fn(|at| word(b, at))).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_and_few_others() {
        let key = |i: u32| format!("train/{:06}/image.jpg", i * 13).into_bytes();
        let mut filter = Filter::new(20_000, 1 << 20);
        (0..20_000).for_each(|i| filter.add(hash(&key(i))));
        let mut bytes = Vec::new();
        filter.encode(&mut bytes);
        assert_eq!(bytes.len(), filter.bytes());
        let filter = Filter::decode(&bytes).unwrap();
        assert!((0..20_000).all(|i| filter.may_have(hash(&key(i)))));
        let wrong = (20_000..120_000).filter(|i| filter.may_have(hash(&key(*i)))).count();
        assert!(wrong < 2500, "{wrong} of 100000");
        assert!(Filter::decode(&bytes[1..]).is_none());
    }

    #[test]
    fn without_memory_any_key_may_be_there() {
        let mut filter = Filter::new(1000, 0);
        filter.add(hash(b"a"));
        assert!(filter.may_have(hash(b"b")) && filter.bytes() == 0);
        let mut small = Filter::new(1_000_000, 100);
        small.add(hash(b"a"));
        assert!(small.may_have(hash(b"a")) && small.bytes() == 96);
    }

    /// Filters that are stored on disks depend on this hash.
    #[test]
    fn the_hash_stays_the_same() {
        assert_eq!(hash(b"123456789"), 0xabb9_b4b6_a59f_0eb1);
    }
}
