//! Requests between the nodes of a cluster, on the control network.
//!
//! Each request is one [`PeerCall`] in postcard. It is sent by POST to [`PATH`], with a proof that the sender
//! knows the join secret ([`weir_auth::PEER_HEADER`]). The answer has a proof of its own. Bodies, connections
//! and times are limited. Connections may be encrypted ([`weir_auth::PeerTls`]).

mod answer;
mod client;
mod connector;
mod refusals;
mod server;
mod socket;
mod wire;

pub(crate) use answer::{CoreLink, PeerService};
pub(crate) use client::{PeerError, Peers};
pub(crate) use server::{listen, serve};
pub(crate) use wire::{Keepalive, KeepaliveAnswer, Part, PeerAnswer, PeerCall, Proposed};

/// The URL path of all requests between nodes.
const PATH: &str = "/weir/peer";

impl PeerCall {
    /// Whether the request belongs to Raft or to the leases. The control threads send and answer these requests. All
    /// others are *work*: the workers send and answer them, on connections of their own.
    fn is_agreement(&self) -> bool {
        matches!(
            self,
            Self::Who
                | Self::Append(_)
                | Self::Vote(_)
                | Self::Snapshot(_)
                | Self::Keepalive(_)
                | Self::Stopping(_)
                | Self::Propose(_)
                | Self::Applied { .. }
                | Self::Elect
                | Self::Lead { .. }
        )
    }
}

/// Milliseconds since 1970, for the proofs.
fn now_ms() -> u64 {
    crate::now_ns() / 1_000_000
}

/// Whether the bytes are a request or an answer of a node, or a snapshot of the replicated state. For fuzzing.
pub fn is_peer_message(bytes: &[u8]) -> bool {
    postcard::from_bytes::<PeerCall>(bytes).is_ok()
        | postcard::from_bytes::<PeerAnswer>(bytes).is_ok()
        | crate::raft::state::State::decode(bytes).is_ok()
}
