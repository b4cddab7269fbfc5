//! A large table of atomic numbers that takes memory only where it was written. Reading it takes no lock.

use std::sync::OnceLock;

/// Entries that are allocated together.
const SEGMENT: usize = 1024;

/// A table whose entries begin as zero.
pub(crate) struct Sparse<T>(Box<[OnceLock<Box<[T]>>]>);

impl<T: Default> Sparse<T> {
    /// A table of at least this many entries.
    pub(crate) fn new(entries: usize) -> Self {
        Self((0..entries.div_ceil(SEGMENT)).map(|_| OnceLock::new()).collect())
    }

    /// An entry, for reading. `None` stands for zero.
    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.0[at / SEGMENT].get().map(|segment| &segment[at % SEGMENT])
    }

    /// An entry, for writing.
    pub(crate) fn entry(&self, at: usize) -> &T {
        &self.0[at / SEGMENT].get_or_init(|| (0..SEGMENT).map(|_| T::default()).collect())[at % SEGMENT]
    }
}
