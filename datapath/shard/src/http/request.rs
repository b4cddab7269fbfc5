//! One request, as its handler sees it.

use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Instant;

pub use weir_ais::HUB_PATH;
use weir_auth::{Denied, Grant, INDEX_HEADER, Proof, Shares, Source};
use weir_conn::{Conn, ConnError};
use weir_disks::committer::now_ns;
use weir_http::{FieldLines, Head, Method, ResponseHead};
use weir_types::limits;
use weir_types::meter::{self, CacheResult, Meter};

use crate::fail::Failure;
use crate::http::answer::{Answer, add_field};
use crate::http::audit::Trail;
use crate::http::body::NextRequest;
use crate::http::fields::{HELD_HEADER, MAP_HEADER, STAND_IN_HEADER};
use crate::metrics::{Op, is_redirect};
use crate::records::note;
use crate::records::peer::{CACHE_STATUS, cache_status};
use crate::shard::{ControlCall, ControlOp, ControlReply, STALE_HEADER, Shard, Side, Ticket};

/// The places in the control core's queue.
static CONTROL_QUEUE: Shares = Shares::new(limits::CONTROL_QUEUE_MAX);

/// One request, as its handler sees it.
pub struct Request<'r> {
    /// The shard that serves the connection.
    pub shard: &'r Rc<Shard>,
    /// The request without its body.
    pub head: Head<'r>,
    /// The socket's peer: the client, a proxy, or a node that relays. See [`Request::client`].
    pub peer: SocketAddr,
    /// The socket.
    pub socket: &'r weir_ring::Fd,
    /// Whether the node's own user or root has the other end of the socket. Only a node without credentials finds out.
    pub is_own_user: bool,
    /// Under `weir run`, the ID of the run whose port has accepted the connection.
    pub run: u64,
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
    /// The client's grant, if the client may be redirected with a ticket for it.
    pub follower: Option<&'r Grant>,
}

