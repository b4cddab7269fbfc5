//! Sends Raft's messages to other nodes.
//!
//! A peer's address comes from the cluster map. Until the peer is on the map, the address is the one that it
//! reported when it joined. A cluster of one process has no connection to others, and its log works without
//! them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use weir_types::limits::PEER_CALL_MILLIS_MAX;

use super::history::note_outdated;
use super::machine::Published;
use super::types::{Peer, RaftId, Types, Vote};
use crate::members::PeersState;
use crate::peers::{PeerAnswer, PeerCall, PeerError};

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
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> Link {
        Link { id: target, peer: node.clone(), peers: self.peers.clone(), published: self.published.clone() }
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
        Self::network(format!("unexpected answer {answer:?}"))
    }
}

impl Link {
    async fn call(&self, call: PeerCall, option: &RPCOption) -> Result<PeerAnswer, Broken> {
        let Some(peers) = &self.peers else {
            return Err(Broken::unreachable(format!("{}: this process is a cluster by itself", self.peer)));
        };
        let mapped = self.published.views().and_then(|views| {
            let view = views.load();
            view.smap.node(&self.peer.node).map(|node| node.intra_control.authority())
        });
        let endpoint = mapped.unwrap_or_else(|| self.peer.endpoint.clone());
        if endpoint.is_empty() {
            return Err(Broken::unreachable(format!("{}: its endpoint is unknown", self.peer)));
        }
        let within = option.hard_ttl().min(Duration::from_millis(PEER_CALL_MILLIS_MAX));
        Ok(peers.peers.call(&endpoint, &self.peer.node, &call, within).await?)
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
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftId>, Failed> {
        let vote = rpc.vote;
        match self.call(PeerCall::Append(Box::new(rpc)), &option).await? {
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
        match self.call(PeerCall::Snapshot(Box::new(rpc)), &option).await? {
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
        match self.call(PeerCall::Vote(rpc), &option).await? {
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
