//! Serves a connection: reads one request at a time, and answers in order.

use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_auth::{Denied, Grant, INDEX_HEADER, Proof, Shares};
use weir_conn::{Conn, ConnError, Pauses, Scarce, full};
use weir_disks::committer::now_ns;
use weir_http::{FieldLines, Head, HeaderSlots, HttpError, Parsed, ResponseHead, parse};
use weir_ring::{Buf, Fd};
use weir_types::limits;

use crate::Op;
use crate::fail::Failure;
use crate::http::answer::{Answer, add_field};
use crate::http::audit::Trail;
use crate::http::body::{Body, NextRequest};
use crate::http::{hot, ids, secure};
use crate::object::place::Place;
use crate::peers::fields::{HELD_BLOCKS, HELD_HEADER, HELD_READ, HELD_REPLICA, MAP_HEADER};
use crate::peers::replicas::Ticket;
use crate::peers::{moves, replicas, spread};
use crate::shard::{ControlCall, ControlOp, ControlReply, STALE_HEADER, Shard, Side};

/// Size of an idle connection's buffer for heads, in bytes. It grows if a head is larger.
const HEAD_BYTES_REST: usize = 4 << 10;

/// The beginning of the routes that stand in for the Hugging Face hub. No bucket can have the name `v1`.
pub const HUB_PATH: &str = "/v1/hf/";
/// The places in the control core's queue.
static CONTROL_QUEUE: Shares = Shares::new(limits::CONTROL_QUEUE_MAX);

/// One request, as its handler sees it.
pub struct Request<'r> {
    /// The shard that serves the connection.
    pub shard: &'r Rc<Shard>,
    /// The request without its body.
    pub head: Head<'r>,
    /// Address of the client, or of the node that relays for it.
    pub peer: SocketAddr,
    /// The listener that accepted its connection.
    pub side: Side,
    /// The proof that it needs if it comes from a node.
    pub proof: Proof,
    /// Its number, which no other request of this run has.
    pub id: u64,
    /// When its head had arrived.
    pub began: Instant,
    /// Whether the connection stays open after this request.
    pub keep: Keep<'r>,
    /// Facts for the audit log.
    pub trail: &'r Trail,
    /// Header fields that every answer to it has, such as those of CORS.
    pub more_fields: Option<&'r FieldLines>,
}

/// Whether another request may follow on the connection. An answer evaluates this when it finishes its head,
/// because more of the request's body may have been read by then.
#[derive(Clone, Copy)]
pub struct Keep<'r> {
    shard: &'r Rc<Shard>,
    /// Whether the client wants to keep the connection.
    allowed: bool,
    next: &'r NextRequest,
    /// Bytes that the last request of the connection has sent early.
    early: &'r Cell<Option<Ticket>>,
}

impl From<Keep<'_>> for bool {
    fn from(keep: Keep<'_>) -> Self {
        keep.allowed && keep.next.is_reachable() && !keep.shard.is_draining()
    }
}

/// How a request ended.
pub struct Handled {
    /// The operation that it is counted as.
    pub op: Op,
    /// HTTP status of the answer.
    pub status: u16,
    /// Whether the answer is incomplete, so that the client cannot tell where the next one begins.
    pub broken: bool,
}

