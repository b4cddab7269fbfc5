//! Sorted runs with the block format and the merge rule of Weir's store, but with ordinary blocking file I/O.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::block::{BlockWriter, Position, rows_of};
use crate::{Done, Store};

const RUNS_MAX: usize = 8;

struct Run {
    file: File,
    path: PathBuf,
    bytes: u64,
    /// First key, place and length of each block.
    blocks: Vec<(Vec<u8>, u64, usize)>,
}

pub(crate) struct Runs {
    dir: PathBuf,
    next: u64,
    /// Newest first.
    runs: Vec<Run>,
}

impl Run {
    /// The file ends with the table of blocks, followed by the length of that table.
    fn open(path: PathBuf) -> Done<Self> {
        let file = File::open(&path)?;
        let end = file.metadata()?.len() - 8;
        let mut length = [0; 8];
        file.read_exact_at(&mut length, end)?;
        let bytes = end - u64::from_le_bytes(length);
        let mut table = vec![0; usize::try_from(end - bytes)?];
        file.read_exact_at(&mut table, bytes)?;
        let (mut rest, mut blocks, mut at) = (table.as_slice(), Vec::new(), 0);
        while let Some((&[l0, l1, l2, l3, k0, k1], after)) = rest.split_first_chunk() {
            let (key, after) = after.split_at(u16::from_le_bytes([k0, k1]).into());
            let length = u32::from_le_bytes([l0, l1, l2, l3]);
            blocks.push((key.to_vec(), at, length as usize));
            at += u64::from(length);
            rest = after;
        }
        Ok(Self { file, path, bytes, blocks })
    }
}

/// Reads a run from some key on.
struct Scan<'r> {
    run: &'r Run,
    block: usize,
    bytes: Vec<u8>,
    at: Position,
    here: bool,
}

impl<'r> Scan<'r> {
    fn new(run: &'r Run, start: &[u8]) -> Done<Self> {
        let block = run.blocks.partition_point(|(first, ..)| first.as_slice() <= start).saturating_sub(1);
        let mut scan = Self { run, block, bytes: Vec::new(), at: Position::default(), here: false };
        scan.enter()?;
        while scan.here && scan.at.key() < start {
            scan.advance()?;
        }
        Ok(scan)
    }

    fn enter(&mut self) -> Done<()> {
        self.here = false;
        let Some((_, offset, length)) = self.run.blocks.get(self.block) else { return Ok(()) };
        self.bytes.resize(*length, 0);
        self.run.file.read_exact_at(&mut self.bytes, *offset)?;
        let rows = rows_of(&self.bytes).map_err(|_| "damaged")?.len();
        self.bytes.truncate(rows);
        self.at.reset();
        self.advance()
    }

    fn advance(&mut self) -> Done<()> {
        self.here = self.at.advance(&self.bytes).map_err(|_| "damaged")?;
        if !self.here && self.block < self.run.blocks.len() {
            self.block += 1;
            self.enter()?;
        }
        Ok(())
    }
}

/// Calls `each` for the newest row of each key, while it returns `true`.
fn merge(runs: &[Run], start: &[u8], mut each: impl FnMut(&[u8], &[u8]) -> Done<bool>) -> Done<()> {
    let mut scans = runs.iter().map(|run| Scan::new(run, start)).collect::<Done<Vec<_>>>()?;
    while let Some((_, best)) =
        scans.iter().enumerate().filter(|(_, s)| s.here).map(|(i, s)| (s.at.key(), i)).min()
    {
        let (newer, older) = scans.split_at_mut(best + 1);
        let newest = &mut newer[best];
        if !each(newest.at.key(), newest.at.facts(&newest.bytes).unwrap_or_default())? {
            break;
        }
        for scan in older.iter_mut().filter(|scan| scan.here && scan.at.key() == newest.at.key()) {
            scan.advance()?;
        }
        newest.advance()?;
    }
    Ok(())
}

