//! Decides which copies are evicted first. It knows no disk and no clock. Decision 58 has the reasons.
//!
//! The *reach* is the time after which clients lately came back to names. A copy that was not read for longer is
//! *idle*, and idle copies go first, the oldest first. If none is idle, clients are cycling through more data than
//! fits. Then the newest copies go, so that the others stay until their next read.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::history::{Past, READS_MAX, State};

/// Classes of ages: four for each power of two.
const AGES: usize = 256;
/// Threads that count reads without sharing a counter.
const LANES: usize = 128;
/// The fewest fills of a window. Fewer would say too little about the reads.
const WINDOW_FILLS_MIN: u64 = 4;
/// Reads count for the reach if there is one of them for this many fills.
const FILLS_FOR_READ_MAX: u64 = 16;
/// The hot set is at most one of this many parts of the copies' bytes.
const HOT_PARTS: u64 = 6;
/// A name that returns within one of this many parts of the reach is worth more than the copies that wait.
const SOON_PARTS: u64 = 8;

/// The recent reads and fills of a disk, or of the names under a budget. "Recent" is measured in bytes filled, so the
/// policy is the same at any speed.
pub(super) struct Trend {
    /// The reads of the current window, by the time since the name's previous read. Each thread counts in a lane
    /// of its own, which is allocated at its first read.
    ages: [OnceLock<Box<[AtomicU32; AGES]>>; LANES],
    windows: Mutex<Windows>,
}

struct Windows {
    current: Window,
    previous: Window,
    previous_ages: [u32; AGES],
    /// The reach at the end of the previous window, in milliseconds.
    reach_ms: u64,
}

#[derive(Clone, Copy, Default)]
struct Window {
    began_ms: u64,
    bytes: u64,
    fills: u64,
    /// Fills of names that had a copy before.
    refills: u64,
}

impl Default for Trend {
    fn default() -> Self {
        let (current, previous) = Default::default();
        let windows = Windows { current, previous, previous_ages: [0; AGES], reach_ms: 0 };
        Self { ages: std::array::from_fn(|_| OnceLock::new()), windows: Mutex::new(windows) }
    }
}

impl Trend {
    /// Notes a read of a name that was last read `age_ms` ago.
    pub(super) fn read(&self, age_ms: u64) {
        let age = age_ms.max(4);
        let power = age.ilog2();
        let lane = self.ages[lane()].get_or_init(|| Box::new(std::array::from_fn(|_| AtomicU32::new(0))));
        lane[(power * 4) as usize + (age >> (power - 2) & 3) as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// The sum of all lanes for each class of ages. `count` reads one counter.
    fn ages(&self, count: impl Fn(&AtomicU32) -> u32) -> [u32; AGES] {
        let mut sums = [0u32; AGES];
        for lane in self.ages.iter().filter_map(OnceLock::get) {
            sums.iter_mut().zip(lane.iter()).for_each(|(sum, own)| *sum = sum.saturating_add(count(own)));
        }
        sums
    }

    /// Notes a new copy. `age_ms` is the time since the last read of a name that had one before.
    pub(super) fn fill(&self, bytes: u64, age_ms: Option<u64>, window_bytes: u64, now_ms: u64) {
        let mut windows = self.windows.lock();
        if windows.current.bytes >= window_bytes && windows.current.fills >= WINDOW_FILLS_MIN {
            windows.reach_ms = self.reach_ms(&windows);
            windows.previous = windows.current;
            windows.previous_ages = self.ages(|count| count.swap(0, Ordering::Relaxed));
            windows.current = Window { began_ms: now_ms, ..Window::default() };
        }
        windows.current.bytes = windows.current.bytes.saturating_add(bytes);
        windows.current.fills += 1;
        if let Some(age_ms) = age_ms {
            windows.current.refills += 1;
            self.read(age_ms);
        }
    }

    /// The time within which the return of an evicted name shows that the eviction was a mistake.
    pub(super) fn soon_ms(&self) -> u64 {
        self.windows.lock().reach_ms / SOON_PARTS
    }

    /// The order of eviction at this time.
    pub(super) fn order(&self, now_ms: u64) -> Order {
        let windows = self.windows.lock();
        let Windows { current, previous, .. } = *windows;
        let reach_ms = self.reach_ms(&windows);
        Order {
            // The margin is for the longest waits, which few samples miss.
            idle_before_ms: now_ms.saturating_add(1).saturating_sub(reach_ms.saturating_add(reach_ms / 2)),
            fresh_since_ms: previous.began_ms,
            is_scan: (current.refills + previous.refills) * FILLS_FOR_READ_MAX
                <= current.fills + previous.fills,
            hot_reads: u8::MAX,
        }
    }

    fn reach_ms(&self, windows: &Windows) -> u64 {
        let enough = (windows.current.fills + windows.previous.fills).div_ceil(FILLS_FOR_READ_MAX).max(1);
        let (ages, mut reads) = (self.ages(|count| count.load(Ordering::Relaxed)), 0);
        let class = (8..AGES).rev().find(|at| {
            reads += u64::from(ages[*at]) + u64::from(windows.previous_ages[*at]);
            reads >= enough
        });
        class.map_or(0, |at| (5 + at as u64 % 4).saturating_mul(1 << (at / 4 - 2)))
    }
}

/// The lane of this thread.
fn lane() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static LANE: usize = NEXT.fetch_add(1, Ordering::Relaxed) % LANES;
    }
    LANE.with(|lane| *lane)
}

