//! The bytes of a sorted run: rows in blocks, each with a checksum. Pure functions, without I/O.
//!
//! Neighbouring keys share their beginnings, so a row stores only the rest of its key. The first row of a
//! block has its whole key, so that reading can begin at any block. `docs/FORMAT.md` has the layout.

use std::ops::Range;

use crate::blocks::crc32c;

/// A block ends with the row that brings it to this size in bytes. A page of 1000 rows reads about six blocks.
const BLOCK_BYTES: usize = 16 << 10;
/// Bytes of a row's header, which has three 16-bit lengths. They are those of the key prefix shared with the previous
/// row, the rest of the key, and the listing metadata.
const ROW_HEAD_BYTES: usize = 6;
/// This value in place of the metadata's length marks a removed name.
const REMOVED: u16 = u16::MAX;
const SUM_BYTES: usize = 4;

/// The bytes of a run are not as they were written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Damaged;

/// Builds one block after the other from rows in the order of their keys.
#[derive(Default)]
pub(crate) struct BlockWriter {
    bytes: Vec<u8>,
    first: Vec<u8>,
    last: Vec<u8>,
}

impl BlockWriter {
    /// Adds a row; `facts` is `None` for a removed name. Returns whether the block is complete. A row whose
    /// lengths do not fit into 16 bits is left out; no valid name has one.
    pub(crate) fn push(&mut self, key: &[u8], facts: Option<&[u8]>) -> bool {
        if self.bytes.is_empty() {
            self.first.clear();
            self.first.extend_from_slice(key);
            self.last.clear();
        }
        debug_assert!(self.last.is_empty() || self.last.as_slice() < key, "rows come in order");
        let shared = self.last.iter().zip(key).take_while(|(a, b)| a == b).count();
        let rest = key.get(shared..).unwrap_or_default();
        let length = |n: usize| u16::try_from(n).ok().filter(|n| *n != REMOVED);
        let facts_length = facts.map_or(Some(REMOVED), |facts| length(facts.len()));
        let (Some(kept), Some(more), Some(end)) = (length(shared), length(rest.len()), facts_length) else {
            return false;
        };
        self.bytes
            .extend_from_slice([kept.to_le_bytes(), more.to_le_bytes(), end.to_le_bytes()].as_flattened());
        self.bytes.extend_from_slice(rest);
        self.bytes.extend_from_slice(facts.unwrap_or_default());
        self.last.truncate(shared);
        self.last.extend_from_slice(rest);
        self.bytes.len() >= BLOCK_BYTES
    }

    /// Ends the block and appends it to `out`. Returns its first key and its length, or `None` if it has no
    /// rows.
    pub(crate) fn end(&mut self, out: &mut Vec<u8>) -> Option<(&[u8], usize)> {
        if self.bytes.is_empty() {
            return None;
        }
        let sum = crc32c(&self.bytes);
        out.extend_from_slice(&self.bytes);
        out.extend_from_slice(&sum.to_le_bytes());
        let length = self.bytes.len() + SUM_BYTES;
        self.bytes.clear();
        Some((&self.first, length))
    }
}

/// Checks a block and returns the bytes of its rows.
pub(crate) fn rows_of(block: &[u8]) -> Result<&[u8], Damaged> {
    let (rows, sum) = block.split_last_chunk::<SUM_BYTES>().ok_or(Damaged)?;
    if crc32c(rows) == u32::from_le_bytes(*sum) { Ok(rows) } else { Err(Damaged) }
}

/// A position among the rows of a block.
#[derive(Default)]
pub(crate) struct Position {
    next: usize,
    key: Vec<u8>,
    facts: Option<Range<usize>>,
}

impl Position {
    /// Returns to the start of a block, before its first row.
    pub(crate) fn reset(&mut self) {
        self.next = 0;
        self.key.clear();
    }

    /// Moves to the next row. Returns `false` at the end of the block.
    pub(crate) fn advance(&mut self, rows: &[u8]) -> Result<bool, Damaged> {
        let Some(row) = rows.get(self.next..).filter(|row| !row.is_empty()) else { return Ok(false) };
        let (&[s0, s1, r0, r1, f0, f1], after) = row.split_first_chunk::<ROW_HEAD_BYTES>().ok_or(Damaged)?;
        let (shared, rest) = (usize::from(u16::from_le_bytes([s0, s1])), u16::from_le_bytes([r0, r1]).into());
        let facts = u16::from_le_bytes([f0, f1]);
        let rest_bytes = after.get(..rest).filter(|_| shared <= self.key.len()).ok_or(Damaged)?;
        self.key.truncate(shared);
        self.key.extend_from_slice(rest_bytes);
        let start = self.next + ROW_HEAD_BYTES + rest;
        self.next = if facts == REMOVED { start } else { start + usize::from(facts) };
        self.facts = (facts != REMOVED).then_some(start..self.next);
        if self.next > rows.len() { Err(Damaged) } else { Ok(true) }
    }

    /// The key of the row.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// The encoded listing metadata of the current row; `None` if the name was removed.
    pub(crate) fn facts<'b>(&self, rows: &'b [u8]) -> Option<&'b [u8]> {
        rows.get(self.facts.clone()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (Vec<u8>, Option<Vec<u8>>);

    fn written(rows: &[Row]) -> Vec<Vec<u8>> {
        let (mut writer, mut blocks) = (BlockWriter::default(), Vec::new());
        let mut end = |writer: &mut BlockWriter| {
            let mut block = Vec::new();
            if let Some((_, length)) = writer.end(&mut block) {
                assert_eq!(length, block.len());
                blocks.push(block);
            }
        };
        for (key, facts) in rows {
            if writer.push(key, facts.as_deref()) {
                end(&mut writer);
            }
        }
        end(&mut writer);
        blocks
    }

    fn read(blocks: &[Vec<u8>]) -> Result<Vec<Row>, Damaged> {
        let (mut rows, mut at) = (Vec::new(), Position::default());
        for block in blocks {
            let bytes = rows_of(block)?;
            at.reset();
            while at.advance(bytes)? {
                rows.push((at.key().to_vec(), at.facts(bytes).map(<[u8]>::to_vec)));
            }
        }
        Ok(rows)
    }

    #[test]
    fn rows_come_back_as_they_were() {
        let mut rows: Vec<Row> = (0..3000u32)
            .map(|i| {
                let key = format!("train/{:06}/{}", i * 7, "x".repeat(i as usize % 40)).into_bytes();
                (key, (i % 5 != 0).then(|| vec![i as u8; i as usize % 90]))
            })
            .collect();
        rows.push((vec![b'z'; 1028], Some(vec![1; 60_000])));
        let blocks = written(&rows);
        assert!(blocks.len() > 5, "{}", blocks.len());
        assert_eq!(read(&blocks).unwrap(), rows);
        assert_eq!(written(&[]), Vec::<Vec<u8>>::new());
    }

    #[test]
    fn any_changed_byte_is_noticed() {
        let rows =
            [(b"a".to_vec(), Some(b"1".to_vec())), (b"ab".to_vec(), None), (b"b".to_vec(), Some(vec![]))];
        let block = written(&rows).remove(0);
        for at in 0..block.len() {
            let mut bad = block.clone();
            bad[at] ^= 4;
            assert_eq!(read(&[bad]), Err(Damaged), "byte {at}");
            assert_eq!(read(&[block[..at].to_vec()]), Err(Damaged), "cut at {at}");
        }
    }
}
