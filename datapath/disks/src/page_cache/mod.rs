//! Decides which reads go through the page cache. It makes no system call. Decision 17 has the reasons.
//!
//! A range is loaded at its second read, if it fits beside the ranges that are in use. So a scan loads nothing, a dataset
//! that fits stays from its second epoch on, and of a larger one the part that came first stays. A range is in use until
//! it has been idle for longer than the missed ranges take to return. A range whose pages were lost begins again with a
//! first read. While most loaded ranges are lost before their first hit, only a sample is loaded.
//!
//! | file | its part |
//! |---|---|
//! | `table` | the last read of each range |
//! | `ledger` | the bytes in use, and whether loading pays |

mod ledger;
#[cfg(test)]
mod model;
mod table;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use weir_cluster::hrw::mix;
use weir_types::ByteRange;

use crate::uring::Residency;
use ledger::{Change, Ledger, Outlook};
use table::{Entry, State, Table};

/// Changes that a shard collects before it takes the ledger's lock.
const BATCH_CHANGES: usize = 64;
/// While loading does not pay, one range in this many is still loaded, to detect a change.
const SAMPLE: u64 = 32;
/// After this many small ranges in a row were not in the page cache at their first read, a shard asks the kernel about
/// only one in this many.
const UNCACHED_STREAK: u32 = 16;
/// Up to this length, that system call is a noticeable part of a read.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// The kernel's memory for a cached range beside its bytes: the rest of the last page, the inode and the dentry.
const OVERHEAD_BYTES: u64 = 3 << 10;

/// The node's knowledge of its page cache.
pub struct PageCache {
    table: Table,
    ledger: Mutex<Ledger>,
    /// A copy of the ledger's period. It stands still while all reads hit, and such reads write nothing.
    period: AtomicU64,
}

impl PageCache {
    /// For a node that may use `memory` bytes. It loads nothing before the first [`Self::set_room`].
    pub fn new(memory: u64) -> Self {
        Self { table: Table::new(memory), ledger: Mutex::default(), period: AtomicU64::new(ledger::FIRST) }
    }

    /// The most memory that this value takes, in bytes.
    pub fn bytes_max(memory: u64) -> usize {
        Table::bytes_max(memory) + ledger::BYTES
    }

    /// Sets the bytes that the page cache can hold.
    pub fn set_room(&self, bytes: u64) {
        self.ledger.lock().set_room(bytes);
    }
}

/// A read of a file.
#[derive(Clone, Copy)]
pub struct Read {
    /// Identifies the name and its disk.
    pub file: u64,
    /// Differs for each content of the name.
    pub content: u64,
    /// The wanted bytes. Not empty.
    pub range: ByteRange,
    /// The disk is read in aligned blocks of this size.
    pub block_bytes: u64,
}

impl Read {
    /// Whether the range is a small part of its block, which the reads of its neighbours then read again.
    fn is_sliver(&self) -> bool {
        self.range.len <= self.block_bytes / 4
    }

    /// The key of the range in the table, and its memory in bytes. Ranges of a similar length share a key if they contain
    /// the same aligned offset. So random ranges return, and those of a sequential reader do not.
    fn key(&self) -> (u64, u64) {
        let ByteRange { start, len } = match self.is_sliver() {
            true => ByteRange { start: self.range.start & !(self.block_bytes - 1), len: self.block_bytes },
            false => self.range,
        };
        let scale = len.ilog2();
        (mix(self.file ^ mix(start.div_ceil(1 << scale) << 6 | u64::from(scale))), len + OVERHEAD_BYTES)
    }

    fn proof(&self) -> u32 {
        Entry::proof(mix(self.content ^ mix(self.range.start ^ mix(self.range.len))))
    }
}

/// How to carry out a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    /// Whether the page cache has the whole range.
    pub is_cached: bool,
    /// Whether the range matched its checksums since it entered the page cache.
    pub is_verified: bool,
    /// Whether to read the missing bytes through the page cache.
    pub loads: bool,
    /// Whether the node remembers an earlier read.
    pub is_repeated: bool,
}

impl Verdict {
    /// Whether the read goes through the page cache.
    pub fn uses_cache(self) -> bool {
        self.is_cached || self.loads
    }
}

/// One shard's access to the [`PageCache`].
pub struct Pages {
    shared: Arc<PageCache>,
    own: RefCell<Own>,
}

#[derive(Default)]
struct Own {
    /// Changes that the ledger lacks, and their bytes.
    batch: Vec<Change>,
    bytes: u64,
    /// The ledger's outlook after the last batch. `None` before the first.
    outlook: Option<Outlook>,
    /// First reads of small ranges since one was found in the page cache.
    uncached: u32,
}

impl Pages {
    /// Access for one shard.
    pub fn new(shared: Arc<PageCache>) -> Self {
        Self { shared, own: RefCell::default() }
    }

