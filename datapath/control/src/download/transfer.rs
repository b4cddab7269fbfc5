//! One file on its way from a URL to a shard. A broken connection is continued where it broke.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, Response};
use tokio::sync::{Mutex, mpsc};
use weir_types::limits::{DOWNLOAD_PIECE_BYTES, DOWNLOAD_TRIES_MAX};
use weir_types::{ContentRange, Error};

use super::client::{Ask, Client, Validator, field, permanent, reason, temporary};

/// Time that a server may send nothing in the middle of a file.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Pause before a broken file is continued.
const AGAIN: Duration = Duration::from_millis(500);
/// The unit of time in which [`Throttle`] counts.
const MINUTE: Duration = Duration::from_secs(60);

/// A part of a file, for the shard that writes it.
#[derive(Debug)]
pub(crate) enum Piece {
    /// The file's metadata, which the server sends before the first byte.
    Head(FileHead),
    /// The next bytes. Every piece but the last has [`DOWNLOAD_PIECE_BYTES`].
    Bytes(Bytes),
    /// The file is complete.
    End,
}

/// The metadata of a file, from the server's response headers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileHead {
    /// Size in bytes, if the server states it.
    pub(crate) size: Option<u64>,
    /// Its `Content-Type`.
    pub(crate) content_type: Option<String>,
    /// Its `Content-Encoding`. The bytes are stored as they come, so the object needs this field too.
    pub(crate) encoding: Option<String>,
    /// Its ETag with quotes, as sent.
    pub(crate) etag: Option<String>,
    /// Its `Last-Modified`, as sent.
    pub(crate) modified: Option<String>,
}

impl FileHead {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let text = |name: &str| field(headers, name).map(str::to_owned);
        let codings = headers.get_all("content-encoding").iter().filter_map(|value| value.to_str().ok());
        let codings: Vec<&str> = codings.filter(|coding| !matches!(*coding, "" | "identity")).collect();
        Self {
            encoding: (!codings.is_empty()).then(|| codings.join(", ")),
            size: field(headers, "content-length").and_then(|size| size.parse().ok()),
            content_type: text("content-type"),
            etag: text("etag"),
            modified: text("last-modified"),
        }
    }

    /// The value for `If-Range`. A weak ETag may stand for several versions of the bytes.
    fn validator(&self) -> Option<Validator> {
        let strong = self.etag.clone().filter(|etag| etag.starts_with('"'));
        strong.or_else(|| self.modified.clone()).map(Validator)
    }
}

/// The progress of a file.
#[derive(Debug, Default)]
pub(crate) struct Task {
    pub(super) name: String,
    pub(super) started_ns: u64,
    pub(super) received: AtomicU64,
    /// Size in bytes; 0 while it is not known.
    pub(super) total: AtomicU64,
    /// Connections that broke, and tries that failed.
    pub(super) failures: AtomicU32,
}

impl Task {
    /// Counts a failure. Returns whether another try is allowed.
    pub(super) fn may_retry(&self) -> bool {
        self.failures.fetch_add(1, Ordering::Relaxed) + 1 < DOWNLOAD_TRIES_MAX
    }
}

/// Limits the bytes that this target receives for a job. It counts by the minute, as AIS does.
#[derive(Default)]
pub(super) struct Throttle {
    /// Bytes per minute; 0 for no limit.
    pub(super) bytes_max: u64,
    minute: Mutex<Option<(Instant, u64)>>,
}

impl Throttle {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, minute: Mutex::default() }
    }

    /// Counts received bytes. Waits for the next minute if the current minute's allowance is used up.
    async fn count(&self, bytes: u64) {
        if self.bytes_max == 0 {
            return;
        }
        let mut minute = self.minute.lock().await;
        let (begun, used) = minute.unwrap_or_else(|| (Instant::now(), 0));
        if begun.elapsed() >= MINUTE {
            *minute = Some((Instant::now(), bytes));
        } else if used < self.bytes_max {
            *minute = Some((begun, used + bytes));
        } else {
            // Sleep with the lock held, so that the job's other downloads wait too.
            tokio::time::sleep(MINUTE.saturating_sub(begun.elapsed())).await;
            *minute = Some((Instant::now(), bytes));
        }
    }
}

/// Reads a file and sends its pieces. Runs on the client's thread.
pub(super) struct Transfer {
    pub(super) client: Arc<Client>,
    pub(super) ask: Ask,
    pub(super) task: Arc<Task>,
    pub(super) throttle: Arc<Throttle>,
    pub(super) pieces: mpsc::Sender<Piece>,
}

