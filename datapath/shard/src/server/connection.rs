//! Serves a connection: reads one request at a time, and answers in order.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::{Duration, Instant};

use weir_conn::{Conn, ConnError, Pauses, Scarce, full};
use weir_http::{Head, HeaderSlots, HttpError, Parsed, parse};
use weir_ring::{Buf, Fd, sys};
use weir_types::limits;
use weir_types::meter::{self, Meter};

use super::{blocks, hot, moves, replicas, secure, spare};
use crate::http::audit::Trail;
use crate::http::body::{Body, NextRequest};
use crate::http::fields::{HELD_BLOCKS, HELD_READ, HELD_REPLICA, PROBE_PATH};
use crate::http::ids;
use crate::http::request::{HUB_PATH, Handled, Keep, Request};
use crate::peers::probe;
use crate::shard::{Shard, Side};

/// Size of an idle connection's buffer for heads, in bytes. It grows if a head is larger.
const HEAD_BYTES_REST: usize = 4 << 10;

/// Answers requests; `weir_handlers` has the implementation. The program of a shard is compiled for one
/// implementation, so that this boundary costs nothing at run time.
pub trait Handlers: 'static {
    /// Answers one request, whose body is read from `conn`.
    fn answer(
        request: &Request<'_>,
        conn: &mut Conn,
        body: &mut Body,
    ) -> impl Future<Output = Result<Handled, ConnError>>;
}

/// Serves a connection until either side closes it. A client on a Unix socket has no `peer`, and counts as one on loopback.
pub(crate) async fn connection<H: Handlers>(
    shard: &Rc<Shard>,
    sock: Fd,
    peer: Option<SocketAddr>,
    side: Side,
    read: Option<Box<[u8]>>,
    run: u64,
) {
    let mut conn = Conn::new(shard.handle.clone(), sock.clone());
    let is_handed_over = read.inspect(|bytes| conn.unread(bytes)).is_some();
    conn.is_local = peer.is_none();
    // Only the node's user and root can open its Unix socket.
    let Ok(is_own_user) = peer.map_or(Ok(true), |_| is_own_user(shard, side, &sock)) else {
        return Scarce::Connections.note_shortage();
    };
    let peer = peer.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
    if (side == Side::Peers || shard.handshakes.is_some())
        && !conn.is_local
        && !Box::pin(secure::accept(shard, side, &mut conn)).await
    {
        return;
    }
    let mut head = HeadBuffer::new(&conn);
    let mut slots = HeaderSlots::default();
    let (next, trail, early) = (NextRequest::new(), Trail::default(), Cell::new(None));
    let mut meter = Rc::<RefCell<Meter>>::default();
    loop {
        let parsed = match head.receive(&mut conn, &mut slots).await {
            Ok(parsed) => parsed,
            Err(HeadError::Conn(_)) => {
                conn.say_end().await;
                break;
            }
            Err(HeadError::Http(error)) => {
                let mut out = Vec::new();
                error.answer(&mut out, &shard.date(), &ids::unread(shard));
                if conn.send_bytes(&out).await.is_ok() {
                    conn.close_after_answer().await;
                }
                return;
            }
        };
        let bytes = head.filled();
        conn.unread(bytes.get(parsed.bytes()..).unwrap_or_default());
        let Some(parsed) = parsed.head(bytes, &slots) else { return };
        if side == Side::Peers
            && let Err(denied) = secure::check_sender(shard, &conn, &parsed)
        {
            return Box::pin(secure::refuse(shard, &mut conn, 403, denied.to_string())).await;
        }
        if side == Side::Peers && parsed.path == PROBE_PATH && parsed.framing() == weir_http::Framing::None {
            if Box::pin(probe::answer(shard, &conn, &parsed)).await.is_err() {
                return;
            }
            head.clear(&conn);
            continue;
        }
        if side == Side::Public
            && spare::is_needed(&shard.shared)
            && Box::pin(spare::hand_over(shard, &parsed, (&sock, peer), bytes)).await
        {
            return;
        }
        conn.allow(pauses(shard, side, &parsed));
        conn.holds(Scarce::Disks);
        next.set_reachable(true);
        early.set(None);
        let keep = Keep {
            shard,
            allowed: parsed.keep_alive() && !conn.is_worn_out() && !is_handed_over,
            next: &next,
            early: &early,
        };
        let (id, began, proof) = (shard.next_request(), Instant::now(), conn.proof_to_expect());
        let request = Request {
            shard,
            head: parsed,
            peer,
            socket: &sock,
            is_own_user,
            run,
            side,
            proof,
            id,
            began,
            keep,
            trail: &trail,
            more_fields: None,
            follower: None,
        };
        let busy = shard.busy();
        if Rc::strong_count(&meter) > 1 {
            // A download of the last request still counts its bytes there.
            meter = Rc::default();
        }
        meter.borrow_mut().reset((side == Side::Public).then(|| request.client().to_canonical()));
        // The fast path cannot mark an answer as stale, so it runs only while the node has a lease.
        let hot = match shard.shared.lease.holds(began) {
            true => metered(&meter, pin!(hot::serve(&request, &conn))).await,
            false => None,
        };
        let more = match hot {
            Some(handled) => record(&request, &meter, &handled, 0) && (keep.into() || conn.end().await),
            // Boxed: otherwise each of ten thousand idle connections would hold the state of a request.
            None => metered(&meter, Box::pin(one::<H>(&request, &meter, &mut conn)).as_mut()).await,
        };
        // A slow client's socket may not have accepted all TLS records yet.
        let more = more && (!conn.is_encrypted() || conn.flush().await.is_ok());
        drop(busy);
        head.clear(&conn);
        trail.clear();
        conn.rest();
        if !more {
            break;
        }
    }
    drop(early);
    Box::pin(conn.linger()).await;
}

