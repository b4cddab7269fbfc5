//! Gives a client's request to a spare node of this process while the cluster has no quorum (decision 118).

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cache::DEFAULT_RUN;
use weir_http::{Head, Method};
use weir_ring::Fd;

use crate::shard::{NewConnection, Shard, Shared, Side};

/// How long changes wait for a lease. An election takes less, and the owners do not hear of a change through the spare.
const CHANGE_WAIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// A node's link to its spare.
#[derive(Default)]
pub struct Spare {
    node: OnceLock<Arc<Shared>>,
    /// When a request first found the lease missing, and the end that this lease had.
    noticed: Mutex<Option<(Instant, Instant)>>,
}

impl Spare {
    /// Names the spare. It must be a standalone node with the same origins.
    pub fn set(&self, node: Arc<Shared>) {
        drop(self.node.set(node));
    }
}

/// Whether the node has a spare, and could not serve all requests itself.
#[inline]
pub(super) fn is_needed(shared: &Shared) -> bool {
    shared.spare.node.get().is_some()
        && (!shared.lease.holds(Instant::now()) || shared.view.load().health.is_lagging())
}

/// Returns whether the spare has got the connection, with the bytes that were read from it. It answers this one request.
pub(super) async fn hand_over(
    shard: &Shard,
    head: &Head<'_>,
    (sock, peer): (&Fd, SocketAddr),
    read: &[u8],
) -> bool {
    let shared = &shard.shared;
    let Some(spare) = shared.spare.node.get() else { return false };
    if ["/metrics", "/v1/activity", "/v1/health"].iter().any(|path| head.path.starts_with(path)) {
        return false;
    }
    while !matches!(head.method, Method::Get | Method::Head) && missing_for(shared) < CHANGE_WAIT {
        shard.handle.sleep(POLL).await;
        if !is_needed(shared) {
            return false;
        }
    }
    spare.hand_in(NewConnection(sock.clone(), Some(peer), Side::Public, Some(read.into()), DEFAULT_RUN))
}

/// The lease's own end would not do: a process that was paused gets a new lease in a moment.
fn missing_for(shared: &Shared) -> Duration {
    let (mut noticed, end) = (shared.spare.noticed.lock(), shared.lease.end());
    noticed.take_if(|(_, known)| *known != end && !shared.view.load().health.is_lagging());
    noticed.get_or_insert((Instant::now(), end)).0.elapsed()
}
