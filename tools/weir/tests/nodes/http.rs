//! An HTTP client that sends requests as the test writes them, and neither retries nor follows redirects.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

use super::WAIT_MAX;

/// Segment size and receive buffer of a narrow connection. The kernel's defaults could hold whole objects.
const NARROW: (u32, usize) = (1400, 4096);
/// The bytes of a body that the message of a failed test shows.
const SHOWN_BYTES_MAX: usize = 2000;
/// The end of a body in chunks.
const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";

/// An answer, as far as it was received.
#[derive(Clone)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

/// Shows the start of the body as text, because it has the reason of an error.
impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = String::from_utf8_lossy(&self.body[..self.body.len().min(SHOWN_BYTES_MAX)]);
        write!(f, "{:?} with {} bytes: {start:?}", self.head, self.body.len())
    }
}

impl Answer {
    /// Parses all bytes of a connection that has ended. `None` if they have no complete head.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, body) = bytes.split_at(head_end(bytes)?);
        match Self::of_head(head)? {
            Self { status: 100, .. } => Self::parse(body),
            answer if answer.is_late() => Some(answer.with_late_result(body)),
            answer => Some(Self { body: body.to_vec(), ..answer }),
        }
    }

    /// Whether the head has left before the result was known, as after a slow copy or completion.
    pub(crate) fn is_late(&self) -> bool {
        self.field("transfer-encoding").is_some() && self.field("content-type") == Some("application/xml")
    }

    /// The document in these chunks, with the status that a faster answer would have had.
    fn with_late_result(self, chunks: &[u8]) -> Self {
        let text: String = String::from_utf8_lossy(chunks).split("\r\n").skip(1).step_by(2).collect();
        let status = match text.split_once("<Error><Code>").and_then(|(_, rest)| rest.split_once('<')) {
            _ if !chunks.ends_with(LAST_CHUNK) => 503,
            None => 200,
            Some(("AccessDenied" | "QuotaExceeded", _)) => 403,
            Some((code, _)) if code.starts_with("NoSuch") => 404,
            Some(("PreconditionFailed", _)) => 412,
            Some(("InternalError", _)) => 500,
            Some(("ServiceUnavailable" | "SlowDown", _)) => 503,
            Some(("InsufficientStorage", _)) => 507,
            Some(_) => 400,
        };
        Self { status, body: text.into_bytes(), ..self }
    }

    fn of_head(bytes: &[u8]) -> Option<Self> {
        let head = String::from_utf8_lossy(bytes.strip_suffix(b"\r\n\r\n")?).into_owned();
        Some(Self { status: head.get(9..12)?.parse().ok()?, head, body: Vec::new() })
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines.into_iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Whether the body has the announced length.
    pub(crate) fn is_whole(&self) -> bool {
        self.field("content-length").and_then(|n| n.parse().ok()) == Some(self.body.len())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The head of a request. `line` is method and target, and each of `fields` is a complete header line.
pub(crate) fn head(line: &str, fields: &[&str]) -> String {
    let host = line.split_once(" http://").and_then(|(_, url)| url.split('/').next()).unwrap_or("localhost");
    head_for(host, line, &[&["Connection: close"], fields].concat())
}

fn head_for(host: &str, line: &str, fields: &[&str]) -> String {
    let mut head = format!("{line} HTTP/1.1\r\nHost: {host}\r\n");
    fields.iter().for_each(|field| head.extend([field, "\r\n"]));
    head + "\r\n"
}

/// The length of the first head, if it is complete.
fn head_end(bytes: &[u8]) -> Option<usize> {
    bytes.windows(4).position(|w| w == b"\r\n\r\n").map(|at| at + 4)
}

pub(crate) fn connect(port: u16) -> io::Result<TcpStream> {
    prepared(TcpStream::connect(("127.0.0.1", port))?)
}

pub(super) fn prepared(stream: TcpStream) -> io::Result<TcpStream> {
    // A node may try for 50 s to reach an origin, and longer on a loaded machine.
    stream.set_read_timeout(Some(2 * WAIT_MAX))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Sends one request on a new connection. `None` if there is no answer.
pub(crate) fn ask(port: u16, line: &str, fields: &[&str], body: &[u8]) -> Option<Answer> {
    let length = format!("Content-Length: {}", body.len());
    let mut stream = connect(port).ok()?;
    stream.write_all(head(line, &[fields, &[&length]].concat()).as_bytes()).ok()?;
    // A server that refuses the request may have answered before the end of the body.
    let _ = stream.write_all(body);
    let mut bytes = Vec::new();
    // If the connection breaks, use the bytes received before.
    let _ = stream.read_to_end(&mut bytes);
    Answer::parse(&bytes)
}

/// A connection that is kept between requests. It reads an answer by its announced length, and refuses further bytes.
pub(crate) struct Connection<S = TcpStream> {
    pub(crate) stream: S,
    host: &'static str,
    /// Received bytes that were not read yet.
    pending: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(port: u16) -> Self {
        Self::over(connect(port).unwrap(), "localhost")
    }

    /// A connection with small buffers, so the node is still sending a large body while the test acts.
    pub(crate) fn narrow(port: u16) -> Self {
        let socket =
            socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
        socket::setsockopt(&socket, sockopt::TcpMaxSeg, &NARROW.0).unwrap();
        socket::setsockopt(&socket, sockopt::RcvBuf, &NARROW.1).unwrap();
        socket::connect(socket.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, port)).unwrap();
        Self::over(prepared(socket.into()).unwrap(), "localhost")
    }
}

impl<S: Read + Write> Connection<S> {
    /// A connection over any stream. Its requests name `host`.
    pub(crate) fn over(stream: S, host: &'static str) -> Self {
        Self { stream, host, pending: Vec::new() }
    }

    /// Sends the head of a request. Each of `fields` is a complete header line.
    pub(crate) fn send(&mut self, line: &str, fields: &[&str]) -> Result<(), String> {
        self.write(head_for(self.host, line, fields).as_bytes())
    }

    /// Sends bytes as they are.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.stream.write_all(bytes).and_then(|()| self.stream.flush()).map_err(|e| format!("sending: {e}"))
    }

    /// Waits until the head of the next answer and `bytes` of its body have arrived.
    pub(crate) fn begin(&mut self, bytes: usize) -> Result<(), String> {
        while head_end(&self.pending).is_none_or(|end| self.pending.len() < end + bytes) {
            self.receive()?;
        }
        Ok(())
    }

    /// Reads the next answer to a request with this method. That may be `100 Continue`.
    pub(crate) fn answer(&mut self, method: &str) -> Result<Answer, String> {
        self.begin(0)?;
        let head: Vec<u8> = self.pending.drain(..head_end(&self.pending).unwrap()).collect();
        let mut answer =
            Answer::of_head(&head).ok_or_else(|| format!("no status: {}", head.escape_ascii()))?;
        if answer.status == 100 {
            return Ok(answer);
        }
        if answer.is_late() {
            while !self.pending.ends_with(LAST_CHUNK) {
                self.receive()?;
            }
            return Ok(answer.with_late_result(&std::mem::take(&mut self.pending)));
        }
        let announced = answer.field("content-length").map_or(0, |n| n.parse().unwrap());
        let length = if method == "HEAD" || answer.status == 304 { 0 } else { announced };
        while self.pending.len() < length {
            self.receive().map_err(|e| format!("{e}; {} of {length} bytes came", self.pending.len()))?;
        }
        answer.body = std::mem::take(&mut self.pending);
        match answer.body.len() - length {
            0 => Ok(answer),
            more => Err(format!("{more} bytes came after the body of {length} bytes: {}", answer.head)),
        }
    }

    /// Sends a request with its whole body at once, and reads the final answer.
    pub(crate) fn ask(&mut self, line: &str, fields: &[&str], body: &[u8]) -> Result<Answer, String> {
        let method = line.split(' ').next().unwrap_or_default();
        let length = format!("Content-Length: {}", body.len());
        let has_length = !body.is_empty() || !["GET", "HEAD"].contains(&method);
        self.send(line, &[fields, has_length.then_some(length.as_str()).as_slice()].concat())?;
        self.write(body)?;
        match self.answer(method)? {
            Answer { status: 100, .. } => self.answer(method),
            answer => Ok(answer),
        }
    }

    fn receive(&mut self) -> Result<(), String> {
        let mut piece = [0; 64 << 10];
        match self.stream.read(&mut piece) {
            Ok(0) => Err("the connection ended".into()),
            Ok(n) => {
                self.pending.extend_from_slice(&piece[..n]);
                Ok(())
            }
            Err(error) => Err(format!("receiving: {error}")),
        }
    }
}
