//! Sends objects to an HTTP server that runs in the sandbox: the transformers of AIS's images.
//!
//! | the server | the request |
//! |---|---|
//! | takes objects (`hpush`, `ws`) | `PUT /BUCKET/OBJECT?etl_args=...` with the object as body |
//! | wants a file (`ETL_DIRECT_FQN`) | the same without a body, and with the file's path in `etl_fqn` |
//! | asks for objects (`hpull`) | `GET /BUCKET/OBJECT?etl_args=...` |

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_http::{Framing, Method, RequestHead};
use weir_types::limits::{ETL_ERROR_BYTES_MAX, ETL_PIECE_BYTES_MAX};

use super::http::{self, Answer, Length};
use super::pull::Pulls;
use super::scratch::Scratch;
use super::stdio::read_order;
use super::{Children, READY, accept_forever, command_of, report, small};
use crate::frames::{Frame, Order, read_frame, write_failure, write_frame};
use crate::launch::{Launch, Program};

/// Pause between two health checks of a server that starts.
const LOOK: Duration = Duration::from_millis(50);

/// Longest idle time after which a connection is still reused. uvicorn closes idle connections after 5 s.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// A server, and how it gets its objects.
struct Server {
    port: u16,
    health: String,
    pulls: Option<Arc<Pulls>>,
    files: bool,
    /// Open connections that no worker uses, with the time of their last answer.
    idle: Mutex<Vec<(TcpStream, Instant)>>,
}

pub(super) fn serve(launch: &Launch, listener: &UnixListener, children: &Children) -> String {
    let Program::Server { command: words, port, health, pulls, files } = &launch.program else {
        return "no server".into();
    };
    let (pulls, url) = match pulls.then(Pulls::start).transpose() {
        Ok(started) => started.unzip(),
        Err(error) => return format!("a listener for the transformer: {error}"),
    };
    let mut command = command_of(launch, words);
    command.stdin(Stdio::null());
    if let Some(url) = url {
        command.env("AIS_TARGET_URL", url);
    }
    // The log is standard error. Standard output belongs to this process.
    match io::stderr().as_fd().try_clone_to_owned() {
        Ok(log) => command.stdout(log),
        Err(error) => return format!("standard error: {error}"),
    };
    let id = match children.spawn(&mut command) {
        Ok((_, id)) => id,
        Err(error) => return format!("{}: {error}", words.join(" ")),
    };
    let server = Server { port: *port, health: health.clone(), pulls, files: *files, idle: Mutex::default() };
    let workers = launch.workers;
    match listener.try_clone() {
        Ok(listener) => drop(thread::spawn(move || {
            while !server.is_ready() {
                thread::sleep(LOOK);
            }
            report(READY);
            accept_forever(&listener, workers, |node| server.object(node));
        })),
        Err(error) => return format!("its socket: {error}"),
    }
    format!("its program ended: {}", children.wait(id))
}

/// Percent-encodes all characters that could have a meaning in a path or a query.
fn encoded(text: &str) -> String {
    const MEANT: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');
    utf8_percent_encode(text, MEANT).to_string()
}

/// The body of a request.
enum Source {
    Nothing,
    /// The object as it arrives from the node, with its size in bytes.
    Node(u64),
    File(File, u64),
}

/// An object as a file with its own name.
struct Spooled {
    path: PathBuf,
    _dir: Scratch,
}

impl Spooled {
    fn new(node: &mut UnixStream, order: &Order) -> io::Result<Self> {
        let dir = Scratch::new()?;
        let path = dir.path().join(Path::new(&order.path).file_name().unwrap_or("object".as_ref()));
        let (mut out, mut content) = (File::create(&path)?, Vec::new());
        while read_frame(node, &mut content)? != Frame::End {
            out.write_all(&content)?;
        }
        Ok(Self { path, _dir: dir })
    }
}