struct Writer {
    run: Run,
    block: BlockWriter,
    ready: Vec<u8>,
}

impl Writer {
    fn push(&mut self, key: &[u8], row: &[u8]) -> Done<()> {
        if self.block.push(key, Some(row)) {
            self.end_block()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> Done<()> {
        if let Some((first, length)) = self.block.end(&mut self.ready) {
            self.run.blocks.push((first.to_vec(), self.run.bytes, length));
            self.run.bytes += length as u64;
        }
        if self.ready.len() >= 256 << 10 {
            self.run.file.write_all(&self.ready)?;
            self.ready.clear();
        }
        Ok(())
    }

    fn end(mut self) -> Done<Run> {
        self.end_block()?;
        let start = self.ready.len();
        for (key, _, length) in &self.run.blocks {
            self.ready.extend_from_slice(&(*length as u32).to_le_bytes());
            self.ready.extend_from_slice(&(key.len() as u16).to_le_bytes());
            self.ready.extend_from_slice(key);
        }
        let table = (self.ready.len() - start) as u64;
        self.ready.extend_from_slice(&table.to_le_bytes());
        self.run.file.write_all(&self.ready)?;
        self.run.file.sync_all()?;
        Ok(self.run)
    }
}

impl Runs {
    fn writer(&mut self) -> Done<Writer> {
        self.next += 1;
        let path = self.dir.join(format!("run-{}", self.next));
        let file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let run = Run { file, path, bytes: 0, blocks: Vec::new() };
        Ok(Writer { run, block: BlockWriter::default(), ready: Vec::new() })
    }

    fn merge_some(&mut self) -> Done<()> {
        let windows = (2..=RUNS_MAX).flat_map(|n| (0..=self.runs.len() - n).map(move |at| at..at + n));
        let cost = |window: &std::ops::Range<usize>| {
            let sizes = self.runs[window.clone()].iter().map(|run| run.bytes);
            let (all, largest) = (sizes.clone().sum::<u64>(), sizes.max().unwrap_or(0));
            (all * 1000 / (all - largest).max(1), all)
        };
        let Some(window) = windows.min_by_key(cost) else { return Ok(()) };
        let mut writer = self.writer()?;
        merge(&self.runs[window.clone()], b"", |key, row| writer.push(key, row).map(|()| true))?;
        let merged = writer.end()?;
        for old in self.runs.splice(window, [merged]) {
            fs::remove_file(old.path)?;
        }
        Ok(())
    }
}

impl Store for Runs {
    const NAME: &'static str = "runs";

    fn open(dir: &Path) -> Done<Self> {
        let mut runs = Vec::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let number: u64 = path.display().to_string().rsplit('-').next().unwrap_or_default().parse()?;
            runs.push((number, path));
        }
        runs.sort_by(|a, b| b.cmp(a));
        let next = runs.first().map_or(0, |(number, _)| *number);
        let runs = runs.into_iter().map(|(_, path)| Run::open(path)).collect::<Done<_>>()?;
        Ok(Self { dir: dir.to_owned(), next, runs })
    }

    fn add(&mut self, rows: &[(Vec<u8>, Vec<u8>)]) -> Done<()> {
        let sorted: BTreeMap<&[u8], &[u8]> = rows.iter().map(|(k, v)| (k.as_slice(), v.as_slice())).collect();
        let mut writer = self.writer()?;
        for (key, row) in sorted {
            writer.push(key, row)?;
        }
        self.runs.insert(0, writer.end()?);
        while self.runs.len() > RUNS_MAX {
            self.merge_some()?;
        }
        Ok(())
    }

    fn page(&mut self, start: &[u8], max: usize, each: &mut dyn FnMut(&[u8], &[u8])) -> Done<()> {
        let mut left = max;
        merge(&self.runs, start, |key, row| {
            if left > 0 {
                each(key, row);
            }
            left = left.saturating_sub(1);
            Ok(left > 0)
        })
    }
}
