//! Remembers when the copies on one disk were last read, also after their eviction. The access times of files cannot
//! tell: most file systems update them once a day or never.
//!
//! The table has a fixed size and takes no lock. If two threads change an entry at once, one change is lost. Such a
//! loss, like a forgotten name, only makes the choice of an eviction worse.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Entries that a name may use. They fill one cache line.
const WAYS: usize = 8;
/// Lines that are allocated together, on first use. A disk without copies so needs no memory.
const SEGMENT_LINES: usize = 1024;
/// The count of reads stops here.
pub(super) const READS_MAX: u8 = 15;
/// The age of a read whose previous read is forgotten.
const UNKNOWN_AGE: u64 = u64::MAX;

/// The state of a name's copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// The evictor has removed the copy.
    Evicted,
    /// The copy is on the disk.
    Cached,
    /// A job has asked for the copy, and no client has read it yet.
    Prefetched,
    /// The copy was needed again soon after its eviction.
    Missed,
}

/// The past of one name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Past {
    /// Time of the last read, in milliseconds since 1970.
    pub(super) read_ms: u64,
    /// Number of reads, up to [`READS_MAX`].
    pub(super) reads: u8,
    pub(super) state: State,
}

impl Past {
    /// The past of a copy that a client wrote at this time.
    pub(super) fn unread(written_ms: u64) -> Self {
        Self { read_ms: written_ms, reads: 0, state: State::Cached }
    }

    /// Whether a client has written the copy, and nobody has read its name.
    pub(super) fn is_unread(self) -> bool {
        self.reads == 0 && self.state == State::Cached
    }

    /// An entry has, from its highest bit: 16 bits of the name's digest, 2 of the state, 4 of the count, 42 of time.
    fn pack(self, digest: u64) -> u64 {
        digest >> 48 << 48 | (self.state as u64) << 46 | u64::from(self.reads) << 42 | self.read_ms & TIME
    }

    fn unpack(entry: u64) -> Self {
        let state =
            [State::Evicted, State::Cached, State::Prefetched, State::Missed][(entry >> 46 & 3) as usize];
        Self { read_ms: entry & TIME, reads: (entry >> 42 & 15) as u8, state }
    }

    fn read_again(self, now_ms: u64, state: State) -> Self {
        Self { read_ms: now_ms, reads: (self.reads + 1).min(READS_MAX), state }
    }
}

const TIME: u64 = (1 << 42) - 1;

#[derive(Default)]
#[repr(align(64))]
struct Line([AtomicU64; WAYS]);

/// The pasts of names, by their placement digests.
pub(super) struct History {
    segments: Box<[OnceLock<Box<[Line]>>]>,
}

impl History {
    /// A table for about this many names.
    pub(super) fn new(names: usize) -> Self {
        let segments = names.div_ceil(WAYS * SEGMENT_LINES).next_power_of_two();
        Self { segments: (0..segments).map(|_| OnceLock::new()).collect() }
    }

    /// The past of a name, unless it is forgotten.
    pub(super) fn past(&self, digest: u64) -> Option<Past> {
        self.find(digest).map(|(_, past)| past)
    }

    /// Whether a name without a past was never read. The table has forgotten nothing in its place.
    pub(super) fn is_new(&self, digest: u64) -> bool {
        let (segment, line) = self.place(digest);
        segment.get().is_none_or(|lines| lines[line].0.iter().any(|entry| entry.load(Ordering::Relaxed) == 0))
    }

    /// Notes a read of a copy. Returns the time since the previous read in milliseconds, unless it is 0.
    #[inline]
    pub(super) fn read(&self, digest: u64, now_ms: u64) -> Option<u64> {
        let Some((entry, past)) = self.find(digest) else {
            self.set(digest, Past { read_ms: now_ms, reads: 1, state: State::Cached });
            return Some(UNKNOWN_AGE);
        };
        let state = if past.state == State::Missed { State::Missed } else { State::Cached };
        let next = past.read_again(now_ms, state);
        // All cores may read one object. They write to its line only once in a millisecond.
        if next != past {
            entry.store(next.pack(digest), Ordering::Relaxed);
        }
        Some(now_ms.saturating_sub(past.read_ms)).filter(|age| *age > 0)
    }

