//! This process's Raft member: its identity, its startup, and the writing of commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use openraft::error::{ClientWriteError, InitializeError, RaftError};
use openraft::{Config, SnapshotPolicy};
use weir_cluster::{ClusterUuid, Lease, Node, NodeFlags, NodeId, Role};

use weir_types::limits::{COMMAND_BYTES_MAX, COMMANDS_PER_REQUEST_MAX, PEER_CALL_MILLIS_MAX};
use weir_types::tagged;

use super::command::{Answer, Applied, Command};
use super::db::{Db, DbError, key};
use super::log::LogStore;
use super::machine::{Machine, Published, UsersFollower};
use super::network::Links;
use super::recovery::PROCEDURE;
use super::types::{Peer, Raft, RaftId};
use super::vitals::Vitals;
use crate::members::{self, PeersState};
use crate::peers::{Network, Peers};
use crate::runtime::{self, ControlThread};
use crate::{ControlError, Identity, MemberConfig};

/// How long startup waits for a leader before it gives up, in seconds. A single voter elects itself within
/// milliseconds.
const START_SECONDS_MAX: u64 = 30;
/// Size of one piece of a snapshot that is sent to another node, in bytes.
pub(super) const SNAPSHOT_PIECE_BYTES: u64 = 1 << 20;
/// Log entries kept behind a snapshot, so that a peer that was away for a short time needs no snapshot.
const ENTRIES_KEPT: u64 = 500;

/// The Raft member of this process.
#[derive(Clone)]
pub struct RaftNode {
    raft: Raft,
    published: Published,
    lease: Lease,
    identity: Identity,
    id: RaftId,
    /// Whether the cluster existed before this process. It must not create that cluster again.
    joins: bool,
    /// Whether the process was salvaged before this start. It then gives a restored gateway time to lead.
    pub(super) is_salvaged: bool,
    /// The other processes; `None` if the cluster is this process alone and always will be.
    peers_state: Option<Arc<PeersState>>,
    thread: ControlThread,
    vitals: Arc<Vitals>,
}

/// Loads the stored identity, or creates it at the first start. IDs in the configuration must match the
/// stored ones.
pub async fn identity(
    db: &Db,
    config: &MemberConfig,
    network: Option<&dyn Network>,
) -> Result<Identity, ControlError> {
    let failed = |e: DbError| state_error(config, &e);
    if let Some(why) = db.value_now(key::OUTDATED).map_err(failed)? {
        return Err(ControlError::NotTaken(why));
    }
    if let Some(stored) = db.value_now::<Identity>(key::IDENTITY).map_err(failed)? {
        config.intent.check(&stored.cluster, "its directory")?;
        check("gateway", &stored.gateway, config.gateway.as_ref())?;
        check("target", &stored.target, config.target.as_ref())?;
        return Ok(stored);
    }
    let found = match network {
        Some(network) => members::meet(config, network).await?,
        None => None,
    };
    let joins = found.is_some();
    let made = new_identity(config, found.unwrap_or_else(|| ClusterUuid::generate(runtime::random())));
    // Write the identity last. If the process dies in between, the next start finds no identity and ignores
    // the stored `JOINS`.
    db.put_now(key::JOINS, &joins).map_err(failed)?;
    db.put_now(key::IDENTITY, &made).map_err(failed)?;
    Ok(made)
}

/// The configured IDs, or random ones.
pub(super) fn new_identity(config: &MemberConfig, cluster: ClusterUuid) -> Identity {
    Identity {
        cluster,
        gateway: config.gateway.clone().unwrap_or_else(|| NodeId::generate(runtime::random())),
        target: config.target.clone().unwrap_or_else(|| NodeId::generate(runtime::random())),
    }
}

fn check(role: &'static str, stored: &NodeId, configured: Option<&NodeId>) -> Result<(), ControlError> {
    match configured {
        Some(got) if got != stored => {
            Err(ControlError::Identity { role, expected: stored.clone(), got: got.clone() })
        }
        _ => Ok(()),
    }
}

pub(super) fn state_error(config: &MemberConfig, error: &DbError) -> ControlError {
    ControlError::State { path: config.state_dir.join(super::db::FILE_NAME), what: error.to_string() }
}