/// The bytes of copies by their number of reads.
#[derive(Clone, Copy, Default)]
pub(super) struct Popularity([u64; READS_MAX as usize + 1]);

impl Popularity {
    pub(super) fn add(&mut self, reads: u8, bytes: u64) {
        self.0[usize::from(reads)] += bytes;
    }

    pub(super) fn merge(mut self, other: &Self) -> Self {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
        self
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The number of reads from which a copy is hot. It is more than twice the median, so that copies of one dataset
    /// never differ by it.
    pub(super) fn hot_reads(&self) -> u8 {
        let from = |reads: u8| self.0.iter().skip(reads.into()).sum::<u64>();
        let median = (1..READS_MAX).find(|reads| from(reads + 1) <= self.bytes() / 2).unwrap_or(READS_MAX);
        let is_few = |reads: &u8| from(*reads) <= self.bytes() / HOT_PARTS;
        (2 * median + 1..=READS_MAX).find(is_few).unwrap_or(u8::MAX)
    }
}

/// The place of a copy in the order of eviction. The least goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rank {
    /// A block without a header.
    Garbage,
    /// A rule forbids the copy.
    Unwanted,
    /// By the time of the last read.
    Idle(u64),
    /// Clients will come back to it, but later than to older copies. By the time of arrival, newest first.
    Surplus(std::cmp::Reverse<u64>),
    /// By the time of the last read.
    Valued(u64),
}

/// The order of eviction at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    idle_before_ms: u64,
    /// Copies that arrived after this time may still have their first reader.
    fresh_since_ms: u64,
    /// Whether the recent fills were first reads. They give no reason to think that anybody needs them again.
    is_scan: bool,
    /// A value of [`Popularity::hot_reads`].
    pub(super) hot_reads: u8,
}

impl Order {
    pub(super) fn rank(&self, arrived_ms: u64, past: Past) -> Rank {
        let is_hot = past.reads >= self.hot_reads;
        if self.is_idle(past.read_ms) && !(is_hot && self.is_scan) {
            Rank::Idle(past.read_ms)
        } else if is_hot
            || arrived_ms >= self.fresh_since_ms
            || matches!(past.state, State::Prefetched | State::Missed)
        {
            Rank::Valued(past.read_ms)
        } else {
            Rank::Surplus(std::cmp::Reverse(arrived_ms))
        }
    }

    pub(super) fn is_idle(&self, read_ms: u64) -> bool {
        read_ms < self.idle_before_ms
    }
}
