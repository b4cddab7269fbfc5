//! One node as a mount sees it, and one try of a request to it.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::ClientConfig;
use weir_ais::headers::names;
use weir_ais::mount::{
    CONDITIONS_HEADER, ETAG_HEADER, LOG_HEADER, MARK, MODIFIED_HEADER, MOVED_FROM_HEADER, MOVED_HEADER,
    OPENED_HEADER, ORIGIN_HEADER, PASS_HEADER, ROOM_HEADER, SIZE_HEADER, SOURCE_ETAG_HEADER,
};
use weir_http::{HeaderSlots, Method, Reply, parse_reply};

use super::wire::{Watch, Wire};
use crate::{Credential, process};

/// The most characters of a plain-text error that a message quotes.
const QUOTED_CHARS_MAX: usize = 200;
/// A connection that was idle for longer is closed. Nodes and load balancers would end it by themselves.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Idle connections to one node.
const IDLE_WIRES_MAX: usize = 64;
/// Longer bodies wait for `100 Continue`, so that a refusal wastes no upload. In bytes.
const AT_ONCE_BYTES_MAX: u64 = 64 << 10;
/// Bytes of a staging file that are read at a time.
const SEND_BYTES: u64 = 256 << 10;
/// Largest answer that is read into memory, in bytes.
const MESSAGE_BYTES_MAX: u64 = 32 << 20;

/// The header fields that a mount reads.
const FIELDS: [&str; 16] = [
    LOG_HEADER,
    ORIGIN_HEADER,
    ROOM_HEADER,
    MOVED_FROM_HEADER,
    CONDITIONS_HEADER,
    OPENED_HEADER,
    MOVED_HEADER,
    SOURCE_ETAG_HEADER,
    "Content-Range",
    "ETag",
    names::ATIME,
    names::ERROR,
    ETAG_HEADER,
    MODIFIED_HEADER,
    PASS_HEADER,
    SIZE_HEADER,
];

/// The body of a request.
pub(super) enum Body<'b> {
    Bytes(&'b [u8]),
    File(&'b File, Range<u64>),
}

/// A request.
pub(super) struct Call<'c> {
    pub(super) method: Method,
    pub(super) path: String,
    /// Sorted and escaped, as a signature needs it.
    pub(super) query: String,
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) body: Body<'c>,
    /// The longest wait for the node.
    pub(super) patience: Duration,
}

enum Address {
    Tcp { host: String, port: u16, tls: Option<Arc<ClientConfig>> },
    Unix(PathBuf),
}

/// A node.
pub(super) struct Peer {
    /// Its URL or the path of its socket.
    pub(super) name: String,
    address: Address,
    /// The value of `Host`.
    authority: String,
    idle: Mutex<Vec<(Wire, Instant)>>,
    /// Whether it has answered as a node of the cluster, and has not failed since.
    pub(super) is_up: AtomicBool,
    /// How often the cluster has marked it offline.
    failovers: AtomicU32,
}

impl Peer {
    fn new(name: String, address: Address, authority: &str) -> Arc<Self> {
        let (idle, is_up, failovers) = Default::default();
        Arc::new(Self { name, address, authority: authority.to_owned(), idle, is_up, failovers })
    }

