//! Sends Raft's messages to other nodes.
//!
//! A peer's address comes from the cluster map. Until the peer is on the map, the address is the one that it
//! reported when it joined. A cluster of one process has no connection to others, and its log works without
//! them.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use openraft::LogId;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use weir_types::limits::PEER_CALL_MILLIS_MAX;

use super::history::note_outdated;
use super::machine::Published;
use super::types::{Peer, RaftId, Types, Vote};
use crate::members::PeersState;
use crate::peers::{PeerAnswer, PeerCall, PeerError};
use crate::runtime::{Bug, injected};

const CALL_MAX: Duration = Duration::from_millis(PEER_CALL_MILLIS_MAX);

/// Creates a link to each peer of the membership.
pub(crate) struct Links {
    pub peers: Option<Arc<PeersState>>,
    pub published: Published,
}

/// The connection to one peer.
pub(crate) struct Link {
    id: RaftId,
    peer: Peer,
    peers: Option<Arc<PeersState>>,
    published: Published,
    /// The lock only makes the link `Sync`.
    first: Mutex<Option<Append>>,
}

/// The first try of an append.
///
/// Raft waits for an answer as long as it waits between two heartbeats, and then sends the same entries again. So it would
/// never hear a slow peer advance. The link lets the first try go on, and its answer counts for a later one.
struct Append {
    /// The leader's vote, and the entry before those that are sent.
    after: (Vote, Option<LogId<RaftId>>),
    last: Option<LogId<RaftId>>,
    answer: BoxFuture<'static, Result<PeerAnswer, Broken>>,
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> Link {
        let (peers, published) = (self.peers.clone(), self.published.clone());
        Link { id: target, peer: node.clone(), peers, published, first: Mutex::default() }
    }
}

/// Why a call to a peer failed.
enum Broken {
    Unreachable(Unreachable),
    Network(NetworkError),
}

impl<E: std::error::Error> From<Broken> for RPCError<RaftId, Peer, E> {
    fn from(broken: Broken) -> Self {
        match broken {
            Broken::Unreachable(e) => Self::Unreachable(e),
            Broken::Network(e) => Self::Network(e),
        }
    }
}

impl From<PeerError> for Broken {
    /// Raft waits before it calls an unreachable peer again, and retries at once after a network error. A
    /// peer that refuses will refuse the next request too, because another node may have its address. So a
    /// refusal counts as unreachable.
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Unreachable(what) | PeerError::Refused(what) => Self::unreachable(what),
            PeerError::Failed(what) => Self::network(what),
        }
    }
}

impl Broken {
    fn unreachable(what: String) -> Self {
        Self::Unreachable(Unreachable::new(&io::Error::new(io::ErrorKind::NotConnected, what)))
    }

    fn network(what: String) -> Self {
        Self::Network(NetworkError::new(&io::Error::other(what)))
    }

    /// The peer's answer does not match the call.
    fn unexpected(answer: &PeerAnswer) -> Self {
        Self::network(format!("unexpected response {answer:?}"))
    }
}

impl Link {
    fn call(&self, call: PeerCall, within: Duration) -> BoxFuture<'static, Result<PeerAnswer, Broken>> {
        let mapped = self.published.views().and_then(|views| {
            let view = views.load();
            view.smap.node(&self.peer.node).map(|node| node.intra_control.authority())
        });
        let endpoint = mapped.unwrap_or_else(|| self.peer.endpoint.clone());
        let (peers, id, peer) = (self.peers.clone(), self.id, self.peer.clone());
        Box::pin(async move {
            let Some(peers) = peers else {
                return Err(Broken::unreachable(format!("{peer}: this process is a cluster by itself")));
            };
            if peers.muted.lock().contains(&id) {
                return Err(Broken::unreachable(format!("{peer}: no quorum answers this leader")));
            }
            if endpoint.is_empty() {
                return Err(Broken::unreachable(format!("{peer}: its endpoint is unknown")));
            }
            Ok(peers.peers.call(&endpoint, &peer.node, &call, within.min(CALL_MAX)).await?)
        })
    }

    /// Sends entries. The answer may be that to an earlier try, which had only the first of them.
    ///
    /// A heartbeat goes past that try. It must not replace it, and its answer says nothing about entries.
    async fn append(&mut self, rpc: AppendEntriesRequest<Types>) -> Result<PeerAnswer, Broken> {
        let after = (rpc.vote, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        let is_heartbeat = rpc.entries.is_empty();
        let call = self.call(PeerCall::Append(Box::new(rpc)), CALL_MAX);
        if is_heartbeat && !injected(Bug::HeartbeatIsFirstTry) {
            return call.await;
        }
        let first = self.first.get_mut();
        first.take_if(|first| first.after != after || first.last > last || injected(Bug::SlowPeerUnheard));
        let (answer, answered) = match first {
            Some(first) => match select(&mut first.answer, pin!(call)).await {
                Either::Left((answer, _)) => (answer, first.last),
                Either::Right((answer, _)) => (answer, last),
            },
            None => ((&mut first.insert(Append { after, last, answer: call }).answer).await, last),
        };
        *first = None;
        Ok(match answer? {
            PeerAnswer::Append(Ok(AppendEntriesResponse::Success)) if answered != last => {
                PeerAnswer::Append(Ok(AppendEntriesResponse::PartialSuccess(answered)))
            }
            answer => answer,
        })
    }

    /// Handles the answer of a peer that has refused the entries of the leader with `vote`, because it has a newer
    /// state ([`super::history`]).
    async fn outdated(&self, vote: Vote, why: String) -> Broken {
        if let Some(peers) = &self.peers {
            let message = note_outdated(&peers.db, vote.leader_id.term, &self.peer, &why).await;
            peers.outdated.send_replace(Some(message));
        }
        Broken::unreachable(why)
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RPCError<RaftId, Peer, E> {
        RPCError::RemoteError(RemoteError::new_with_node(self.id, self.peer.clone(), error))
    }
}

type Failed<E = openraft::error::Infallible> = RPCError<RaftId, Peer, RaftError<RaftId, E>>;

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftId>, Failed> {
        let vote = rpc.vote;
        match self.append(rpc).await? {
            PeerAnswer::Append(answer) => answer.map_err(|e| self.remote(e)),
            PeerAnswer::Failed(why) => Err(self.outdated(vote, why).await.into()),
            other => Err(Broken::unexpected(&other).into()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<RaftId>, Failed<InstallSnapshotError>> {
        let vote = rpc.vote;
        match self.call(PeerCall::Snapshot(Box::new(rpc)), option.hard_ttl()).await? {
            PeerAnswer::Snapshot(answer) => answer.map_err(|e| self.remote(e)),
            PeerAnswer::Failed(why) => Err(self.outdated(vote, why).await.into()),
            other => Err(Broken::unexpected(&other).into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftId>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftId>, Failed> {
        match self.call(PeerCall::Vote(rpc), option.hard_ttl()).await? {
            PeerAnswer::Vote(answer) => answer.map_err(|e| self.remote(e)),
            other => Err(Broken::unexpected(&other).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_refuses_is_not_asked_again_at_once() {
        let waits = |error: PeerError| matches!(Broken::from(error), Broken::Unreachable(_));
        assert!(waits(PeerError::Refused("another node is here".into())));
        assert!(waits(PeerError::Unreachable("nobody listens".into())));
        assert!(!waits(PeerError::Failed("no answer in time".into())));
    }
}
