//! Cluster membership: discovery, keepalives, leases, leadership, and commands that every live node applies.
//!
//! | file | its part |
//! |---|---|
//! | `peers_state` | state that a process keeps about itself and the others |
//! | `join` | discovery: a new process asks its seeds for the cluster |
//! | `own_key` | keeps the key of this process on the map |
//! | `keepalive_client` | sends keepalives to the leader, and receives leases |
//! | `election` | a voter without a leader stands for election, after a pre-vote |
//! | `electorate` | the current voters and their quorum |
//! | `confirmation` | the leader confirms its quorum, and resigns if it is faulty |
//! | `monitor` | the leader's failure detector, without I/O |
//! | `leader_loop` | the leader's periodic changes: the primary, marks, voters |
//! | `leader_state` | the leader's table of the other processes, without I/O |
//! | `keepalive_server` | the leader answers keepalives |
//! | `admission` | the leader admits processes in batches |
//! | `caches` | cache nodes follow a gateway, outside Raft |
//! | `backoff` | the pauses and timeouts of a process without a lease |
//! | `rebalance_trigger` | the leader begins rebalances, and removes decommissioned targets |
//! | `change` | forwards a command to the leader, and waits until every live node has applied it |
//! | `part_ends` | the leader commits the ends of jobs' parts in batches |
//! | `primary` | hands the leadership to a chosen gateway |
//! | `restart` | a process that stops hands over its leadership and its names |
//! | `process` | groups the nodes of the map into processes, and chooses the voters |
//!
//! Times and their reasons: docs/decisions/0021-leases.md.

mod admission;
mod backoff;
mod caches;
mod change;
mod confirmation;
mod election;
mod electorate;
mod join;
mod keepalive_client;
mod keepalive_server;
mod leader_loop;
mod leader_state;
mod monitor;
mod own_key;
mod part_ends;
mod peers_state;
mod primary;
mod process;
mod rebalance_trigger;
mod restart;

pub(crate) use caches::{CacheReport, Follow, Followed};
pub use join::Intent;
pub(crate) use join::{any_answers, meet};
pub(crate) use leader_state::{AWAY_AFTER, LeaderState};
pub use peers_state::PeersState;
pub(crate) use process::processes;
pub use process::{member_count, process_count};
