//! Reads a large object with several requests at a time. Each request asks for one range of the same version, and the
//! reader gets the bytes in order.
//!
//! Every object begins with one request, so its first bytes arrive as early as those of a small one. Further requests
//! follow if the object is large and the origin, not the reader, limits the speed. Many origins limit each connection.
//! The ranges that have arrived wait in memory for their turn. A [`Window`] decides their number, within the object's
//! share of the node's memory. The origin threads take turns to read them. The first request stays open as an [`Anchor`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::StreamExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use weir_types::limits::{ORIGIN_RANGE_BYTES, ORIGIN_RANGES_FROM_BYTES};

use super::anchor::Anchor;
use super::version::{Reader, Version};
use crate::OriginError;
use crate::flow::{Rank, Round, Sharer, Window};
use crate::rest::Body;

/// If one connection delivers a range in less than this time, more connections gain nothing. At 256 MiB/s, the network
/// or the disks are the limit.
const FAST: Duration = Duration::from_millis(16);
/// Lower limit of an object's share of read-ahead ranges. An object still gets fewer if the node has no spare memory.
const SHARE_MIN: usize = 2;
/// Fewest and most ranges that are read ahead at first.
const RANGES_FIRST: (u64, u64) = (8, 32);
/// Between these limits, the first ranges cover one of this many parts of the object.
const FIRST_PART_OF: u64 = 8;
/// Bytes that a reader must have taken before any range is read ahead. Some readers only look at the first bytes.
const TAKEN_BYTES_MIN: u64 = 512 << 10;

/// The bytes of an object, in order.
pub(super) struct Source {
    version: Arc<Version>,
    /// The request that delivers the next bytes.
    now: Now,
    /// The ranges that follow, in order.
    ahead: VecDeque<Part>,
    /// Offset at which the next read-ahead range will begin.
    next: u64,
    /// End of the bytes that the caller wants.
    end: u64,
    speed: Speed,
    /// Whether a range has failed. Then one request reads the rest.
    alone: bool,
    /// The first response, once other requests bring the bytes.
    anchor: Option<Box<Anchor>>,
    /// When the caller got the last bytes.
    returned: Instant,
    window: Window,
    /// Set from the first read-ahead range on.
    sharer: Option<Sharer>,
}

#[expect(clippy::large_enum_variant, reason = "each download has one, and most have only a reader")]
enum Now {
    One(Reader),
    Part(Part),
}

/// Timing of the most recent bytes, at most [`ORIGIN_RANGE_BYTES`] of them.
#[derive(Default)]
struct Speed {
    bytes: u64,
    /// Time spent waiting for the origin.
    origin: Duration,
    /// Time spent waiting for the caller.
    caller: Duration,
}

/// A range that a task of its own reads into memory.
struct Part {
    at: u64,
    end: u64,
    /// Holds at most the bytes of the range. Each piece comes with the time of its arrival.
    pieces: mpsc::UnboundedReceiver<(Result<Bytes, OriginError>, Instant)>,
    task: JoinHandle<()>,
    round: Round,
    begun: Instant,
    /// Shared with the task, which may end on its thread after the reader has dropped the part.
    #[expect(dead_code, reason = "held for its drop")]
    memory: Arc<OwnedSemaphorePermit>,
}

impl Part {
    /// Begins to read a range, if the node can spare a request and the memory.
    fn read(version: &Arc<Version>, at: u64, end: u64, rank: Rank, round: Round) -> Option<Self> {
        let shared = &version.shared;
        let memory = Arc::new(shared.budget.spare_memory((end - at) as usize, rank)?);
        let permits = (shared.budget.spare_request()?, memory.clone());
        let ((sender, pieces), version) = (mpsc::unbounded(), version.clone());
        let read = async move {
            let _permits = permits;
            let wait_max = version.shared.config.throttled_max;
            if let Err(error) = version
                .origin
                .site()
                .ready(Some((&version.bucket.paced(), version.object.as_str())), wait_max)
                .await
            {
                drop(sender.unbounded_send((Err(error), Instant::now())));
                return;
            }
            let mut reader = Reader::new(version, None, at, end);
            reader.only_range = true;
            while reader.at < end {
                let piece = reader.next().await;
                let is_over = piece.is_err();
                // The receiver is gone if nobody reads the object any more.
                if sender.unbounded_send((piece, Instant::now())).is_err() || is_over {
                    return;
                }
            }
        };
        let begun = Instant::now();
        Some(Self { at, end, pieces, task: shared.threads.next().spawn(read), round, begun, memory })
    }

