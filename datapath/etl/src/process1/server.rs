//! Sends objects to an HTTP server that runs in the sandbox: the transformers of AIS's images.
//!
//! | the server | the request |
//! |---|---|
//! | takes objects (`hpush`) | `PUT /BUCKET/OBJECT?etl_args=...` with the object as body |
//! | wants a file (`ETL_DIRECT_FQN`) | the same without a body, and with the file's path in `etl_fqn` |
//! | asks for objects (`hpull`) | `GET /BUCKET/OBJECT?etl_args=...` |
//! | has a WebSocket (`ws`) | see [`websocket`]. A server that refuses the WebSocket gets `PUT` |

use std::io::{self, BufWriter, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_http::{BodyEnd, Framing, Method, RequestHead};
use weir_types::limits::ETL_ERROR_BYTES_MAX;

use super::http::{self, Answer};
use super::object::Object;
use super::pull::{Content, Pulls};
use super::pump::{Output, Pump, has_gone};
use super::scratch::Scratch;
use super::websocket;
use crate::frames::{Frame, Order, write_failure, write_frame};

/// Longest idle time after which a connection is still reused. uvicorn closes idle connections after 5 s.
const IDLE_MAX: Duration = Duration::from_millis(500);
/// Largest object, in bytes, that is saved to a file for a server that fetches its objects. The server can read a
/// larger object only once.
const PULLED_BYTES_MAX: u64 = 16 << 20;
/// Size in bytes of the buffer that collects a result before it is written to the node.
const GATHER_BYTES: usize = 64 << 10;

/// A server, and how it gets its objects.
pub(super) struct Server {
    pub(super) port: u16,
    pub(super) pulls: Option<Arc<Pulls>>,
    pub(super) files: bool,
    pub(super) has_websocket: bool,
    /// Open connections that no worker uses, with the time of their last answer.
    pub(super) idle: Mutex<Vec<(TcpStream, Instant)>>,
}

/// Percent-encodes all characters that could have a meaning in a path or a query.
fn encoded(text: &str) -> String {
    const MEANT: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');
    utf8_percent_encode(text, MEANT).to_string()
}

/// A temporary copy of an object, in a file that is named after the object.
struct Saved {
    path: String,
    size: u64,
    _dir: Scratch,
}

impl Saved {
    fn new(object: &mut Object, order: &Order) -> io::Result<Self> {
        let dir = Scratch::new()?;
        let path = dir.path().join(Path::new(&order.path).file_name().unwrap_or("object".as_ref()));
        let size = object.save(&path).map_err(|error| {
            io::Error::other(format!("a copy of the object in /tmp, whose size is etl.tmp_mib: {error}"))
        })?;
        Ok(Self { path: path.to_string_lossy().into_owned(), size, _dir: dir })
    }
}

impl Server {
    /// The status of the answer to a request without a body. `None` if there is none within `most`.
    pub(super) fn status(&self, request: &[u8], most: Duration) -> Option<u16> {
        let mut server = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, self.port).into(), most).ok()?;
        server.set_read_timeout(Some(most)).and_then(|()| server.write_all(request)).ok()?;
        Some(http::answer(&server).ok()?.status)
    }

    pub(super) fn head(&self, method: Method, path: &str, query: &str, body: Framing) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        let host = format!("127.0.0.1:{}", self.port);
        let mut head = RequestHead::new(&mut out, method, path, query, &host).map_err(io::Error::other)?;
        head.header("Content-Type", "application/octet-stream").map_err(io::Error::other)?;
        head.finish(body, true);
        Ok(out)
    }

    fn connect(&self, node: &UnixStream) -> io::Result<TcpStream> {
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        server.set_nodelay(true).and_then(|()| server.set_nonblocking(true))?;
        if !self.has_websocket {
            return Ok(server);
        }
        let answer = http::answer(send(server, websocket::UPGRADE.to_vec(), None, node)?)?;
        match answer.status {
            101 => Ok(answer.from.from),
            status => {
                Err(io::Error::other(format!("the ETL program returned {status}: expected a WebSocket")))
            }
        }
    }

    /// Sends a request, and returns when the answer begins.
    fn ask<'n>(
        &self,
        mut request: Vec<u8>,
        mut object: Option<Object>,
        node: &'n UnixStream,
    ) -> io::Result<Output<'n, TcpStream>> {
        object.iter_mut().try_for_each(|object| object.take_begun(&mut request))?;
        let is_open = |server: &TcpStream| {
            server.peek(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        let idle = self.idle.lock().pop();
        let Some((server, _)) = idle.filter(|(server, since)| since.elapsed() < IDLE_MAX && is_open(server))
        else {
            return send(self.connect(node)?, request, object, node);
        };
        if object.as_ref().is_some_and(|object| !object.is_over()) {
            return send(server, request, object, node);
        }
        // The server may close the idle connection at this very moment. In that case, send the request again: all of it
        // is still in memory.
        let mut asked = send(server, request.clone(), None, node)?;
        asked.pump.until_readable(asked.from.as_fd())?;
        match asked.from.peek(&mut [0]) {
            Ok(1..) => Ok(asked),
            _ => send(self.connect(node)?, request, None, node),
        }
    }

    fn keep(&self, open: Output<'_, TcpStream>) {
        if open.pump.is_sent {
            self.idle.lock().push((open.from, Instant::now()));
        }
    }

    /// Transforms the object of one connection.
    pub(super) fn object(&self, node: &UnixStream) -> io::Result<()> {
        let (order, object) = Object::ordered(node)?;
        let mut out = BufWriter::with_capacity(GATHER_BYTES, node);
        match self.transform(&order, object, node, &mut out) {
            Ok(()) => write_frame(&mut out, Frame::End, &[])?,
            Err(error) if has_gone(node) => return Err(error),
            Err(error) => write_failure(&mut out, &error.to_string())?,
        }
        out.flush()?;
        // Shut the connection down, because a thread that serves this object to an `hpull` server may
        // still hold a clone of it.
        node.shutdown(Shutdown::Both)
    }

    fn transform(
        &self,
        order: &Order,
        mut object: Object,
        node: &UnixStream,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let wants_file = self.files && order.first;
        let is_streamed = |size: u64| self.pulls.is_none() || (order.first && size > PULLED_BYTES_MAX);
        let saved = match order.size {
            Some(size) if !wants_file && is_streamed(size) => None,
            _ => Some(Saved::new(&mut object, order)?),
        };
        let size = saved.as_ref().map(|saved| saved.size).or(order.size).unwrap_or(0);
        let file = saved.as_ref().filter(|_| wants_file).map(|saved| saved.path.as_str());
        if self.has_websocket {
            let request = websocket::request(order, size, file.map(encoded).as_deref());
            let mut server = self.ask(request, file.is_none().then_some(object), node)?;
            websocket::pass(&mut server, out)?;
            self.keep(server);
            return Ok(());
        }
        let (path, mut query) =
            (format!("/{}", encoded(&order.path)), format!("etl_args={}", encoded(&order.args)));
        if let Some(file) = file {
            // AIS escapes the path twice, and the servers expect that.
            query.push_str(&format!("&etl_fqn={}", encoded(&encoded(file))));
        }
        let mut offer = None;
        let (method, body, object) = match &self.pulls {
            Some(pulls) => {
                let file = saved.as_ref().map(|saved| Content::File(saved.path.clone()));
                offer = Some(pulls.offer(
                    &order.path,
                    file.unwrap_or(Content::Once(Some(object))),
                    size,
                    node,
                )?);
                (Method::Get, Framing::None, None)
            }
            None if wants_file => (Method::Put, Framing::Length(0), None),
            None => (Method::Put, Framing::Length(size), Some(object)),
        };
        let asked = self.ask(self.head(method, &path, &query, body)?, object, node)?;
        let mut answer = http::answer(asked)?;
        // End the offer early if the server has begun to fetch the object or got its file. Otherwise a slow client
        // would keep other objects with this path waiting.
        let _offer = offer.filter(|offer| !wants_file && !offer.was_read());
        pass(&mut answer, out)?;
        answer.reusable().into_iter().for_each(|open| self.keep(open));
        Ok(())
    }
}