impl RaftNode {
    /// Starts Raft over `db`, on the calling thread. In a cluster of several processes, this member takes part
    /// as soon as the listener passes it the messages of the other members. Without a `network` the cluster is this process alone.
    pub async fn begin(
        db: Db,
        identity: Identity,
        config: &MemberConfig,
        network: Option<&dyn Network>,
        users: Option<UsersFollower>,
    ) -> Result<Self, ControlError> {
        let me = identity.me(config.roles);
        let failed = |e: DbError| state_error(config, &e);
        let id = me.id().ok_or_else(|| ControlError::Thread("a process without a role".into()))?.clone();
        let published = Published::new(me).with_users(users);
        let machine = Machine::open(db.clone(), published.clone()).map_err(failed)?;
        let joins = db.value_now::<bool>(key::JOINS).map_err(failed)?.unwrap_or(false);
        let is_salvaged = db.value_now::<bool>(key::SALVAGED).map_err(failed)?.unwrap_or(false);
        let vitals = db.vitals.clone();
        vitals.ballot.lock().vote = db.value_now(key::VOTE).map_err(failed)?.unwrap_or_default();
        // With a network, `campaign_forever` decides about elections.
        let elects = network.is_none();
        let peers_state = match network {
            None => None,
            Some(network) => {
                let member = db.value_now::<bool>(key::MEMBER).map_err(failed)?.unwrap_or(false);
                let way = Peers::new(network.transport(Some((&identity.cluster, &published))));
                let nodes = roles(&identity, config);
                Some(Arc::new(PeersState::new(
                    Arc::new(way),
                    network.seeds().to_vec(),
                    nodes,
                    config.domain.clone(),
                    joins && !member,
                    is_salvaged,
                    db.clone(),
                )))
            }
        };
        let links = Links { peers: peers_state.clone(), published: published.clone() };
        let raft = Raft::new(id.digest(), raft_config(config, elects)?, links, LogStore::new(db), machine);
        let raft = raft.await.map_err(agreement)?;
        let begin = runtime::now();
        let lease = if peers_state.is_none() { Lease::forever(begin) } else { Lease::none(begin) };
        let thread = ControlThread::this();
        Ok(Self {
            raft,
            published,
            lease,
            identity,
            id: id.digest(),
            joins,
            is_salvaged,
            peers_state,
            thread,
            vitals,
        })
    }

    /// Starts this process's background work: keepalives, and the leader's periodic work while it leads.
    pub fn take_turns(&self) {
        runtime::spawn(self.clone().keep_forever());
        runtime::spawn(self.clone().campaign_forever());
        runtime::spawn(self.clone().confirm_forever());
        runtime::spawn(self.clone().tend_forever());
        runtime::spawn(self.clone().admit_forever());
    }

    /// Creates the cluster if this process must do so. Resolves when this process has a lease, and so has
    /// applied every acknowledged change. If no majority answers, a process with earlier state continues
    /// without a lease: see `meet`.
    pub async fn settle(&self, config: &MemberConfig, now_ns: u64) -> Result<(), ControlError> {
        self.form_or_meet(config, now_ns).await?;
        self.await_migration().await;
        Ok(())
    }

    async fn form_or_meet(&self, config: &MemberConfig, now_ns: u64) -> Result<(), ControlError> {
        let is_new = !self.raft.is_initialized().await.map_err(agreement)?;
        let creates = !self.joins && config.intent.may_create();
        let alone = if is_new { creates } else { self.votes_alone() && !self.is_salvaged };
        match &self.peers_state {
            Some(peers_state) if peers_state.joins() || !alone => self.meet(peers_state).await,
            None if is_new && self.joins => {
                Err(ControlError::NotTaken(format!("it has an identity, and no state: {PROCEDURE}")))
            }
            _ => {
                if let Some(peers_state) = &self.peers_state {
                    self.ask_seeds(peers_state).await?;
                }
                self.lead(self.id, config).await?;
                self.form(config, now_ns).await?;
                match &self.peers_state {
                    Some(peers_state) => self.meet(peers_state).await,
                    None => Ok(()),
                }
            }
        }
    }

    /// Whether this process is one of the few gateways that vote.
    pub fn is_voter(&self) -> bool {
        self.raft.metrics().borrow().membership_config.membership().voter_ids().any(|id| id == self.id)
    }

