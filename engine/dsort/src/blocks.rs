//! Files of the sort: values in compressed blocks, which a reader decodes one after the other.
//!
//! A block is its packed and its unpacked length (32 bits each, little-endian), then an lz4 block of postcard values.
//! Names of members resemble each other, so compression shrinks the values to about a fifth of their size.

use std::collections::VecDeque;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::SortError;

/// Bytes of values after which a block ends.
const BLOCK_BYTES: usize = 128 << 10;
/// Longest block in bytes. One value may be larger than a usual block: a sample may have many members.
const BLOCK_BYTES_MAX: usize = 1 << 30;
/// One byte of an lz4 block unpacks to at most this many.
const LZ4_RATIO_MAX: usize = 255;
const HEAD_BYTES: usize = 8;

/// Writes values.
#[derive(Debug)]
pub struct BlockWriter<T> {
    values: Vec<u8>,
    blocks: Vec<u8>,
    written: u64,
    of: PhantomData<fn(T)>,
}

impl<T> Default for BlockWriter<T> {
    fn default() -> Self {
        Self { values: Vec::new(), blocks: Vec::new(), written: 0, of: PhantomData }
    }
}

impl<T: Serialize> BlockWriter<T> {
    /// Adds a value.
    pub fn push(&mut self, value: &T) -> Result<(), SortError> {
        let encoded = postcard::to_extend(value, std::mem::take(&mut self.values));
        self.values = encoded.map_err(|_| SortError::Damaged("a value cannot be encoded"))?;
        if self.values.len() >= BLOCK_BYTES {
            self.end_block();
        }
        Ok(())
    }

    /// Ends the block, so that a reader can begin at the next value. Returns its position in the file.
    pub fn end_block(&mut self) -> u64 {
        if !self.values.is_empty() {
            let packed = lz4_flex::block::compress(&self.values);
            for length in [packed.len(), self.values.len()] {
                self.blocks.extend_from_slice(&(length as u32).to_le_bytes());
            }
            self.blocks.extend_from_slice(&packed);
            self.written += (HEAD_BYTES + packed.len()) as u64;
            self.values.clear();
        }
        self.written
    }

    /// Bytes of the complete blocks that wait for [`take`](Self::take).
    pub fn len(&self) -> usize {
        self.blocks.len()
    }

    /// Whether no complete block is waiting.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Takes the complete blocks, for the file.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.blocks)
    }
}

/// Reads values out of the bytes of a file.
#[derive(Debug)]
pub struct BlockReader<T> {
    bytes: Vec<u8>,
    used: usize,
    values: VecDeque<T>,
}

impl<T> Default for BlockReader<T> {
    fn default() -> Self {
        Self { bytes: Vec::new(), used: 0, values: VecDeque::new() }
    }
}

impl<T: DeserializeOwned> BlockReader<T> {
    /// Adds the next bytes of the file.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.used);
        self.used = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// The next value, or `None` if the bytes fed so far hold no further value.
    pub fn read(&mut self) -> Result<Option<T>, SortError> {
        if self.values.is_empty() {
            self.block()?;
        }
        Ok(self.values.pop_front())
    }

    /// Fails if the file ended within a block.
    pub fn finish(&self) -> Result<(), SortError> {
        match self.values.is_empty() && self.used == self.bytes.len() {
            true => Ok(()),
            false => Err(SortError::Damaged("it ends within a block")),
        }
    }

    fn block(&mut self) -> Result<(), SortError> {
        let rest = self.bytes.get(self.used..).unwrap_or_default();
        let Some(head) = rest.first_chunk::<HEAD_BYTES>() else { return Ok(()) };
        let length = |at: usize| {
            let bytes = head.get(at..at + 4).and_then(|bytes| bytes.first_chunk());
            bytes.map_or(usize::MAX, |bytes| u32::from_le_bytes(*bytes) as usize)
        };
        let (packed, unpacked) = (length(0), length(4));
        if packed > BLOCK_BYTES_MAX || unpacked > BLOCK_BYTES_MAX.min(packed * LZ4_RATIO_MAX) {
            return Err(SortError::Damaged("a block is too long"));
        }
        let Some(block) = rest.get(HEAD_BYTES..HEAD_BYTES + packed) else { return Ok(()) };
        let values = lz4_flex::block::decompress(block, unpacked);
        let values = values.ok().filter(|values| values.len() == unpacked);
        let values = values.ok_or(SortError::Damaged("a block cannot be unpacked"))?;
        self.used += HEAD_BYTES + packed;
        let mut left = values.as_slice();
        while !left.is_empty() {
            let (value, rest) =
                postcard::take_from_bytes(left).map_err(|_| SortError::Damaged("a value is malformed"))?;
            self.values.push_back(value);
            left = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_in_pieces_of_any_size() {
        let values: Vec<String> = (0..20_000).map(|i| format!("some/directory/{i:06}.jpg")).collect();
        let mut writer = BlockWriter::default();
        let mut half = 0;
        for (number, value) in values.iter().enumerate() {
            if number == 10_000 {
                half = writer.end_block();
            }
            writer.push(value).unwrap();
        }
        let end = writer.end_block();
        let file = writer.take();
        assert_eq!(end, file.len() as u64);
        for (from, piece) in [(0, 1), (0, 100_000), (half as usize, 4099)] {
            let mut reader = BlockReader::default();
            let mut got: Vec<String> = Vec::new();
            for bytes in file[from..].chunks(piece) {
                reader.feed(bytes);
                while let Some(value) = reader.read().unwrap() {
                    got.push(value);
                }
            }
            reader.finish().unwrap();
            assert!(got == values[if from == 0 { 0 } else { 10_000 }..], "{from} {piece}");
        }
    }

    #[test]
    fn damage_is_noticed() {
        let mut writer = BlockWriter::default();
        writer.push(&"text".to_owned()).unwrap();
        writer.end_block();
        let file = writer.take();
        let read = |bytes: &[u8]| {
            let mut reader = BlockReader::<String>::default();
            reader.feed(bytes);
            let first = reader.read()?;
            reader.finish().map(|()| first)
        };
        assert_eq!(read(&file), Ok(Some("text".into())));
        assert!(read(&file[..file.len() - 1]).is_err());
        assert!(read(&[255; 16]).is_err());
        let mut other = file.clone();
        other[4] += 1;
        assert!(read(&other).is_err());
    }
}