impl Transfer {
    pub(super) async fn run(mut self) -> Result<(), Error> {
        let response = self.client.open(&self.ask).await?;
        expect_file(&response, &self.ask.shown())?;
        let head = FileHead::of(response.headers());
        self.task.total.store(head.size.unwrap_or(0), Ordering::Relaxed);
        self.task.received.store(0, Ordering::Relaxed);
        let validator = head.validator();
        self.send(Piece::Head(head.clone())).await?;
        let mut gathered = BytesMut::new();
        let mut body = response.into_body();
        while let Err(why) = self.receive(body, &mut gathered).await? {
            let at = self.task.received.load(Ordering::Relaxed);
            let broken = format!("{}: the connection broke after {at} bytes: {why}", self.ask.shown());
            let Some(validator) = validator.clone().filter(|_| at > 0 && self.task.may_retry()) else {
                return Err(temporary(broken));
            };
            tokio::time::sleep(AGAIN).await;
            self.ask.rest = Some((at, validator));
            body = self.rest(at, &head, &broken).await?;
        }
        if !gathered.is_empty() {
            self.send(Piece::Bytes(gathered.freeze())).await?;
        }
        self.send(Piece::End).await
    }

    /// Requests the file from byte `at` on.
    async fn rest(&self, at: u64, head: &FileHead, broken: &str) -> Result<Incoming, Error> {
        let response = self.client.open(&self.ask).await?;
        let sent = field(response.headers(), "content-range").and_then(ContentRange::parse);
        let fits = sent.and_then(|sent| sent.range).is_some_and(|range| range.start == at)
            && (head.size.is_none() || sent.and_then(|sent| sent.size) == head.size)
            && FileHead::of(response.headers()).encoding == head.encoding;
        match response.status().as_u16() {
            206 if fits => Ok(response.into_body()),
            // The file changed, or the server knows no ranges. The next try begins at the first byte.
            status => Err(temporary(format!("{broken}; it is not continued there (status {status})"))),
        }
    }

    /// Passes on the bytes of one answer. The inner error says why the answer is incomplete.
    async fn receive(
        &self,
        mut body: Incoming,
        gathered: &mut BytesMut,
    ) -> Result<Result<(), String>, Error> {
        loop {
            let frame = match tokio::time::timeout(STALL_MAX, body.frame()).await {
                Err(_) => return Ok(Err(format!("no byte in {STALL_MAX:?}"))),
                Ok(None) => return Ok(Ok(())),
                Ok(Some(Err(error))) => return Ok(Err(reason(&error))),
                Ok(Some(Ok(frame))) => frame,
            };
            let Ok(mut bytes) = frame.into_data() else { continue };
            self.throttle.count(bytes.len() as u64).await;
            self.task.received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            while !bytes.is_empty() {
                let room = DOWNLOAD_PIECE_BYTES - gathered.len();
                let len = bytes.len().min(room);
                gathered.extend_from_slice(&bytes[..len]);
                bytes.advance(len);
                if gathered.len() == DOWNLOAD_PIECE_BYTES {
                    self.send(Piece::Bytes(gathered.split().freeze())).await?;
                }
            }
        }
    }

    async fn send(&self, piece: Piece) -> Result<(), Error> {
        // The receiver is gone if the shard failed. The job then reports the shard's error instead.
        self.pieces.send(piece).await.map_err(|_| not_stored())
    }
}

pub(super) fn not_stored() -> Error {
    temporary("the file was not stored")
}

/// Fails unless the answer is a whole file whose end can be recognised.
fn expect_file(response: &Response<Incoming>, link: &str) -> Result<(), Error> {
    match response.status().as_u16() {
        200 => {}
        status @ (401..=407 | 410) => {
            return Err(permanent(format!("{link}: the server returned {status}")));
        }
        status => return Err(temporary(format!("{link}: the server returned {status}"))),
    }
    let coding = field(response.headers(), "transfer-encoding");
    if let Some(other) = coding.filter(|coding| !coding.eq_ignore_ascii_case("chunked")) {
        return Err(permanent(format!("{link}: the transfer encoding is {other:?}: expected chunked")));
    }
    match coding.is_some() || response.body().size_hint().exact().is_some() {
        true => Ok(()),
        false => Err(permanent(format!("{link}: the server does not say where the file ends"))),
    }
}
