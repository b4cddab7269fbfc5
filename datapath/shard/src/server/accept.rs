//! Accepts connections, gives each to a shard, and serves those that this shard gets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_cache::DEFAULT_RUN;
use weir_conn::{Scarce, is_on_this_host};
use weir_disks::descriptors;
use weir_ring::{Fd, Mailbox, sys};
use weir_types::limits;

use super::connection::{Handlers, connection};
use crate::shard::{Inbound, NewConnection, Shard, Shared, Side};

/// How often a shard that waits for a connection checks whether the node is draining.
const ACCEPT_TICK: Duration = Duration::from_millis(100);

/// From this number of connections of a shard on, paused readers make room for new connections.
const CONNECTIONS_SHORT: u64 = limits::CONNECTIONS_MAX as u64 / 10 * 9;

/// Accepts connections and gives each to a shard. Connections that already wait when the
/// node begins to drain are still accepted: their clients may have sent their requests.
pub(crate) async fn accept<H: Handlers>(shard: Rc<Shard>, side: Side, listener: Fd) {
    let _busy = shard.busy();
    let mut close_at = None;
    // The shard on each CPU that has received packets.
    let mut shards_on = HashMap::new();
    loop {
        let now = shard.handle.now();
        if shard.is_draining() && now >= *close_at.get_or_insert(now + ACCEPT_TICK) {
            return;
        }
        // The timeout applies only to the poll. If it cancelled an accept, that accept could already have
        // taken a connection, and the client would see it closed without an answer.
        let waiting = shard.handle.poll_readable(&listener);
        if shard.handle.timeout(ACCEPT_TICK, waiting).await.is_err() {
            continue;
        }
        let (sock, peer) = match shard.handle.accept(&listener).await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Usually the process is out of file descriptors. Some become free when connections end.
                tracing::warn!(shard = shard.index, "accept: {error}");
                Scarce::Connections.note_shortage();
                shard.handle.sleep(Duration::from_millis(20)).await;
                continue;
            }
        };
        // The packets of a client on this host arrive on the client's CPU, which is the worst one for its shard.
        let cpu = (!is_on_this_host(&sock)).then(|| sys::incoming_cpu(&sock)).flatten();
        let near = cpu.and_then(|cpu| *shards_on.entry(cpu).or_insert_with(|| weir_threads::shard_on(cpu)));
        assign::<H>(&shard, NewConnection(sock, Some(peer), side, None, DEFAULT_RUN), near);
    }
}

/// Accepts the connections of mounts on this host. `listener` never blocks, and `ready` is another descriptor of it.
pub(crate) async fn accept_mounts<H: Handlers>(shard: Rc<Shard>, listener: UnixListener, ready: Fd) {
    while shard.handle.poll_readable(&ready).await.is_ok() && !shard.is_draining() {
        match listener.accept().and_then(|(sock, _)| sock.set_nonblocking(true).map(|()| sock)) {
            Ok(sock) => assign::<H>(
                &shard,
                NewConnection(OwnedFd::from(sock).into(), None, Side::Public, None, DEFAULT_RUN),
                None,
            ),
            Err(error) => {
                tracing::warn!(shard = shard.index, "accept on the socket for mounts: {error}");
                shard.handle.sleep(ACCEPT_TICK).await;
            }
        }
    }
}

/// Gives a connection to a shard with few others, and to the shard `near` if that is one of them.
fn assign<H: Handlers>(shard: &Rc<Shard>, connection: NewConnection, near: Option<usize>) {
    shard.metrics.accepted.fetch_add(1, Ordering::Relaxed);
    // Peers get extra connection slots that clients cannot take, because peers relay the requests of other clients.
    let most = match connection.2 {
        Side::Public => limits::CONNECTIONS_MAX,
        Side::Peers => limits::CONNECTIONS_MAX + limits::RELAYED_CONNECTIONS_MAX,
    };
    let loads = &shard.shared.loads;
    let is_reserved = match connection.2 {
        Side::Public => descriptors::is_reserved(&connection.0),
        Side::Peers => descriptors::is_reserved_from_peers(&connection.0),
    };
    let has_descriptor = !is_reserved || descriptors::are_few(loads.counts().iter().sum());
    match has_descriptor.then(|| loads.assign(most, near)).flatten() {
        Some(to) if to == shard.index => start::<H>(shard, connection),
        Some(to) => {
            if shard.shared.inbound[to].send(Inbound::Connection(connection)).is_err() {
                shard.shared.loads.release(to);
            }
        }
        None => {
            // The node is full. The connection is closed, because a queue would grow without bound.
            Scarce::Connections.note_shortage();
            shard.metrics.overloaded.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Shared {
    /// Gives a shard a client's connection that another thread has accepted for this run. It is closed if the node is full.
    pub fn serve(&self, sock: Fd, peer: SocketAddr, run: u64) {
        self.hand_in(NewConnection(sock, Some(peer), Side::Public, None, run));
    }

    /// Returns whether a shard has got the connection.
    pub(super) fn hand_in(&self, connection: NewConnection) -> bool {
        let Some(to) = self.loads.assign(limits::CONNECTIONS_MAX, None) else { return false };
        self.inbound[to].send(Inbound::Connection(connection)).inspect_err(|_| self.loads.release(to)).is_ok()
    }
}

pub(crate) async fn receive<H: Handlers>(shard: Rc<Shard>, mut inbound: Mailbox<Inbound>) {
    while let Some(came) = inbound.recv().await {
        match came {
            Inbound::Connection(connection) => start::<H>(&shard, connection),
            Inbound::Work(work) => work(&shard),
        }
    }
}

fn start<H: Handlers>(shard: &Rc<Shard>, NewConnection(sock, peer, side, read, run): NewConnection) {
    let open = OpenConnection::new(shard.clone());
    // Without TCP_NODELAY, the last piece of an answer waits for the client's acknowledgement. If the system refuses
    // the option, the connection is only slower.
    if peer.is_some()
        && let Err(error) = sys::nodelay(&sock, true)
    {
        tracing::debug!("TCP_NODELAY: {error}");
    }
    let task = async move {
        let shard = open.0.clone();
        connection::<H>(&shard, sock, peer, side, read, run).await;
        drop(open);
    };
    debug_assert!(
        size_of_val(&task) <= IDLE_BYTES_MAX,
        "a connection's task has {} bytes",
        size_of_val(&task)
    );
    if shard.handle.spawn(task).is_err() {
        shard.metrics.overloaded.fetch_add(1, Ordering::Relaxed);
    }
}

/// Largest size of an idle connection's task, in bytes. The state of a request is boxed, and freed after the
/// request.
const IDLE_BYTES_MAX: usize = 4 << 10;

/// Counts a connection until it is dropped, even if its task panics or never starts.
struct OpenConnection(Rc<Shard>);

impl OpenConnection {
    fn new(shard: Rc<Shard>) -> Self {
        if shard.metrics.connections.fetch_add(1, Ordering::Relaxed) >= CONNECTIONS_SHORT {
            Scarce::Connections.note_shortage();
        }
        Self(shard)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.metrics.connections.fetch_sub(1, Ordering::Relaxed);
        self.0.shared.loads.release(self.0.index);
    }
}
