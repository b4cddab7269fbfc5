//! An HTTP server with objects that an S3 client can list, and that any client can read. It counts its
//! requests, and breaks or holds answers on demand.

#![allow(dead_code, reason = "each test uses what it needs")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Bound;
use std::sync::{Arc, Condvar, Mutex};

/// An object, with the ETag by which clients tell its versions apart.
#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) content: Arc<Vec<u8>>,
    pub(crate) etag: String,
}

/// Requests so far.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Counts {
    pub(crate) lists: usize,
    pub(crate) heads: usize,
    pub(crate) gets: usize,
    /// GETs with a range.
    pub(crate) ranges: usize,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    counts: Counts,
    /// Bytes of objects that GETs have asked for.
    sent: usize,
    /// Number of GETs to answer. All further ones wait. `None` answers all.
    served_max: Option<usize>,
    /// If set, the next answer to a GET without a range breaks off after this many bytes.
    cut: Option<usize>,
    /// An object that is replaced once that connection has broken.
    change: Option<(String, Object)>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    change: Condvar,
}

pub(crate) struct Origin {
    pub(crate) port: u16,
    shared: Arc<Shared>,
}

impl Origin {
    /// Starts the server, which runs until the process ends.
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared::default());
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

    pub(crate) fn put(&self, name: &str, content: Vec<u8>, etag: &str) {
        let object = Object { content: Arc::new(content), etag: etag.to_owned() };
        self.shared.state.lock().unwrap().objects.insert(name.to_owned(), object);
    }

    pub(crate) fn counts(&self) -> Counts {
        self.shared.state.lock().unwrap().counts
    }

    pub(crate) fn sent(&self) -> usize {
        self.shared.state.lock().unwrap().sent
    }

    /// Answers this many GETs, and lets all others wait until the next call.
    pub(crate) fn serve_only(&self, served_max: Option<usize>) {
        self.shared.state.lock().unwrap().served_max = served_max;
        self.shared.change.notify_all();
    }

    /// Breaks the connection of the next GET without a range after this many bytes of the body.
    pub(crate) fn cut_next(&self, bytes: usize) {
        self.shared.state.lock().unwrap().cut = Some(bytes);
    }

    /// Replaces an object when that connection has broken.
    pub(crate) fn change_after_cut(&self, name: &str, content: Vec<u8>, etag: &str) {
        let object = Object { content: Arc::new(content), etag: etag.to_owned() };
        self.shared.state.lock().unwrap().change = Some((name.to_owned(), object));
    }
}

impl Shared {
    fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        while let Some(line) = lines.next().transpose()? {
            let mut fields = BTreeMap::new();
            for field in lines.by_ref() {
                match field?.split_once(": ") {
                    Some((name, value)) => drop(fields.insert(name.to_ascii_lowercase(), value.to_owned())),
                    None => break,
                }
            }
            let mut words = line.split(' ');
            let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let name = path.trim_start_matches('/').split_once('/').map_or("", |(_, name)| name);
            match (method, name) {
                ("HEAD", "") => {
                    // A bucket of this origin would keep its S3 name from a local one.
                    let status = if path.trim_matches('/') == "b" { "200 OK" } else { "404 Not Found" };
                    stream.write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes())?
                }
                (_, "") => self.list(&mut stream, query)?,
                _ => self.object(&mut stream, method, name, &fields)?,
            }
        }
        Ok(())
    }

    fn list(&self, stream: &mut TcpStream, query: &str) -> std::io::Result<()> {
        let of = |name: &str| {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(n, _)| *n == name).map_or("", |(_, value)| value).replace("%2F", "/")
        };
        let limit = of("max-keys").parse().unwrap_or(1000);
        let after = of("continuation-token").max(of("start-after"));
        let mut state = self.state.lock().unwrap();
        state.counts.lists += 1;
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let prefix = of("prefix");
        let mut found = state.objects.range(range).filter(|(name, _)| name.starts_with(&prefix));
        let page: Vec<_> = found.by_ref().take(limit).collect();
        let row = |(name, object): &(&String, &Object)| {
            format!(
                "<Contents><Key>{name}</Key><LastModified>2025-03-04T05:06:07.000Z</LastModified>\
                 <ETag>&quot;{}&quot;</ETag><Size>{}</Size><StorageClass>STANDARD</StorageClass></Contents>",
                object.etag,
                object.content.len()
            )
        };
        let next = match (found.next(), page.last()) {
            (Some(_), Some((last, _))) => {
                format!(
                    "<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>"
                )
            }
            _ => "<IsTruncated>false</IsTruncated>".to_owned(),
        };
        let rows: String = page.iter().map(row).collect();
        let body = format!("<ListBucketResult><Name>b</Name>{next}{rows}</ListBucketResult>");
        drop(state);
        let head = format!(
            "HTTP/1.1 200 OK\r\nServer: AmazonS3\r\nx-amz-bucket-region: us-east-1\r\nContent-Type: application/xml\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all((head + &body).as_bytes())
    }

    fn object(
        &self,
        stream: &mut TcpStream,
        method: &str,
        name: &str,
        fields: &BTreeMap<String, String>,
    ) -> std::io::Result<()> {
        let mut state = self.state.lock().unwrap();
        let range = fields.get("range").filter(|_| method == "GET");
        match method {
            "HEAD" => state.counts.heads += 1,
            _ => state.counts.gets += 1,
        }
        state.counts.ranges += usize::from(range.is_some());
        let number = state.counts.gets;
        let waits = |state: &mut State| method == "GET" && state.served_max.is_some_and(|max| number > max);
        let mut state = self.change.wait_while(state, waits).unwrap();
        let Some(Object { content, etag }) = state.objects.get(name).cloned() else {
            return stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
        };
        let etag = format!("\"{etag}\"");
        // If `If-Range` names another version, a range is useless to the client, so send the whole object.
        let is_other = fields.get("if-range").is_some_and(|expected| *expected != etag);
        let range = range.filter(|_| !is_other).and_then(|range| bytes(range, content.len()));
        let cut = state.cut.take_if(|_| method == "GET" && range.is_none());
        let (first, end) = range.unwrap_or((0, content.len()));
        state.sent += if method == "GET" { end - first } else { 0 };
        drop(state);
        let status = match range {
            None => "200 OK\r\n".to_owned(),
            Some(_) => format!("206 -\r\nContent-Range: bytes {first}-{}/{}\r\n", end - 1, content.len()),
        };
        let head = format!(
            "HTTP/1.1 {status}ETag: {etag}\r\nLast-Modified: Tue, 04 Mar 2025 05:06:07 GMT\r\nAccept-Ranges: bytes\r\n\
             Content-Type: text/x\r\nContent-Length: {}\r\n\r\n",
            end - first
        );
        stream.write_all(head.as_bytes())?;
        if method == "HEAD" {
            return Ok(());
        }
        match cut {
            Some(bytes) => {
                stream.write_all(&content[..bytes])?;
                let mut state = self.state.lock().unwrap();
                if let Some((name, object)) = state.change.take() {
                    state.objects.insert(name, object);
                }
                Err(std::io::ErrorKind::ConnectionAborted.into())
            }
            None => stream.write_all(&content[first..end]),
        }
    }
}

/// Start and end of a range such as `bytes=5-` or `bytes=0-9`.
fn bytes(range: &str, size: usize) -> Option<(usize, usize)> {
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    let first = first.parse().ok()?;
    let end = last.parse::<usize>().map_or(size, |last| last.saturating_add(1).min(size));
    (first < end).then_some((first, end))
}
