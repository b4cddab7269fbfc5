//! Makes the processes of a cluster agree on one state: Raft, membership and leases.
//!
//! Every change of buckets, map or configuration is a [`Command`] in the log. [`RaftNode::propose`] resolves after every
//! live process has published the new [`weir_cluster::ClusterView`].
//!
//! This crate runs no jobs and opens no sockets. It reaches other processes through [`Network`], and takes time, tasks
//! and random numbers from [`runtime`]. So the simulation runs the same code as a node.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod config;
mod error;
mod members;
mod peers;
mod raft;
pub mod runtime;

pub use config::{Identity, MemberConfig, SNAPSHOT_ENTRIES};
pub use error::ControlError;
pub use members::{Intent, PeersState, member_count, process_count};
pub use peers::{NOT_KNOWN, Network, PeerAnswer, PeerCall, PeerError, Peers, Transport, is_peer_message};
pub use raft::absence::Absences;
pub use raft::command::{Applied, Command, PartEnd, Refused};
pub use raft::db::Db;
pub use raft::history::begin_term;
pub use raft::machine::{Published, UsersFollower};
pub use raft::migrate::unfinalized_members;
pub use raft::node::{Progress, RaftNode, identity};
pub use raft::recovery::{
    AllowedGaps, DiskFacts, FoundBucket, OwnKeys, PROCEDURE, RecoveryError, Restored, SAVED_BYTES_MAX, Saved,
    refuse_old_orders, restore, salvage,
};
pub use raft::state::State;
