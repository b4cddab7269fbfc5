//! Sends bodies whose length may be unknown until they end: results of transformers, and of slow copies.

use weir_conn::{Conn, ConnError};
use weir_http::{BodyLength, CHUNK_END, LAST_CHUNK, write_chunk_head};

use crate::http::answer::{Answer, add_field, start_head};
use crate::http::request::Request;

/// A body that is sent piece by piece, after its head. If it is dropped before [`Streamed::end`], the client
/// sees that the body is incomplete.
pub struct Streamed<'c> {
    conn: &'c Conn,
    /// Bytes to send before the next piece: the head, or the framing of chunks.
    before: Vec<u8>,
    /// The framing. While it is `Absent`, dropping this value resets the connection. After a normal close, the client
    /// would take the body for complete.
    length: BodyLength,
}

/// How to frame a body of `size` bytes. A client of HTTP/1.0 does not know chunks: for it the end of the
/// connection ends a body of unknown size.
pub(crate) fn framing(request: &Request<'_>, size: Option<u64>) -> BodyLength {
    match size {
        Some(size) => BodyLength::Length(size),
        None if request.head.minor == 0 => {
            request.close_after_answer();
            BodyLength::Absent
        }
        None => BodyLength::Chunked,
    }
}

impl<'c> Streamed<'c> {
    /// Begins an answer. `length` is the framing that `head` announces.
    pub(crate) fn new(conn: &'c Conn, head: Vec<u8>, length: BodyLength) -> Self {
        Self { conn, before: head, length }
    }

    /// Begins an answer of unknown length, with the status and the header fields of `head`.
    pub fn begin(request: &Request<'_>, conn: &'c Conn, head: &Answer) -> Self {
        let (mut out, length) = (Vec::with_capacity(512), framing(request, None));
        let mut written = request.shard.with_date(|date| start_head(&mut out, head.status, date));
        head.headers.iter().for_each(|(name, value)| add_field(&mut written, name, value));
        request.add_own_fields(&mut written);
        written.finish(length, request.keep);
        Self::new(conn, out, length)
    }

    /// Sends the next piece.
    pub async fn data(&mut self, bytes: &[u8]) -> Result<(), ConnError> {
        if bytes.is_empty() {
            return Ok(());
        }
        if self.length == BodyLength::Chunked {
            write_chunk_head(&mut self.before, bytes.len());
        }
        self.conn.send_two(&self.before, bytes).await?;
        self.before.clear();
        if self.length == BodyLength::Chunked {
            self.before.extend_from_slice(CHUNK_END);
        }
        Ok(())
    }

    /// Ends a body that is complete.
    pub async fn end(mut self) -> Result<(), ConnError> {
        if self.length == BodyLength::Chunked {
            self.before.extend_from_slice(LAST_CHUNK);
        }
        self.length = BodyLength::Length(0);
        self.conn.send_two(&self.before, &[]).await
    }
}

impl Drop for Streamed<'_> {
    fn drop(&mut self) {
        if self.length == BodyLength::Absent {
            self.conn.reset_on_close();
        }
    }
}
