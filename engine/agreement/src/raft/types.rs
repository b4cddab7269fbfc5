//! The types with which openraft is instantiated.

#![allow(unreachable_pub, reason = "the macro makes them public in a private module")]

use std::fmt;
use std::io::Cursor;

use serde::{Deserialize, Serialize};

use super::command::{Answer, Command};
use super::runtime::Runtime;

/// A voter's or learner's number in Raft: the placement digest of its node ID.
pub(crate) type RaftId = u64;

/// Raft's data about a peer, beside its number.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Peer {
    /// The node ID, as in the cluster map.
    pub node: String,
    /// `host:port` of the peer's intra-control listener. Empty while unknown; the peer is then unreachable.
    pub endpoint: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.endpoint)
    }
}

openraft::declare_raft_types!(
    /// openraft's type parameters for the control core.
    pub Types:
        D = Command,
        R = Answer,
        NodeId = RaftId,
        Node = Peer,
        Entry = openraft::Entry<Types>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = Runtime,
);

/// openraft's types, instantiated.
pub(crate) type LogId = openraft::LogId<RaftId>;
pub(crate) type Vote = openraft::Vote<RaftId>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type StorageError = openraft::StorageError<RaftId>;
pub(crate) type StoredMembership = openraft::StoredMembership<RaftId, Peer>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<RaftId, Peer>;
pub(crate) type Raft = openraft::Raft<Types>;
