//! An S3 server that has an object for every name. The name's first directory determines the content. The
//! server can stop in the middle of a body until the test tells it to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};

use super::oracle::{MARKS, Object};

/// The directory of held objects. Their bodies stop in the middle until the test releases them.
pub(crate) const HELD: &str = "held";
/// Like [`HELD`], but the connection breaks after the release.
pub(crate) const CUT: &str = "cut";

pub(crate) struct Origin {
    pub(crate) port: u16,
    shared: Arc<Shared>,
}

struct Shared {
    objects: BTreeMap<&'static str, Object>,
    /// Names of released objects.
    released: Mutex<BTreeSet<String>>,
    change: Condvar,
}

impl Origin {
    /// Starts the server, which runs until the process ends.
    pub(crate) fn start(objects: impl IntoIterator<Item = (&'static str, Object)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let objects = objects.into_iter().collect();
        let shared = Arc::new(Shared { objects, released: Mutex::default(), change: Condvar::new() });
        let serving = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = serving.clone();
                // If a client disconnects, only its own thread ends.
                std::thread::spawn(move || drop(shared.serve(stream)));
            }
        });
        Self { port, shared }
    }

    /// The object with this name, if any.
    pub(crate) fn object(&self, name: &str) -> Option<Object> {
        self.shared.object(name).cloned()
    }

    /// Continues the body of a held object.
    pub(crate) fn release(&self, name: &str) {
        self.shared.released.lock().unwrap().insert(name.to_owned());
        self.shared.change.notify_all();
    }
}

impl Shared {
    fn object(&self, name: &str) -> Option<&Object> {
        self.objects.get(name.split('/').next()?)
    }

    fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        while let Some(line) = lines.next().transpose()? {
            let mut range = None;
            for field in lines.by_ref() {
                let field = field?.to_ascii_lowercase();
                if field.is_empty() {
                    break;
                }
                range = range.or(field.strip_prefix("range: bytes=").map(str::to_owned));
            }
            let mut words = line.split(' ');
            let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let path = path.split('?').next().unwrap_or_default();
            let name = path.trim_start_matches('/').split_once('/').map_or("", |(_, name)| name);
            self.answer(&mut stream, method, name, range.as_deref())?;
        }
        Ok(())
    }

    /// `name` is empty for requests about the bucket.
    fn answer(
        &self,
        stream: &mut TcpStream,
        method: &str,
        name: &str,
        range: Option<&str>,
    ) -> std::io::Result<()> {
        if name.is_empty() {
            return stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
        let Some(object) = self.object(name) else {
            return stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
        };
        let size = object.content.len();
        let Some((first, end)) = bytes(range, size) else {
            let head =
                format!("HTTP/1.1 416 -\r\nContent-Range: bytes */{size}\r\nContent-Length: 0\r\n\r\n");
            return stream.write_all(head.as_bytes());
        };
        let mut head = match range {
            None => "HTTP/1.1 200 OK\r\n".to_owned(),
            Some(_) => format!("HTTP/1.1 206 -\r\nContent-Range: bytes {first}-{}/{size}\r\n", end - 1),
        };
        MARKS.iter().for_each(|(name, value)| head.extend([name, ": ", value, "\r\n"]));
        let tags = format!("ETag: \"{}\"\r\nLast-Modified: {}\r\n", object.etag, object.date(0));
        stream.write_all(format!("{head}{tags}Content-Length: {}\r\n\r\n", end - first).as_bytes())?;
        if method == "HEAD" {
            return Ok(());
        }
        let mut body = &object.content[first..end];
        if range.is_none() && [HELD, CUT].iter().any(|dir| name.starts_with(dir)) {
            let (sent, rest) = body.split_at(size / 2);
            stream.write_all(sent)?;
            self.wait(name);
            if name.starts_with(CUT) {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            body = rest;
        }
        stream.write_all(body)
    }

    fn wait(&self, name: &str) {
        let released = self.released.lock().unwrap();
        drop(self.change.wait_while(released, |released| !released.contains(name)).unwrap());
    }
}

/// Start and end of a range in the node's format. `None` if the object has none of its bytes.
fn bytes(range: Option<&str>, size: usize) -> Option<(usize, usize)> {
    let Some(range) = range else { return Some((0, size)) };
    let (first, last) = range.split_once('-')?;
    let (first, end) = match first.parse::<usize>() {
        Err(_) => (size.saturating_sub(last.parse().ok()?), size),
        Ok(first) => (first, last.parse::<usize>().map_or(size, |last| last.saturating_add(1).min(size))),
    };
    (first < end).then_some((first, end))
}
