//! The sample dataset: shards of bytes that look random and are the same everywhere.

/// The bucket at the origin.
pub(super) const BUCKET: &str = "sample";
/// The beginning of the names of its objects.
pub(super) const PREFIX: &str = "shard-";
/// Objects in it.
pub(super) const SHARDS: u64 = 32;
/// Bytes of each.
pub(super) const SHARD_BYTES: u64 = 2 << 20;

/// The object of number `n`.
pub(super) fn name(n: u64) -> String {
    format!("{PREFIX}{n:03}.bin")
}

/// The bytes of object `n`.
pub(super) fn content(n: u64) -> Vec<u8> {
    // xorshift64*, seeded by the shard's number. A chain of iterators would take seconds in a debug build.
    let mut state = (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut words = vec![[0; 8]; (SHARD_BYTES / 8) as usize];
    for word in &mut words {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        *word = state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes();
    }
    words.into_flattened()
}

#[cfg(test)]
mod tests {
    use weir_types::ChecksumKind;
    use weir_types::checksum::of;

    use super::*;

    #[test]
    fn shards_are_the_same_everywhere() {
        let sum = |n| of(ChecksumKind::Crc32c, &content(n)).hex();
        assert_eq!((sum(0).as_str(), sum(31).as_str()), (FIRST, LAST));
    }

    // CRC-32C of the first and the last object, computed independently of this code.
    const FIRST: &str = "f613f2b9";
    const LAST: &str = "ca5d5ef1";
}
