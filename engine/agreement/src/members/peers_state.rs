//! State that a process of a multi-process cluster keeps about itself and the other processes.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use weir_cluster::{Node, Role};

use super::LeaderState;
use super::admission::Applicant;
use super::caches::Subleases;
use super::leader_state::LEASE;
use super::part_ends::PartEnds;
use crate::peers::Peers;
use crate::raft::admission::asks_to_cache;
use crate::raft::db::Db;
use crate::raft::types::RaftId;
use crate::runtime;

/// Proposals that the leader hands to Raft at once. Raft writes them one by one, and a failover waits behind them.
/// With many more on a slow disk, each proposal would come again after its timeout.
const PROPOSALS_AT_ONCE_MAX: usize = 4;

/// The other processes of the cluster, and this process's own standing among them.
pub struct PeersState {
    /// The client for requests to the others.
    pub peers: Arc<Peers>,
    /// `host:port` of control listeners to try when the leader is not known.
    pub(super) seeds: Vec<String>,
    /// This process's nodes as the map should show them, the gateway first.
    pub nodes: Vec<Node>,
    /// The configured failure domain; empty for none.
    pub(super) domain: String,
    /// Whether this process was salvaged, and stands for no election yet.
    pub(crate) awaits_restore: AtomicBool,
    /// The voters to which Raft sends nothing, because no quorum answers this leader.
    pub(crate) muted: Mutex<BTreeSet<RaftId>>,
    /// Whether this leader is transferring the leadership because of a fault of its own, or has just tried to.
    pub(super) resigning: AtomicBool,
    /// Random number of this run of the process. It tells this run from earlier ones.
    pub(super) run_id: u64,
    /// Whether this process has never been on the map.
    pub(super) fresh: AtomicBool,
    /// The nonce of the leader's last challenge. A new process must echo it.
    pub(super) nonce: Mutex<Option<u64>>,
    /// The leader's table of the other processes; `None` unless this process leads.
    pub(crate) leading: Mutex<Option<LeaderState>>,
    /// Whether this process is about to stop. It then stands for no election that a leader asks for.
    pub(super) stopping: AtomicBool,
    /// Whether the keepalives announce the stop.
    pub(super) announcing: AtomicBool,
    /// IDs of processes whose admission is in progress, or that are being marked as restarting.
    pub(super) admitting: Mutex<HashSet<String>>,
    /// Held while a process is being marked as restarting, so that the next one is judged by a view with that mark.
    pub(super) marking_restart: Arc<tokio::sync::Mutex<()>>,
    /// The next batch of admissions.
    pub(super) applicants: Mutex<Vec<Applicant>>,
    pub(super) has_applicants: Notify,
    /// Held while the Raft members or the voters change: Raft allows one change at a time.
    pub(super) changing_members: Arc<tokio::sync::Mutex<()>>,
    /// Held while a node is taken off the map or returns to it, so that no return follows the removal in the log.
    pub(crate) removing: tokio::sync::Mutex<()>,
    /// A proposal holds one of these while it waits for Raft.
    pub(super) turns: Semaphore,
    /// A second limit while the state disk is slow, so that fewer proposals stand between a failover and the log.
    pub(super) slow_turns: Semaphore,
    /// The ends of parts that wait at this leader.
    pub(super) part_ends: Mutex<PartEnds>,
    /// This process's public key, if it encrypts its traffic.
    pub(super) key: Mutex<Option<[u8; 32]>>,
    /// When a node of the cluster last answered a request for a lease.
    pub(super) answered_at: Mutex<Instant>,
    /// Endpoint and ID of the leader, as another node has named it.
    pub(super) redirect: Mutex<Option<(String, String)>>,
    /// Notified when another leader calls, so that the next keepalive does not wait for its backoff.
    pub(crate) has_new_leader: Notify,
    /// The cache nodes that follow this gateway.
    pub(super) subleases: Mutex<Subleases>,
    /// When the subleases of this gateway's previous run must have ended.
    pub(super) old_subleases_end: Instant,
    /// Endpoint and ID of the gateway that this cache node follows.
    pub(super) followed: Mutex<Option<(String, String)>>,
    /// Notified when a lease arrives.
    pub(crate) lent: Notify,
    /// Why the cluster refuses this process, if it does.
    pub refused: Mutex<Option<String>>,
    /// Set when another process has a newer state than this leader: the message for the operator.
    pub(crate) outdated: watch::Sender<Option<String>>,
    pub(crate) db: Db,
}

impl PeersState {
    pub(crate) fn new(
        peers: Arc<Peers>,
        seeds: Vec<String>,
        nodes: Vec<Node>,
        domain: String,
        fresh: bool,
        is_salvaged: bool,
        db: Db,
    ) -> Self {
        Self {
            peers,
            seeds,
            nodes,
            domain,
            awaits_restore: AtomicBool::new(is_salvaged),
            muted: Mutex::default(),
            resigning: AtomicBool::new(false),
            run_id: u64::from_le_bytes(runtime::random()),
            fresh: AtomicBool::new(fresh),
            nonce: Mutex::default(),
            leading: Mutex::default(),
            stopping: AtomicBool::new(false),
            announcing: AtomicBool::new(false),
            admitting: Mutex::default(),
            marking_restart: Arc::default(),
            applicants: Mutex::default(),
            has_applicants: Notify::new(),
            changing_members: Arc::default(),
            removing: tokio::sync::Mutex::default(),
            turns: Semaphore::new(PROPOSALS_AT_ONCE_MAX),
            slow_turns: Semaphore::new(PROPOSALS_AT_ONCE_MAX / 2),
            part_ends: Mutex::default(),
            key: Mutex::default(),
            answered_at: Mutex::new(runtime::now()),
            redirect: Mutex::default(),
            has_new_leader: Notify::new(),
            subleases: Mutex::default(),
            old_subleases_end: if fresh { runtime::now() } else { runtime::now() + LEASE },
            followed: Mutex::default(),
            lent: Notify::new(),
            refused: Mutex::default(),
            outdated: watch::Sender::new(None),
            db,
        }
    }

    /// Whether this process is a cache node.
    pub(super) fn is_cache(&self) -> bool {
        self.nodes.iter().any(asks_to_cache)
    }

    /// Whether cache nodes may follow this process.
    pub(super) fn may_sublease(&self) -> bool {
        !self.is_cache() && self.nodes.iter().any(|node| node.role == Role::Gateway)
    }

    /// Whether the cluster has yet to admit this process.
    pub(crate) fn joins(&self) -> bool {
        self.fresh.load(Ordering::Relaxed)
    }
}
