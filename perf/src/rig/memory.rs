//! Occupies unused memory, so that measurements with the page cache are comparable.
//!
//! On a virtual machine, the host takes back memory that was free for a while. Using it again costs seconds
//! of CPU time per GiB. So nearly all memory is kept in use. An anonymous mapping occupies most of it. The
//! page cache of a file fills the rest, and the measured objects then replace that file in the cache.

use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;

use procfs::{Current, Meminfo};

use super::place::Place;
use super::stop;
use crate::error::{PerfError, Result};

const PAGE: usize = 4096;
/// Bytes written or read at a time.
const PIECE: usize = 4 << 20;
/// Largest size in bytes of the file that fills the remaining memory.
const FILLER_MAX: u64 = 4 << 30;
/// Free memory in bytes below which the machine counts as full.
const FREE_ENOUGH: u64 = 512 << 20;

/// Memory that stays occupied until this value is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    _mapping: Vec<u8>,
    filler: PathBuf,
    filler_bytes: u64,
}

impl Held {
    /// Occupies all available memory except `leave` bytes, and fills those with the page cache of a file in
    /// `place`. Call it after the disk images exist. Leaving more than the machine has turns both off.
    pub(crate) fn take(place: &Place, leave: u64) -> Result<Self> {
        let available = Meminfo::current()?.mem_available.unwrap_or(0);
        let bytes = usize::try_from(available.saturating_sub(leave)).unwrap_or(0);
        let mut mapping = vec![0u8; bytes];
        for (count, page) in mapping.chunks_mut(PAGE).enumerate() {
            if count % (1 << 16) == 0 {
                stop::check()?;
            }
            page[0] = 1;
        }
        let filler_bytes = if leave < Meminfo::current()?.mem_total { leave.min(FILLER_MAX) } else { 0 };
        let held = Self { _mapping: mapping, filler: place.base().join("filler"), filler_bytes };
        held.write_filler()?;
        held.fill()?;
        Ok(held)
    }

    /// Reads the file until little memory is free. Call it before each part of a measurement, because deleted
    /// files leave free memory.
    pub(crate) fn fill(&self) -> Result<()> {
        let mut piece = vec![0; PIECE];
        let mut file = File::open(&self.filler).map_err(PerfError::io("filler"))?;
        while Meminfo::current()?.mem_free > FREE_ENOUGH {
            stop::check()?;
            if file.read(&mut piece).map_err(PerfError::io("filler"))? == 0 {
                break;
            }
        }
        Ok(())
    }

    fn write_filler(&self) -> Result<()> {
        let mut file = File::create(&self.filler).map_err(PerfError::io("filler"))?;
        let piece = vec![1; PIECE];
        for _ in 0..self.filler_bytes / PIECE as u64 {
            stop::check()?;
            file.write_all(&piece).map_err(PerfError::io("filler"))?;
        }
        file.sync_all().map_err(PerfError::io("filler"))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.filler);
    }
}
