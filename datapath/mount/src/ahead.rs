//! Reads ahead of sequential readers, within one budget of memory for the whole mount.
//!
//! A file is cut into *pieces*. Threads fetch runs of them by ranges, so one reader can use several cores and hide the delay of
//! an origin. Without budget, and for reads that follow no earlier one, the caller fetches its own range.
//! No reader gets more ahead than it has read, so a sample costs at most twice its bytes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use weir_files::Source;

use crate::client::Client;
use crate::process;

/// Bytes of a piece. No read of the kernel is longer.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;
/// Most pieces ahead of one reader.
const WINDOW_MAX: u64 = 64;
/// Most pieces of one request.
const REQUEST_PIECES_MAX: u64 = 8;
/// Pause between two checks for a signal, while a reader waits for a piece.
const TICK: Duration = Duration::from_millis(500);
/// Positions in one open file that are followed. The threads of a program share a map of it.
const RUNS: usize = 8;
/// Buffers that wait for their next piece. A new one would have to be cleared first.
const SPARES_MAX: usize = 8;
/// A reader that has paused for this long loses its pieces if the budget is short.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The budget, and the threads that fetch.
pub(crate) struct Ahead {
    client: Arc<Client>,
    bytes_max: usize,
    bytes: AtomicUsize,
    /// Open files that have pieces ahead.
    streams: AtomicUsize,
    spares: Mutex<Vec<Vec<u8>>>,
    queue: Mutex<Queue>,
    has_work: Condvar,
    threads_max: usize,
}

#[derive(Default)]
struct Queue {
    /// Each has the number of its first piece. A piece that its reader has dropped is not fetched.
    requests: VecDeque<(Source, u64, Vec<Weak<Piece>>)>,
    threads: usize,
    idle: usize,
}

/// A piece of a file, with its share of the budget.
pub(crate) struct Piece {
    ahead: Arc<Ahead>,
    len: usize,
    /// Bytes at its start that are not fetched, because its reader was already past them.
    skipped: u64,
    /// `None` if the fetch has failed.
    bytes: OnceLock<Option<Vec<u8>>>,
    arrived: (Mutex<()>, Condvar),
}

impl Piece {
    /// Gets its bytes from `fill`.
    pub(crate) fn fill<E>(&self, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<(), E> {
        let spare = (self.len as u64 == PIECE_BYTES).then(|| self.ahead.spares.lock().pop()).flatten();
        let mut bytes = spare.unwrap_or_else(|| vec![0; self.len]);
        let filled = fill(&mut bytes[self.skipped as usize..]);
        self.finish(filled.is_ok().then_some(bytes));
        filled
    }

    fn finish(&self, bytes: Option<Vec<u8>>) {
        let _lock = self.arrived.0.lock();
        self.bytes.get_or_init(|| bytes);
        self.arrived.1.notify_all();
    }

    /// Waits for its bytes, or for a signal. The caller's own request then decides whether the signal ends the read.
    pub(crate) fn wait(&self) -> Option<&[u8]> {
        let (lock, arrived) = &self.arrived;
        while arrived.wait_while_for(&mut lock.lock(), |()| self.bytes.get().is_none(), TICK).timed_out()
            && !process::is_interrupted(true)
        {}
        self.bytes.get()?.as_deref()
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        if let Some(bytes) = self.bytes.take().flatten().filter(|bytes| bytes.len() as u64 == PIECE_BYTES) {
            let mut spares = self.ahead.spares.lock();
            let has_room = spares.len() < SPARES_MAX;
            spares.extend(has_room.then_some(bytes));
        }
        self.ahead.bytes.fetch_sub(self.len, Relaxed);
    }
}

impl Ahead {
    pub(crate) fn new(client: Arc<Client>, bytes_max: usize, threads_max: usize) -> Arc<Self> {
        let (bytes, streams, spares, queue, has_work) = Default::default();
        Arc::new(Self { client, bytes_max, bytes, streams, spares, queue, has_work, threads_max })
    }

    /// An empty piece with this number of a file of `size` bytes, if the budget has room for it.
    pub(crate) fn piece(self: &Arc<Self>, number: u64, size: u64) -> Option<Arc<Piece>> {
        self.piece_within(number, 0..size)
    }

    /// The same, for only these bytes of the file.
    fn piece_within(self: &Arc<Self>, number: u64, wanted: Range<u64>) -> Option<Arc<Piece>> {
        let len = PIECE_BYTES.min(wanted.end.saturating_sub(number * PIECE_BYTES)) as usize;
        let take = |bytes: usize| Some(bytes + len).filter(|bytes| *bytes <= self.bytes_max);
        self.bytes.fetch_update(Relaxed, Relaxed, take).ok()?;
        Some(Arc::new(Piece {
            ahead: self.clone(),
            len,
            skipped: wanted.start.saturating_sub(number * PIECE_BYTES),
            bytes: OnceLock::new(),
            arrived: Default::default(),
        }))
    }

