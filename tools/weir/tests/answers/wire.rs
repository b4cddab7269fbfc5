//! A connection that is kept between requests. The client reads an answer by its announced length. If the
//! length is wrong, the next answer shows it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

use super::nodes::Answer;

/// Timeout for an answer.
const WAIT_MAX: Duration = Duration::from_secs(180);
/// Segment size and receive buffer of a narrow connection. The kernel's defaults could hold whole objects.
const NARROW: (u32, usize) = (1400, 4096);

pub(crate) struct Connection {
    stream: TcpStream,
    /// Received bytes that were not read yet.
    pending: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(port: u16) -> Self {
        Self::over(TcpStream::connect(("127.0.0.1", port)).unwrap())
    }

    /// A connection with small buffers, so the node is still sending a large body while the test acts.
    pub(crate) fn narrow(port: u16) -> Self {
        let socket =
            socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
        socket::setsockopt(&socket, sockopt::TcpMaxSeg, &NARROW.0).unwrap();
        socket::setsockopt(&socket, sockopt::RcvBuf, &NARROW.1).unwrap();
        socket::connect(socket.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, port)).unwrap();
        Self::over(TcpStream::from(socket))
    }

    fn over(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, pending: Vec::new() }
    }

    /// Sends a request without a body. Each of `fields` is a complete header line.
    pub(crate) fn send(&mut self, line: &str, fields: &[String]) -> Result<(), String> {
        let mut head = format!("{line} HTTP/1.1\r\nHost: localhost\r\n");
        fields.iter().for_each(|field| head.extend([field, "\r\n"]));
        head.push_str("\r\n");
        self.stream.write_all(head.as_bytes()).map_err(|e| format!("sending: {e}"))
    }

    /// Waits until the head of the next answer and `bytes` of its body have arrived.
    pub(crate) fn begin(&mut self, bytes: usize) -> Result<(), String> {
        loop {
            if self.head_end().is_some_and(|end| self.pending.len() >= end + bytes) {
                return Ok(());
            }
            self.receive()?;
        }
    }

    /// Reads the answer to a request with this method.
    pub(crate) fn answer(&mut self, method: &str) -> Result<Answer, String> {
        self.begin(0)?;
        let end = self.head_end().unwrap_or_default();
        let head = String::from_utf8_lossy(&self.pending[..end - 4]).into_owned();
        let status =
            head.get(9..12).and_then(|s| s.parse().ok()).ok_or_else(|| format!("no status: {head}"))?;
        let mut answer = Answer { status, head, body: Vec::new() };
        let announced = answer.field("content-length").map_or(0, |n| n.parse().unwrap());
        let length = if method == "HEAD" || status == 304 { 0 } else { announced };
        while self.pending.len() < end + length {
            self.receive()
                .map_err(|e| format!("{e}; {} of {length} bytes came", self.pending.len() - end))?;
        }
        answer.body = self.pending[end..end + length].to_vec();
        self.pending.drain(..end + length);
        match self.pending.len() {
            0 => Ok(answer),
            more => Err(format!("{more} bytes came after the body of {length} bytes: {}", answer.head)),
        }
    }

    /// Sends a request and reads its answer.
    pub(crate) fn ask(&mut self, line: &str, fields: &[String]) -> Result<Answer, String> {
        self.send(line, fields)?;
        self.answer(line.split(' ').next().unwrap_or_default())
    }

    fn head_end(&self) -> Option<usize> {
        self.pending.windows(4).position(|w| w == b"\r\n\r\n").map(|at| at + 4)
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