    fn votes_alone(&self) -> bool {
        let metrics = self.raft.metrics();
        let m = metrics.borrow();
        let voters: Vec<RaftId> = m.membership_config.membership().voter_ids().collect();
        voters == [self.id]
    }

    /// Becomes the leader, and applies the entries of the log.
    async fn lead(&self, id: RaftId, config: &MemberConfig) -> Result<(), ControlError> {
        if !self.raft.is_initialized().await.map_err(agreement)? {
            let endpoint = format!("{}:{}", config.intra_control.host, config.intra_control.port);
            let me = Peer { node: self.identity.gateway.to_string(), endpoint };
            match self.raft.initialize(BTreeMap::from([(id, me)])).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(e) => return Err(agreement(e)),
            }
        } else if self.raft.current_leader().await != Some(id) {
            // A single voter need not wait until an old leader has been silent for long enough.
            self.raft.trigger().elect().await.map_err(agreement)?;
        }
        let patience = Some(Duration::from_secs(START_SECONDS_MAX));
        self.raft.wait(patience).current_leader(id, "to lead after start").await.map_err(agreement)?;
        self.raft.ensure_linearizable().await.map_err(agreement)?;
        Ok(())
    }

    /// Creates the cluster if this is its first start, and updates this process's nodes on the map.
    async fn form(&self, config: &MemberConfig, now_ns: u64) -> Result<(), ControlError> {
        let nodes = roles(&self.identity, config);
        if self.published.views().is_none() {
            let primary = nodes.first().filter(|_| config.roles.may_vote()).cloned();
            let primary = primary.ok_or_else(|| {
                ControlError::NotTaken(
                    "a target or a cache node cannot create a cluster: name a gateway among the seeds".into(),
                )
            })?;
            self.write(Command::create(self.identity.cluster.clone(), now_ns, primary, config)).await?;
        }
        if let Some(migration) = self.migration() {
            self.write(migration).await?;
        }
        for mut node in nodes {
            let view = self.view()?;
            let present = view.smap.node(node.id.as_str());
            // Flags such as maintenance survive a restart.
            node.flags = present.map_or(node.flags, |p| p.flags);
            if present != Some(&node) {
                self.write(Command::PutNode(Box::new(node))).await?;
            }
        }
        Ok(())
    }

    /// Commits the command and applies it here; this process must be the leader. The new view is published
    /// before this resolves.
    pub async fn write(&self, command: Command) -> Result<Applied, ControlError> {
        let invalid =
            |error: tagged::Error| crate::Refused::Invalid(format!("cannot encode the change: {error}"));
        let bytes = command.encode().map_err(invalid)?.len();
        if bytes > COMMAND_BYTES_MAX {
            // A log entry that no node accepts would block all entries after it.
            let what = format!("a change of {bytes} bytes: expected at most {COMMAND_BYTES_MAX}");
            return Err(crate::Refused::Invalid(what).into());
        }
        let _alone = match (&command, self.peers_state()) {
            (Command::RemoveNode { .. }, Some(peers_state)) => Some(peers_state.removing.lock().await),
            _ => None,
        };
        match self.raft.client_write(command).await {
            Ok(written) => match written.data {
                Answer::Applied(applied) => Ok(applied),
                Answer::Refused(refused) => Err(refused.into()),
                Answer::None => Err(ControlError::NoAgreement("the entry was not a command".into())),
            },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let leader = to.leader_node.map_or("unknown".into(), |peer| peer.to_string());
                Err(ControlError::NoAgreement(format!("this node is not the leader; the leader is {leader}")))
            }
            Err(e) => Err(agreement(e)),
        }
    }

    /// The IDs of this process's nodes, and of the cluster.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// This node's permission to change objects. A cluster of one process always has it.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The other processes; `None` if the cluster is this process alone.
    pub fn peers_state(&self) -> Option<&Arc<PeersState>> {
        self.peers_state.as_ref()
    }

    /// The thread that runs this member.
    pub fn thread(&self) -> &ControlThread {
        &self.thread
    }

    pub(crate) fn vitals(&self) -> &Vitals {
        &self.vitals
    }

    /// This process's number in Raft.
    pub(crate) fn raft_id(&self) -> RaftId {
        self.id
    }

    /// The place where views are published.
    pub fn published(&self) -> &Published {
        &self.published
    }

    /// The current view.
    pub fn view(&self) -> Result<Arc<weir_cluster::ClusterView>, ControlError> {
        Ok(self.views()?.load_full())
    }

    /// The place from which to load the current view.
    pub fn views(&self) -> Result<&Arc<ArcSwap<weir_cluster::ClusterView>>, ControlError> {
        self.published.views().ok_or_else(|| ControlError::NoAgreement("no cluster yet".into()))
    }

    /// Raft's progress, for metrics and leases.
    pub fn progress(&self) -> Progress {
        let (runs, metrics) = (self.stopped().is_none(), self.raft.metrics());
        let m = metrics.borrow();
        let configs = m.membership_config.membership().get_joint_config();
        // Raft updates its metrics only when its queue is empty, which can take several syncs.
        let published = self.published.views().map_or(0, |views| views.load().index);
        let appended = self.vitals.appended.load(Ordering::Acquire).max(published);
        let is_deposed = self.vitals.ballot.lock().vote > m.vote;
        Progress {
            voters: configs.iter().map(BTreeSet::len).min().unwrap_or(0),
            term: m.current_term,
            last_log: m.last_log_index.unwrap_or(0).max(appended),
            applied: m.last_applied.map_or(0, |id| id.index).max(published),
            snapshot: m.snapshot.map_or(0, |id| id.index),
            leads: runs && !is_deposed && m.current_leader == Some(m.id),
        }
    }

    /// Why Raft has stopped, if it has. It then commits nothing, but its last metrics may still say that it leads.
    pub fn stopped(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let error = metrics.borrow().running_state.as_ref().err().map(ToString::to_string);
        // A panic only closes the channel.
        error.or_else(|| metrics.has_changed().is_err().then(|| "its task has panicked".into()))
    }

    /// Waits until Raft has stopped, and returns the reason.
    pub async fn until_stopped(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Some(reason) = self.stopped() {
                return reason;
            }
            // A closed channel is a reason too.
            let _ = metrics.changed().await;
        }
    }

    /// Stops Raft. Every acknowledged change is on disk already.
    pub async fn shutdown(&self) {
        if let Err(e) = self.raft.shutdown().await {
            tracing::warn!("raft ended by a panic: {e}");
        }
    }

    /// The Raft handle.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }
}