impl Request<'_> {
    /// The scheme with which the client has reached the cluster.
    pub fn scheme(&self) -> &'static str {
        let is_forwarded =
            self.head.header("x-forwarded-proto").is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"));
        if self.shard.shared.tls.is_some() || is_forwarded { "https" } else { "http" }
    }

    /// The request's number, as clients and logs see it.
    pub fn id_text(&self) -> String {
        self.id_display().to_string()
    }

    /// Like [`Request::id_text`], without an allocation.
    pub fn id_display(&self) -> impl fmt::Display + use<> {
        let digits: [u8; 16] =
            std::array::from_fn(|at| b"0123456789ABCDEF"[(self.id >> (60 - 4 * at)) as usize & 15]);
        fmt::from_fn(move |f| f.write_str(std::str::from_utf8(&digits).unwrap_or_default()))
    }

    /// Whether the `Host` field names the bucket.
    pub fn is_virtual_hosted(&self) -> bool {
        let domain = &self.shard.shared.s3_domain;
        !domain.is_empty()
            && self.head.host().is_some_and(|host| {
                let host = host.rsplit_once(':').map_or(host, |(h, _)| h);
                let Some(dot) = host.len().checked_sub(domain.len() + 1) else { return false };
                let tail = host.get(dot..).and_then(|tail| tail.strip_prefix('.'));
                tail.is_some_and(|tail| tail.eq_ignore_ascii_case(domain))
            })
    }

    /// Counts the request towards its caller's rate limit, although [`Request::admit`] did not make its grant.
    pub fn pace(&self, grant: &Grant) -> Result<(), Denied> {
        self.shard.pace(grant, now_ns())
    }

    /// Notes the caller for the audit log.
    pub fn note_caller(&self, grant: &Grant) {
        if self.is_audited() {
            self.trail.note_caller(grant);
        }
    }

    /// Whether `weir mount` has sent it.
    pub fn is_of_mount(&self) -> bool {
        self.head.header(weir_types::RELAY_HEADER) == Some(weir_ais::mount::MARK)
    }

    /// Whether there is an audit log.
    pub fn is_audited(&self) -> bool {
        self.shard.shared.audit.is_some()
    }

    /// The value of [`HELD_HEADER`], which an owner sends when its object may be on this target. `None` for clients.
    pub fn held(&self) -> Option<&str> {
        self.head.header(HELD_HEADER).filter(|_| self.side == Side::Peers)
    }

    /// Whether the request comes from an owner with an older cluster map than this node's. The object may then have
    /// moved to a new owner that the older map does not show.
    pub(crate) fn asker_is_behind(&self) -> bool {
        let may_deny = |version| weir_replicas::moves::may_deny(&self.shard.shared.view.load(), version);
        self.held().is_some() && !self.asker_map().is_some_and(may_deny)
    }

    /// The map version of the owner that sent the request.
    pub(crate) fn asker_map(&self) -> Option<u64> {
        self.head.header(MAP_HEADER)?.parse().ok()
    }

    /// Whether an object that is missing here may be on another target. It may have moved since `place` was made, or
    /// the sender may have chosen this target by an outdated map.
    pub fn may_be_elsewhere(&self, place: &Place) -> bool {
        place.is_outdated(self.shard) || self.asker_is_behind()
    }

    /// Waits until this node's view of the cluster is as new as that of the peer that relayed the request.
    pub async fn caught_up(&self) -> Result<(), Failure> {
        let asked = match self.side {
            Side::Public => None,
            Side::Peers => self.head.header(INDEX_HEADER).and_then(|index| index.parse().ok()),
        };
        match asked {
            Some(index) if !self.shard.reach(index).await => Err(Failure::Behind),
            _ => Ok(()),
        }
    }

    /// The value of [`STALE_HEADER`]. `None` if the node has had its lease during the whole request.
    fn stale_millis(&self) -> Option<u128> {
        self.shard.shared.lease.stale_since(self.began, Instant::now()).map(|over| over.as_millis())
    }

    /// Adds [`Request::more_fields`] to an answer.
    pub(crate) fn add_more_fields(&self, head: &mut ResponseHead<'_>) {
        if let Some(lines) = self.more_fields {
            head.lines(lines);
        }
    }

    /// Adds the fields of an answer that this node makes: [`Request::more_fields`], and [`STALE_HEADER`] if it may be stale.
    pub fn add_own_fields(&self, head: &mut ResponseHead<'_>) {
        self.add_more_fields(head);
        if let Some(millis) = self.stale_millis() {
            add_field(head, STALE_HEADER, millis);
        }
    }

    /// Keeps bytes that were sent early, until the connection ends or has another request.
    pub(crate) fn hold(&self, ticket: Ticket) {
        self.keep.early.set(Some(ticket));
    }

    /// Ends the connection after the answer to this request.
    pub(crate) fn close_after_answer(&self) {
        self.keep.next.set_reachable(false);
    }

    /// Sends an answer that is in memory. Its head says whether the connection closes. It stays open if the
    /// unread rest of the request body is short enough to be read and dropped.
    pub async fn answer(&self, conn: &Conn, op: Op, mut answer: Answer) -> Result<Handled, ConnError> {
        if let Some(millis) = self.stale_millis() {
            answer.headers.push((STALE_HEADER.to_owned(), millis.to_string()));
        }
        answer.headers.extend(
            self.more_fields
                .into_iter()
                .flat_map(FieldLines::iter)
                .map(|(name, value)| (name.into(), value.into())),
        );
        if answer.close {
            self.close_after_answer();
        }
        answer.send(conn, self.head.method, &self.shard.date(), self.keep.into()).await?;
        Ok(Handled { op, status: answer.status, broken: false })
    }

    /// Sends the request to the control core and returns its answer. `None` if the core's queue is full, or if the
    /// caller has its share of the queue.
    pub async fn control(&self, op: ControlOp, grant: Grant, body: Vec<u8>) -> Option<Answer> {
        let _place = CONTROL_QUEUE.take(grant.principal(), 1)?;
        let call = ControlCall {
            op,
            head: self.head.to_owned(),
            body,
            grant,
            peer: self.peer,
            request_id: self.id_text(),
        };
        let ControlReply { status, headers, body } = self.shard.shared.control.submit(call)?.await?;
        Some(Answer { status, headers, body, length: None, close: false })
    }
}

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

