//! The clients with which a shard calls other nodes. They know nothing of this node's objects.

mod failover;
mod fetch;
mod held;
pub(crate) mod probe;
mod record;
mod replica;
pub mod stand_in;

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use weir_cluster::failover::{WAIT_MAX, is_down};
use weir_cluster::{Node, NodeId};
use weir_http::{Method, Reply};
use weir_types::limits;
use weir_types::meter::{self, Cause};

use crate::fail::Failure;
pub use crate::fail::LinkError;
pub use crate::link::Link;
use crate::link::{Address, Report};
use crate::shard::Shard;
use crate::there::There;
pub use failover::{Failover, Intent};
pub(crate) use fetch::{Asked, ask, field, have_transformed};
pub use fetch::{
    Fetched, Wanted, answer_to_copy, have_copied, have_deleted, pin, pinned_version, whole_answer,
};
pub(crate) use held::{Taking, UploadPiece};
pub(crate) use record::record_of;
pub use record::record_text;
pub(crate) use replica::{EarlyPut, Replica, Sending};

/// Size of each of the two buffers through which a body is copied, in bytes.
pub(crate) const PIECE_BYTES: usize = limits::RELAY_BUFFER_BYTES / 2;
/// Interval between checks of whether a peer that has not answered yet is marked away.
pub(crate) const LOOK: Duration = Duration::from_millis(250);
/// How long to wait for an answer that a peer may have sent before it closed the connection.
pub(crate) const LAST_WORDS: Duration = Duration::from_secs(1);

/// Waits for a peer's answer until the peer is marked away. `answer` must not receive from the client: if it
/// is cancelled, bytes that it has received are lost.
pub async fn while_here<T>(
    shard: &Shard,
    there: &There,
    answer: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    unless(shard, &there.owner, || is_gone(shard, &there.owner), pin!(answer)).await?
}

/// Like [`while_here`], for a caller that has another source. It also gives up if this node cannot reach the peer.
pub async fn while_reachable<T>(
    shard: &Shard,
    there: &There,
    answer: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    unless(shard, &there.owner, || is_silent(shard, &there.owner), pin!(answer)).await?
}

/// Awaits work that needs a peer, unless the caller gives up first. The caller pins the work, because each function
/// that it passes through would hold another copy of its state.
pub(crate) async fn unless<T>(
    shard: &Shard,
    peer: &NodeId,
    gives_up: impl FnMut() -> bool,
    work: impl Future<Output = T> + Unpin,
) -> Result<T, LinkError> {
    let work = meter::waiting(Cause::Peer, peer.as_str(), work);
    match select(work, pin!(watch(shard, peer, gives_up))).await {
        Either::Left((done, _)) => Ok(done),
        Either::Right(_) => Err(LinkError::Away("contact with it was lost".into())),
    }
}

/// Has a peer probed until the caller gives up. Most answers come before the first look.
pub(crate) async fn watch(shard: &Shard, peer: &NodeId, mut gives_up: impl FnMut() -> bool) {
    loop {
        shard.handle.sleep(LOOK).await;
        if gives_up() {
            return;
        }
        shard.links.report(peer.as_str(), Report::Slow);
    }
}

/// Waits until a node is gone. A host without power closes no connection.
pub(crate) async fn until_gone(shard: &Shard, node: &NodeId) {
    watch(shard, node, || is_gone(shard, node)).await;
}

/// Whether a node is marked away, or has been unreachable for so long that no mark is to be expected.
pub(crate) fn is_gone(shard: &Shard, id: &NodeId) -> bool {
    let view = shard.shared.view.load();
    let is_old = |since| shard.handle.now().saturating_duration_since(since) >= WAIT_MAX;
    match view.smap.node(id.as_str()) {
        // A target that announces its stop still answers the requests that it has.
        Some(node) if node.is_restarting() || view.me.is(node) => false,
        Some(node) if node.is_here() => {
            view.health.is_unreachable(id) && shard.shared.reports.outage(id).is_some_and(is_old)
        }
        _ => true,
    }
}

/// Whether a node is gone or unreachable.
pub(crate) fn is_silent(shard: &Shard, id: &NodeId) -> bool {
    is_gone(shard, id) || shard.shared.view.load().health.is_unreachable(id)
}

/// The address at which a node accepts relayed requests.
pub(crate) fn address(there: &There) -> Result<Address<'_>, LinkError> {
    let away = |why: &str| LinkError::Away(why.into());
    let node = there.node().ok_or_else(|| away("it is marked offline"))?;
    if !node.is_here() && !there.is_this_node() {
        return Err(away(&match node.fault() {
            Some(fault) => format!("it is marked offline ({}): see `weir top`", fault.as_str()),
            None => format!("it is marked offline: start it on {}", node.host()),
        }));
    }
    Ok((data_address(node)?, there.owner.as_str()))
}

fn data_address(node: &Node) -> Result<SocketAddr, LinkError> {
    let ip = node.intra_data.host.parse::<IpAddr>();
    let ip = ip.map_err(|_| LinkError::Away("its data endpoint is not an address".into()))?;
    Ok(SocketAddr::new(ip, node.intra_data.port))
}

/// Whether a target is not down and accepts connections. A killed process fails this test at once. A frozen one,
/// or a host without power, fails it when its probes have gone unanswered.
pub async fn is_reachable(shard: &Shard, there: &There) -> bool {
    let view = shard.view();
    match address(there) {
        Ok(to) if view.smap.targets.get(&there.owner).is_some_and(|node| !is_down(&view, node)) => {
            let connects = async { Ok(shard.links.is_reachable(&shard.handle, to).await) };
            while_reachable(shard, there, connects).await.unwrap_or(false)
        }
        _ => false,
    }
}

/// A connection to a target for one long request, which does not count as a relay. It is an idle one if there is any.
pub async fn connect(shard: &Shard, there: &There) -> Result<Link, LinkError> {
    shard.links.any(&shard.handle, address(there)?).await
}

/// Keeps a connection of [`connect`] for later requests. Its answer must be read to the end.
pub fn keep(shard: &Shard, link: Link) {
    shard.links.keep(link, shard.handle.now());
}

/// Like [`keep`], after an answer without a body.
pub(crate) fn keep_after(shard: &Shard, link: Link, reply: &Reply) {
    shard.links.keep_after(link, reply, reply.body_bytes(Method::Get));
}

pub(crate) fn failed(there: &There, error: LinkError) -> Failure {
    Failure::Peer { node: format!("t[{}]", there.owner), error }
}

pub(crate) fn answer_within(query: &str) -> Duration {
    // A transform gets a longer limit, because the peer enforces the time limit of each transformer itself.
    let is_transformed = query.contains("etl_name=");
    let seconds =
        if is_transformed { limits::ETL_ANSWER_SECONDS_MAX } else { limits::PEER_ANSWER_SECONDS_MAX };
    Duration::from_secs(seconds)
}