impl Server {
    fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))
    }

    fn is_ready(&self) -> bool {
        let asked = || {
            let mut server = self.connect()?;
            server.write_all(&self.head(Method::Get, &self.health, "", Framing::None)?)?;
            Ok::<_, io::Error>(http::answer(&server)?.status)
        };
        asked().is_ok_and(|status| status == 200)
    }

    fn head(&self, method: Method, path: &str, query: &str, body: Framing) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        let host = format!("127.0.0.1:{}", self.port);
        let mut head = RequestHead::new(&mut out, method, path, query, &host).map_err(io::Error::other)?;
        head.header("Content-Type", "application/octet-stream").map_err(io::Error::other)?;
        head.finish(body, matches!(body, Framing::Length(1..=small::BYTES_MAX)));
        Ok(out)
    }

    fn small_object(&self, mut request: Vec<u8>, node: &UnixStream) -> io::Result<()> {
        let (mut frames, mut content) = (BufReader::new(node), Vec::new());
        while read_frame(&mut frames, &mut content)? != Frame::End {
            request.append(&mut content);
        }
        let idle = self.idle.lock().pop().filter(|(_, since)| since.elapsed() < IDLE_MAX);
        let mut answer = match idle.map(|(server, _)| small::ask(server, &request, node)) {
            // The server may have closed the idle connection, so a failure is retried on a new one. An error of the
            // kind `Other` is not retried: it means that the node has stopped waiting.
            Some(asked) if asked.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::Other) => {
                asked?
            }
            _ => small::ask(self.connect()?, &request, node)?,
        };
        pass(&mut answer, node)?;
        if answer.status == 200 {
            self.idle.lock().extend(answer.reusable().map(|open| (open.server, Instant::now())));
        }
        Ok(())
    }

    fn object(&self, node: UnixStream) -> io::Result<()> {
        let mut input = node.try_clone()?;
        write_frame(&mut &node, Frame::Worker, &[0; 4])?;
        let order = read_order(&mut input)?;
        let wants_file = self.files && order.first;
        let spooled = match order.size {
            Some(_) if self.pulls.is_none() && !wants_file => None,
            _ => Some(Spooled::new(&mut input, &order)?),
        };
        let pulled = self.pulls.as_ref().zip(spooled.as_ref());
        let _pulled = pulled.map(|(pulls, file)| pulls.offer(&order.path, file.path.clone()));
        let mut query = format!("etl_args={}", encoded(&order.args));
        let (method, source) = match &spooled {
            None => (Method::Put, Source::Node(order.size.unwrap_or(0))),
            Some(_) if self.pulls.is_some() => (Method::Get, Source::Nothing),
            Some(Spooled { path, .. }) if wants_file => {
                // AIS escapes the path twice, and the servers expect that.
                query.push_str(&format!("&etl_fqn={}", encoded(&encoded(&path.to_string_lossy()))));
                (Method::Put, Source::Nothing)
            }
            Some(Spooled { path, .. }) => {
                let file = File::open(path)?;
                let size = file.metadata()?.len();
                (Method::Put, Source::File(file, size))
            }
        };
        let framing = match &source {
            Source::Nothing if method == Method::Get => Framing::None,
            Source::Nothing => Framing::Length(0),
            Source::Node(size) | Source::File(_, size) => Framing::Length(*size),
        };
        let head = self.head(method, &format!("/{}", encoded(&order.path)), &query, framing)?;
        if let Source::Node(..=small::BYTES_MAX) = source {
            return self.small_object(head, &node);
        }
        let mut server = self.connect()?;
        server.write_all(&head)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                feed(input, &server, source);
                // The node has gone, or has its answer.
                let _ = server.shutdown(Shutdown::Both);
            });
            let passed = http::answer(&server).and_then(|mut answer| pass(&mut answer, &node));
            let _ = node.shutdown(Shutdown::Both);
            passed
        })
    }
}

/// Sends the object to the server. A server need not read all of it. Returns when the node closes the
/// connection.
fn feed(mut node: UnixStream, mut server: &TcpStream, source: Source) {
    if let Source::File(mut file, _) = source {
        // If this fails, the server's answer says so.
        let _ = io::copy(&mut file, &mut server);
    }
    let (mut content, mut takes) = (Vec::with_capacity(ETL_PIECE_BYTES_MAX), true);
    while let Ok(frame) = read_frame(&mut node, &mut content) {
        takes = takes && frame == Frame::Data && server.write_all(&content).is_ok();
    }
}

/// Sends the server's answer to the node.
fn pass(answer: &mut Answer<impl Read>, node: &UnixStream) -> io::Result<()> {
    let mut node = BufWriter::with_capacity(ETL_PIECE_BYTES_MAX, node);
    let status = answer.status;
    if !(200..300).contains(&status) {
        let mut text = Vec::new();
        // The beginning of the text is enough, so an error in the rest does not matter.
        let _ = answer.read(|piece| {
            text.extend_from_slice(piece);
            if text.len() < ETL_ERROR_BYTES_MAX { Ok(()) } else { Err(io::Error::other("enough")) }
        });
        let text = String::from_utf8_lossy(&text);
        write_failure(
            &mut node,
            if text.trim().is_empty() { "it answered without a reason" } else { &text },
        )?;
        return node.flush();
    }
    match answer.body {
        Length::Known(size) => write_frame(&mut node, Frame::Size, &size.to_le_bytes())?,
        Length::Chunked => {}
        Length::Unknown => {
            let text = "its answer has neither a length nor chunks, so a broken one would look complete";
            write_failure(&mut node, text)?;
            return node.flush();
        }
    }
    answer.read(|piece| {
        write_frame(&mut node, Frame::Data, piece)?;
        // Pass large pieces on at once, so that a long result is streamed.
        if piece.len() >= 4096 { node.flush() } else { Ok(()) }
    })?;
    write_frame(&mut node, Frame::End, &[])?;
    node.flush()
}
