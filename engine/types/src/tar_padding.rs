//! Tells the padding of a tar from zeros that have replaced its last members.

const BLOCK_BYTES: u64 = 512;
/// The size of a record in blocks, unless `tar -b` sets another.
const DEFAULT_BLOCKS: u64 = 20;
/// The usual larger records. If any size counted, any run of zeros would be padding.
const LARGER_BLOCKS: [u64; 14] = [32, 40, 64, 100, 112, 126, 128, 200, 256, 512, 1024, 2048, 4096, 8192];

/// The zeros after a tar's end marker, with which a writer fills its last record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TarPadding {
    /// There are none, or they fill a record of the default size.
    Default,
    /// They fill a record of another size, which lost members can also do by chance.
    Doubtful,
}

impl TarPadding {
    /// For a tar of `size` bytes whose members end at `marker`. `None` if no writer ends a tar that way.
    pub fn of(marker: u64, size: u64) -> Option<Self> {
        let padding = size.checked_sub(marker)?.checked_sub(2 * BLOCK_BYTES)?;
        let fills = |blocks: u64| padding < blocks * BLOCK_BYTES && size.is_multiple_of(blocks * BLOCK_BYTES);
        if padding == 0 || fills(DEFAULT_BLOCKS) {
            return Some(Self::Default);
        }
        (marker > 0 && (2..DEFAULT_BLOCKS).chain(LARGER_BLOCKS).any(fills)).then_some(Self::Doubtful)
    }
}