    /// Whether paused readers should give their pieces back.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes.load(Relaxed) > self.bytes_max / 2
    }

    /// The pieces that each reader may have ahead.
    fn share(&self) -> u64 {
        (self.bytes_max / 2 / self.streams.load(Relaxed).max(1)) as u64 / PIECE_BYTES
    }

    fn order(self: &Arc<Self>, source: &Source, first: u64, pieces: Vec<Weak<Piece>>) {
        let mut queue = self.queue.lock();
        if queue.requests.len() >= queue.idle && queue.threads < self.threads_max {
            let ahead = self.clone();
            let started = std::thread::Builder::new().name("ahead".into()).spawn(move || ahead.work());
            queue.threads += usize::from(started.is_ok());
        }
        if queue.threads == 0 {
            return give_up(&pieces);
        }
        queue.requests.push_back((source.clone(), first, pieces));
        self.has_work.notify_one();
    }

    fn work(&self) {
        loop {
            let mut queue = self.queue.lock();
            queue.idle += 1;
            self.has_work.wait_while(&mut queue, |queue| queue.requests.is_empty());
            queue.idle -= 1;
            let request = queue.requests.pop_front();
            drop(queue);
            if let Some((source, first, pieces)) = request {
                self.fetch(&source, first, &pieces);
                give_up(&pieces);
            }
        }
    }

    /// A failure needs no report: the reader then asks for its range by itself, and gets the error.
    fn fetch(&self, source: &Source, first: u64, pieces: &[Weak<Piece>]) -> Option<()> {
        let mut download = None;
        let end = source.version.size.min((first + pieces.len() as u64) * PIECE_BYTES);
        for (number, piece) in (first..).zip(pieces) {
            let Some(piece) = piece.upgrade() else {
                download = None;
                continue;
            };
            let open = match &mut download {
                Some(open) => open,
                None => {
                    download.insert(self.client.read(source, number * PIECE_BYTES + piece.skipped..end).ok()?)
                }
            };
            piece.fill(|room| open.fill(room)).ok()?;
        }
        Some(())
    }
}

fn give_up(pieces: &[Weak<Piece>]) {
    for piece in pieces.iter().filter_map(Weak::upgrade) {
        piece.finish(None);
    }
}

/// Reads that follow each other.
#[derive(Clone, Copy, Default)]
struct Run {
    /// Where the next one is expected.
    next: u64,
    bytes: u64,
    /// The pieces to keep ahead. It grows while the reader has to wait.
    window: u64,
}

/// The pieces of one open file.
pub(crate) struct Stream {
    ahead: Arc<Ahead>,
    pieces: BTreeMap<u64, Arc<Piece>>,
    /// Bytes ahead of a run that is too short for pieces, with their offset.
    buffer: Option<(u64, Arc<Piece>)>,
    /// The latest one first.
    runs: Vec<Run>,
    read_at: Instant,
    /// Whether it counts among the streams that share the budget.
    has_share: bool,
}

impl Stream {
    /// A stream that may have the file's first piece already.
    pub(crate) fn new(ahead: Arc<Ahead>, first: Option<Arc<Piece>>) -> Self {
        let pieces = first.map(|piece| (0, piece)).into_iter().collect();
        Self { ahead, pieces, buffer: None, runs: Vec::new(), read_at: Instant::now(), has_share: false }
    }

    /// Notes a read of a range that is not empty. Returns the pieces that have it, or `None` if one is not even ordered.
    pub(crate) fn read(&mut self, source: &Source, range: &Range<u64>) -> Option<Vec<Arc<Piece>>> {
        let numbers = range.start / PIECE_BYTES..range.end.div_ceil(PIECE_BYTES);
        self.read_at = Instant::now();
        // A reader that returns to skipped bytes gets the whole piece.
        let lacks_bytes = |number: &u64, piece: &mut Arc<Piece>| {
            piece.skipped > range.start.saturating_sub(number * PIECE_BYTES)
        };
        let has_returned = self.pieces.extract_if(numbers.clone(), lacks_bytes).count() > 0;
        let start = if has_returned { 0 } else { range.start };
        let run = self.follow(range, &numbers);
        // Whole pieces reach beyond the read at both ends.
        let beyond = (numbers.end - numbers.start) * PIECE_BYTES - (range.end - range.start);
        if let Some(credit) = run.bytes.checked_sub(beyond).filter(|_| run.bytes >= PIECE_BYTES) {
            self.order(
                source,
                numbers.clone(),
                start,
                Run { window: run.window.min(credit / PIECE_BYTES), ..run },
            );
        }
        let pieces = numbers.map(|number| self.pieces.get(&number).cloned()).collect();
        if source.version.size > PIECE_BYTES {
            // Reads for the page cache may overtake each other, so the piece behind a reader stays.
            let is_near = |number: u64, run: &Run| {
                (0..=WINDOW_MAX + 2).contains(&(number + 1).wrapping_sub(run.next / PIECE_BYTES))
            };
            let has_failed = |piece: &Piece| piece.bytes.get().is_some_and(Option::is_none);
            self.pieces.retain(|number, piece| {
                !has_failed(piece) && self.runs.iter().any(|run| is_near(*number, run))
            });
        }
        pieces
    }