    /// Notes a read. `ask` is the system call, and its argument says whether the range is expected to be cached.
    pub fn read(&self, read: &Read, ask: impl FnOnce(bool) -> Residency) -> Verdict {
        let ((key, bytes), now) = (read.key(), self.shared.period.load(Relaxed));
        let own = &mut *self.own.borrow_mut();
        let Some((slot, before)) = self.shared.table.find(key, now) else {
            let is_skipped = read.range.len <= SMALL_BYTES_MAX
                && own.uncached >= UNCACHED_STREAK
                && !own.uncached.is_multiple_of(UNCACHED_STREAK);
            let is_cached = !is_skipped && ask(false) == Residency::Whole;
            own.uncached = if is_cached { 0 } else { own.uncached.wrapping_add(1) };
            self.note_first(own, key, if is_cached { 0 } else { bytes });
            return Verdict { is_cached, is_verified: false, loads: false, is_repeated: false };
        };
        let (is_held, age) = (before.state != State::Seen, now.saturating_sub(before.period));
        let residency = ask(is_held);
        let is_cached = residency == Residency::Whole;
        let is_next_sliver = read.is_sliver() && age <= 1 && !is_held;
        let state = match (is_held, residency) {
            (true, Residency::Absent) => State::Seen,
            (true, Residency::Whole | Residency::Part) => State::Hit,
            _ if is_next_sliver || !self.admits(own, (key, bytes), age, is_cached) => State::Seen,
            (false, Residency::Whole) => State::Hit,
            (false, Residency::Absent | Residency::Part) => State::Loaded,
        };
        let loads = !is_cached && (state != State::Seen || is_next_sliver);
        let after = Entry { state, period: now, proof: if is_cached { before.proof } else { 0 } };
        if after != before {
            self.shared.table.set(slot, key, after);
        }
        let is_missed = !(is_cached || is_held && state == State::Hit);
        if is_missed || (is_held || state != State::Seen) && (state, now) != (before.state, before.period) {
            let change = Change {
                bytes,
                is_missed,
                returned_after: (is_missed && !is_held && !is_next_sliver).then_some(age),
                held_before: is_held.then_some(before.period),
                held_after: (state != State::Seen).then_some(now),
                has_paid: (before.state == State::Loaded).then_some(state == State::Hit),
            };
            // The next load needs the ledger's sum with this one.
            self.record(own, change, !is_held && state != State::Seen);
        }
        Verdict { is_cached, is_verified: is_cached && after.proof == read.proof(), loads, is_repeated: true }
    }

    /// Whether the page cache is expected to have the range.
    pub fn expects(&self, read: &Read) -> bool {
        let found = self.shared.table.find(read.key().0, self.shared.period.load(Relaxed));
        found.is_some_and(|(_, entry)| entry.state != State::Seen)
    }

    /// Notes that a client reads a file while it is downloaded.
    pub fn note_fill(&self, read: &Read) {
        let (key, bytes) = read.key();
        if self.shared.table.find(key, self.shared.period.load(Relaxed)).is_none() {
            self.note_first(&mut self.own.borrow_mut(), key, bytes);
        }
    }

    /// Notes that the range was read through the page cache, and matched its checksums.
    pub fn note_verified(&self, read: &Read) {
        let key = read.key().0;
        if let Some((slot, entry)) = self.shared.table.find(key, self.shared.period.load(Relaxed)) {
            self.shared.table.set(slot, key, Entry { proof: read.proof(), ..entry });
        }
    }

    fn note_first(&self, own: &mut Own, key: u64, missed: u64) {
        let in_use_since = own.outlook.map_or(0, |outlook| outlook.in_use_since);
        self.shared.table.insert(key, self.shared.period.load(Relaxed), in_use_since);
        if missed > 0 {
            self.record(own, Change { bytes: missed, is_missed: true, ..Change::default() }, false);
        }
    }

    /// Whether to hold a range that has returned after `age` periods.
    fn admits(&self, own: &mut Own, (key, bytes): (u64, u64), age: u64, is_cached: bool) -> bool {
        let current = own.outlook.filter(|outlook| outlook.period == self.shared.period.load(Relaxed));
        let outlook = current.unwrap_or_else(|| self.settle(own));
        let is_sampled = mix(key ^ outlook.period).is_multiple_of(SAMPLE);
        outlook.has_room(bytes, age) && (is_cached || outlook.pays || is_sampled)
    }

    fn record(&self, own: &mut Own, change: Change, is_urgent: bool) {
        own.bytes += change.bytes;
        own.batch.push(change);
        if is_urgent
            || own.batch.len() >= BATCH_CHANGES
            || own.outlook.is_none_or(|outlook| own.bytes >= outlook.batch_bytes)
        {
            self.settle(own);
        }
    }

    fn settle(&self, own: &mut Own) -> Outlook {
        let mut ledger = self.shared.ledger.lock();
        own.batch.drain(..).for_each(|change| ledger.apply(&change));
        let outlook = ledger.outlook();
        if self.shared.period.load(Relaxed) != outlook.period {
            self.shared.period.store(outlook.period, Relaxed);
        }
        own.bytes = 0;
        *own.outlook.insert(outlook)
    }
}
