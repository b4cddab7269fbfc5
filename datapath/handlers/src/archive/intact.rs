//! Checks that a plain tar has lost no members.
//!
//! The scanner skips zeros and needs no end marker, so that all surviving members stay readable. A dataset needs more:
//! a truncated or partly zeroed shard must not pass for a shorter one.

use std::ops::Range;

use weir_archive::tar::{BLOCK_BYTES, END_BYTES};
use weir_archive::{ArchiveError, Entry, Format, Kind};
use weir_types::{ByteRange, TarPadding};

use super::list::STEP;
use super::{Archive, MemberError, bytes_of};

/// The most bytes in memory at once.
const READ_BYTES: u64 = 64 << 10;

impl Archive {
    /// Fails unless a plain tar consists of adjacent members, an end marker and padding. Other formats have their own checks.
    pub(super) async fn expect_intact(&self) -> Result<TarPadding, MemberError> {
        let marker = self.all().await?;
        if self.members.format() != Format::Tar {
            return Ok(TarPadding::Default);
        }
        let (mut end, mut links) = (0, 0);
        for number in 0.. {
            let Some(entry) = self.members.index().get(number).map(Entry::unnamed) else { break };
            if entry.kind == Kind::Link {
                links += 1;
            } else {
                self.expect_links(end..entry.header, links).await?;
                (end, links) = ((entry.data + entry.size).next_multiple_of(BLOCK_BYTES), 0);
            }
            if (number + 1) % STEP == 0 {
                self.shard.handle.yield_now().await;
            }
        }
        self.expect_links(end..marker, links).await?;
        self.expect_end(marker).await
    }

    /// Only the headers of hard links may lie between two entries. The index has neither their offsets nor their sizes.
    async fn expect_links(&self, gap: Range<u64>, links: u64) -> Result<(), MemberError> {
        // A block of zeros can only be the terminator of a long name that fills the block before it.
        let mut is_in_name = false;
        let is_header = |block: &[u8]| {
            let may_be_zero = std::mem::replace(&mut is_in_name, block.last() != Some(&0));
            may_be_zero || !is_zero(block)
        };
        let at = gap.start;
        if gap.end == at + links * BLOCK_BYTES || (links > 0 && self.all_blocks(gap, is_header).await?) {
            return Ok(());
        }
        damaged("zeros between members (lost data, or concatenated tars)", at)
    }

    async fn expect_end(&self, marker: u64) -> Result<TarPadding, MemberError> {
        let (end, size) = (marker + END_BYTES as u64, self.opened.object.size());
        if size < end {
            return damaged("the end marker is missing", marker);
        }
        if let Some(padding) = TarPadding::of(marker, size)
            && self.all_blocks(end..size, is_zero).await?
        {
            return Ok(padding);
        }
        damaged("more than padding follows the zeros", marker)
    }

    /// Whether `accepts` holds for each block of a range.
    async fn all_blocks(
        &self,
        range: Range<u64>,
        mut accepts: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool, MemberError> {
        for start in range.clone().step_by(READ_BYTES as usize) {
            let bytes =
                bytes_of(&self.opened, ByteRange { start, len: READ_BYTES.min(range.end - start) }).await?;
            if !bytes.chunks(BLOCK_BYTES as usize).all(&mut accepts) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn is_zero(block: &[u8]) -> bool {
    block.iter().all(|byte| *byte == 0)
}

fn damaged<T>(what: &'static str, at: u64) -> Result<T, MemberError> {
    Err(ArchiveError::Damaged { what, at }.into())
}