/// Whether another request may follow on the connection. An answer evaluates this when it finishes its head,
/// because more of the request's body may have been read by then.
#[derive(Clone, Copy)]
pub struct Keep<'r> {
    pub(crate) shard: &'r Rc<Shard>,
    /// Whether the client wants to keep the connection.
    pub(crate) allowed: bool,
    pub(crate) next: &'r NextRequest,
    /// Bytes that the last request of the connection has sent early.
    pub(crate) early: &'r Cell<Option<Ticket>>,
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
    /// The client and its connection, as far as trusted proxies tell. For a relayed request, that is the relaying node.
    pub fn source(&self) -> Source {
        let (address, is_secure) = (self.peer.ip(), self.shard.shared.tls.is_some());
        match self.side {
            Side::Public => self.shard.gate.source(&self.head, address, is_secure),
            Side::Peers => Source { address, is_secure, is_forwarded: false },
        }
    }

    /// Whether it changes nothing, so that it may be sent twice.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.head.method, Method::Get | Method::Head)
    }

    /// Whether the sender has closed its connection, and so waits for no response.
    pub fn is_abandoned(&self) -> bool {
        weir_ring::sys::has_hung_up(self.socket)
    }

    /// Whether a peer has chosen this node to write for the key's owner.
    pub fn is_for_stand_in(&self) -> bool {
        self.side == Side::Peers && self.head.header(STAND_IN_HEADER).is_some()
    }

    /// The address of [`Request::source`].
    pub fn client(&self) -> IpAddr {
        self.source().address
    }

    /// The scheme for URLs in the response. They affect only the sender, so an untrusted one may ask for HTTPS too.
    pub fn scheme(&self) -> &'static str {
        let claims_https =
            self.head.header("x-forwarded-proto").is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"));
        if claims_https || self.source().is_secure { "https" } else { "http" }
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
        !self.shard.shared.s3_domain.is_empty()
            && self.head.host().is_some_and(|host| self.names_bucket(host))
    }

    /// Whether a host is in the domain of virtual-hosted requests.
    pub(crate) fn names_bucket(&self, host: &str) -> bool {
        let (domain, host) = (&self.shard.shared.s3_domain, host.rsplit_once(':').map_or(host, |(h, _)| h));
        let Some(dot) = host.len().checked_sub(domain.len() + 1) else { return false };
        let tail = host.get(dot..).and_then(|tail| tail.strip_prefix('.'));
        !domain.is_empty() && tail.is_some_and(|tail| tail.eq_ignore_ascii_case(domain))
    }

    /// The version of the cluster map by which the client has chosen this node.
    pub(crate) fn routed_by(&self) -> Option<u64> {
        self.head.header(weir_types::ROUTE_HEADER).filter(|_| self.side == Side::Public)?.parse().ok()
    }

    /// The version of this node's map, if the client routes by an older one.
    fn newer_map(&self) -> Option<u64> {
        let known = self.routed_by()?;
        Some(self.shard.shared.view.load().smap.version).filter(|own| *own > known)
    }

    /// Counts the request towards its caller's rate limit, although [`Request::admit`] did not make its grant.
    pub fn pace(&self, grant: &Grant) -> Result<(), Denied> {
        self.pace_at(grant, now_ns())
    }

    pub(crate) fn pace_at(&self, grant: &Grant, now_ns: u64) -> Result<(), Denied> {
        self.shard
            .pace(grant, now_ns)
            .inspect_err(|_| _ = meter::with(|meter| meter.facts.is_throttled = true))
    }

    /// Notes the caller for the request's record and the audit log.
    pub fn note_caller(&self, grant: &Grant) {
        note::caller(grant);
        if let Some(run) = self.shard.shared.cache.runs().get(grant.run()) {
            note::user(&run.user);
        }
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
    pub(crate) fn stale_millis(&self) -> Option<u128> {
        self.shard.shared.lease.stale_since(self.began, Instant::now()).map(|over| over.as_millis())
    }

    /// How the cache has served the request, if that reads one remote object and gets this status.
    pub(crate) fn cache_result(&self, meter: &Meter, status: u16) -> Option<CacheResult> {
        let is_read = matches!(self.head.method, Method::Get | Method::Head) && !meter.facts.is_batch;
        let is_final = status != 204 && !is_redirect(status);
        meter
            .cache_result()
            .filter(|result| is_read && is_final && (status < 400 || *result == CacheResult::Miss))
    }

    fn cache_status(&self, status: u16) -> Option<&'static str> {
        meter::with(|meter| self.cache_result(meter, status))?.map(cache_status)
    }

    /// Adds [`Request::more_fields`] to an answer, and tells a client if its map is old.
    pub(crate) fn add_more_fields(&self, head: &mut ResponseHead<'_>) {
        if let Some(lines) = self.more_fields {
            head.lines(lines);
        }
        if let Some(version) = self.newer_map() {
            add_field(head, weir_types::MAP_HEADER, version);
        }
    }

    /// Adds the fields of an answer that this node makes: [`Request::more_fields`], `Cache-Status`, and [`STALE_HEADER`] if it may be stale.
    pub fn add_own_fields(&self, head: &mut ResponseHead<'_>) {
        self.add_more_fields(head);
        if let Some(status) = self.cache_status(200) {
            add_field(head, CACHE_STATUS, status);
        }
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
        answer
            .headers
            .extend(self.newer_map().map(|version| (weir_types::MAP_HEADER.into(), version.to_string())));
        answer
            .headers
            .extend(self.cache_status(answer.status).map(|status| (CACHE_STATUS.into(), status.into())));
        if answer.close {
            self.close_after_answer();
        }
        answer.send(conn, self.head.method, &self.shard.date(), self.keep.into()).await?;
        Ok(Handled { op, status: answer.status, broken: false })
    }

    /// Sends the request to the control core and returns its answer. `None` if the core's queue is full, or if the
    /// caller has its share of the queue.
    pub async fn control(&self, op: ControlOp, grant: Grant, body: Vec<u8>) -> Option<Answer> {
        // This thread answers a probe itself.
        let is_probe = matches!(&op, ControlOp::Ais(op) if op.is_probe());
        let _place = if is_probe { None } else { Some(CONTROL_QUEUE.take(grant.principal(), 1)?) };
        let call = ControlCall {
            op,
            head: self.head.to_owned(),
            body,
            grant,
            peer: self.peer,
            request_id: self.id_text(),
        };
        let ControlReply { status, headers, body, costs, error } =
            self.shard.shared.control.submit(call)?.await?;
        meter::with(|meter| meter.facts.own += costs);
        if let Some((code, cause)) = error.as_deref() {
            note::refusal(status, code, cause);
        }
        Some(Answer { status, headers, body, length: None, close: false })
    }
}

/// Counts a request that was refused because a limit was reached.
pub fn overloaded(shard: &Shard) {
    shard.metrics.overloaded.fetch_add(1, Ordering::Relaxed);
}
