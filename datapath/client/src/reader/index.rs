//! The samples of a dataset, as a file that all processes of a host read through the page cache.
//!
//! | part | content |
//! |---|---|
//! | blocks | each an LZ4 block of [`BLOCK_SAMPLES`] samples, in postcard |
//! | table | the offset of each block, and the end of the last |
//! | trailer | the table's offset, the number of samples, the fingerprint, [`MAGIC`] |
//!
//! The numbers of the table and the trailer have 64 bits, little-endian.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Sample;

/// More would compress better, but each lookup decompresses a whole block.
const BLOCK_SAMPLES: u64 = 16;
const MAGIC: u64 = u64::from_le_bytes(*b"weiridx1");

/// Writes an [`Index`].
pub struct IndexWriter<W: Write> {
    out: BufWriter<W>,
    block: Vec<Vec<u8>>,
    table: Vec<u64>,
    end: u64,
    samples: u64,
    fingerprint: u64,
}

impl<W: Write> IndexWriter<W> {
    /// Begins an empty file.
    pub fn new(out: W) -> Self {
        Self {
            out: BufWriter::new(out),
            block: Vec::new(),
            table: vec![0],
            end: 0,
            samples: 0,
            fingerprint: 0,
        }
    }

    /// Appends a sample.
    pub fn push(&mut self, sample: &Sample) -> io::Result<()> {
        if self.block.len() as u64 == BLOCK_SAMPLES {
            self.write_block()?;
        }
        // Offsets are left out: saved checkpoints have fingerprints without them.
        for field in [sample.uri.as_bytes(), &sample.version.to_le_bytes(), sample.stem.as_bytes()] {
            self.fingerprint = xxh3_64_with_seed(field, self.fingerprint);
        }
        self.block.push(postcard::to_stdvec(sample).map_err(io::Error::other)?);
        self.samples += 1;
        Ok(())
    }

    /// Completes the file, and returns its fingerprint.
    pub fn finish(mut self) -> io::Result<u64> {
        self.write_block()?;
        for word in self.table.into_iter().chain([self.end, self.samples, self.fingerprint, MAGIC]) {
            self.out.write_all(&word.to_le_bytes())?;
        }
        self.out.flush().map(|()| self.fingerprint)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let block = postcard::to_stdvec(&std::mem::take(&mut self.block)).map_err(io::Error::other)?;
        let packed = lz4_flex::compress_prepend_size(&block);
        self.end += packed.len() as u64;
        self.table.push(self.end);
        self.out.write_all(&packed)
    }
}

/// A numbered list of samples.
pub struct Index {
    file: File,
    /// In memory, it halves the system calls of a lookup, and takes half a byte for each sample.
    table: Vec<u64>,
    /// The number of samples.
    pub samples: u64,
    /// A digest of the names, versions and order of all samples.
    pub fingerprint: u64,
}

impl Index {
    /// Opens a file that an [`IndexWriter`] has finished.
    pub fn open(file: File) -> io::Result<Self> {
        let trailer = file.metadata()?.len().checked_sub(32).ok_or_else(damaged)?;
        let [start, samples, fingerprint, MAGIC] = words(&file, trailer, 4)?[..] else {
            return Err(damaged());
        };
        let len = samples.div_ceil(BLOCK_SAMPLES).max(1) + 1;
        if trailer.checked_sub(start) != Some(len * 8) {
            return Err(damaged());
        }
        let table = words(&file, start, len as usize)?;
        let is_intact = table.is_sorted() && table.last() == Some(&start);
        is_intact.then_some(Self { file, table, samples, fingerprint }).ok_or_else(damaged)
    }

    /// Looks up a sample. `number` must be below [`Index::samples`].
    pub fn sample(&self, number: u64) -> io::Result<Sample> {
        assert!(number < self.samples, "sample {number} of {}", self.samples);
        let block = (number / BLOCK_SAMPLES) as usize;
        let (start, end) = (self.table[block], self.table[block + 1]);
        let mut packed = vec![0; (end - start) as usize];
        self.file.read_exact_at(&mut packed, start)?;
        let decode = || {
            let block = lz4_flex::decompress_size_prepended(&packed).ok()?;
            let (_count, mut rest) = postcard::take_from_bytes::<usize>(&block).ok()?;
            for _ in 0..number % BLOCK_SAMPLES {
                rest = postcard::take_from_bytes::<&[u8]>(rest).ok()?.1;
            }
            postcard::from_bytes(postcard::from_bytes(rest).ok()?).ok()
        };
        decode().ok_or_else(damaged)
    }

