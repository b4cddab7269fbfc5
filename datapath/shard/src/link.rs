//! Connections to peers. They are opened when needed and kept for later requests. Their number is bounded,
//! and a connection that the peer has closed is not used again.

pub(crate) mod bypasses;
mod reports;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use weir_auth::{Grant, Proof, Share, Shares};
use weir_cluster::NodeId;
use weir_conn::{Conn, ConnError, PeerConns, Pipe, Scarce};
use weir_http::{HeaderSlots, HttpError, Reply, parse_reply};
use weir_ring::{Fd, Handle, sys};
use weir_types::limits;

use crate::fail::{Failure, LinkError};
pub(crate) use reports::Report;
pub use reports::Reports;

/// Bytes to receive at a time while waiting for the head of an answer. The body of a small answer comes
/// along. A request copies this much of a large body.
const REPLY_BYTES: usize = 20 << 10;
/// How long the result of a probe holds. A dead peer then costs each shard one connection attempt in this time.
const PROBE_HOLDS: Duration = Duration::from_secs(1);

/// The last turns of a shard, which callers get in shares. The others cost no lock.
const LAST_TURNS: usize = limits::RELAYS_TO_ONE_MAX / 4;

/// The address of a peer, and its ID.
pub(crate) type Address<'a> = (SocketAddr, &'a str);

/// A shard's connections to its peers.
pub(crate) struct Links {
    pub(crate) conns: PeerConns,
    /// Carries the bodies of relayed requests from socket to socket.
    pub(crate) pipe: Pipe,
    idle: RefCell<HashMap<SocketAddr, Vec<(Instant, Link)>>>,
    under_way: RefCell<HashMap<NodeId, usize>>,
    last_turns: Shares,
    /// When the shard last connected to a peer, and whether the peer accepted.
    probed: RefCell<HashMap<SocketAddr, (Instant, bool)>>,
    /// The relays that wait for origins, and have given their turns back.
    pub(crate) slow: Shares,
    reports: RefCell<BTreeSet<(NodeId, Report)>>,
    reports_answers: Cell<bool>,
    loopback: Option<Loopback>,
}

/// The way of a request that fails over to this node itself. It works even if the network does not.
pub(crate) struct Loopback {
    pub(crate) ids: [NodeId; 2],
    /// Has a shard serve a socket as the connection of a peer.
    pub(crate) serve: Box<dyn Fn(Fd)>,
}

impl Loopback {
    fn open(&self, handle: &Handle) -> Result<Conn, ConnError> {
        let (near, far) = UnixStream::pair()?;
        near.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        (self.serve)(OwnedFd::from(far).into());
        let mut conn = Conn::new(handle.clone(), OwnedFd::from(near).into());
        conn.is_local = true;
        Ok(conn)
    }
}

/// Permission to send one request to a peer. The number of requests in progress is bounded.
pub(crate) struct Turn<'l> {
    links: &'l Links,
    to: NodeId,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut under_way = self.links.under_way.borrow_mut();
        match under_way.get_mut(&self.to) {
            Some(n) if *n > 1 => *n -= 1,
            _ => drop(under_way.remove(&self.to)),
        }
    }
}

impl Links {
    pub(crate) fn new(conns: PeerConns) -> Self {
        let (pipe, idle, under_way, probed, reports, reports_answers, loopback) = Default::default();
        let (last_turns, slow) = (Shares::new(LAST_TURNS), Shares::new(limits::SLOW_RELAYS_MAX));
        Self { conns, pipe, idle, under_way, last_turns, probed, slow, reports, reports_answers, loopback }
    }

    pub(crate) fn with_loopback(self, loopback: Loopback) -> Self {
        Self { loopback: Some(loopback), ..self }
    }

    /// Whether at most half of the turns for a peer are left.
    pub(crate) fn is_crowded(&self, to: &NodeId) -> bool {
        self.free_turns(to) <= limits::RELAYS_TO_ONE_MAX / 2
    }

    /// Number of further requests that may go to a peer.
    fn free_turns(&self, to: &NodeId) -> usize {
        let under_way = self.under_way.borrow();
        let (all, to_it) = (under_way.values().sum::<usize>(), under_way.get(to).copied().unwrap_or(0));
        (limits::RELAYS_MAX - all).min(limits::RELAYS_TO_ONE_MAX - to_it)
    }