    /// `None` if the URL has a path, or another scheme than `tls` calls for. The credential must not travel unencrypted.
    pub(super) fn of_url(url: &str, tls: Option<&Arc<ClientConfig>>) -> Option<Arc<Self>> {
        let (scheme, usual_port) = if tls.is_some() { ("https://", 443) } else { ("http://", 80) };
        let authority = url.strip_prefix(scheme).filter(|rest| !rest.contains('/'))?;
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, usual_port),
        };
        let address =
            Address::Tcp { host: host.trim_matches(['[', ']']).to_owned(), port, tls: tls.cloned() };
        Some(Self::new(url.to_owned(), address, authority))
    }

    pub(super) fn of_socket(path: PathBuf) -> Arc<Self> {
        Self::new(path.display().to_string(), Address::Unix(path), "localhost")
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Relaxed)
    }

    /// Ends the requests that wait for it, so that they go to other nodes.
    pub(super) fn fail_over(&self) {
        self.is_up.store(false, Relaxed);
        self.failovers.fetch_add(1, Relaxed);
    }

    /// The reason to end a stalled request that begins now, if there is one.
    fn watch(self: &Arc<Self>) -> Watch {
        let (peer, failovers) = (Arc::downgrade(self), self.failovers.load(Relaxed));
        Box::new(move || match peer.upgrade().filter(|peer| peer.failovers.load(Relaxed) == failovers) {
            Some(peer) => process::is_interrupted(!peer.is_up())
                .then(|| io::Error::new(ErrorKind::Interrupted, "the program got a signal")),
            None => Some(io::Error::new(ErrorKind::TimedOut, "the cluster has marked it offline")),
        })
    }

    /// Closes the connections that have been idle for too long.
    pub(super) fn sweep(&self) {
        self.idle.lock().retain(|(_, since)| since.elapsed() < IDLE_MAX);
    }

    /// Sends a request, and receives the head of its answer. After a failure the node counts as down. `may_have_effect` is
    /// set if a request has left without getting an answer.
    pub(super) fn ask(
        self: &Arc<Self>,
        call: &Call<'_>,
        credential: &dyn Credential,
        may_have_effect: &mut bool,
    ) -> io::Result<Answer> {
        let mut idle = self.idle.lock().pop().map(|(wire, _)| wire);
        loop {
            let was_idle = idle.is_some();
            let wire = idle.take().map_or_else(|| self.connect(), Ok);
            let answer = wire.and_then(|wire| {
                self.exchange(wire, call, credential).inspect_err(|_| *may_have_effect = true)
            });
            let Err(error) = &answer else { return answer };
            if error.kind() == ErrorKind::Interrupted {
                return answer;
            }
            self.idle.lock().clear();
            // The node may have closed the connection while it was idle.
            if !was_idle || error.kind() == ErrorKind::TimedOut {
                self.is_up.store(false, Relaxed);
                return answer;
            }
        }
    }

    fn connect(&self) -> io::Result<Wire> {
        match &self.address {
            Address::Tcp { host, port, tls } => Wire::connect(host, *port, tls.as_ref()),
            Address::Unix(path) => Wire::local(path),
        }
    }

    fn exchange(
        self: &Arc<Self>,
        mut wire: Wire,
        call: &Call<'_>,
        credential: &dyn Credential,
    ) -> io::Result<Answer> {
        let Call { method, path, query, fields, body, patience } = call;
        let len = match body {
            Body::Bytes(bytes) => bytes.len() as u64,
            Body::File(_, range) => range.end - range.start,
        };
        let (mut head, mut scratch, waits) = (Vec::with_capacity(1024), Vec::new(), len > AT_ONCE_BYTES_MAX);
        let (host, relay) = (&self.authority, weir_types::RELAY_HEADER);
        write!(
            head,
            "{method} {path}?{query} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: weir-mount\r\n{relay}: {MARK}\r\n"
        )?;
        fields.iter().try_for_each(|(name, value)| write!(head, "{name}: {value}\r\n"))?;
        if len > 0 || matches!(method, Method::Put | Method::Post) {
            write!(head, "Content-Length: {len}\r\n{}", if waits { "Expect: 100-continue\r\n" } else { "" })?;
        }
        credential.sign(&mut head, method.as_str(), host, path, query);
        head.extend(b"\r\n");
        wire.wait_at_most(*patience, self.watch());
        if waits {
            wire.send(&std::mem::take(&mut head), &mut scratch)?;
            let (mut reply, fields) = receive_head(&mut wire)?;
            if reply.status != 100 {
                reply.keep_alive = false;
                return Answer::new(self, wire, (reply, fields), *method);
            }
        }
        send_body(&mut wire, head, body, &mut scratch)?;
        let head = receive_head(&mut wire)?;
        Answer::new(self, wire, head, *method)
    }
}

/// Sends a body. Its first piece shares a system call with `head`.
fn send_body(wire: &mut Wire, mut head: Vec<u8>, body: &Body<'_>, scratch: &mut Vec<u8>) -> io::Result<()> {
    match body {
        Body::Bytes(bytes) => head.extend(*bytes),
        Body::File(file, range) => {
            let mut before = head.len();
            for at in range.clone().step_by(SEND_BYTES as usize) {
                head.resize(before + SEND_BYTES.min(range.end - at) as usize, 0);
                file.read_exact_at(&mut head[before..], at)?;
                wire.send(&head, scratch)?;
                before = 0;
            }
            head.truncate(before);
        }
    }
    wire.send(&head, scratch)
}

