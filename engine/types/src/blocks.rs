//! The names of blocks: the pieces of a remote object that a target keeps while it lacks the whole object.
//!
//! A block is an object of an internal bucket. Its name contains the version that it was read from, so its bytes
//! never become outdated: a new version has other blocks.
//!
//! A *fragment* is a part of a block that a client has asked for. It is stored like a block, under a number that says
//! which bytes it has.

use std::fmt::{self, Write as _};

use sha2::{Digest as _, Sha256};

use crate::limits::CACHE_BLOCK_BYTES;
use crate::{Bucket, BucketName, ByteRange, Namespace, ObjectName, Provider};

/// The namespace of the buckets that hold blocks.
const NAMESPACE: &str = "weir-blocks";
/// Bytes of an object's name that the names of its blocks begin with. The rest of the 1024 is for ID and number.
const STEM_BYTES_MAX: usize = 960;
/// The number of a fragment has this bit, then its first byte, and then its length in the lowest [`LENGTH_BITS`].
const FRAGMENT: u64 = 1 << 63;
const LENGTH_BITS: u32 = CACHE_BLOCK_BYTES.ilog2();

/// Identifies the blocks of one version of one remote object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BlocksId(u128);

impl fmt::Display for BlocksId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl BlocksId {
    /// The ID for an object with this size, ETag and version at its origin.
    pub fn of(object: &ObjectName, size: u64, etag: &str, version: &str) -> Self {
        Self(digest(&[object.as_str(), &size.to_string(), etag, version]))
    }

    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let is_digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_digits).map(Self)
    }

    /// Two independent hashes of the ID.
    pub fn halves(&self) -> (u64, u64) {
        ((self.0 >> 64) as u64, self.0 as u64)
    }

    /// The prefix that the names of these blocks have, and no other name has.
    pub fn prefix(&self, object: &ObjectName) -> String {
        format!("{}.{self}.", Self::stem(object.as_str()))
    }

    /// The part of an object's name, or of a prefix, with which the names of its blocks begin.
    pub fn stem(name: &str) -> &str {
        &name[..name.floor_char_boundary(STEM_BYTES_MAX)]
    }

    /// The name of the block with this number, counted from 0.
    pub fn name(&self, object: &ObjectName, number: u64) -> ObjectName {
        let stem = Self::stem(object.as_str());
        let mut name = String::with_capacity(stem.len() + 54);
        write!(name, "{stem}.{self}.{number}").expect("a string takes any text");
        ObjectName::new(name).expect("the stem leaves room for the rest")
    }

    /// The name of a block in [`Bucket::of_extra_copies`].
    pub fn extra_name(&self, number: u64) -> ObjectName {
        ObjectName::new(format!("{self}/{number}")).expect("digits and a slash are a name")
    }

    /// Splits the name of a block into the object's name, the ID and the number. Of a name of more than 960 bytes,
    /// the result has only the beginning.
    pub fn of_name(block: &str) -> Option<(&str, Self, u64)> {
        let (rest, number) = block.rsplit_once('.')?;
        let (object, id) = rest.rsplit_once('.')?;
        Some((object, Self::parse(id)?, number.parse().ok()?))
    }
}

/// The number of blocks of an object of `size` bytes.
pub fn block_count(size: u64) -> u64 {
    size.div_ceil(CACHE_BLOCK_BYTES)
}

/// The bytes that these blocks have of an object of `size` bytes.
pub fn bytes_of_blocks(numbers: std::ops::Range<u64>, size: u64) -> ByteRange {
    let at = |number: u64| number.saturating_mul(CACHE_BLOCK_BYTES).min(size);
    ByteRange { start: at(numbers.start), len: at(numbers.end).saturating_sub(at(numbers.start)) }
}

/// The numbers of the blocks that have the bytes of `range`.
pub fn blocks_of_bytes(range: ByteRange) -> std::ops::Range<u64> {
    let first = range.start / CACHE_BLOCK_BYTES;
    first..if range.len == 0 { first } else { block_count(range.start.saturating_add(range.len)) }
}

/// The number of the block or fragment with exactly the bytes that `range` has in this block. Beyond 8 TiB it is the block's.
pub fn number_within(block: u64, range: ByteRange, size: u64) -> u64 {
    let whole = bytes_of_number(block, size);
    let start = range.start.max(whole.start);
    match range.start.saturating_add(range.len).min(whole.start + whole.len).saturating_sub(start) {
        len if len == 0 || len == whole.len || start >= FRAGMENT >> LENGTH_BITS => block,
        len => FRAGMENT | start << LENGTH_BITS | len,
    }
}

/// Whether this is the number of a fragment.
pub fn is_fragment(number: u64) -> bool {
    number >= FRAGMENT
}

/// The bytes that a block or a fragment has of an object of `size` bytes.
pub fn bytes_of_number(number: u64, size: u64) -> ByteRange {
    match number.checked_sub(FRAGMENT) {
        Some(fields) => ByteRange { start: fields >> LENGTH_BITS, len: fields % CACHE_BLOCK_BYTES },
        None => bytes_of_blocks(number..number + 1, size),
    }
}