    /// Call this before [`Links::turn`] for a client's request. It fails if the caller has its share of the last turns.
    pub(crate) fn share(&self, to: &NodeId, grant: &Grant) -> Result<Option<Share<'_>>, Failure> {
        if self.free_turns(to) > LAST_TURNS {
            return Ok(None);
        }
        self.last_turns.take(grant.principal(), 1).map(Some).ok_or_else(no_turn)
    }

    /// Whether a client's request would get a turn.
    pub(crate) fn has_turn(&self, to: &NodeId, grant: &Grant) -> bool {
        let free = self.free_turns(to);
        free > LAST_TURNS || free > 0 && self.last_turns.take(grant.principal(), 1).is_some()
    }

    /// Counts a request to a peer. Fails if too many are in progress.
    pub(crate) fn turn(&self, to: &NodeId) -> Result<Turn<'_>, Failure> {
        if self.free_turns(to) == 0 {
            return Err(no_turn());
        }
        *self.under_way.borrow_mut().entry(to.clone()).or_default() += 1;
        Ok(Turn { links: self, to: to.clone() })
    }

    /// An idle connection to the peer that is still open. A request that may be sent `again` saves the system call that
    /// checks this.
    fn used(&self, (to, id): Address<'_>, now: Instant, again: bool) -> Option<Link> {
        let mut idle = self.idle.borrow_mut();
        let kept = idle.get_mut(&to)?;
        while let Some((since, link)) = kept.pop() {
            let is_open = || again || sys::is_quiet(&link.conn.sock);
            if is_young(since, now) && is_open() && self.conns.check(&link.conn, id).is_ok() {
                return Some(link);
            }
        }
        None
    }

    /// Whether the peer's process accepts connections. The kernel closes the idle connections of a process that dies, so
    /// an open one is proof enough. Otherwise this opens a connection, and keeps it as the next proof.
    pub(crate) async fn is_reachable(&self, handle: &Handle, to: Address<'_>) -> bool {
        let now = handle.now();
        let is_open =
            |(since, link): &(Instant, Link)| is_young(*since, now) && sys::is_quiet(&link.conn.sock);
        if let Some(kept) = self.idle.borrow_mut().get_mut(&to.0) {
            while kept.pop_if(|last| !is_open(last)).is_some() {
                // A closed connection outdates the last result.
                self.probed.borrow_mut().remove(&to.0);
            }
            if !kept.is_empty() {
                return true;
            }
        }
        let last = self.probed.borrow().get(&to.0).copied();
        if let Some((_, accepted)) = last.filter(|(at, _)| now.saturating_duration_since(*at) < PROBE_HOLDS) {
            return accepted;
        }
        // Other requests take the last result meanwhile, so that they do not all probe.
        self.probed.borrow_mut().insert(to.0, (now, last.is_none_or(|(_, accepted)| accepted)));
        let link = self.fresh(handle, to).await.ok();
        link.map(|link| self.keep(link, handle.now())).is_some()
    }

    /// Closes connections that were idle for too long, for instance after a burst or because their peer has
    /// left.
    pub(crate) fn sweep(&self, now: Instant) {
        self.probed.borrow_mut().retain(|_, (at, _)| is_young(*at, now));
        self.idle.borrow_mut().retain(|_, kept| {
            kept.retain(|(since, _)| is_young(*since, now));
            !kept.is_empty()
        });
    }

    /// Opens a new connection.
    async fn fresh(&self, handle: &Handle, (to, id): Address<'_>) -> Result<Link, LinkError> {
        let conn = match self.loopback.as_ref().filter(|own| own.ids.iter().any(|own| own.as_str() == id)) {
            Some(loopback) => loopback.open(handle),
            None => {
                self.conns.open(handle, to, id).await.inspect_err(|_| self.report(id, Report::Unconnected))
            }
        };
        self.probed.borrow_mut().insert(to, (handle.now(), conn.is_ok()));
        Ok(Link::new(to, conn.map_err(|why| LinkError::Away(format!("{to}: {why}")))?))
    }

    /// An idle connection, or else a new one.
    pub(crate) async fn any(&self, handle: &Handle, to: Address<'_>) -> Result<Link, LinkError> {
        match self.used(to, handle.now(), false) {
            Some(link) => Ok(link),
            None => self.fresh(handle, to).await,
        }
    }

    /// Sends a head, on an idle connection if there is one. If `first` is set, waits that long for an answer.
    ///
    /// With `again`, the request is sent a second time if the peer closed the idle connection at that moment.
    /// Use it only for requests that may be carried out twice. After a timeout nothing is sent again: the
    /// peer may be working on the request.
    pub(crate) async fn ask(
        &self,
        handle: &Handle,
        to: Address<'_>,
        head: &[u8],
        first: Option<Duration>,
        again: bool,
    ) -> Result<(Link, Option<Reply>), LinkError> {
        self.ask_with(handle, to, |_| Ok(head), first, again).await
    }

    /// Like [`Links::ask`], for a head that is written with the proof that the connection needs.
    pub(crate) async fn ask_with<H: AsRef<[u8]>>(
        &self,
        handle: &Handle,
        to: Address<'_>,
        head: impl Fn(Proof) -> Result<H, HttpError>,
        first: Option<Duration>,
        again: bool,
    ) -> Result<(Link, Option<Reply>), LinkError> {
        let ask = async |mut link: Link| {
            link.conn.send_in_turn(head(link.conn.proof_to_send())?.as_ref(), &[]).await?;
            let reply = match first {
                Some(within) => {
                    Some(link.reply(within).await.inspect(|_| self.report(to.1, Report::Answered))?)
                }
                None => None,
            };
            Ok::<_, LinkError>((link, reply))
        };
        if let Some(link) = self.used(to, handle.now(), again) {
            match ask(link).await {
                Err(LinkError::Conn(ConnError::Closed | ConnError::Io(_))) if again => {}
                asked => return asked,
            }
        }
        // Boxed: each request would hold the state of a new connection.
        ask(Box::pin(self.fresh(handle, to)).await?).await
    }

    /// Keeps a connection for reuse if the whole answer has arrived with its head, as short ones do. `body` is the length
    /// of its body.
    pub(crate) fn keep_after(&self, mut link: Link, reply: &Reply, body: Option<u64>) {
        let whole = body.and_then(|body| reply.bytes().checked_add(usize::try_from(body).ok()?));
        if reply.keep_alive && whole == Some(link.conn.pending().len()) {
            link.conn.consume(link.conn.pending().len());
            let now = link.conn.handle.now();
            self.keep(link, now);
        }
    }

    /// Keeps a connection for reuse. All its requests must be answered.
    pub(crate) fn keep(&self, mut link: Link, now: Instant) {
        if !link.conn.pending().is_empty() {
            return;
        }
        link.conn.rest();
        let mut idle = self.idle.borrow_mut();
        let kept = idle.entry(link.to).or_default();
        if kept.len() < limits::PEER_IDLE_MAX {
            kept.push((now, link));
        }
    }
}

