//! Writes response heads. No value can break out of its line: an invalid value is refused, and nothing of it
//! stays in the buffer.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use crate::target::is_token;
use crate::{HttpError, reason};

/// The interim answer to `Expect: 100-continue`.
pub const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// The bytes after the data of each chunk.
pub const CHUNK_END: &[u8] = b"\r\n";
/// The last chunk and an empty trailer section.
pub const LAST_CHUNK: &[u8] = b"0\r\n\r\n";
/// Room for the field lines of an object without metadata, in bytes.
const LINES_BYTES_USUAL: usize = 256;
const CONTROL_BYTE: HttpError = HttpError::ResponseField("value holds a control byte");

/// Writes the size line of a chunk of `len` bytes. For an empty chunk it writes nothing, because that would
/// end the body.
pub fn write_chunk_head(out: &mut Vec<u8>, len: usize) {
    if len > 0 {
        // Writing to memory cannot fail.
        let _ = write!(out, "{len:x}\r\n");
    }
}

/// How the body of a response is framed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyLength {
    /// No body and no length, as statuses 1xx, 204 and 304 require.
    Absent,
    /// A body of this many bytes. For HEAD, the length of the body that GET would return.
    Length(u64),
    /// A chunked body. Never send it to an HTTP/1.0 client.
    Chunked,
}

/// Appends one response head to a buffer. If the head is not [finished](Self::finish), the buffer is
/// restored.
///
/// `Content-Length`, `Transfer-Encoding`, `Connection` and `Date` have their own methods and are refused as
/// fields.
#[derive(Debug)]
pub struct ResponseHead<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    finished: bool,
}

impl<'o> ResponseHead<'o> {
    /// Starts a head; the version is always HTTP/1.1 (RFC 9110, 6.2).
    pub fn new(out: &'o mut Vec<u8>, status: u16) -> Self {
        let start = out.len();
        // An invalid status becomes 500, so the line always has three digits.
        let status = if (100..1000).contains(&status) { status } else { 500 };
        out.extend_from_slice(b"HTTP/1.1 ");
        decimal(out, status.into());
        out.push(b' ');
        out.extend_from_slice(reason(status).as_bytes());
        out.extend_from_slice(b"\r\n");
        Self { out, start, finished: false }
    }

    /// Adds a field. It is an error if the name is not a token, the value has control bytes, or the field has
    /// its own method.
    pub fn header(&mut self, name: &str, value: &str) -> Result<&mut Self, HttpError> {
        self.header_display(name, value)
    }

    /// Adds a field whose value is formatted in place.
    pub fn header_display(&mut self, name: &str, value: impl fmt::Display) -> Result<&mut Self, HttpError> {
        free_field(self.out, name, value)?;
        Ok(self)
    }

    /// Adds field lines that were written in advance.
    pub fn lines(&mut self, lines: &FieldLines) -> &mut Self {
        self.out.extend_from_slice(&lines.0);
        self
    }

    /// Adds `Date`, with the text from [`crate::DateText`].
    pub fn date(&mut self, text: &str) -> Result<&mut Self, HttpError> {
        if has_control(text) {
            return Err(CONTROL_BYTE);
        }
        self.out.extend_from_slice(b"Date: ");
        self.out.extend_from_slice(text.as_bytes());
        self.out.extend_from_slice(b"\r\n");
        Ok(self)
    }

    /// Ends the head with the body framing, the connection field and the empty line. `keep_alive` is converted to a
    /// `bool` only here, so the caller can decide at the last moment.
    pub fn finish(mut self, body: BodyLength, keep_alive: impl Into<bool>) {
        match body {
            BodyLength::Absent => {}
            BodyLength::Length(bytes) => {
                self.out.extend_from_slice(b"Content-Length: ");
                decimal(self.out, bytes);
                self.out.extend_from_slice(b"\r\n");
            }
            BodyLength::Chunked => self.out.extend_from_slice(b"Transfer-Encoding: chunked\r\n"),
        }
        // `Connection` is always sent: an HTTP/1.0 client that asked for keep-alive must learn whether it gets it.
        self.out.extend_from_slice(if keep_alive.into() {
            b"Connection: keep-alive\r\n\r\n"
        } else {
            b"Connection: close\r\n\r\n"
        });
        self.finished = true;
    }
}

impl Drop for ResponseHead<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.out.truncate(self.start);
        }
    }
}

/// Field lines of responses, written once and used in many heads.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FieldLines(Vec<u8>);

impl FieldLines {
    /// Adds a field, under the same rules as [`ResponseHead::header`].
    pub fn header(&mut self, name: &str, value: impl fmt::Display) -> Result<&mut Self, HttpError> {
        if self.0.is_empty() {
            self.0.reserve(LINES_BYTES_USUAL);
        }
        free_field(&mut self.0, name, value)?;
        Ok(self)
    }

    /// Their memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.capacity()
    }

    /// The names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        std::str::from_utf8(&self.0).unwrap_or_default().lines().filter_map(|line| line.split_once(": "))
    }
}

impl fmt::Debug for FieldLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

/// Writes a field for which the builder has no method of its own.
fn free_field(out: &mut Vec<u8>, name: &str, value: impl fmt::Display) -> Result<(), HttpError> {
    if reserved_field(name) {
        return Err(HttpError::ResponseField("field is written by the builder"));
    }
    field(out, name, value)
}

/// Whether the head builders write this field themselves, so that callers must not add it.
pub(crate) fn reserved_field(name: &str) -> bool {
    let own = ["content-length", "transfer-encoding", "connection", "date"];
    own.iter().any(|own| own.eq_ignore_ascii_case(name))
}

/// Writes the whole field, or nothing if it is invalid.
pub(crate) fn field(out: &mut Vec<u8>, name: &str, value: impl fmt::Display) -> Result<(), HttpError> {
    let line = out.len();
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err(HttpError::ResponseField("name is not a token"));
    }
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");
    if write!(Checked(out), "{value}").is_err() {
        out.truncate(line);
        return Err(CONTROL_BYTE);
    }
    out.extend_from_slice(b"\r\n");
    Ok(())
}

/// Whether a text has a byte that is not allowed in a field value. Without an early exit, the loop takes many bytes at
/// a time.
fn has_control(text: &str) -> bool {
    text.bytes().fold(false, |found, b| found | ((b < b' ') & (b != b'\t')) | (b == 0x7f))
}

/// Writes a number. Every answer has two, so they bypass `fmt`.
fn decimal(out: &mut Vec<u8>, number: u64) {
    let (start, mut rest) = (out.len(), number);
    loop {
        out.push(b'0' + (rest % 10) as u8);
        rest /= 10;
        if rest == 0 {
            return out[start..].reverse();
        }
    }
}

/// A writer that refuses characters that are not allowed in a field value.
struct Checked<'o>(&'o mut Vec<u8>);

impl fmt::Write for Checked<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if has_control(text) {
            return Err(fmt::Error);
        }
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

impl HttpError {
    /// Writes the whole answer to a request that cannot be served; the connection is closed afterwards.
    /// `more` are further fields of the head.
    pub fn answer(&self, out: &mut Vec<u8>, date: &str, more: &FieldLines) {
        let body = format!("{self}\n");
        let mut head = ResponseHead::new(out, self.status());
        // These texts are constants and always valid. An invalid date would be left out.
        let _ = head.date(date).map(|_| ());
        let _ = head.header("Content-Type", "text/plain; charset=utf-8").map(|_| ());
        head.lines(more);
        head.finish(BodyLength::Length(body.len() as u64), false);
        out.extend_from_slice(body.as_bytes());
    }
}