/// The value of [`Request::is_own_user`] for a TCP connection.
fn is_own_user(shard: &Shard, side: Side, sock: &Fd) -> io::Result<bool> {
    if side == Side::Peers || !shard.gate.anonymous_allowed() {
        return Ok(false);
    }
    match (sys::peer_address(sock), sys::local_address(sock)) {
        (Ok(client), Ok(server)) => (shard.shared.is_own_user)(client, server),
        // The client has reset the connection.
        _ => Ok(false),
    }
}

fn metered<F: Future>(meter: &Rc<RefCell<Meter>>, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |context| meter::poll(meter, false, Instant::now, || work.as_mut().poll(context)))
}

/// Whether a peer's request is that of a client. The AIS requests of peers are for jobs and batches.
fn is_relayed(head: &Head<'_>) -> bool {
    !weir_ais::claims(head.path) || head.path.starts_with(HUB_PATH)
}

/// How long the reader of an answer may take no bytes.
fn pauses(shard: &Shard, side: Side, head: &Head<'_>) -> Pauses {
    let in_shortage = Duration::from_secs(limits::SHORT_PAUSE_SECONDS_MAX);
    match side {
        Side::Public => Pauses { most: shard.shared.pause_max, in_shortage },
        // A node reads at the pace of its client. Only that node sees the client's progress, so it sets the limit.
        Side::Peers if is_relayed(head) => Pauses { most: Duration::MAX, in_shortage },
        // Jobs and batches read from several nodes in turn, so their streams wait even if all goes well.
        Side::Peers => Pauses { most: Duration::MAX, ..Pauses::default() },
    }
}

/// Serves one request. Returns whether another may follow.
async fn one<H: Handlers>(request: &Request<'_>, meter: &RefCell<Meter>, conn: &mut Conn) -> bool {
    #[cfg(debug_assertions)]
    crate::injected::panic(&request.head);
    let head = &request.head;
    let mut body = Body::new(head.framing(), head.expects_continue(), request.keep.next.clone());
    // Nothing reads an empty body, so nothing else would send `100 Continue`.
    if head.expects_continue() && body.at_end() && conn.send_bytes(weir_http::CONTINUE).await.is_err() {
        return false;
    }
    let handled = match request.held() {
        Some(HELD_REPLICA) => Box::pin(replicas::serve(request, conn, &mut body)).await,
        Some(HELD_BLOCKS) => Box::pin(blocks::serve(request, conn)).await,
        Some(held) if held != HELD_READ => Box::pin(moves::serve(request, conn, held)).await,
        _ => H::answer(request, conn, &mut body).await,
    };
    let whole = record(request, meter, &handled, body.received());
    // Do what the answer's `Connection` field said.
    if whole && request.keep.into() {
        return body.discard(conn).await.is_ok();
    }
    if whole && (conn.is_encrypted() || !body.at_end() || !conn.pending().is_empty()) {
        conn.close_after_answer().await;
    }
    false
}