/// Whether a connection that was idle since `since` may still be used.
fn is_young(since: Instant, now: Instant) -> bool {
    now.saturating_duration_since(since) < Duration::from_secs(limits::PEER_IDLE_SECONDS_MAX)
}

fn no_turn() -> Failure {
    Scarce::Relays.note_shortage();
    Failure::Overloaded("too many requests wait for other nodes")
}

/// One connection to a peer.
pub struct Link {
    /// The peer's address.
    pub to: SocketAddr,
    /// The connection.
    pub conn: Conn,
    slots: HeaderSlots,
}

impl Link {
    pub(crate) fn new(to: SocketAddr, conn: Conn) -> Self {
        Self { to, conn, slots: HeaderSlots::default() }
    }

    /// Waits for the head of the next answer. The caller must consume its bytes.
    pub async fn reply(&mut self, within: Duration) -> Result<Reply, LinkError> {
        let end = self.conn.handle.now() + within;
        loop {
            if let Some(reply) = parse_reply(self.conn.pending(), &mut self.slots)? {
                crate::records::peer::read_response(self.fields(&reply));
                return Ok(reply);
            }
            let left = end.saturating_duration_since(self.conn.handle.now());
            let room =
                if self.conn.pending().len() < REPLY_BYTES { REPLY_BYTES } else { limits::HEAD_BYTES_MAX };
            self.conn.more(left, room).await?;
        }
    }