/// Serves a connection until either side closes it. A client on the socket for mounts has no `peer`, and counts as one on loopback.
pub(crate) async fn connection<H: Handlers>(
    shard: &Rc<Shard>,
    sock: Fd,
    peer: Option<SocketAddr>,
    side: Side,
) {
    let mut conn = Conn::new(shard.handle.clone(), sock);
    conn.is_local = peer.is_none();
    let peer = peer.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
    if (side == Side::Peers || shard.handshakes.is_some() && !conn.is_local)
        && !Box::pin(secure::accept(shard, side, &mut conn)).await
    {
        return;
    }
    let mut head = HeadBuffer::new(&conn);
    let mut slots = HeaderSlots::default();
    let (next, trail, early) = (NextRequest::new(), Trail::default(), Cell::new(None));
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
        conn.allow(pauses(shard, side, &parsed));
        conn.holds(Scarce::Disks);
        next.set_reachable(true);
        early.set(None);
        let keep =
            Keep { shard, allowed: parsed.keep_alive() && !conn.is_worn_out(), next: &next, early: &early };
        let (id, began, proof) = (shard.next_request(), Instant::now(), conn.proof_to_expect());
        let request = Request {
            shard,
            head: parsed,
            peer,
            side,
            proof,
            id,
            began,
            keep,
            trail: &trail,
            more_fields: None,
        };
        let busy = shard.busy();
        // The fast path cannot mark an answer as stale, so it runs only while the node has a lease.
        let hot = match shard.shared.lease.holds(began) {
            true => hot::serve(&request, &conn).await,
            false => None,
        };
        let more = match hot {
            Some(handled) => record(&request, &handled, 0) && (keep.into() || conn.end().await),
            // Boxed: otherwise each of ten thousand idle connections would hold the state of a request.
            None => Box::pin(one::<H>(&request, &mut conn)).await,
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
async fn one<H: Handlers>(request: &Request<'_>, conn: &mut Conn) -> bool {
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
        Some(HELD_BLOCKS) => Box::pin(spread::serve(request, conn)).await,
        Some(held) if held != HELD_READ => Box::pin(moves::serve(request, conn, held)).await,
        _ => H::answer(request, conn, &mut body).await,
    };
    let whole = record(request, &handled, body.received());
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
fn record(request: &Request<'_>, handled: &Result<Handled, ConnError>, received: u64) -> bool {
    let Ok(handled) = handled else { return false };
    let took = request.began.elapsed();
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

/// Counts a request that was refused because a limit was reached.
pub fn overloaded(shard: &Shard) {
    shard.metrics.overloaded.fetch_add(1, Ordering::Relaxed);
}
