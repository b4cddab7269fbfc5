//! Reads a request's body in any framing: with a known length, in HTTP chunks, and with S3's own chunks
//! inside either.
//!
//! A body of known length is received directly into the caller's buffer. A chunked one passes through the
//! connection's inbox and is copied once.

use std::cell::Cell;
use std::rc::Rc;

use weir_conn::{Conn, Pace, Pipe, Spliced, full};
use weir_http::{ChunkDecoder, Framing};
use weir_ring::Buf;
use weir_s3::S3Error;
use weir_s3::chunked::{ChunkVerifier, ChunkedBody, Trailers};
use weir_s3::form::Parts;

pub use crate::fail::BodyError;

/// Bytes to receive at a time for a body that must be decoded.
const INBOX_BYTES: usize = 64 << 10;
/// The usual size of the chunk heads and trailers around a small payload, in bytes.
const FRAMING_BYTES: u64 = 2048;
/// Bytes of an unwanted body that are read so that the connection can be kept. If there are more, the
/// connection is closed.
const DISCARD_BYTES_MAX: u64 = 1 << 20;

/// Whether the connection can serve another request. It can if the current body is fully read, or if the rest is short
/// enough to read and drop. The body keeps this value up to date. Answers say `Connection: close` if it is `false`.
#[derive(Clone, Debug)]
pub(crate) struct NextRequest(Rc<Cell<bool>>);

impl NextRequest {
    pub(crate) fn new() -> Self {
        Self(Rc::new(Cell::new(true)))
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.0.get()
    }

    pub(crate) fn set_reachable(&self, reachable: bool) {
        self.0.set(reachable);
    }
}

enum Transport {
    Counted { left: u64 },
    Chunked { decoder: Box<ChunkDecoder>, done: bool },
}

struct Aws {
    decoder: ChunkedBody,
    verifier: Box<dyn ChunkVerifier>,
}

/// A body being read.
pub struct Body {
    transport: Transport,
    aws: Option<Aws>,
    /// Set if the payload is the file of a form.
    form: Option<Box<Parts>>,
    announced: Option<u64>,
    unasked: bool,
    got: u64,
    pace: Pace,
    next: NextRequest,
}

impl Body {
    /// A body with the framing that its head announces. `next` is updated as the body is read.
    pub(crate) fn new(framing: Framing, expects_continue: bool, next: NextRequest) -> Self {
        let (transport, announced) = match framing {
            Framing::None => (Transport::Counted { left: 0 }, Some(0)),
            Framing::Length(n) => (Transport::Counted { left: n }, Some(n)),
            Framing::Chunked => (Transport::Chunked { decoder: Box::default(), done: false }, None),
        };
        let body = Self {
            transport,
            aws: None,
            form: None,
            announced,
            unasked: expects_continue,
            got: 0,
            pace: Pace::default(),
            next,
        };
        body.note_next();
        body
    }

    /// Updates whether the next request can be reached.
    fn note_next(&self) {
        let is_near = match &self.transport {
            Transport::Counted { left } => *left <= DISCARD_BYTES_MAX,
            // The length of the rest is unknown.
            Transport::Chunked { done, .. } => *done,
        };
        self.next.set_reachable(is_near && !self.is_unasked());
    }

    /// Removes S3's chunks inside the HTTP framing. `announced` is the length of the payload.
    pub fn unwrap_aws(
        &mut self,
        decoder: ChunkedBody,
        verifier: Box<dyn ChunkVerifier>,
        announced: Option<u64>,
    ) {
        self.aws = Some(Aws { decoder, verifier });
        self.announced = announced;
    }

    /// Gives the parts of a form the next bytes of the body.
    pub async fn more_of_form(&mut self, conn: &mut Conn, parts: &mut Parts) -> Result<(), BodyError> {
        let (buf, n) = self.fill(conn, full(conn.handle.buffers().heap(INBOX_BYTES)), 0).await?;
        parts.push(buf.get(..n).unwrap_or_default());
        Ok(())
    }

    /// Makes the file of a form the payload. The form's fields are taken from `parts` already.
    pub fn unwrap_form(&mut self, parts: Parts) {
        (self.form, self.announced) = (Some(Box::new(parts)), None);
    }

    /// Like [`Body::fill`], for the file of a form. The payload ends only after the form has passed all its checks.
    async fn fill_from_form(
        &mut self,
        conn: &mut Conn,
        mut parts: Box<Parts>,
        mut buf: Buf,
        mut at: usize,
    ) -> Result<(Buf, usize), BodyError> {
        loop {
            let n = parts.file(buf.get_mut(at..).unwrap_or_default(), self.at_end())?;
            at += n;
            if parts.has_ended() && self.at_end() {
                return Ok((buf, at));
            }
            if at == buf.len() && !parts.has_ended() {
                self.form = Some(parts);
                return Ok((buf, at));
            }
            if n == 0 {
                self.more_of_form(conn, &mut parts).await?;
            }
        }
    }

    /// Length of the payload, if the client announced it.
    pub fn announced(&self) -> Option<u64> {
        self.announced
    }

    /// Payload bytes that are read so far.
    pub fn received(&self) -> u64 {
        self.got
    }

    /// The trailers after S3's chunks. Fails if the chunks ended early.
    pub fn aws_trailers(&mut self) -> Result<Trailers, S3Error> {
        self.aws.take().map_or(Ok(Trailers::default()), |aws| aws.decoder.finish())
    }