    /// Up to where the caller should fetch after [`Self::read`] has given no pieces. The rest is for [`Self::buffer`].
    pub(crate) fn fetch_end(&self, source: &Source, range: &Range<u64>) -> u64 {
        let earlier = self
            .runs
            .first()
            .filter(|run| run.next == range.end && !self.ahead.is_short())
            .map_or(0, |run| run.bytes - (range.end - range.start));
        source.version.size.min(range.end + earlier.min(PIECE_BYTES / 2))
    }

    /// Keeps bytes for the next reads, if the budget has room.
    pub(crate) fn buffer(&mut self, offset: u64, bytes: &[u8]) {
        let piece = self.ahead.piece(0, bytes.len() as u64);
        self.buffer = piece.inspect(|piece| piece.finish(Some(bytes.to_vec()))).map(|piece| (offset, piece));
    }

    /// Notes a read, if those bytes have all of it.
    pub(crate) fn buffered(&mut self, range: &Range<u64>) -> Option<Vec<u8>> {
        let (offset, piece) = self.buffer.as_ref()?;
        let bytes = piece
            .wait()?
            .get(range.start.checked_sub(*offset)? as usize..(range.end - offset) as usize)?
            .to_vec();
        self.follow(range, &(0..0));
        Some(bytes)
    }

    /// Adds a read to the run that it continues, or to a new one.
    fn follow(&mut self, range: &Range<u64>, numbers: &Range<u64>) -> Run {
        let known =
            self.runs.iter().position(|run| run.next.abs_diff(range.start) <= PIECE_BYTES.min(run.bytes));
        let mut run = known.map(|at| self.runs.remove(at)).unwrap_or_default();
        let waits = numbers
            .clone()
            .any(|number| self.pieces.get(&number).is_none_or(|piece| piece.bytes.get().is_none()));
        (run.next, run.bytes) = (run.next.max(range.end), run.bytes + range.end - range.start);
        let most = (run.bytes / PIECE_BYTES).min(WINDOW_MAX);
        run.window = if waits { 2 * run.window } else { run.window }.max(2).min(most);
        self.runs.insert(0, run);
        self.runs.truncate(RUNS);
        run
    }

    /// Orders the missing pieces of a read, and those ahead of it once they are worth a request. Skips the bytes before `start`.
    fn order(&mut self, source: &Source, numbers: Range<u64>, start: u64, run: Run) {
        if !std::mem::replace(&mut self.has_share, true) {
            self.ahead.streams.fetch_add(1, Relaxed);
        }
        let (size, window) = (source.version.size, run.window.min(self.ahead.share()));
        let (count, together) = (size.div_ceil(PIECE_BYTES), window.div_ceil(2).clamp(1, REQUEST_PIECES_MAX));
        let (mut at, end) = (numbers.start, count.min(numbers.end + window));
        while let Some(first) = (at..end).find(|number| !self.pieces.contains_key(number)) {
            if first >= numbers.end && first + together > end && end < count {
                return;
            }
            let missing =
                (first..end.min(first + together)).take_while(|number| !self.pieces.contains_key(number));
            let pieces =
                Vec::from_iter(missing.map_while(|number| self.ahead.piece_within(number, start..size)));
            if pieces.is_empty() {
                return;
            }
            self.ahead.order(source, first, pieces.iter().map(Arc::downgrade).collect());
            at = first + pieces.len() as u64;
            self.pieces.extend((first..).zip(pieces));
        }
    }

    /// Gives the pieces back if the reader has paused.
    pub(crate) fn yield_if_paused(&mut self) {
        if self.read_at.elapsed() > PAUSE_MAX {
            self.clear();
        }
    }

    fn clear(&mut self) {
        self.pieces.clear();
        self.buffer = None;
        self.runs.iter_mut().for_each(|run| run.window = 0);
        if std::mem::take(&mut self.has_share) {
            self.ahead.streams.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.clear();
    }
}