    /// The fields of an answer whose head is not consumed yet.
    pub(crate) fn fields(&self, reply: &Reply) -> impl Iterator<Item = (&str, &str)> {
        reply.fields(self.conn.pending(), &self.slots)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::thread;

    use weir_ring::{Reactor, ReactorConfig};

    use super::*;

    const HEAD: &[u8] = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n";
    const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

    /// A reactor, and a peer that accepts connections only when the test says so.
    fn with_peer() -> (Reactor, TcpListener, Address<'static>) {
        let config = ReactorConfig { buffers: 16, spin: Duration::ZERO, ..ReactorConfig::default() };
        let peer = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = (peer.local_addr().unwrap(), "node0001");
        (Reactor::new(&config).unwrap(), peer, to)
    }

    /// An idle connection, and the peer's end of it.
    async fn kept(links: &Links, handle: &Handle, peer: &TcpListener, to: Address<'_>) -> TcpStream {
        let link = links.fresh(handle, to).await.unwrap();
        let end = peer.accept().unwrap().0;
        links.keep(link, handle.now());
        end
    }

    fn is_asked_anew(peer: &TcpListener) -> bool {
        peer.set_nonblocking(true).unwrap();
        peer.accept().is_ok()
    }

    #[test]
    fn a_peer_that_lets_a_request_wait_is_not_asked_twice() {
        let (reactor, peer, to) = with_peer();
        let (links, handle) = (Links::new(PeerConns::default()), reactor.handle());
        reactor.block_on(async {
            let _open = kept(&links, &handle, &peer, to).await;
            let asked = links.ask(&handle, to, HEAD, Some(Duration::from_millis(50)), true).await;
            assert!(matches!(asked, Err(LinkError::Conn(ConnError::Stalled(_)))));
        });
        assert!(!is_asked_anew(&peer));
    }

    #[test]
    fn repeatable_requests_are_sent_again_after_a_closed_connection() {
        for again in [false, true] {
            let (reactor, peer, to) = with_peer();
            let (links, handle) = (Links::new(PeerConns::default()), reactor.handle());
            let (answered, peer) = reactor.block_on(async {
                let mut end = kept(&links, &handle, &peer, to).await;
                let served = thread::spawn(move || {
                    end.read_exact(&mut [0; HEAD.len()]).unwrap();
                    drop(end);
                    if again {
                        let mut end = peer.accept().unwrap().0;
                        end.read_exact(&mut [0; HEAD.len()]).unwrap();
                        end.write_all(ANSWER).unwrap();
                    }
                    peer
                });
                let within = Duration::from_secs(limits::PEER_ANSWER_SECONDS_MAX);
                let asked = links.ask(&handle, to, HEAD, Some(within), again).await;
                (asked.map(|(_, reply)| reply.unwrap().status), served.join().unwrap())
            });
            match again {
                true => assert_eq!(answered.unwrap(), 200),
                false => assert!(matches!(answered, Err(LinkError::Conn(ConnError::Closed)))),
            }
            assert!(!is_asked_anew(&peer));
        }
    }

    #[test]
    fn connections_that_idle_are_closed() {
        let (reactor, peer, to) = with_peer();
        let (links, handle) = (Links::new(PeerConns::default()), reactor.handle());
        reactor.block_on(async {
            let begun = handle.now();
            let mut end = kept(&links, &handle, &peer, to).await;
            links.sweep(begun);
            assert!(links.used(to, begun, false).is_some_and(|link| {
                links.keep(link, begun);
                true
            }));
            links.sweep(begun + Duration::from_secs(limits::PEER_IDLE_SECONDS_MAX));
            assert!(links.idle.borrow().is_empty(), "nothing is kept of its peer");
            assert_eq!(end.read(&mut [0]).unwrap(), 0, "it is closed");
        });
    }

    #[test]
    fn one_caller_does_not_take_all_turns() {
        let (links, to) = (Links::new(PeerConns::default()), NodeId::new("node0001").unwrap());
        let [greedy, other] = ["greedy", "other"].map(|name| Grant::of_job(name, []));
        let take = |grant: &Grant| Some((links.share(&to, grant).ok()?, links.turn(&to).ok()?));
        let taken: Vec<_> = std::iter::from_fn(|| take(&greedy)).collect();
        assert!(taken.len() > limits::RELAYS_TO_ONE_MAX * 9 / 10, "{}", taken.len());
        assert!(take(&other).is_some());
    }

    #[test]
    fn one_node_does_not_take_the_turns_of_others() {
        let links = Links::new(PeerConns::default());
        let [one, another, third] = ["node0001", "node0002", "node0003"].map(|id| NodeId::new(id).unwrap());
        let mut turns: Vec<_> =
            (0..limits::RELAYS_TO_ONE_MAX).map(|_| links.turn(&one).ok().unwrap()).collect();
        assert!(links.turn(&one).is_err());
        turns.extend((0..limits::RELAYS_TO_ONE_MAX).map(|_| links.turn(&another).ok().unwrap()));
        assert!(links.turn(&third).is_err(), "all are under way");
        turns.truncate(1);
        assert!(links.turn(&one).is_ok() && links.turn(&third).is_ok());
        turns.clear();
        assert!(links.under_way.borrow().is_empty());
    }
}