    /// Whether the last byte of the body was read, so that another request may follow on the connection.
    pub fn at_end(&self) -> bool {
        match &self.transport {
            _ if self.form.is_some() => false,
            Transport::Counted { left } => *left == 0,
            Transport::Chunked { done, .. } => *done,
        }
    }

    /// Whether the client still waits for `100 Continue`. It may then send its next request instead of the
    /// body.
    pub fn is_unasked(&self) -> bool {
        self.unasked && !self.at_end()
    }

    /// Receives payload into `buf[at..]` until the buffer is full or the body ends. Returns the buffer and
    /// its new fill level.
    pub async fn fill(
        &mut self,
        conn: &mut Conn,
        mut buf: Buf,
        mut at: usize,
    ) -> Result<(Buf, usize), BodyError> {
        if let Some(parts) = self.form.take() {
            return Box::pin(self.fill_from_form(conn, parts, buf, at)).await;
        }
        if std::mem::take(&mut self.unasked) && !self.at_end() && conn.pending().is_empty() {
            conn.send_two(weir_http::CONTINUE, &[]).await?;
        }
        self.note_next();
        while at < buf.len() && !self.payload_ended() {
            let (before, asked) = (at, conn.handle.now());
            match &mut self.transport {
                Transport::Counted { left } if self.aws.is_none() && conn.pending().is_empty() => {
                    let want = room(*left, buf.len() - at);
                    let n;
                    (n, buf) = conn.recv(buf, at, want, self.pace.within()).await?;
                    self.pace.received(n, conn.handle.now() - asked);
                    *left -= n as u64;
                    at += n;
                }
                _ => {
                    let out = buf.get_mut(at..).unwrap_or_default();
                    match self.decode(conn, out)? {
                        Decoded::Bytes(n) => at += n,
                        Decoded::NeedsMore => {
                            let framed = self.announced.map_or(u64::MAX, |n| n.saturating_add(FRAMING_BYTES));
                            let n = conn.more(self.pace.within(), room(framed, INBOX_BYTES)).await?;
                            self.pace.received(n, conn.handle.now() - asked);
                        }
                    }
                }
            }
            self.got += (at - before) as u64;
            self.note_next();
        }
        Ok((buf, at))
    }

    /// Moves the next bytes to another connection inside the kernel. `None` if only [`Body::fill`] can go on.
    pub(crate) async fn splice(
        &mut self,
        conn: &Conn,
        to: &Conn,
        pipe: &Pipe,
    ) -> Result<Option<Spliced>, BodyError> {
        let (Transport::Counted { left }, None, false) = (&mut self.transport, &self.aws, self.unasked)
        else {
            return Ok(None);
        };
        let asked = conn.handle.now();
        let Some(spliced) = conn.splice(to, pipe, *left, self.pace.within()).await? else { return Ok(None) };
        self.pace.received(spliced.bytes, conn.handle.now() - asked);
        *left -= spliced.bytes as u64;
        self.got += spliced.bytes as u64;
        self.note_next();
        Ok(Some(spliced))
    }

    fn payload_ended(&self) -> bool {
        // After S3's last chunk, the HTTP framing may have a last chunk or trailing bytes. They must be read
        // too.
        self.at_end()
    }

    /// Decodes pending bytes into `out`.
    fn decode(&mut self, conn: &mut Conn, out: &mut [u8]) -> Result<Decoded, BodyError> {
        let pending = conn.pending();
        let (framing, data, ended) = match &mut self.transport {
            Transport::Counted { left } => {
                (0, pending.get(..room(*left, pending.len())).unwrap_or_default(), false)
            }
            Transport::Chunked { decoder, .. } => {
                let step = decoder.decode(pending)?;
                (step.framing, step.data, step.end)
            }
        };
        let offered = data.get(..out.len().min(data.len())).unwrap_or_default();
        let (used, written) = match &mut self.aws {
            None => {
                copy(out, offered);
                (offered.len(), offered.len())
            }
            Some(aws) => {
                let step = aws.decoder.step(offered, aws.verifier.as_mut())?;
                let payload = offered.get(step.data).unwrap_or_default();
                copy(out, payload);
                (step.used, payload.len())
            }
        };
        match &mut self.transport {
            Transport::Counted { left } => *left -= used as u64,
            Transport::Chunked { decoder, done } => {
                decoder.took(used);
                *done = ended;
            }
        }
        conn.consume(framing + used);
        if framing + used == 0 && !ended { Ok(Decoded::NeedsMore) } else { Ok(Decoded::Bytes(written)) }
    }

    /// Reads and drops the rest of the body. Call it only if [`NextRequest`] says that the rest is short enough.
    pub(crate) async fn discard(&mut self, conn: &mut Conn) -> Result<(), BodyError> {
        (self.aws, self.form) = (None, None);
        while !self.at_end() {
            let buf = full(conn.handle.buffers().heap(64 << 10));
            self.fill(conn, buf, 0).await?;
        }
        Ok(())
    }
}

enum Decoded {
    Bytes(usize),
    NeedsMore,
}

fn room(left: u64, len: usize) -> usize {
    usize::try_from(left).unwrap_or(usize::MAX).min(len)
}

fn copy(to: &mut [u8], from: &[u8]) {
    if let Some(to) = to.get_mut(..from.len()) {
        to.copy_from_slice(from);
    }
}
