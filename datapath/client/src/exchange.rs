//! One attempt of a request at one node.

use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use time::OffsetDateTime;
use weir_ais::mount::MARK;
use weir_http::{CHUNK_END, LAST_CHUNK};
use weir_types::{RELAY_HEADER, ROUTE_HEADER};

use crate::response::Head;
use crate::signer::Signer;
use crate::wire::{Watch, Wire};
use crate::{Body, Client, Error, Method, Node, Request, Response, Result, Routing, To};

const USER_AGENT: &str = concat!("weir/", env!("CARGO_PKG_VERSION"));
/// Longer bodies wait for `100 Continue`, so that a redirect or a refusal wastes no upload. In bytes.
const AT_ONCE_BYTES_MAX: u64 = 64 << 10;
/// The longest wait for it. Some proxies never send it.
const CONTINUE_MAX: Duration = Duration::from_secs(1);
/// Bytes of a body that are read at a time.
const SEND_BYTES: u64 = 256 << 10;
/// After this long without progress, the client asks whether the cluster has lost the node.
const STALL_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Attempt<'a, 'r> {
    pub(crate) client: &'a Client,
    pub(crate) request: &'a Request<'r>,
    pub(crate) node: &'a Node,
    /// The request's target, or that of a redirect.
    pub(crate) target: &'a str,
    /// Whether the node was chosen as the owner. Only then does it send hints.
    pub(crate) is_routed: bool,
}

impl Attempt<'_, '_> {
    pub(crate) fn head(&self, signer: &Signer, now: OffsetDateTime) -> String {
        let (Request { method, headers, body, .. }, shared) = (self.request, &self.client.shared);
        let (host, path) = self.node.host_and_path();
        let (mut head, target) = (String::with_capacity(1024), [path, self.target].concat());
        head.extend([method.as_str(), " ", &target, " HTTP/1.1\r\n"]);
        let mut add = |name: &str, value: &str| head.extend([name, ": ", value, "\r\n"]);
        add("Host", host);
        add("User-Agent", USER_AGENT);
        headers.iter().for_each(|(name, value)| add(name, value));
        match self.client.options.routing {
            _ if headers.iter().any(|(name, _)| *name == RELAY_HEADER) => {}
            Routing::Map | Routing::MapWithoutWaiting => add(RELAY_HEADER, MARK),
            Routing::Redirects if shared.reach.needs_relay.load(Relaxed) => add(RELAY_HEADER, "true"),
            Routing::Redirects => {}
        }
        if self.is_routed {
            add(ROUTE_HEADER, &shared.maps.nodes.load().version.to_string());
        }
        match body.length() {
            Some(0) if !matches!(method, Method::Put | Method::Post | Method::Patch) => {}
            Some(length) => add("Content-Length", &length.to_string()),
            None => add("Transfer-Encoding", "chunked"),
        }
        if self.expects_continue() {
            add("Expect", "100-continue");
        }
        signer.sign(&mut head, *method, host, &target, headers, now);
        head + "\r\n"
    }

    /// Sends the request, and receives the head of its response. Sets `may_have_arrived` if a request has left without
    /// getting a response.
    pub(crate) fn run(&self, head: &str, may_have_arrived: &mut bool) -> Result<Response> {
        let (pool, is_idempotent) = (self.client.shared.pool.get(), self.request.is_idempotent);
        // The node may have closed an idle connection. Trying it is cheapest, but only an idempotent request can.
        let mut idle = pool.take(self.node).filter(|wire| is_idempotent || wire.is_open());
        loop {
            let may_be_stale = is_idempotent && idle.is_some();
            let response = idle.take().map_or_else(|| self.connect(), Ok).and_then(|mut wire| {
                let head = self.exchange(&mut wire, head).inspect_err(|_| *may_have_arrived = true)?;
                Ok(Response::new(self, head, wire, pool.clone()))
            });
            match &response {
                Err(Error::Unreachable { error, .. })
                    if may_be_stale && error.kind() != ErrorKind::TimedOut =>
                {
                    pool.close(self.node);
                    continue;
                }
                Err(error) if error.is_temporary() => self.client.note_failure(self.node),
                _ => {}
            }
            return response;
        }
    }

    fn connect(&self) -> Result<Box<Wire>> {
        self.sent(self.node.connect(self.timeout(), self.watch())).map(Box::new)
    }

