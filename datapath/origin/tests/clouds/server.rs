//! An HTTP server on loopback whose answers a test gives. It counts the requests, and breaks them off as the test asks.

#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use percent_encoding::percent_decode_str;

/// A request. The path is as it was sent, and the names of header fields are in lower case.
#[derive(Clone, Debug, Default)]
pub(crate) struct Asked {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Asked {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub(crate) fn param(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The fields of a form. Other bodies have none: a debug build needs seconds to parse an object, and holds a lock meanwhile.
    pub(crate) fn form(&self) -> BTreeMap<String, String> {
        let is_form = self.header("content-type").starts_with("application/x-www-form-urlencoded");
        if is_form { pairs(&self.text()) } else { BTreeMap::new() }
    }
}

/// An answer: status, header lines without line ends, and body.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<String>,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    pub(crate) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: Vec::new(), body: body.into() }
    }

    pub(crate) fn with(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.headers.push(format!("{name}: {value}"));
        self
    }

    /// The answer with the part of its body that the request's Range header names.
    pub(crate) fn in_range(self, asked: &Asked) -> Self {
        let size = self.body.len();
        let Some((first, last)) =
            asked.header("range").strip_prefix("bytes=").and_then(|r| r.split_once('-'))
        else {
            return self;
        };
        let (start, end) = match (first.parse::<usize>(), last.parse::<usize>()) {
            (Ok(first), Ok(last)) => (first, size.min(last + 1)),
            (Ok(first), Err(_)) => (first, size),
            (Err(_), last) => (size.saturating_sub(last.unwrap()), size),
        };
        if start >= size {
            return Self::new(416, "").with("Content-Range", format!("bytes */{size}"));
        }
        let range = format!("bytes {start}-{}/{size}", end - 1);
        Self { status: 206, body: self.body[start..end].to_vec(), ..self }.with("Content-Range", range)
    }
}

/// The fault that one request meets instead of its normal answer.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// This answer, and nothing is changed.
    Answer(Reply),
    /// The request is carried out, and the connection closed without an answer.
    Lose,
    /// The connection is closed after this many bytes of the body.
    Cut(usize),
}

#[derive(Default)]
struct Log {
    asked: Vec<String>,
    /// Faults by the beginning of method, path and query.
    faults: Vec<(String, Fault)>,
}

/// The server. It runs until the process ends.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) port: u16,
    log: Arc<Mutex<Log>>,
}

impl Server {
    pub(crate) fn start(answer: impl Fn(&Asked) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (log, answer) = (Arc::<Mutex<Log>>::default(), Arc::new(answer));
        let shared = log.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (log, answer) = (shared.clone(), answer.clone());
                // If a client disconnects, only its own thread ends.
                std::thread::spawn(move || drop(serve(&stream, &log, &*answer)));
            }
        });
        Self { port, log }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Injects a fault into the next request whose method, path and query begin with `begins`, such as `GET /b`.
    pub(crate) fn fail(&self, begins: &str, fault: Fault) {
        self.log.lock().unwrap().faults.push((begins.to_owned(), fault));
    }

    /// Methods and paths of the requests since the last call.
    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.log.lock().unwrap().asked)
    }
}

fn pairs(text: &str) -> BTreeMap<String, String> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = text
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

fn serve(mut stream: &TcpStream, log: &Mutex<Log>, answer: &dyn Fn(&Asked) -> Reply) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if reader.read_until(b'\n', &mut head)? == 0 {
                return Ok(());
            }
        }
        let head = String::from_utf8_lossy(&head).into_owned();
        let (line, fields) = head.split_once("\r\n").unwrap_or_default();
        let mut words = line.split(' ').map(str::to_owned);
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let fields = fields.lines().filter_map(|field| field.split_once(": "));
        let mut asked = Asked {
            method,
            path: path.to_owned(),
            query: pairs(query),
            headers: fields.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect(),
            body: Vec::new(),
        };
        asked.body = vec![0; asked.header("content-length").parse().unwrap_or(0)];
        reader.read_exact(&mut asked.body)?;
        let line = format!("{} {}", asked.method, asked.path);
        let fault = {
            let mut log = log.lock().unwrap();
            log.asked.push(line.clone());
            let line = format!("{line}?{query}");
            let at = log.faults.iter().position(|(begins, _)| line.starts_with(begins));
            at.map(|at| log.faults.remove(at).1)
        };
        let (reply, cut) = match fault {
            Some(Fault::Answer(reply)) => (reply, None),
            Some(Fault::Lose) => {
                answer(&asked);
                return stream.shutdown(Shutdown::Both);
            }
            Some(Fault::Cut(bytes)) => (answer(&asked), Some(bytes)),
            None => (answer(&asked), None),
        };
        let mut head = format!("HTTP/1.1 {} -\r\n", reply.status);
        if !reply.headers.iter().any(|line| line.starts_with("Content-Length")) {
            head += &format!("Content-Length: {}\r\n", reply.body.len());
        }
        reply.headers.iter().for_each(|line| head += &format!("{line}\r\n"));
        stream.write_all((head + "\r\n").as_bytes())?;
        let body = if asked.method == "HEAD" { &[][..] } else { &reply.body };
        stream.write_all(&body[..cut.unwrap_or(usize::MAX).min(body.len())])?;
        if cut.is_some() {
            return stream.shutdown(Shutdown::Both);
        }
    }
}
