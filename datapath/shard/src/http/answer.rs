//! Answers whose body is in memory.

use std::fmt;

use bytes::Bytes;
use weir_http::{BodyLength, HttpError, Method, ResponseHead};

use weir_conn::{Conn, ConnError};

/// An answer whose body, if any, is in memory.
#[derive(Debug, Default)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// Header fields, without those that frame the body.
    pub headers: Vec<(String, String)>,
    /// Body. Not sent in answer to HEAD.
    pub body: Bytes,
    /// Value of `Content-Length` if no body is sent (HEAD).
    pub length: Option<u64>,
    /// Whether to close the connection after it.
    pub close: bool,
}

impl Answer {
    /// An answer without header fields and body.
    pub fn new(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    /// Adds a header field.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the body and its type.
    pub fn body(mut self, kind: &str, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.header("Content-Type", kind)
    }

    /// Writes the head, and the body unless the request was a HEAD. Fields that are not valid in a head are
    /// left out and logged.
    pub fn write_head(&self, out: &mut Vec<u8>, method: Method, date: &str, keep: bool) {
        let length = match self.status {
            100..200 | 204 | 304 => BodyLength::Absent,
            _ => BodyLength::Length(self.length.unwrap_or(self.body.len() as u64)),
        };
        let fields = self.headers.iter().map(|(n, v)| (n.as_str(), v.as_str()));
        write_head(out, self.status, date, fields, length, keep);
        if method != Method::Head && length != BodyLength::Absent {
            out.extend_from_slice(&self.body);
        }
    }

    /// Sends the answer.
    pub async fn send(&self, conn: &Conn, method: Method, date: &str, keep: bool) -> Result<(), ConnError> {
        let mut out = Vec::with_capacity(512 + self.body.len());
        self.write_head(&mut out, method, date, keep);
        crate::records::peer::add_costs(&mut out);
        // A head alone needs neither a buffer nor a turn of the ring.
        if self.body.is_empty() { conn.send_two(&out, &[]).await } else { conn.send_bytes(&out).await }
    }
}

/// Writes the head of an answer.
pub fn write_head<'f>(
    out: &mut Vec<u8>,
    status: u16,
    date: &str,
    fields: impl Iterator<Item = (&'f str, &'f str)>,
    length: BodyLength,
    keep: bool,
) {
    let mut head = start_head(out, status, date);
    for (name, value) in fields {
        add_field(&mut head, name, value);
    }
    head.finish(length, keep);
}

/// Starts the head of an answer.
pub fn start_head<'o>(out: &'o mut Vec<u8>, status: u16, date: &str) -> ResponseHead<'o> {
    let mut head = ResponseHead::new(out, status);
    report("Date", head.date(date).map(drop));
    head
}

/// Adds a field. If it is not valid in a head, it is left out and logged.
pub fn add_field(head: &mut ResponseHead<'_>, name: &str, value: impl fmt::Display) {
    report(name, head.header_display(name, value).map(drop));
}

/// Logs a field that was left out.
pub fn report(name: &str, done: Result<(), HttpError>) {
    if let Err(error) = done {
        tracing::warn!("response field {name:?} left out: {error}");
    }
}