    fn exchange(&self, wire: &mut Wire, head: &str) -> Result<Head> {
        let (mut unsent, method) = (head.as_bytes(), self.request.method);
        wire.wait_at_most(self.timeout(), self.watch());
        if self.expects_continue() {
            self.sent(wire.send(std::mem::take(&mut unsent), &mut Vec::new()))?;
            match wire.within(CONTINUE_MAX, |wire| Head::receive(wire, method)) {
                Ok(head) if head.status >= 200 => return Ok(head.closing()),
                Err(error) if error.kind() != ErrorKind::TimedOut => return self.sent(Err(error)),
                _ => {}
            }
        }
        match self.send_body(wire, unsent.to_vec()) {
            Ok(()) => self.sent(Head::receive_final(wire, method)),
            // A node that refuses a body closes the connection, and its response tells why.
            Err(error @ Error::Unreachable { .. }) => {
                let head = wire.within(Duration::ZERO, |wire| Head::receive_final(wire, method));
                head.ok().filter(|head| head.status >= 300).map(Head::closing).ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Sends the body. Its first piece shares a system call with the bytes in `out`.
    fn send_body(&self, wire: &mut Wire, mut out: Vec<u8>) -> Result<()> {
        let (mut scratch, unreadable) = (Vec::new(), |error: io::Error| Error::Source(error.into()));
        let mut send = |bytes: &[u8]| self.sent(wire.send(bytes, &mut scratch));
        match &self.request.body {
            Body::Bytes(bytes) if out.is_empty() => return send(bytes),
            Body::Bytes(bytes) => out.extend_from_slice(bytes),
            Body::File(file, range) => {
                let mut before = out.len();
                for at in range.clone().step_by(SEND_BYTES as usize) {
                    out.resize(before + SEND_BYTES.min(range.end - at) as usize, 0);
                    file.read_exact_at(&mut out[before..], at).map_err(unreadable)?;
                    send(&out)?;
                    before = 0;
                }
                out.truncate(before);
            }
            Body::Stream(open, length) => {
                let (mut source, mut total) = (open().map_err(unreadable)?, 0);
                let mut piece =
                    vec![0; length.map_or(SEND_BYTES, |length| SEND_BYTES.min(length + 1)) as usize];
                loop {
                    let len = match source.read(&mut piece) {
                        Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                        len => len.map_err(unreadable)?,
                    };
                    total += len as u64;
                    match *length {
                        Some(length) if total > length || len == 0 && total < length => {
                            let why = format!("its size changed from {length} bytes during the upload");
                            return Err(unreadable(io::Error::other(why)));
                        }
                        Some(_) => out.extend(&piece[..len]),
                        None if len == 0 => out.extend(LAST_CHUNK),
                        None => {
                            weir_http::write_chunk_head(&mut out, len);
                            out.extend(&piece[..len]);
                            out.extend(CHUNK_END);
                        }
                    }
                    if len == 0 {
                        break;
                    }
                    // The last piece waits for the end of the source, so that a source that has grown stores nothing.
                    if Some(total) != *length {
                        send(&out)?;
                        out.clear();
                    }
                }
            }
        }
        send(&out)
    }

    /// Ends a stalled transfer if the caller cancels it, or if the cluster has lost the node.
    fn watch(&self) -> Watch {
        let (client, node) = (self.client.clone(), self.node.clone());
        let losses = |client: &Client| client.shared.maps.nodes.load().losses;
        let (failovers, known_losses) = (node.failovers(), losses(&client));
        let may_fail_over = !matches!(self.request.to, To::Only(_));
        Box::new(move |stalled| {
            if client.is_cancelled(!node.is_up()) {
                return Err(ErrorKind::Interrupted.into());
            }
            // The map may know the endpoint and a local node by other addresses.
            if node.failovers() != failovers || !node.is_up() && losses(&client) != known_losses {
                return Err(io::Error::new(ErrorKind::TimedOut, "the cluster has marked it offline"));
            }
            if stalled >= STALL_MAX && may_fail_over {
                client.doubt_map();
            }
            Ok(())
        })
    }

    fn expects_continue(&self) -> bool {
        self.request.body.length().is_none_or(|length| length > AT_ONCE_BYTES_MAX)
    }

    fn timeout(&self) -> Duration {
        self.request.timeout.unwrap_or(self.client.options.timeout)
    }

    fn sent<T>(&self, result: io::Result<T>) -> Result<T> {
        result.map_err(|error| Error::unanswered(self.node.url(), error))
    }
}