    /// The next bytes. Tells the window whether the reader had to wait for them, and how long the whole range took.
    async fn next(&mut self, window: &mut Window, width_max: usize) -> Result<Bytes, OriginError> {
        let asked = Instant::now();
        let (piece, arrived) = self.pieces.next().await.ok_or(OriginError::Stopped)?;
        let bytes = piece?;
        self.at += bytes.len() as u64;
        if arrived > asked {
            window.note_need();
        }
        if self.at == self.end {
            window.note(self.round, ORIGIN_RANGE_BYTES, arrived - self.begun, width_max);
        }
        Ok(bytes)
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Source {
    /// Reads from the body of the first answer, which begins with the first byte that the caller wants.
    pub(super) fn new(version: Arc<Version>, body: Body) -> Self {
        let (start, end) = (version.range.start, version.range.start + version.range.len);
        let first =
            ((end - start) / FIRST_PART_OF / ORIGIN_RANGE_BYTES).clamp(RANGES_FIRST.0, RANGES_FIRST.1);
        Self {
            now: Now::One(Reader::new(version.clone(), Some(body), start, end)),
            version,
            ahead: VecDeque::new(),
            next: start,
            end,
            speed: Speed::default(),
            alone: false,
            anchor: None,
            returned: Instant::now(),
            window: Window::new(first as usize),
            sharer: None,
        }
    }

    /// The next bytes, which may be empty. Do not call this after the last byte was returned.
    pub(super) async fn next(&mut self) -> Result<Bytes, OriginError> {
        self.taken_after(self.returned.elapsed());
        let (begun, reached) = (Instant::now(), self.position());
        if let Some(anchor) = &mut self.anchor
            && !Box::pin(anchor.keep_alive(&self.version, reached)).await
        {
            self.anchor = None;
        }
        let bytes = loop {
            let (by_one, share) = (matches!(self.now, Now::One(_)), self.share());
            let (came, at, end) = match &mut self.now {
                Now::One(one) => (one.next().await, one.at, one.until),
                Now::Part(part) => (part.next(&mut self.window, share).await, part.at, part.end),
            };
            match came {
                Err(error) if !by_one && !is_final(&self.version, &error) => {
                    tracing::debug!(object = %self.version.object, at, %error, "one request reads the rest");
                    self.alone = true;
                    self.turn(at);
                }
                Err(OriginError::Changed { .. }) if self.anchor.is_some() => {
                    (self.alone, self.ahead) = (true, VecDeque::new());
                    let anchor = self.anchor.take().expect("the guard has found it");
                    self.now = Now::One(anchor.resume(self.version.clone(), at));
                }
                came => {
                    let bytes = came?;
                    if at == end && at < self.end {
                        self.turn(at);
                    }
                    break bytes;
                }
            }
        };
        self.returned = Instant::now();
        self.speed.origin += self.returned - begun;
        self.speed.bytes += bytes.len() as u64;
        Ok(bytes)
    }

    /// Position in the object of the next byte.
    fn position(&self) -> u64 {
        match &self.now {
            Now::One(one) => one.at,
            Now::Part(part) => part.at,
        }
    }

    /// Records how long the caller took to accept the latest bytes, and decides whether parallel requests would help.
    fn taken_after(&mut self, time: Duration) {
        self.speed.caller += time;
        let Speed { bytes, origin, caller } = self.speed;
        let is_read = self.position() - self.version.range.start >= TAKEN_BYTES_MIN;
        let is_slow = is_read && origin > FAST && caller < origin;
        if is_slow {
            self.ask_ahead();
        }
        if is_slow || bytes >= ORIGIN_RANGE_BYTES {
            self.speed = Speed::default();
        }
    }

    /// Continues at `at`, with the range that begins there or with one request for the rest.
    fn turn(&mut self, at: u64) {
        if self.alone {
            self.ahead.clear();
        }
        self.ask_ahead();
        let next = match self.ahead.pop_front() {
            Some(part) => Now::Part(part),
            None => Now::One(Reader::new(self.version.clone(), None, at, self.end)),
        };
        if let Now::One(one) = std::mem::replace(&mut self.now, next) {
            self.anchor = one.into_body().map(|body| Box::new(Anchor::new(body, at)));
        }
    }

    /// The number of ranges that the object's share of the memory has room for.
    fn share(&self) -> usize {
        (self.sharer.as_ref().map_or(0, Sharer::bytes) / ORIGIN_RANGE_BYTES as usize).max(SHARE_MIN)
    }

    /// Requests further ranges, as far as there is room for them.
    fn ask_ahead(&mut self) {
        let version = &self.version;
        if self.alone || version.range.len < ORIGIN_RANGES_FROM_BYTES || version.identity().is_none() {
            return;
        }
        let rank = if version.demand.is_job.load(Ordering::Relaxed) { Rank::Job } else { Rank::Client };
        self.sharer.get_or_insert_with(|| version.shared.budget.share(rank));
        if let Now::One(one) = &self.now
            && self.ahead.is_empty()
        {
            // The current request reads one more range while the new requests start.
            self.next = one.at + ORIGIN_RANGE_BYTES;
        }
        while self.next < self.end && self.ahead.len() < self.window.width().min(self.share()) {
            let (at, end) = (self.next, (self.next + ORIGIN_RANGE_BYTES).min(self.end));
            let Some(part) = Part::read(version, at, end, rank, self.window.round()) else { break };
            self.ahead.push_back(part);
            self.next = end;
        }
        if let (Now::One(one), Some(first)) = (&mut self.now, self.ahead.front()) {
            one.until = first.at;
        }
    }
}

/// Whether the error of a read-ahead range ends the download, because a single request for the rest would fail too.
fn is_final(version: &Version, error: &OriginError) -> bool {
    match error {
        OriginError::Changed { .. } => !version.may_have_mirrors(),
        other => matches!(other, OriginError::Stopped),
    }
}
