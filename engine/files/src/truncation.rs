//! Detects a copy of a new version that is cut to the cached size of an old one, as `tarfile.add` makes it.
//!
//! The kernel answers `stat` from its cache, so only the reads show whether a program relies on that size. Buffered I/O reads
//! ahead, but retries a short read. So its reads end before the last byte of the old size, and again after it. A program that
//! asks for that byte, and never for the next, has read exactly the old size. An unbuffered read that ends there fails at once.

use std::ops::Range;

use crate::{Errno, Failure, Result};

/// A read of a multiple of this many bytes may end at the old size by chance.
const BUFFER_UNIT: u64 = 512;

/// Watches the reads of one handle.
#[derive(Clone, Copy, Debug)]
pub struct TruncationGuard {
    cached_size: u64,
    size: u64,
    /// The end of the reads, while they are sequential from the first byte.
    position: Option<u64>,
    /// The end of the last buffered read, as it was asked for. Its retry may fill the rest of that buffer.
    buffer_end: u64,
}

impl TruncationGuard {
    /// `None` unless the file has grown.
    pub(crate) fn new(cached_size: u64, size: u64) -> Option<Self> {
        (1..size).contains(&cached_size).then_some(Self {
            cached_size,
            size,
            position: Some(0),
            buffer_end: 0,
        })
    }

    /// Notes a read, and returns the range to answer it with. Buffered I/O reads `st_blksize`, which `block_bytes` gives for a size.
    /// No other read is shortened, because its program may take that for the end of the file.
    pub fn read(&mut self, mut range: Range<u64>, block_bytes: impl Fn(u64) -> u32) -> Result<Range<u64>> {
        let (is_sequential, len) = (self.position == Some(range.start), range.end - range.start);
        let is_block = len == u64::from(block_bytes(self.size)) && range.end != self.size;
        if is_sequential && (is_block || range.end == self.buffer_end) {
            self.buffer_end = range.end;
            let stops = [self.cached_size - 1, self.cached_size].into_iter();
            range.end = stops.filter(|stop| *stop > range.start).fold(range.end, u64::min);
        } else if is_sequential && range.end == self.cached_size && len % BUFFER_UNIT != 0 {
            return Err(self.failure("the file"));
        }
        self.position = is_sequential.then_some(range.end);
        Ok(range)
    }

    /// The result of `close`.
    pub(crate) fn check(&self, path: &str) -> Result<()> {
        if self.position == Some(self.cached_size) { Err(self.failure(path)) } else { Ok(()) }
    }

    fn failure(&self, path: &str) -> Failure {
        let Self { cached_size, size, .. } = *self;
        let why = format!(
            "{path} was replaced, and a program has read only its old size: {cached_size} of {size} bytes"
        );
        Failure::new(Errno::ESTALE, why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: u32 = 8;

    #[test]
    fn only_a_buffered_reader_of_exactly_the_old_size_fails() {
        for (old, wanted) in (1..30).flat_map(|old| (0..=50).map(move |wanted| (old, wanted))) {
            for keeps_buffer in [false, true] {
                let (mut guard, mut at) = (TruncationGuard::new(old, 50).unwrap(), 0);
                while at < wanted {
                    let filled = if keeps_buffer { at % u64::from(BLOCK) } else { 0 };
                    at = guard.read(at..at + u64::from(BLOCK) - filled, |_| BLOCK).unwrap().end;
                }
                assert_eq!(guard.check("f").is_err(), wanted == old, "{wanted} of {old}");
            }
        }
    }

    #[test]
    fn other_reads_keep_their_length() {
        for (old, size, range, fails) in [
            (512, 600, 0..512, true),
            (5, 20, 0..99, false),
            (5, 20, 1..9, false),
            (5, 20, 1..5, false),
            (5, 8, 0..8, false),
        ] {
            let mut guard = TruncationGuard::new(old, size).unwrap();
            assert_eq!(guard.read(range.clone(), |_| BLOCK).unwrap(), range);
            assert_eq!(guard.check("f").is_err(), fails);
        }
    }

    #[test]
    fn an_unbuffered_read_of_the_old_size_fails_and_so_does_its_retry() {
        let mut guard = TruncationGuard::new(517, 600).unwrap();
        guard.read(0..512, |_| BLOCK).unwrap();
        for _ in 0..2 {
            assert_eq!(guard.read(512..517, |_| BLOCK).unwrap_err().errno, Errno::ESTALE);
        }
    }
}
