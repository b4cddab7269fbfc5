//! An S3 server that fails as a test asks for. It has one bucket of any name, keeps all objects in memory, and
//! counts the requests by kind.

#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use weir_types::{ChecksumKind, checksum};

/// A fault that one request gets instead of its normal answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// The normal answer.
    Serve,
    /// The request is read and refused with this status and code.
    Refuse(u16, &'static str),
    /// The request is refused as soon as its head has arrived. The rest of it is read and dropped.
    RefuseEarly(u16, &'static str),
    /// Like `RefuseEarly`, but the connection is closed at once.
    RefuseAndReset(u16, &'static str),
    /// The request is carried out, and the connection closed without an answer.
    Lose,
    /// The request is carried out, and gets an answer with this status and body.
    Unclear(u16, &'static str),
    /// The request is read, and the connection closed. Nothing is changed.
    Drop,
    /// The answer has status 200, and an error with this code in its document. Nothing is changed.
    ErrorIn200(&'static str),
    /// A bit of the body flips on the way.
    Flip,
    /// One key of a mass deletion is refused.
    RefuseKey(&'static str),
    /// The request is carried out. Its answer waits until the test calls [`FaultOrigin::release`].
    Hold,
    /// The request waits for the release first, and is then carried out.
    HoldBefore,
    /// Like `HoldBefore`, but the answer begins at once with status 200, as S3's does for a long copy.
    HoldAfterHead,
}

/// One stored object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) body: Vec<u8>,
    pub(crate) etag: String,
    /// The header fields that describe it, in lower case.
    pub(crate) headers: BTreeMap<String, String>,
}

/// Key, header fields and parts of an upload.
type Upload = (String, BTreeMap<String, String>, BTreeMap<u32, Stored>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Stored>,
    uploads: BTreeMap<String, Upload>,
    begun: usize,
    /// Number of PUT and DELETE requests that were carried out.
    changes: usize,
    faults: BTreeMap<&'static str, VecDeque<Fault>>,
    counts: BTreeMap<&'static str, usize>,
    releases: usize,
    held: usize,
}

/// The server. It runs until the process ends.
pub(crate) struct FaultOrigin {
    pub(crate) port: u16,
    state: Arc<(Mutex<State>, Condvar)>,
}

struct Asked {
    kind: &'static str,
    key: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// Status, header lines and body.
type Reply = (u16, Vec<String>, Vec<u8>);

impl FaultOrigin {
    pub(crate) fn start() -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    /// The server on an address of the caller's choice.
    pub(crate) fn on(listener: TcpListener) -> Self {
        let port = listener.local_addr().unwrap().port();
        let state: Arc<(Mutex<State>, Condvar)> = Arc::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = shared.clone();
                // If a client disconnects, only its own thread ends.
                std::thread::spawn(move || drop(serve(&stream, &shared)));
            }
        });
        Self { port, state }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.0.lock().unwrap()
    }

    /// Injects these faults into the next requests of a kind, one into each.
    pub(crate) fn fail(&self, kind: &'static str, faults: &[Fault]) {
        self.state().faults.insert(kind, faults.iter().copied().collect());
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) {
        self.state().faults.clear();
    }

    /// Waits until a request is held. One that was released but has not woken up yet does not count.
    pub(crate) fn wait_for_held(&self) {
        drop(self.state.1.wait_while(self.state(), |state| state.held <= state.releases).unwrap());
    }

    /// Waits for the head of a request of this kind.
    pub(crate) fn wait_for(&self, kind: &str) {
        drop(self.state.1.wait_while(self.state(), |state| !state.counts.contains_key(kind)).unwrap());
    }

    /// Lets one held request continue.
    pub(crate) fn release(&self) {
        self.state().releases += 1;
        self.state.1.notify_all();
    }

    pub(crate) fn object(&self, key: &str) -> Option<Stored> {
        self.state().objects.get(key).cloned()
    }

    pub(crate) fn put(&self, key: &str, body: &[u8]) {
        self.state().objects.insert(key.to_owned(), stored(body.to_vec(), BTreeMap::new()));
    }

    /// Like [`Self::put`], but with a given ETag. This saves computing the MD5 of a large object.
    pub(crate) fn put_as(&self, key: &str, body: &[u8], etag: &str) {
        let object = Stored { body: body.to_vec(), etag: etag.to_owned(), headers: BTreeMap::new() };
        self.state().objects.insert(key.to_owned(), object);
    }

    /// Forgets all objects, faults and counts.
    pub(crate) fn reset(&self) {
        *self.state() = State::default();
    }

    pub(crate) fn remove(&self, key: &str) {
        self.state().objects.remove(key);
    }

    pub(crate) fn uploads(&self) -> usize {
        self.state().uploads.len()
    }

    /// The number of PUT and DELETE requests that were carried out so far.
    pub(crate) fn changes(&self) -> usize {
        self.state().changes
    }

    /// The number of requests of a kind so far.
    pub(crate) fn count(&self, kind: &str) -> usize {
        self.state().counts.get(kind).copied().unwrap_or(0)
    }
}

fn stored(body: Vec<u8>, headers: BTreeMap<String, String>) -> Stored {
    Stored { etag: checksum::of(ChecksumKind::Md5, &body).hex(), body, headers }
}

fn serve(stream: &TcpStream, shared: &(Mutex<State>, Condvar)) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if reader.read_until(b'\n', &mut head)? == 0 {
                return Ok(());
            }
        }
        let (mut asked, length, method) = parse(&String::from_utf8_lossy(&head));
        let fault = {
            let mut state = shared.0.lock().unwrap();
            *state.counts.entry(asked.kind).or_default() += 1;
            shared.1.notify_all();
            state.faults.get_mut(asked.kind).and_then(VecDeque::pop_front)
        };
        if let Some(Fault::RefuseEarly(status, code) | Fault::RefuseAndReset(status, code)) = fault {
            send(stream, &method, error(status, code))?;
            if let Some(Fault::RefuseEarly(..)) = fault {
                stream.shutdown(Shutdown::Write)?;
                io::copy(&mut reader, &mut io::sink())?;
            }
            return stream.shutdown(Shutdown::Both);
        }
        asked.body = vec![0; length];
        reader.read_exact(&mut asked.body)?;
        let reply = match fault {
            None | Some(Fault::Serve) => carry_out(&mut shared.0.lock().unwrap(), &asked),
            Some(Fault::Flip) => {
                asked.body[length / 2] ^= 1;
                carry_out(&mut shared.0.lock().unwrap(), &asked)
            }
            Some(Fault::Refuse(status, code)) => error(status, code),
            Some(Fault::ErrorIn200(code)) => (200, Vec::new(), error(500, code).2),
            Some(Fault::RefuseKey(key)) => {
                asked.headers.remove("content-md5");
                let body = String::from_utf8_lossy(&asked.body).replace(&format!("<Key>{key}</Key>"), "");
                carry_out(&mut shared.0.lock().unwrap(), &Asked { body: body.into_bytes(), ..asked });
                let error = format!("<Error><Key>{key}</Key><Code>AccessDenied</Code></Error>");
                (200, Vec::new(), format!("<DeleteResult>{error}</DeleteResult>").into_bytes())
            }
            Some(Fault::Drop) => return stream.shutdown(Shutdown::Both),
            Some(Fault::Lose) => {
                carry_out(&mut shared.0.lock().unwrap(), &asked);
                return stream.shutdown(Shutdown::Both);
            }
            Some(Fault::Unclear(status, body)) => {
                carry_out(&mut shared.0.lock().unwrap(), &asked);
                (status, Vec::new(), body.into())
            }
            Some(Fault::Hold) => {
                let reply = carry_out(&mut shared.0.lock().unwrap(), &asked);
                hold(shared);
                reply
            }
            Some(Fault::HoldBefore) => {
                hold(shared);
                carry_out(&mut shared.0.lock().unwrap(), &asked)
            }
            Some(Fault::HoldAfterHead) => {
                let mut stream = stream;
                stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")?;
                hold(shared);
                stream.write_all(&carry_out(&mut shared.0.lock().unwrap(), &asked).2)?;
                return stream.shutdown(Shutdown::Both);
            }
            Some(Fault::RefuseEarly(..) | Fault::RefuseAndReset(..)) => unreachable!("answered above"),
        };
        send(stream, &method, reply)?;
    }
}

