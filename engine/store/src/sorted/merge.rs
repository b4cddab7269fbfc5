//! Merges the rows of several runs, and of the table in memory, into one order. If several have a key, the
//! newest of them counts.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::Disk;
use crate::object::read_full;

use super::block::{Position, rows_of};
use super::run::{ReadError, Run};

/// Blocks in one read when a scan continues past its first block. Together they have about 64 KiB, which a disk does
/// not count as a large transfer.
const BLOCKS_AT_ONCE: usize = 4;

/// A key and its encoded listing metadata; `None` if the name was removed.
pub(crate) type MemoryRow = (Arc<[u8]>, Option<Arc<[u8]>>);

/// Rows in order from one place.
pub(crate) enum Source<D: Disk> {
    /// Rows that were in memory.
    Memory { rows: Vec<MemoryRow>, at: usize },
    /// The rows of a run.
    Run(Scan<D>),
}

impl<D: Disk> Source<D> {
    fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Memory { rows, at } => rows.get(*at).map(|(key, _)| &**key),
            Self::Run(scan) => scan.here.then(|| scan.position.key()),
        }
    }

    fn facts(&self) -> Option<&[u8]> {
        match self {
            Self::Memory { rows, at } => rows.get(*at)?.1.as_deref(),
            Self::Run(scan) => scan.position.facts(scan.rows()),
        }
    }

    async fn advance(&mut self) -> Result<(), ReadError> {
        match self {
            Self::Memory { at, .. } => *at += 1,
            Self::Run(scan) => {
                if !scan.advance_in_block()? {
                    scan.enter_next().await?;
                }
            }
        }
        Ok(())
    }

    /// Moves forward to the first row whose key is not below `key`.
    async fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        if let Self::Run(scan) = self {
            scan.seek_block(key).await?;
        }
        while self.key().is_some_and(|here| here < key) {
            self.advance().await?;
        }
        Ok(())
    }
}

/// Reads a run from some block on.
pub(crate) struct Scan<D: Disk> {
    disk: D,
    run: Arc<Run<D::File>>,
    /// Blocks in memory, and which ones they are.
    bytes: Vec<u8>,
    blocks: std::ops::Range<usize>,
    /// The index of the block with the current row. `rows` is the range of that block's rows in `bytes`.
    block: usize,
    rows: std::ops::Range<usize>,
    position: Position,
    /// Whether there is a present row.
    here: bool,
}

impl<D: Disk> Scan<D> {
    fn new(disk: D, run: Arc<Run<D::File>>) -> Self {
        let position = Position::default();
        Self { disk, run, bytes: Vec::new(), blocks: 0..0, block: 0, rows: 0..0, position, here: false }
    }

    fn rows(&self) -> &[u8] {
        self.bytes.get(self.rows.clone()).unwrap_or_default()
    }

    fn advance_in_block(&mut self) -> Result<bool, ReadError> {
        let rows = self.bytes.get(self.rows.clone()).unwrap_or_default();
        self.here = self.position.advance(rows)?;
        Ok(self.here)
    }

    async fn enter_next(&mut self) -> Result<(), ReadError> {
        self.enter(self.block + 1, BLOCKS_AT_ONCE).await
    }

    /// Moves to the first row of a block. Reads up to `at_once` blocks if it is not in memory.
    async fn enter(&mut self, block: usize, at_once: usize) -> Result<(), ReadError> {
        self.here = false;
        self.block = block;
        let Some((start, length)) = self.run.place(block) else { return Ok(()) };
        if !self.blocks.contains(&block) {
            let last = (block + at_once).min(self.run.blocks()) - 1;
            let end = self.run.place(last).map_or(start, |(offset, length)| offset + length as u64);
            let all = usize::try_from(end - start).map_err(|_| ReadError::Damaged)?;
            let read = read_full(&self.disk, &self.run.file, start, all).await?;
            self.bytes.clear();
            self.bytes.extend_from_slice(&read);
            self.blocks = block..last + 1;
        }
        let first = self.run.place(self.blocks.start).map_or(start, |(offset, _)| offset);
        let from = (start - first) as usize;
        let rows = rows_of(self.bytes.get(from..from + length).ok_or(ReadError::Damaged)?)?;
        self.rows = from..from + rows.len();
        self.position.reset();
        self.advance_in_block()?;
        Ok(())
    }

    /// Moves to the block that may have `key`, if that block is further on.
    async fn seek_block(&mut self, key: &[u8]) -> Result<(), ReadError> {
        let block = self.run.find(key);
        let begun = !self.blocks.is_empty();
        if begun && (block <= self.block || !self.here) {
            return Ok(());
        }
        self.enter(block, 1).await
    }
}

/// The rows of several sources in one order.
pub(crate) struct Merge<D: Disk> {
    /// Newest first.
    sources: Vec<Source<D>>,
    /// The sources that have rows left, sorted by their present keys. If keys are equal, the newest source comes first.
    /// The largest run has most rows, so it usually stays in front, and one comparison confirms the order.
    order: Vec<usize>,
}

impl<D: Disk> Merge<D> {
    /// Merges rows in memory and runs, the newest first. Call [`seek`](Self::seek) before the first row.
    pub(crate) fn new(disk: &D, memory: Vec<Vec<MemoryRow>>, runs: &[Arc<Run<D::File>>]) -> Self {
        let memory = memory.into_iter().map(|rows| Source::Memory { rows, at: 0 });
        let runs = runs.iter().map(|run| Source::Run(Scan::new(disk.clone(), run.clone())));
        Self { sources: memory.chain(runs).collect(), order: Vec::new() }
    }

    /// Moves forward to the first row whose key is not below `key`.
    pub(crate) async fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.order.clear();
        // All runs read at once, so a cold page waits for the disk once and not for each run.
        join_all(self.sources.iter_mut().map(|source| source.seek(key)))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        for source in 0..self.sources.len() {
            self.order.insert(0, source);
            self.sink(0);
        }
        Ok(())
    }

    /// The present row; `None` at the end.
    pub(crate) fn row(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let source = self.sources.get(*self.order.first()?)?;
        Some((source.key()?, source.facts()))
    }

    /// Moves to the next key.
    pub(crate) async fn advance(&mut self) -> Result<(), ReadError> {
        loop {
            // Older rows of the same key are superseded. Their sources come next in `order`: advance them first.
            let place = usize::from(self.order.len() > 1 && self.key(1) == self.key(0));
            let Some(source) = self.order.get(place).and_then(|at| self.sources.get_mut(*at)) else {
                return Ok(());
            };
            source.advance().await?;
            self.sink(place);
            if place == 0 {
                return Ok(());
            }
        }
    }

    /// The current key of the source `order[place]`.
    fn key(&self, place: usize) -> Option<&[u8]> {
        self.sources.get(*self.order.get(place)?)?.key()
    }

    /// Moves the source at `order[place]` towards the end until `order` is sorted again. Removes the source if it has
    /// no rows left.
    fn sink(&mut self, mut place: usize) {
        if self.key(place).is_none() {
            self.order.remove(place);
            return;
        }
        while place + 1 < self.order.len()
            && (self.key(place), self.order.get(place)) > (self.key(place + 1), self.order.get(place + 1))
        {
            self.order.swap(place, place + 1);
            place += 1;
        }
    }
}