fn send(
    server: TcpStream,
    request: Vec<u8>,
    object: Option<Object>,
    node: &UnixStream,
) -> io::Result<Output<'_, TcpStream>> {
    Ok(Output { pump: Pump::new(node, server.try_clone()?.into(), request, object), from: server })
}

/// Sends the server's answer to the node. The caller sends the `End` frame.
fn pass(answer: &mut Answer<Output<'_, TcpStream>>, node: &mut impl Write) -> io::Result<()> {
    if !(200..300).contains(&answer.status) {
        let mut text = Vec::new();
        // The beginning of the text is enough, so an error in the rest does not matter.
        let _ = answer.read(|piece| {
            text.extend_from_slice(piece);
            if text.len() < ETL_ERROR_BYTES_MAX { Ok(()) } else { Err(io::Error::other("enough")) }
        });
        return Err(io::Error::other(match String::from_utf8_lossy(&text).trim() {
            "" => format!("it returned {} without a reason", answer.status),
            text => text.to_owned(),
        }));
    }
    match answer.body {
        BodyEnd::Length(size) => {
            write_frame(node, Frame::Size, &size.to_le_bytes())?;
            answer.begun.truncate(usize::try_from(size).unwrap_or(usize::MAX));
            if !answer.begun.is_empty() {
                write_frame(node, Frame::Data, &answer.begun)?;
            }
            answer.from.pass(size - answer.begun.len() as u64, node)
        }
        BodyEnd::Chunked => answer.read(|piece| {
            write_frame(node, Frame::Data, piece)?;
            // Pass large pieces on at once, so that a long result is streamed.
            if piece.len() >= 4096 { node.flush() } else { Ok(()) }
        }),
        BodyEnd::Close => Err(io::Error::other(
            "its response has neither a length nor chunks, so a broken one would look complete",
        )),
    }
}