    /// Notes a new copy. If the name had one before, returns the time since its last read in milliseconds. After an
    /// eviction, a time below `soon_ms` shows a mistake.
    ///
    /// The earlier copy may have gone in another way. Blocks do, when their object becomes a plain file.
    pub(super) fn fill(&self, digest: u64, now_ms: u64, soon_ms: u64) -> Option<u64> {
        let known = self.past(digest);
        let earlier = known.filter(|past| past.state != State::Prefetched);
        let age = earlier.map(|past| now_ms.saturating_sub(past.read_ms));
        let past = known.unwrap_or(Past { read_ms: now_ms, reads: 0, state: State::Cached });
        let state = match past.state {
            State::Evicted if age < Some(soon_ms) => State::Missed,
            State::Evicted => State::Cached,
            state => state,
        };
        self.set(digest, past.read_again(now_ms, state));
        age
    }

    /// Notes a copy that a client writes. It inherits the reads of the name.
    pub(super) fn write(&self, digest: u64, now_ms: u64) {
        let reads = self.past(digest).map_or(0, |past| past.reads);
        self.set(digest, Past { reads, ..Past::unread(now_ms) });
    }

    /// Notes that a job wants a copy of the name.
    pub(super) fn prefetch(&self, digest: u64, now_ms: u64) {
        let reads = self.past(digest).map_or(0, |past| past.reads);
        self.set(digest, Past { read_ms: now_ms, reads, state: State::Prefetched });
    }

    /// Notes the eviction of a copy with this past.
    pub(super) fn evict(&self, digest: u64, past: Past) {
        self.set(digest, Past { state: State::Evicted, ..past });
    }

    #[inline]
    fn place(&self, digest: u64) -> (&OnceLock<Box<[Line]>>, usize) {
        let line = digest as usize;
        (&self.segments[(line / SEGMENT_LINES) & (self.segments.len() - 1)], line % SEGMENT_LINES)
    }

    #[inline]
    fn find(&self, digest: u64) -> Option<(&AtomicU64, Past)> {
        let (segment, line) = self.place(digest);
        segment.get()?[line].0.iter().find_map(|entry| {
            let bits = entry.load(Ordering::Relaxed);
            (bits != 0 && bits >> 48 == digest >> 48).then(|| (entry, Past::unpack(bits)))
        })
    }

    /// A full line forgets an evicted name before a cached one, and the oldest of them.
    fn set(&self, digest: u64, past: Past) {
        let (segment, line) = self.place(digest);
        let lines = segment.get_or_init(|| (0..SEGMENT_LINES).map(|_| Line::default()).collect());
        let worth = |entry: &&AtomicU64| {
            let past = Past::unpack(entry.load(Ordering::Relaxed));
            (past.state != State::Evicted, past.read_ms)
        };
        let own = self.find(digest).map(|(entry, _)| entry);
        if let Some(entry) = own.or_else(|| lines[line].0.iter().min_by_key(worth)) {
            entry.store(past.pack(digest), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn a_name_keeps_its_past_through_an_eviction() {
        let history = History::new(1);
        assert_eq!(history.fill(7, NOW, 0), None);
        assert_eq!((history.read(7, NOW), history.read(7, NOW + 5)), (None, Some(5)));
        history.evict(7, history.past(7).unwrap());
        assert_eq!(history.fill(7, NOW + 15, 11), Some(10));
        assert_eq!(history.past(7), Some(Past { read_ms: NOW + 15, reads: 4, state: State::Missed }));
        assert_eq!(history.read(8, NOW), Some(UNKNOWN_AGE));
        assert_eq!(history.fill(8, NOW + 3, 0), Some(3), "the copy has gone without an eviction");
    }

    #[test]
    fn a_full_line_forgets_evicted_names_first() {
        let history = History::new(1);
        let name = |n: u64| n << 48;
        (0..8).for_each(|n| assert_eq!(history.fill(name(n), NOW + n, 0), None));
        history.evict(name(5), history.past(name(5)).unwrap());
        (8..10).for_each(|n| assert_eq!(history.fill(name(n), NOW + n, 0), None));
        assert_eq!(Vec::from_iter((0..10).filter(|n| history.past(name(*n)).is_none())), [0, 5]);
    }
}
