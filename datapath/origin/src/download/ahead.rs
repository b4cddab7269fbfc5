//! Reads a large object with several requests at a time. Each request asks for one range of the same version, and the
//! reader gets the bytes in order.
//!
//! Every object begins with one request, so its first bytes arrive as early as those of a small one. Further requests
//! follow if the object is large and the origin, not the reader, limits the speed. Many origins limit each connection.
//! The ranges that have arrived wait in memory for their turn. Their number is limited for the whole node.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::StreamExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use weir_types::limits::{ORIGIN_RANGE_BYTES, ORIGIN_RANGES_FROM_BYTES, ORIGIN_RANGES_MAX};

use super::Piece;
use super::version::{Reader, Version};
use crate::OriginError;
use crate::rest::Body;

/// If one connection delivers a range in less than this time, more connections gain nothing. At 256 MiB/s, the network
/// or the disks are the limit.
const FAST: Duration = Duration::from_millis(16);
/// Lower limit of an object's share of read-ahead ranges. An object still gets fewer if the node has no free ones.
const SHARE_MIN: usize = 2;

/// The memory for ranges that arrive before their turn, for all objects of the node.
#[derive(Debug)]
pub(crate) struct Room {
    free: Arc<Semaphore>,
    /// Objects that are read with several requests.
    objects: AtomicUsize,
}

impl Default for Room {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(ORIGIN_RANGES_MAX)), objects: AtomicUsize::new(0) }
    }
}

impl Room {
    /// The number of ranges that one object may have at a time.
    fn share(&self) -> usize {
        (ORIGIN_RANGES_MAX / self.objects.load(Ordering::Relaxed).max(1)).max(SHARE_MIN)
    }
}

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
    counted: bool,
}

enum Now {
    One(Reader),
    Part(Part),
}

/// Timing of the most recent [`ORIGIN_RANGE_BYTES`] bytes.
#[derive(Default)]
struct Speed {
    bytes: u64,
    /// Time spent waiting for the origin.
    origin: Duration,
    /// Time spent waiting for the caller.
    caller: Duration,
    /// Whether these bytes came from the sequential request, and not from a read-ahead range.
    by_one: bool,
    /// The time that a single connection takes for one range.
    one: Duration,
}

/// A range that a task of its own reads into memory.
struct Part {
    at: u64,
    end: u64,
    /// Holds at most the bytes of the range.
    pieces: mpsc::UnboundedReceiver<Piece>,
    task: JoinHandle<()>,
    #[expect(dead_code, reason = "held for its drop")]
    room: OwnedSemaphorePermit,
}

impl Part {
    fn read(version: Arc<Version>, at: u64, end: u64, room: OwnedSemaphorePermit) -> Self {
        let (sender, pieces) = mpsc::unbounded();
        let read = async move {
            let wait_max = version.shared.config.throttled_max;
            if let Err(error) = version.origin.site().ready(Some(&version.bucket.name), wait_max).await {
                drop(sender.unbounded_send(Err(error)));
                return;
            }
            let mut reader = Reader::new(version, None, at, end);
            reader.only_range = true;
            while reader.at < end {
                let piece = reader.next().await;
                let is_over = piece.is_err();
                // The receiver is gone if nobody reads the object any more.
                if sender.unbounded_send(piece).is_err() || is_over {
                    return;
                }
            }
        };
        Self { at, end, pieces, task: tokio::spawn(read), room }
    }

    async fn next(&mut self) -> Result<Bytes, OriginError> {
        let bytes = self.pieces.next().await.unwrap_or(Err(OriginError::Stopped))?;
        self.at += bytes.len() as u64;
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
        Self {
            now: Now::One(Reader::new(version.clone(), Some(body), start, end)),
            version,
            ahead: VecDeque::new(),
            next: start,
            end,
            speed: Speed::default(),
            alone: false,
            counted: false,
        }
    }

    /// The next bytes, which may be empty. Do not call this after the last byte was returned.
    pub(super) async fn next(&mut self) -> Result<Bytes, OriginError> {
        let begun = Instant::now();
        let bytes = loop {
            self.speed.by_one = matches!(self.now, Now::One(_));
            let (came, at, end) = match &mut self.now {
                Now::One(one) => (one.next().await, one.at, one.end),
                Now::Part(part) => (part.next().await, part.at, part.end),
            };
            match came {
                Err(error) if !self.speed.by_one && !is_final(&error) => {
                    tracing::debug!(object = %self.version.object, at, %error, "one request reads the rest");
                    self.alone = true;
                    self.turn(at);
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
        self.speed.origin += begun.elapsed();
        self.speed.bytes += bytes.len() as u64;
        Ok(bytes)
    }

    /// Records how long the caller took to accept the latest bytes. After each range, decides whether parallel requests
    /// would help.
    pub(super) fn taken_after(&mut self, time: Duration) {
        self.speed.caller += time;
        if self.speed.bytes < ORIGIN_RANGE_BYTES {
            return;
        }
        let Speed { origin, caller, by_one, one, .. } = std::mem::take(&mut self.speed);
        self.speed.one = if by_one { origin } else { one };
        if self.speed.one > FAST && caller < self.speed.one {
            self.ask_ahead();
        }
    }

    /// Continues at `at`, with the range that begins there or with one request for the rest.
    fn turn(&mut self, at: u64) {
        if self.alone {
            self.ahead.clear();
        }
        self.now = match self.ahead.pop_front() {
            Some(part) => Now::Part(part),
            None => Now::One(Reader::new(self.version.clone(), None, at, self.end)),
        };
    }

    /// Requests further ranges, as far as there is room for them.
    fn ask_ahead(&mut self) {
        if self.alone
            || self.version.range.len < ORIGIN_RANGES_FROM_BYTES
            || self.version.identity().is_none()
        {
            return;
        }
        let shared = self.version.shared.clone();
        if !std::mem::replace(&mut self.counted, true) {
            shared.room.objects.fetch_add(1, Ordering::Relaxed);
        }
        if let Now::One(one) = &self.now
            && self.ahead.is_empty()
        {
            // The current request reads one more range while the new requests start.
            self.next = one.at + ORIGIN_RANGE_BYTES;
        }
        while self.next < self.end && self.ahead.len() < shared.room.share() {
            let Ok(room) = shared.room.free.clone().try_acquire_owned() else { break };
            let (at, end) = (self.next, (self.next + ORIGIN_RANGE_BYTES).min(self.end));
            self.ahead.push_back(Part::read(self.version.clone(), at, end, room));
            self.next = end;
        }
        if let (Now::One(one), Some(first)) = (&mut self.now, self.ahead.front()) {
            one.stop_at(first.at);
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if self.counted {
            self.version.shared.room.objects.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Whether the error of a read-ahead range ends the download, because a single request for the rest would fail too.
fn is_final(error: &OriginError) -> bool {
    matches!(error, OriginError::Changed { .. } | OriginError::Stopped)
}
