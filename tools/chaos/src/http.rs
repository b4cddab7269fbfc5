//! An HTTP client that never retries. So the caller always knows whether a request did not happen, or may
//! have happened.

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Time limit to connect.
const CONNECT: Duration = Duration::from_secs(2);
/// Maximum number of header fields in an answer.
const FIELDS_MAX: usize = 64;
/// The state that `weir top` shows. It is HTML unless the request accepts JSON.
pub const LIVE_PAGE: &str = "/metrics/live";

/// A request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The method as sent.
    pub method: &'a str,
    /// Path and query.
    pub target: &'a str,
    /// The whole body.
    pub body: &'a [u8],
}

/// An answer whose head arrived completely.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its status.
    pub status: u16,
    /// Its header fields, in order.
    pub fields: Vec<(String, String)>,
    /// The part of the body that arrived.
    pub body: Vec<u8>,
    /// Whether the body is complete.
    pub whole: bool,
}

impl Answer {
    /// The value of the first field with this name.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Whether the node answered without a lease, so that the answer may be outdated.
    pub fn is_stale(&self) -> bool {
        self.field("weir-stale").is_some()
    }
}

/// The request got no answer.
#[derive(Debug)]
pub enum Failed {
    /// Nothing was sent, so the operation did not happen.
    NotSent(String),
    /// Something was sent. The operation may have happened, may still happen, or never will.
    NoAnswer(String),
}

/// A client that keeps one connection to each server.
pub struct Client {
    within: Duration,
    /// The value of `Authorization`, if any.
    bearer: Option<String>,
    open: HashMap<SocketAddr, TcpStream>,
}

impl Client {
    /// A client with this time limit for an answer.
    pub fn new(within: Duration, bearer: Option<String>) -> Self {
        Self { within, bearer, open: HashMap::new() }
    }

    /// Sends a request once.
    pub fn ask(&mut self, to: SocketAddr, request: &Request<'_>) -> Result<Answer, Failed> {
        let mut stream = match self.open.remove(&to).filter(is_open) {
            Some(stream) => stream,
            None => connect(to).map_err(|e| Failed::NotSent(format!("{to}: {e}")))?,
        };
        let mut message = format!("{} {} HTTP/1.1\r\nHost: {to}\r\n", request.method, request.target);
        if let Some(bearer) = &self.bearer {
            message.push_str(&format!("Authorization: {bearer}\r\n"));
        }
        if request.target == LIVE_PAGE {
            message.push_str("Accept: application/json\r\n");
        }
        message.push_str(&format!("Content-Length: {}\r\n\r\n", request.body.len()));
        let until = Instant::now() + self.within;
        let no_answer = |e: std::io::Error| Failed::NoAnswer(format!("{to}: {e}"));
        stream.set_write_timeout(Some(self.within)).map_err(no_answer)?;
        let message = [message.as_bytes(), request.body].concat();
        // If writing fails, the server may have refused the request early. Then its answer is already here.
        let sent = stream.write_all(&message);
        let (answer, keep) = receive(&mut stream, request.method == "HEAD", until).map_err(no_answer)?;
        if keep && sent.is_ok() && answer.whole {
            self.open.insert(to, stream);
        }
        Ok(answer)
    }
}

fn connect(to: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&to, CONNECT)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether the server has neither closed an idle connection nor sent anything on it.
fn is_open(stream: &TcpStream) -> bool {
    let quiet = stream.set_nonblocking(true).is_ok()
        && matches!(stream.peek(&mut [0]), Err(e) if e.kind() == ErrorKind::WouldBlock);
    quiet && stream.set_nonblocking(false).is_ok()
}

/// Reads the answer. Also returns whether the connection can be used again.
fn receive(stream: &mut TcpStream, headless: bool, until: Instant) -> std::io::Result<(Answer, bool)> {
    let mut bytes = Vec::new();
    let (mut answer, used) = loop {
        if let Some(head) = head(&bytes)? {
            if head.0.status >= 200 {
                break head;
            }
            bytes.drain(..head.1);
            continue;
        }
        if more(stream, &mut bytes, until)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    };
    bytes.drain(..used);
    let length = match answer.status {
        _ if headless => Some(0),
        204 | 304 => Some(0),
        _ => answer.field("content-length").and_then(|n| n.parse::<usize>().ok()),
    };
    while length.is_none_or(|length| bytes.len() < length) {
        // If the connection breaks within the body, the answer is kept and marked incomplete.
        match more(stream, &mut bytes, until) {
            Ok(n) if n > 0 => {}
            Ok(_) | Err(_) => break,
        }
    }
    answer.whole = length.is_none_or(|length| bytes.len() == length);
    answer.body = bytes;
    let closes = answer.field("connection").is_some_and(|c| c.eq_ignore_ascii_case("close"));
    Ok((answer, length.is_some() && !closes))
}

/// Reads once and returns the number of bytes.
fn more(stream: &mut TcpStream, bytes: &mut Vec<u8>, until: Instant) -> std::io::Result<usize> {
    let left = until.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(ErrorKind::TimedOut.into());
    }
    stream.set_read_timeout(Some(left))?;
    let mut piece = [0; 16 << 10];
    let n = stream.read(&mut piece)?;
    bytes.extend_from_slice(&piece[..n]);
    Ok(n)
}

/// Parses a head and returns its length. `None` if the head is not complete.
fn head(bytes: &[u8]) -> std::io::Result<Option<(Answer, usize)>> {
    let mut slots = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut parsed = httparse::Response::new(&mut slots);
    let status = parsed.parse(bytes).map_err(|e| std::io::Error::new(ErrorKind::InvalidData, e))?;
    let httparse::Status::Complete(used) = status else { return Ok(None) };
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    let fields = parsed.headers.iter().map(|field| (field.name.to_owned(), text(field.value))).collect();
    let status = parsed.code.unwrap_or_default();
    Ok(Some((Answer { status, fields, body: Vec::new(), whole: false }, used)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The client's result if a server sends these bytes and closes the connection.
    fn said(bytes: &'static [u8]) -> Result<Answer, Failed> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut asked = [0; 1024];
            assert!(stream.read(&mut asked).unwrap() > 0);
            stream.write_all(bytes).unwrap();
        });
        let request = Request { method: "GET", target: "/", body: b"" };
        let answer = Client::new(Duration::from_secs(5), None).ask(to, &request);
        server.join().unwrap();
        answer
    }

    #[test]
    fn incomplete_answers_are_recognised() {
        let whole =
            said(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi").unwrap();
        assert_eq!((whole.status, whole.whole, whole.body), (200, true, b"hi".to_vec()));
        let cut = said(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nWeir-Stale: 5\r\n\r\nhi").unwrap();
        assert_eq!((cut.whole, cut.is_stale(), cut.body), (false, true, b"hi".to_vec()));
        assert!(matches!(said(b"HTTP/1.1 200 OK\r\nConte"), Err(Failed::NoAnswer(_))));
        assert!(matches!(said(b""), Err(Failed::NoAnswer(_))));
    }

    #[test]
    fn a_refused_connection_means_nothing_was_sent() {
        let to = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let request = Request { method: "PUT", target: "/", body: b"x" };
        let failed = Client::new(Duration::from_secs(5), None).ask(to, &request);
        assert!(matches!(failed, Err(Failed::NotSent(_))));
    }
}