impl Bucket {
    /// The internal bucket that holds the blocks of this remote bucket. It exists on the disks only, and is not in
    /// the cluster's list of buckets.
    pub fn blocks(&self) -> Self {
        Self::of_blocks(digest(&[&self.to_string()]))
    }

    /// The internal bucket with the blocks that a node keeps of other nodes' hot objects, of all buckets.
    pub fn of_extra_copies() -> Self {
        Self::of_blocks(0)
    }

    /// The internal bucket with the pages that list the members of remote shards, of all buckets.
    pub fn of_member_pages() -> Self {
        Self::of_blocks(1)
    }

    /// The name in [`Bucket::of_member_pages`] of the page that begins at member `first` of a shard in this bucket.
    pub fn member_page_name(&self, shard: &ObjectName, version: u64, first: u64) -> ObjectName {
        let id = digest(&[&self.to_string(), shard.as_str(), &version.to_string()]);
        BlocksId(id).extra_name(first)
    }

    fn of_blocks(number: u128) -> Self {
        let name = format!("{number:032x}");
        Self {
            provider: Provider::Ais,
            namespace: Namespace { uuid: String::new(), name: NAMESPACE.into() },
            name: BucketName::new(name).expect("hex digits are a bucket name"),
        }
    }

    /// Whether its objects on a disk are cached data, which an origin or another node has too.
    pub fn holds_copies(&self) -> bool {
        self.is_remote() || self.holds_blocks()
    }

    /// Whether this is a bucket that [`Bucket::blocks`], [`Bucket::of_extra_copies`] or [`Bucket::of_member_pages`] returns.
    pub fn holds_blocks(&self) -> bool {
        self.namespace.name == NAMESPACE && !self.is_remote() && BlocksId::parse(self.name.as_str()).is_some()
    }
}

/// The first half of the SHA-256 of the texts, each followed by a zero byte.
fn digest(texts: &[&str]) -> u128 {
    let hash =
        texts.iter().fold(Sha256::new(), |hash, text| hash.chain_update(text).chain_update([0])).finalize();
    hash.iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ObjectName {
        ObjectName::new(text).unwrap()
    }

    #[test]
    fn each_version_of_each_name_has_its_own_blocks() {
        let (a, b) = (name("a"), name("b"));
        let ids = [(&a, 1, "e", ""), (&b, 1, "e", ""), (&a, 2, "e", ""), (&a, 1, "f", ""), (&a, 1, "", "e")];
        let ids = ids.map(|(object, size, etag, version)| BlocksId::of(object, size, etag, version));
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
    }

    #[test]
    fn the_name_of_a_block_tells_its_object() {
        let long = "ж".repeat(512);
        for (object, stem) in [("a", "a"), ("d/x.0.1", "d/x.0.1"), ("d/", "d/"), (&long, &long[..960])] {
            let id = BlocksId::of(&name(object), 9, "e", "");
            let block = id.name(&name(object), u64::MAX);
            assert_eq!(BlocksId::of_name(block.as_str()), Some((stem, id, u64::MAX)));
        }
        assert_eq!(BlocksId::of_name("a.1.2"), None);
    }

    #[test]
    fn blocks_cover_their_bytes() {
        const B: u64 = CACHE_BLOCK_BYTES;
        let blocks = |start, len| blocks_of_bytes(ByteRange { start, len });
        assert_eq!([blocks(0, 0), blocks(0, 1), blocks(0, B), blocks(B - 1, 2)], [0..0, 0..1, 0..1, 0..2]);
        assert_eq!(bytes_of_blocks(1..9, 2 * B + 5), ByteRange { start: B, len: B + 5 });
        assert_eq!(bytes_of_blocks(3..u64::MAX, 2 * B + 5).len, 0);
    }

    #[test]
    fn a_number_tells_the_bytes_that_a_range_has_in_a_block() {
        const B: u64 = CACHE_BLOCK_BYTES;
        let parts = |start, len, size| {
            let range = ByteRange { start, len };
            let numbers = blocks_of_bytes(range).map(|block| number_within(block, range, size));
            Vec::from_iter(
                numbers
                    .map(|n| (is_fragment(n), bytes_of_number(n, size).start, bytes_of_number(n, size).len)),
            )
        };
        assert_eq!(parts(0, 1, 9), [(true, 0, 1)]);
        assert_eq!(parts(1, 2 * B, 9 * B), [(true, 1, B - 1), (false, B, B), (true, 2 * B, 1)]);
        assert_eq!(parts(B - 1, 6, B + 5), [(true, B - 1, 1), (false, B, 5)]);
        assert_eq!(parts((8 << 40) - 1, 2, 9 << 40), [(true, (8 << 40) - 1, 1), (false, 8 << 40, B)]);
    }

    #[test]
    fn only_internal_buckets_hold_blocks() {
        let bucket = |provider| Bucket::global(provider, BucketName::new("b").unwrap());
        assert!(bucket(Provider::Aws).blocks().holds_blocks() && !bucket(Provider::Ais).holds_blocks());
        assert_ne!(bucket(Provider::Aws).blocks(), bucket(Provider::Gcp).blocks());
    }
}
