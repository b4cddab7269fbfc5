//! Compares stores for the index of names: our sorted runs, redb and fjall.
//!
//! Each store gets the same rows in random order, in durable batches of 15,000. One segment of the journal has about
//! that many rows. Then the store answers pages of 1000 rows at random positions, and all rows page by page.

use std::error::Error;
use std::path::Path;
use std::time::Instant;

mod blocks {
    /// `block.rs` of Weir's store is included below, and imports its checksum function from `crate::blocks`.
    pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
    }
}
#[path = "../../../engine/store/src/sorted/block.rs"]
mod block;
mod runs;
mod stores;

type Done<T> = Result<T, Box<dyn Error>>;

const BATCH: u64 = 15_000;
const PAGE: usize = 1000;
const PAGES: u64 = 2000;

/// A store of sorted rows.
trait Store: Sized {
    const NAME: &'static str;
    fn open(dir: &Path) -> Done<Self>;
    /// Adds rows durably.
    fn add(&mut self, rows: &[(Vec<u8>, Vec<u8>)]) -> Done<()>;
    /// Calls `each` for up to `max` rows from `start` on.
    fn page(&mut self, start: &[u8], max: usize, each: &mut dyn FnMut(&[u8], &[u8])) -> Done<()>;
}

/// A permutation of the numbers below `rows`: neighbouring names come far apart.
fn shuffled(i: u64, rows: u64) -> u64 {
    (i * 2_654_435_761) % rows
}

fn key(number: u64) -> Vec<u8> {
    format!("\0\0\0\x01train/{number:08}/img.jpg").into_bytes()
}

fn facts(number: u64) -> Vec<u8> {
    let mut out = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes().repeat(6);
    out.truncate(46);
    out
}

fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The number that follows `name` at the start of a line in `/proc/self/<file>`. 0 if there is none.
fn of_process(file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

fn measure<S: Store>(dir: &Path, rows: u64) -> Done<()> {
    let dir = dir.join(S::NAME);
    std::fs::create_dir_all(&dir)?;
    let mut store = S::open(&dir)?;
    let (begun, cpu, written) = (Instant::now(), cpu_seconds(), of_process("io", "write_bytes:"));
    for first in (0..rows).step_by(BATCH as usize) {
        let batch = (first..rows.min(first + BATCH)).map(|i| shuffled(i, rows)).map(|n| (key(n), facts(n)));
        store.add(&batch.collect::<Vec<_>>())?;
    }
    let loaded = (begun.elapsed().as_secs_f64(), cpu_seconds() - cpu);
    let written = (of_process("io", "write_bytes:") - written) >> 20;
    drop(store);
    let begun = Instant::now();
    let mut store = S::open(&dir)?;
    let mut first = 0;
    store.page(&key(0), PAGE, &mut |_, _| first += 1)?;
    let reopened = begun.elapsed().as_secs_f64();
    assert_eq!(first, PAGE);
    let mut times = Vec::new();
    for i in 0..PAGES {
        let (begun, start) = (Instant::now(), shuffled(i * 977, rows - PAGE as u64));
        let mut next = start;
        store.page(&key(start), PAGE, &mut |at, row| {
            assert!(at == key(next) && row == facts(next), "row {next}");
            next += 1;
        })?;
        assert_eq!(next, start + PAGE as u64);
        times.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    let (mut last, mut seen, cpu) = (key(0), 0, cpu_seconds());
    loop {
        let before = seen;
        store.page(&last.clone(), PAGE, &mut |at, _| {
            last.clear();
            last.extend_from_slice(at);
            last.push(0);
            seen += 1;
        })?;
        if seen == before {
            break;
        }
    }
    assert_eq!(seen, rows);
    let listing = (cpu_seconds() - cpu) * 1e6 / rows as f64;
    let at = |share: usize| times[times.len() * share / 1000];
    println!(
        "| {} | {:.1} | {:.2} | {written} | {} | {:.1} | {:.2} / {:.2} | {listing:.2} | {} |",
        S::NAME,
        loaded.0 * 1e6 / rows as f64,
        loaded.1 * 1e6 / rows as f64,
        size(&dir)? >> 20,
        reopened * 1e3,
        at(500),
        at(999),
        of_process("status", "VmHWM:") >> 10,
    );
    Ok(())
}

fn size(dir: &Path) -> Done<u64> {
    let mut all = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let facts = entry.metadata()?;
        all += if facts.is_dir() { size(&entry.path())? } else { facts.len() };
    }
    Ok(all)
}

fn main() -> Done<()> {
    let mut args = std::env::args().skip(1);
    let usage = "usage: weir-perf-names DIRECTORY [ROWS] [runs|redb|fjall]";
    let dir = args.next().ok_or(usage)?;
    let rows = args.next().map_or(Ok(2_000_000), |rows| rows.parse())?;
    let Some(store) = args.next() else {
        println!(
            "| store | us per row, wall | CPU | MiB written | MiB on disk | reopen and first page, ms | page, ms, p50 / p99.9 | us CPU per listed row | peak MiB |"
        );
        println!("|---|---|---|---|---|---|---|---|---|");
        // Run each store in its own process, so that the memory of one store does not count for another.
        for store in ["runs", "redb", "fjall"] {
            let own = std::env::current_exe()?;
            let done = std::process::Command::new(own).args([&dir, &rows.to_string(), store]).status()?;
            assert!(done.success(), "{store} failed");
        }
        return Ok(());
    };
    let dir = Path::new(&dir);
    match store.as_str() {
        "runs" => measure::<runs::Runs>(dir, rows),
        "redb" => measure::<stores::Redb>(dir, rows),
        "fjall" => measure::<stores::Fjall>(dir, rows),
        _ => Err(usage.into()),
    }
}