/// Counts an answered request, whose body had `received` bytes. Returns whether the client can tell where the next answer begins.
fn record(
    request: &Request<'_>,
    meter: &RefCell<Meter>,
    handled: &Result<Handled, ConnError>,
    received: u64,
) -> bool {
    let took = request.began.elapsed();
    super::record::finish(request, &mut meter.borrow_mut(), handled.as_ref().ok(), received, took);
    let Ok(handled) = handled else { return false };
    if request.side == Side::Public {
        request.shard.metrics.record_public(handled.op, handled.status, received);
    }
    if handled.status < 300 && (request.side == Side::Public || is_relayed(&request.head)) {
        let received = if let weir_http::Framing::Length(bytes) = request.head.framing() { bytes } else { 0 };
        request.shard.metrics.record_client(handled.op, took, received);
    }
    request.shard.metrics.record(handled.op, handled.status, took);
    if let Some(audit) = &request.shard.shared.audit {
        audit.note(request, handled, took);
    }
    tracing::debug!(
        request = request.id_text(),
        peer = %request.peer,
        status = handled.status,
        micros = request.began.elapsed().as_micros() as u64,
        "{} {}", request.head.method, request.head.path
    );
    !handled.broken
}

enum HeadError {
    Conn(#[allow(dead_code, reason = "shown by debuggers")] ConnError),
    Http(HttpError),
}

impl From<ConnError> for HeadError {
    fn from(error: ConnError) -> Self {
        Self::Conn(error)
    }
}

/// Buffer for request heads. The parsed head borrows from it while the request is served.
struct HeadBuffer {
    buf: Option<Buf>,
    filled: usize,
}

impl HeadBuffer {
    fn new(conn: &Conn) -> Self {
        Self { buf: Some(full(conn.handle.buffers().heap(HEAD_BYTES_REST))), filled: 0 }
    }

    fn filled(&self) -> &[u8] {
        self.buf.as_deref().and_then(|b| b.get(..self.filled)).unwrap_or_default()
    }

    /// Empties the buffer. If a request has filled it, it grows once: the head and a body of 4 KiB then take one receive.
    fn clear(&mut self, conn: &Conn) {
        if self.filled == HEAD_BYTES_REST && self.buf.as_ref().is_some_and(|buf| buf.len() == HEAD_BYTES_REST)
        {
            self.buf = Some(full(conn.handle.buffers().heap(2 * HEAD_BYTES_REST)));
        }
        self.filled = 0;
    }

    /// Receives until the head is complete. The time before its first byte and the time for the rest have
    /// separate limits.
    async fn receive(&mut self, conn: &mut Conn, slots: &mut HeaderSlots) -> Result<Parsed, HeadError> {
        self.take_pending(conn);
        let mut give_up = None;
        loop {
            match parse(self.filled(), slots) {
                Err(error) => return Err(HeadError::Http(error)),
                Ok(Some(parsed)) => return Ok(parsed),
                Ok(None) => {}
            }
            let now = conn.handle.now();
            let within = if self.filled == 0 {
                Duration::from_secs(limits::IDLE_SECONDS_MAX)
            } else {
                let end = *give_up.get_or_insert(now + Duration::from_secs(limits::HEAD_SECONDS_MAX));
                end.saturating_duration_since(now)
            };
            self.more(conn, within).await?;
        }
    }

    fn take_pending(&mut self, conn: &mut Conn) {
        let n = conn.pending().len();
        if n == 0 {
            return;
        }
        let room = self.buf.as_ref().map_or(0, |b| b.len());
        if room < n {
            self.buf = Some(full(conn.handle.buffers().heap(n)));
        }
        if let Some(to) = self.buf.as_mut().and_then(|b| b.get_mut(..n)) {
            to.copy_from_slice(conn.pending());
            self.filled = n;
            conn.consume(n);
        }
    }

    async fn more(&mut self, conn: &Conn, within: Duration) -> Result<(), HeadError> {
        let Some(mut buf) = self.buf.take() else { return Err(ConnError::Closed.into()) };
        if self.filled == buf.len() {
            let mut larger = full(conn.handle.buffers().heap(limits::HEAD_BYTES_MAX + 1));
            if larger.len() <= buf.len() {
                return Err(HeadError::Http(HttpError::HeadTooLarge));
            }
            larger[..self.filled].copy_from_slice(&buf[..self.filled]);
            buf = larger;
        }
        let room = buf.len() - self.filled;
        let (n, buf) = conn.recv(buf, self.filled, room, within).await?;
        self.filled += n;
        self.buf = Some(buf);
        Ok(())
    }
}