    /// Writes a copy in which the samples of each shard are sorted by stem, and returns its fingerprint.
    pub fn write_sorted(&self, out: impl Write) -> io::Result<u64> {
        let (mut writer, mut shard) = (IndexWriter::new(out), Vec::<Sample>::new());
        let mut flush = |shard: &mut Vec<Sample>| {
            shard.sort_by(|a, b| a.stem.cmp(&b.stem));
            shard.drain(..).try_for_each(|sample| writer.push(&sample))
        };
        for number in 0..self.samples {
            let sample = self.sample(number)?;
            if shard.last().is_some_and(|last| last.uri != sample.uri) {
                flush(&mut shard)?;
            }
            shard.push(sample);
        }
        flush(&mut shard)?;
        writer.finish()
    }
}

fn words(file: &File, offset: u64, count: usize) -> io::Result<Vec<u64>> {
    let mut words = vec![[0; 8]; count];
    file.read_exact_at(words.as_flattened_mut(), offset)?;
    Ok(words.into_iter().map(u64::from_le_bytes).collect())
}

fn damaged() -> io::Error {
    io::Error::other("the file is not an intact dataset index; name a new file to list the dataset again")
}

#[cfg(test)]
mod tests {
    use super::super::{Location, Part};
    use super::*;

    /// An image, a caption and metadata, as img2dataset writes them.
    fn sample(number: u64) -> Sample {
        let random = |text: &str, seed| xxh3_64_with_seed(text.as_bytes(), seed);
        let part = |(extension, offset, size): (&str, u64, u64)| Part {
            extension: extension.into(),
            size: random(extension, !number) % size,
            location: Location::Range {
                offset: (number % 10_000 * 231 + offset) * 512,
                crc32c: Some(random(extension, number) as u32),
            },
        };
        Sample {
            uri: format!("s3://datasets/images/train/{:05}.tar", number / 10_000),
            version: random("", number / 10_000),
            stem: format!("{number:09}"),
            parts: [("jpg", 1, 200_000), ("json", 220, 900), ("txt", 225, 100)].map(part).into(),
        }
    }

    fn index(samples: impl IntoIterator<Item = Sample>) -> Index {
        let file = tempfile::tempfile().unwrap();
        let mut writer = IndexWriter::new(&file);
        samples.into_iter().for_each(|sample| writer.push(&sample).unwrap());
        writer.finish().unwrap();
        Index::open(file).unwrap()
    }

    #[test]
    fn samples_round_trip() {
        for count in [0, 1, 16, 17, 48] {
            let index = index((0..count).map(sample));
            assert!(
                (0..index.samples).map(|number| index.sample(number).unwrap()).eq((0..count).map(sample))
            );
            index.file.set_len(index.table.last().unwrap() + 9).unwrap();
            assert!(Index::open(index.file).is_err());
        }
    }

    #[test]
    fn the_fingerprint_covers_names_versions_and_order() {
        let replaced = Sample { version: 1, ..sample(1) };
        for other in [[sample(1), sample(0)], [sample(0), sample(2)], [sample(0), replaced]] {
            assert_ne!(index(other).fingerprint, index([sample(0), sample(1)]).fingerprint);
        }
    }

    #[test]
    fn the_fingerprint_of_saved_checkpoints_stays() {
        let samples = [("s3://data/a.tar", 7, "000"), ("ais://data/b.jpg", 8, "b")]
            .map(|(uri, version, stem)| Sample { uri: uri.into(), version, stem: stem.into(), ..sample(0) });
        assert_eq!(index(samples).fingerprint, 0xf8a9_b84c_bb0e_18fc);
    }

    #[test]
    fn a_sample_of_three_members_takes_under_60_bytes() {
        let bytes = index((9_005_000..9_006_000).map(sample)).file.metadata().unwrap().len();
        assert!(bytes < 60_000, "{bytes}");
    }
}