fn hold((state, change): &(Mutex<State>, Condvar)) {
    let mut state = state.lock().unwrap();
    state.held += 1;
    change.notify_all();
    let mut state = change.wait_while(state, |state| state.releases == 0).unwrap();
    state.releases -= 1;
    state.held -= 1;
}

fn send(mut stream: &TcpStream, method: &str, (status, headers, body): Reply) -> io::Result<()> {
    let length = if headers.iter().any(|line| line.starts_with("Content-Length")) {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    let fields: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
    let date = "Date: Tue, 04 Mar 2025 05:06:07 GMT\r\n";
    let mut out = format!("HTTP/1.1 {status} -\r\n{date}{length}{fields}\r\n").into_bytes();
    if method != "HEAD" && status != 204 {
        out.extend(body);
    }
    stream.write_all(&out)
}

fn error(status: u16, code: &str) -> Reply {
    (status, Vec::new(), format!("<Error><Code>{code}</Code><Message>{code}</Message></Error>").into_bytes())
}

fn parse(head: &str) -> (Asked, usize, String) {
    let mut lines = head.lines();
    let mut words = lines.next().unwrap_or_default().split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let decode = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    let key = path.trim_start_matches('/').split_once('/').map_or(String::new(), |(_, key)| decode(key));
    let pair = |text: &str| {
        text.split_once('=').map_or((decode(text), String::new()), |(k, v)| (decode(k), decode(v)))
    };
    let query: BTreeMap<String, String> = query.split('&').filter(|t| !t.is_empty()).map(pair).collect();
    let field = |line: &str| line.split_once(':').map(|(k, v)| (k.to_ascii_lowercase(), v.trim().to_owned()));
    let headers: BTreeMap<String, String> = lines.filter_map(field).collect();
    let has = |name: &str| query.contains_key(name);
    let kind = match method {
        _ if key.is_empty() && has("delete") => "DELETES",
        _ if key.is_empty() => "BUCKET",
        _ if has("tagging") => "TAGS",
        "PUT" if headers.contains_key("x-amz-copy-source") => "COPY",
        "PUT" if has("uploadId") => "PART",
        "GET" if has("uploadId") => "PARTS",
        "PUT" => "PUT",
        "POST" if has("uploads") => "CREATE",
        "POST" => "COMPLETE",
        "DELETE" if has("uploadId") => "ABORT",
        "DELETE" => "DELETE",
        "HEAD" => "HEAD",
        _ if headers.contains_key("range") => "RANGE",
        _ => "GET",
    };
    let length = headers.get("content-length").and_then(|n| n.parse().ok()).unwrap_or(0);
    (Asked { kind, key, query, headers, body: Vec::new() }, length, method.to_owned())
}

fn carry_out(state: &mut State, asked: &Asked) -> Reply {
    let text = String::from_utf8_lossy(&asked.body).into_owned();
    let between = |text: &str, from: &str, to: &str| -> Option<String> {
        Some(text.split_once(from)?.1.split_once(to)?.0.replace("&amp;", "&").replace("&quot;", "\""))
    };
    let id = asked.query.get("uploadId").cloned().unwrap_or_default();
    let describes = |name: &String| {
        name.starts_with("content-")
            || name.starts_with("x-amz-")
            || name == "expires"
            || name == "cache-control"
    };
    let own = |name: &String| {
        describes(name)
            && !["content-length", "content-md5", "x-amz-date", "x-amz-content-sha256"]
                .contains(&name.as_str())
    };
    let headers =
        || asked.headers.iter().filter(|(name, _)| own(name)).map(|(k, v)| (k.clone(), v.clone())).collect();
    let md5 = || STANDARD.encode(checksum::of(ChecksumKind::Md5, &asked.body).value);
    if asked.headers.get("content-md5").is_some_and(|stated| *stated != md5()) {
        return error(400, "BadDigest");
    }
    let present = state.objects.get(&asked.key);
    if matches!(asked.kind, "PUT" | "COMPLETE" | "DELETE" | "GET" | "RANGE" | "HEAD") {
        let fits =
            |tags: &String| present.as_ref().is_some_and(|o| tags == "*" || tags.trim_matches('"') == o.etag);
        let reads = matches!(asked.kind, "GET" | "RANGE" | "HEAD");
        if reads && asked.headers.get("if-none-match").is_some_and(fits) {
            return (304, Vec::new(), Vec::new());
        }
        if asked.headers.get("if-match").is_some_and(|tags| !fits(tags))
            || asked.headers.get("if-none-match").is_some_and(fits)
        {
            return error(
                if present.is_some() { 412 } else { 404 },
                if present.is_some() { "PreconditionFailed" } else { "NoSuchKey" },
            );
        }
    }
    state.changes += usize::from(matches!(asked.kind, "PUT" | "DELETE"));
    match asked.kind {
        "PUT" => {
            let object = stored(asked.body.clone(), headers());
            let etag = format!("ETag: \"{}\"", object.etag);
            state.objects.insert(asked.key.clone(), object);
            (200, vec![etag], Vec::new())
        }
        "DELETE" => {
            state.objects.remove(&asked.key);
            (204, Vec::new(), Vec::new())
        }
        "DELETES" => {
            for key in
                text.split("<Key>").skip(1).filter_map(|rest| between(&format!("|{rest}"), "|", "</Key>"))
            {
                state.objects.remove(&key);
            }
            (200, Vec::new(), b"<DeleteResult/>".to_vec())
        }
        "CREATE" => {
            state.begun += 1;
            let id = format!("upload-{}", state.begun);
            state.uploads.insert(id.clone(), (asked.key.clone(), headers(), BTreeMap::new()));
            let root = "InitiateMultipartUploadResult";
            (200, Vec::new(), format!("<{root}><UploadId>{id}</UploadId></{root}>").into_bytes())
        }
        "PART" => {
            let number = asked.query["partNumber"].parse().unwrap();
            let Some((_, _, parts)) = state.uploads.get_mut(&id) else { return error(404, "NoSuchUpload") };
            let part = stored(asked.body.clone(), BTreeMap::new());
            let etag = format!("ETag: \"{}\"", part.etag);
            parts.insert(number, part);
            (200, vec![etag], Vec::new())
        }
        "PARTS" => {
            let Some((_, _, parts)) = state.uploads.get(&id) else { return error(404, "NoSuchUpload") };
            let part = |(number, Stored { body, etag, .. }): (&u32, &Stored)| {
                format!(
                    "<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag><Size>{}</Size></Part>",
                    body.len()
                )
            };
            let parts: String = parts.iter().map(part).collect();
            (200, Vec::new(), format!("<ListPartsResult>{parts}</ListPartsResult>").into_bytes())
        }
        "ABORT" => match state.uploads.remove(&id) {
            Some(_) => (204, Vec::new(), Vec::new()),
            None => error(404, "NoSuchUpload"),
        },
        "COMPLETE" => {
            let Some((_, _, parts)) = state.uploads.get(&id) else { return error(404, "NoSuchUpload") };
            let is_known = |named: &str| {
                let part = named.split_once('<').and_then(|(number, _)| parts.get(&number.parse().ok()?));
                part.is_some_and(|part| named.contains(&part.etag))
            };
            if !text.split("<PartNumber>").skip(1).all(is_known) {
                return error(400, "InvalidPart");
            }
            let (key, headers, parts) = state.uploads.remove(&id).unwrap();
            let named = text
                .split("<PartNumber>")
                .skip(1)
                .filter_map(|rest| rest.split_once('<')?.0.parse::<u32>().ok());
            let chosen: Vec<&Stored> = named.map(|number| &parts[&number]).collect();
            let digests: Vec<u8> =
                chosen.iter().flat_map(|part| checksum::of(ChecksumKind::Md5, &part.body).value).collect();
            let etag = format!("{}-{}", checksum::of(ChecksumKind::Md5, &digests).hex(), chosen.len());
            let body = chosen.iter().flat_map(|part| part.body.iter().copied()).collect();
            state.objects.insert(key, Stored { body, etag: etag.clone(), headers });
            let root = "CompleteMultipartUploadResult";
            (200, Vec::new(), format!(" \n <{root}><ETag>&quot;{etag}&quot;</ETag></{root}>").into_bytes())
        }
        "COPY" => {
            let from = &asked.headers["x-amz-copy-source"];
            let from = percent_encoding::percent_decode_str(from).decode_utf8_lossy().into_owned();
            let from = from.trim_start_matches('/').split_once('/').unwrap().1.to_owned();
            let Some(mut object) = state.objects.get(&from).cloned() else { return error(404, "NoSuchKey") };
            if let Some(number) = asked.query.get("partNumber") {
                let Some((_, _, parts)) = state.uploads.get_mut(&id) else {
                    return error(404, "NoSuchUpload");
                };
                let range =
                    asked.headers.get("x-amz-copy-source-range").and_then(|range| range[6..].split_once('-'));
                let (first, end) = range.map_or((0, object.body.len()), |(a, b)| {
                    (a.parse().unwrap(), b.parse::<usize>().unwrap() + 1)
                });
                let Some(body) = object.body.get(first..end) else { return error(400, "InvalidArgument") };
                let part = stored(body.to_vec(), BTreeMap::new());
                let document = format!("<CopyPartResult><ETag>{}</ETag></CopyPartResult>", part.etag);
                parts.insert(number.parse().unwrap(), part);
                return (200, Vec::new(), document.into_bytes());
            }
            let is_replaced = asked.headers.contains_key("x-amz-metadata-directive");
            object.headers.retain(|name, _| !is_replaced && name != "x-amz-acl");
            object.headers.extend::<BTreeMap<_, _>>(headers());
            let etag = object.etag.clone();
            state.objects.insert(asked.key.clone(), object);
            (
                200,
                Vec::new(),
                format!("<CopyObjectResult><ETag>&quot;{etag}&quot;</ETag></CopyObjectResult>").into_bytes(),
            )
        }
        "TAGS" => {
            let Some(object) = state.objects.get_mut(&asked.key) else { return error(404, "NoSuchKey") };
            if !text.is_empty() {
                object.headers.insert("tags".into(), text);
            }
            let tags =
                object.headers.get("tags").cloned().unwrap_or_else(|| "<Tagging><TagSet/></Tagging>".into());
            (200, Vec::new(), tags.into_bytes())
        }
        "BUCKET" => {
            let entry = |(key, o): (&String, &Stored)| {
                format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><ETag>&quot;{}&quot;</ETag></Contents>",
                    o.body.len(),
                    o.etag
                )
            };
            let all: String = state.objects.iter().map(entry).collect();
            (200, Vec::new(), format!("<ListBucketResult>{all}</ListBucketResult>").into_bytes())
        }
        _ => {
            let Some(object) = present else { return error(404, "NoSuchKey") };
            let mut lines = vec![
                format!("ETag: \"{}\"", object.etag),
                "Last-Modified: Tue, 04 Mar 2025 05:06:07 GMT".into(),
            ];
            lines.extend(
                object.headers.iter().filter(|(name, _)| *name != "tags").map(|(k, v)| format!("{k}: {v}")),
            );
            if asked.kind == "HEAD" {
                lines.push(format!("Content-Length: {}", object.body.len()));
            }
            if asked.kind == "RANGE" {
                let size = object.body.len();
                let (first, last) =
                    asked.headers["range"].split_once('=').unwrap().1.split_once('-').unwrap();
                let first: usize = first.parse().unwrap();
                let last = last.parse().unwrap_or(size - 1).min(size - 1);
                lines.push(format!("Content-Range: bytes {first}-{last}/{size}"));
                return (206, lines, object.body[first..=last].to_vec());
            }
            (200, lines, object.body.clone())
        }
    }
}