type Fields = [Option<String>; FIELDS.len()];

fn receive_head(wire: &mut Wire) -> io::Result<(Reply, Fields)> {
    let mut slots = HeaderSlots::default();
    loop {
        let Some(reply) = parse_reply(wire.pending(), &mut slots).map_err(io::Error::other)? else {
            wire.more()?;
            continue;
        };
        let mut fields = Fields::default();
        for (name, value) in reply.fields(wire.pending(), &slots) {
            if let Some(at) = FIELDS.iter().position(|known| known.eq_ignore_ascii_case(name)) {
                fields[at] = Some(value.to_owned());
            }
        }
        wire.consume(reply.bytes());
        return Ok((reply, fields));
    }
}

/// An answer whose body is arriving. Its connection is used again if all of the body was read.
pub(super) struct Answer {
    pub(super) status: u16,
    /// The value of `Content-Length`.
    pub(super) length: u64,
    pub(super) file: Option<OwnedFd>,
    fields: Fields,
    peer: Arc<Peer>,
    wire: Option<Wire>,
    left: u64,
    keeps_alive: bool,
}

impl Answer {
    fn new(
        peer: &Arc<Peer>,
        mut wire: Wire,
        (reply, fields): (Reply, Fields),
        method: Method,
    ) -> io::Result<Self> {
        let left =
            reply.body_bytes(method).ok_or_else(|| io::Error::other("expected a response with a length"))?;
        let (status, length, keeps_alive) = (reply.status, reply.length.unwrap_or(0), reply.keep_alive);
        Ok(Self {
            status,
            length,
            file: wire.take_file(),
            fields,
            peer: peer.clone(),
            wire: Some(wire),
            left,
            keeps_alive,
        })
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.fields
            [FIELDS.iter().position(|known| *known == name).expect("only the fields in FIELDS are kept")]
        .as_deref()
    }

    /// Fills the front of `room` with the next bytes of the body, and returns their number. That may be 0.
    pub(super) fn receive(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left).unwrap_or(usize::MAX).min(room.len());
        let wire = self
            .wire
            .as_mut()
            .filter(|_| most > 0)
            .ok_or_else(|| io::Error::other("the response is too short"))?;
        let len = wire.receive(&mut room[..most])?;
        self.left -= len as u64;
        Ok(len)
    }

    /// The whole body of a message.
    pub(super) fn bytes(&mut self) -> io::Result<Vec<u8>> {
        if self.left > MESSAGE_BYTES_MAX {
            return Err(io::Error::other(format!("a response of {} bytes is too long", self.left)));
        }
        let (mut bytes, mut at) = (vec![0; self.left as usize], 0);
        while at < bytes.len() {
            at += self.receive(&mut bytes[at..])?;
        }
        Ok(bytes)
    }

    /// The text of a refusal.
    pub(super) fn reason(&mut self) -> String {
        let body =
            self.field(names::ERROR).map(Vec::from).unwrap_or_else(|| self.bytes().unwrap_or_default());
        let error: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut status = format!("{} returned status {}", self.peer.name, self.status);
        // A node uses plain text before it knows the API, as for HTTP on its HTTPS port. Proxies use it too.
        if body.first().is_some_and(u8::is_ascii_alphanumeric) {
            let text = String::from_utf8_lossy(&body);
            status.push_str(": ");
            status.extend(text.chars().take_while(|c| !c.is_control()).take(QUOTED_CHARS_MAX));
        }
        error.get("message").and_then(|text| text.as_str()).map_or(status, str::to_owned)
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        let wire = self.wire.take().filter(|wire| self.left == 0 && self.keeps_alive && wire.is_reusable());
        let mut idle = self.peer.idle.lock();
        if idle.len() < IDLE_WIRES_MAX {
            idle.extend(wire.map(|wire| (wire, Instant::now())));
        }
    }
}