/// The nodes of this process as the map should show them, the gateway first.
pub(super) fn roles(identity: &Identity, config: &MemberConfig) -> Vec<Node> {
    let of = |id: NodeId, role, flags| {
        let mut node = Node::new(id, role, config.public.clone());
        node.intra_control = config.intra_control.clone();
        node.intra_data = config.intra_data.clone();
        node.flags = flags;
        node
    };
    let me = identity.me(config.roles);
    let flags = if config.roles.may_vote() { NodeFlags::IC } else { NodeFlags::NON_ELECTABLE };
    let gateway = me.gateway.map(|id| of(id, Role::Gateway, flags));
    let flags = if config.is_ephemeral { NodeFlags::EPHEMERAL } else { NodeFlags::default() };
    gateway.into_iter().chain(me.target.map(|id| of(id, Role::Target, flags))).collect()
}

/// Raft's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of voters. During a change of voters, the smaller number of the old and the new set.
    pub voters: usize,
    /// The current term.
    pub term: u64,
    /// Index of the last entry of the log.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry in the snapshot.
    pub snapshot: u64,
    /// Whether this process leads.
    pub leads: bool,
}

fn raft_config(config: &MemberConfig, enable_elect: bool) -> Result<Arc<Config>, ControlError> {
    let raft = Config {
        cluster_name: "weir".into(),
        enable_elect,
        heartbeat_interval: 250,
        // A voter votes for a new candidate only after `election_timeout_max` without a leader. A process
        // stands for election only after the sum of both timeouts.
        election_timeout_min: 900,
        election_timeout_max: 1200,
        max_payload_entries: COMMANDS_PER_REQUEST_MAX,
        install_snapshot_timeout: PEER_CALL_MILLIS_MAX,
        snapshot_max_chunk_size: SNAPSHOT_PIECE_BYTES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries.max(1)),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT.min(config.snapshot_entries),
        ..Config::default()
    };
    Ok(Arc::new(raft.validate().map_err(agreement)?))
}

pub(crate) fn agreement(error: impl std::fmt::Display) -> ControlError {
    ControlError::NoAgreement(error.to_string())
}
