//! Requests between the processes of a cluster. A [`Network`] carries them: sockets in a node, and a model in the
//! simulation.

mod answer;
mod codec;
mod moved;
mod wire;

use std::time::Duration;

use futures_util::future::BoxFuture;
use weir_cluster::ClusterUuid;

pub use codec::is_peer_message;
pub(crate) use wire::{Keepalive, KeepaliveAnswer, Proposed, Report};
pub use wire::{PeerAnswer, PeerCall};

use crate::raft::machine::Published;
use crate::runtime;

/// Stands for the ID of a node that the sender knows only by its address.
pub const NOT_KNOWN: &str = "-";

/// The way from this process to the others.
pub trait Network: Sync {
    /// `host:port` at which this process listens.
    fn listens_at(&self) -> String;

    /// `host:port` of the processes to ask for the cluster.
    fn seeds(&self) -> &[String];

    /// Why this process must not join the cluster whose nodes have answered it.
    fn objection(&self) -> Option<&'static str> {
        None
    }

    /// Creates a transport for a member of a cluster. Without `member`, the transport can only send [`PeerCall::Who`].
    fn transport(&self, member: Option<(&ClusterUuid, &Published)>) -> Box<dyn Transport>;
}

/// Carries requests to other processes.
pub trait Transport: Send + Sync {
    /// Sends a request to the node `to` at `endpoint` (`host:port`), and waits for the answer without a time limit.
    fn exchange<'a>(
        &'a self,
        endpoint: &'a str,
        to: &'a str,
        call: &'a PeerCall,
    ) -> BoxFuture<'a, Result<PeerAnswer, PeerError>>;
}

/// The client for requests to other nodes. Each call has its own address, which counts unless the node has moved.
pub struct Peers {
    transport: Box<dyn Transport>,
    pub(crate) moved: moved::Moved,
}

impl Peers {
    pub(crate) fn new(transport: Box<dyn Transport>) -> Self {
        Self { transport, moved: moved::Moved::default() }
    }

    /// Sends a request to the node `to` at `endpoint` (`host:port`). `to` is [`NOT_KNOWN`] if the ID is not
    /// known.
    pub async fn call(
        &self,
        endpoint: &str,
        to: &str,
        call: &PeerCall,
        within: Duration,
    ) -> Result<PeerAnswer, PeerError> {
        let moved = self.moved.endpoint(to, endpoint);
        let endpoint = moved.as_deref().unwrap_or(endpoint);
        let whole = self.transport.exchange(endpoint, to, call);
        let late = |_| PeerError::Failed(format!("{} of {endpoint}: no response in {within:?}", call.name()));
        let answer = runtime::timeout(within, whole).await.map_err(late)?;
        if moved.is_some() && matches!(answer, Err(PeerError::Unreachable(_) | PeerError::Refused(_))) {
            self.moved.forget(to);
        }
        answer
    }
}

/// Why a request to another node failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// The request was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// It is unknown whether the request was carried out.
    #[error("{0}")]
    Failed(String),
    /// One of the two nodes does not accept the other as a peer. The request was not carried out.
    #[error("{0}")]
    Refused(String),
}
