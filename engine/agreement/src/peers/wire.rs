//! The messages between nodes. New variants go at the end, and new fields are [added](weir_types::tagged::added).

use openraft::error::{InstallSnapshotError, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterUuid, Format, KnownOwners, Node, NodeId, Promotable, Symptoms, What};
use weir_store::{CommitId, Sizes};
use weir_types::{Bucket, ObjectName};
use weir_work::peer::{
    BudgetsReport, BudgetsTotal, Errand, ListingCall, Outcome, Part, Removed, Retry, Step, WireTerms,
};
use weir_work::{MountpathChange, MountpathFacts, PromoteCall, Upload};

use crate::members::{CacheReport, Follow, Followed};
use crate::raft::command::{Applied, Command, Refused};
use crate::raft::types::{RaftId, Types, Vote};

/// A request from one node to another.
#[derive(Debug, Serialize, Deserialize)]
pub enum PeerCall {
    /// Asks for the cluster's UUID. This is the only request that a node without a cluster may send.
    Who,
    /// Raft: log entries, or none as a heartbeat.
    Append(Box<AppendEntriesRequest<Types>>),
    /// Raft: a request for a vote.
    Vote(VoteRequest<RaftId>),
    /// Raft: a piece of a snapshot.
    Snapshot(Box<InstallSnapshotRequest<Types>>),
    /// A keepalive to the leader, which answers with a lease.
    Keepalive(Box<Keepalive>),
    /// To the leader: commit a command.
    Propose(Box<Command>),
    /// Answer when this node and its cache nodes have applied the log up to `index`.
    Applied {
        /// The log index.
        index: u64,
    },
    /// To the next leader: stand for election as soon as the others may vote.
    Elect,
    /// To the leader: hand the leadership over to a gateway.
    Lead {
        /// The gateway's ID.
        gateway: NodeId,
    },
    /// To a target: wait until every change of the bucket that has begun is done.
    Settle(Bucket),
    /// To a target: whether it has no objects in the bucket.
    IsEmpty(Bucket),
    /// To a target: delete all data of a removed bucket.
    RemoveData(Bucket),
    /// To a target: remove its cached copies of a remote bucket that stays in the cluster.
    DropCopies(Bucket),
    /// Shut the process down cleanly.
    Stop,
    /// Asks for the answer to an AIS client's query about one of the receiver's nodes.
    About {
        /// The node's ID.
        node: NodeId,
        /// The kind of information.
        what: What,
        /// The body of the query.
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
    /// To a target: one page of its objects in a bucket.
    List {
        /// The bucket.
        bucket: Bucket,
        /// The part of the bucket to list.
        part: Part,
        /// The owners that the sender knows.
        owners: Option<KnownOwners>,
        /// A digest of the user's name, by which users take turns. `None` for a job.
        #[serde(default, with = "weir_types::tagged::added")]
        caller: Option<u64>,
    },
    /// To a target: count its objects in a bucket, from a given name on.
    Count {
        /// The bucket.
        bucket: Bucket,
        /// Only names with this prefix.
        prefix: String,
        /// Only names after this one.
        start_after: String,
        /// As in [`Self::List`].
        owners: Option<KnownOwners>,
        /// As in [`Self::List`].
        #[serde(default, with = "weir_types::tagged::added")]
        caller: Option<u64>,
    },
    /// To a target: its open uploads in a bucket, ordered by key and ID.
    Uploads {
        /// The bucket.
        bucket: Bucket,
        /// Only uploads after this key and ID.
        after: (String, String),
        /// As in [`Self::List`].
        owners: Option<KnownOwners>,
    },
    /// To the owner of these objects: remove them.
    Remove {
        /// The bucket.
        bucket: Bucket,
        /// Names of the objects, and the terms for each.
        objects: Vec<(ObjectName, WireTerms)>,
        /// Log index of the view that makes the receiver their owner.
        index: u64,
    },
    /// To a target: its mountpaths and their space.
    Space,
    /// To the owner of an object: take the object over from its holders.
    Own {
        /// The object's bucket.
        bucket: Bucket,
        /// The object's name.
        name: ObjectName,
        /// Log index of the view that makes the receiver its owner.
        index: u64,
    },
    /// To a target: change one of its mountpaths.
    ChangeMountpath(MountpathChange),
    /// To the owner of an object: take an open upload of the object over from its holder.
    OwnUpload {
        /// The object's bucket.
        bucket: Bucket,
        /// The object's name.
        name: ObjectName,
        /// The upload's ID.
        upload: String,
        /// Log index of the view that makes the receiver its owner.
        index: u64,
    },
    /// To a target: whether its files under a path may be promoted.
    Promotable {
        /// The path on the target's host.
        path: String,
    },
    /// To the owner of an object: create it from a file.
    Promote {
        /// The object and the file.
        call: PromoteCall,
        /// Log index of the view that makes the receiver its owner.
        index: u64,
    },
    /// To a target: which of these objects it has with another commit ID, or not at all.
    Compare {
        /// The bucket.
        bucket: Bucket,
        /// All names come after this one.
        after: String,
        /// The names in order, with the commit IDs of the sender's objects.
        objects: Vec<(ObjectName, CommitId)>,
        /// Log index that the receiver must have applied.
        index: u64,
    },
    /// To the owner of an object in a protected bucket: bring its replicas in sync.
    SyncReplicas {
        /// The object's bucket.
        bucket: Bucket,
        /// The object's name.
        name: ObjectName,
        /// The sender, which has a replica that may be out of date or unwanted.
        at: NodeId,
        /// Log index of the view that makes the receiver its owner.
        index: u64,
    },
    /// To the leader: the sender's bucket usage and request counts, for quotas and rate limits.
    Budgets(Box<BudgetsReport>),
    /// To a target: a request about the listing of a remote bucket. [`PeerAnswer::Page`] has the answer.
    Listing(Box<ListingCall>),
    /// To the owner of an object: carry out a step of a job.
    Step {
        /// The step.
        step: Box<Step>,
        /// Log index of the view that makes the receiver its owner.
        index: u64,
    },
    /// To the owner of these objects: do the same work on each.
    Batch {
        /// Their bucket.
        bucket: Bucket,
        /// The work.
        errand: Errand,
        /// Their names, and their sizes in bytes.
        objects: Vec<(ObjectName, u64)>,
        /// Log index of the view that makes the receiver their owner.
        index: u64,
    },
    /// The keepalive of a process that is about to stop. The leader marks it away, and still answers with a lease.
    Stopping(Box<Keepalive>),
    /// To a target: a question about the pending changes of a rule. [`PeerAnswer::Page`] has the answer.
    Pending(Box<weir_work::peer::PendingCall>),
    /// Asks for the newest format that the receiver supports.
    Format,
    /// [`Self::IsEmpty`] in a finalized cluster.
    HasNoObjects {
        /// The bucket.
        bucket: Bucket,
        /// As in [`Self::List`].
        owners: Option<KnownOwners>,
    },
    /// To the leader: pass a request on to a target that the sender cannot reach, and return its response.
    Forward {
        /// The target's ID.
        to: NodeId,
        /// The encoded request.
        #[serde(with = "serde_bytes")]
        call: Vec<u8>,
    },
    /// To a voter: confirm the leader with this vote, and cast no vote for a while. [`PeerAnswer::Is`] has the answer.
    Confirm(Vote),
    /// To a voter: whether it would grant this vote. [`PeerAnswer::Is`] has the answer.
    PreVote(VoteRequest<RaftId>),
    /// To a target: revalidate the keys with these digests, because a stand-in has read them from their origins.
    Bypassed(Vec<u64>),
    /// To a target: keep copies of these daily totals.
    StoreDays(Vec<weir_types::usage::DayTotals>),
    /// From a cache node to a gateway: send the log, and a sublease.
    Follow(Box<Follow>),
    /// From a cache node to its former gateway: changes need not wait for its sublease.
    Unfollow {
        /// The session that has ended.
        session: u64,
    },
}

impl PeerCall {
    /// The request's name in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Who => "who",
            Self::Append(_) => "append",
            Self::Vote(_) => "vote",
            Self::Snapshot(_) => "snapshot",
            Self::Keepalive(_) => "hello",
            Self::Propose(_) => "propose",
            Self::Applied { .. } => "applied",
            Self::Elect => "elect",
            Self::Lead { .. } => "lead",
            Self::Settle(_) => "settle",
            Self::IsEmpty(_) | Self::HasNoObjects { .. } => "is-empty",
            Self::RemoveData(_) => "remove-data",
            Self::DropCopies(_) => "drop-copies",
            Self::Stop => "stop",
            Self::About { .. } => "about",
            Self::List { .. } => "list",
            Self::Count { .. } => "count",
            Self::Uploads { .. } => "uploads",
            Self::Remove { .. } => "remove",
            Self::Space => "space",
            Self::Own { .. } => "own",
            Self::ChangeMountpath(_) => "change-mountpath",
            Self::OwnUpload { .. } => "own-upload",
            Self::Promotable { .. } => "promotable",
            Self::Promote { .. } => "promote",
            Self::Compare { .. } => "compare",
            Self::SyncReplicas { .. } => "sync-replicas",
            Self::Budgets(_) => "budgets",
            Self::Listing(_) => "listing",
            Self::Step { .. } => "step",
            Self::Batch { .. } => "batch",
            Self::Stopping(_) => "stopping",
            Self::Pending(_) => "pending",
            Self::Format => "format",
            Self::Confirm(_) => "confirm",
            Self::PreVote(_) => "pre-vote",
            Self::Forward { .. } => "forward",
            Self::Bypassed(_) => "bypassed",
            Self::StoreDays(_) => "store-days",
            Self::Follow(_) => "follow",
            Self::Unfollow { .. } => "unfollow",
        }
    }

    /// The owners that the sender knows, if it combines the answers of all owners to this request.
    pub fn known_owners(&self) -> Option<(&Bucket, KnownOwners)> {
        match self {
            Self::List { bucket, owners, .. }
            | Self::Count { bucket, owners, .. }
            | Self::Uploads { bucket, owners, .. }
            | Self::HasNoObjects { bucket, owners } => Some(bucket).zip(*owners),
            _ => None,
        }
    }
}

/// A keepalive: the sender's report about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Keepalive {
    /// The process's nodes as the map should show them. Their flags count only if the node is new on the map.
    pub nodes: Vec<Node>,
    /// Whether the process has never been a member of the cluster. The leader admits only such a process as a new one.
    pub(crate) fresh: bool,
    /// The log index that the process has applied.
    pub applied: u64,
    /// Random number of this run of the process. Another run may have applied less.
    pub(crate) run_id: u64,
    /// The nonce of the leader's last challenge.
    pub(crate) nonce: Option<u64>,
    /// The process's health.
    #[serde(default, with = "weir_types::tagged::added")]
    pub(crate) report: Report,
    /// The process's public key, so that its admission can publish it.
    #[serde(default, with = "weir_types::tagged::added")]
    pub(crate) key: Option<[u8; 32]>,
    /// The cache nodes that follow this process.
    #[serde(default, with = "weir_types::tagged::added")]
    pub(crate) caches: CacheReport,
}

/// The facts from which the leader judges the health of a process, and chooses the voters.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The faults of its data disks and data links.
    pub(crate) symptoms: Symptoms,
    /// Whether its state disk hangs.
    pub(crate) is_stalled: bool,
    /// Whether the leader's heartbeats are overdue. The leader then probes its control port.
    pub(crate) is_uncalled: bool,
    /// Its configured failure domain; empty for none.
    pub(crate) domain: String,
}

/// The leader's answer to a keepalive.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeepaliveAnswer {
    /// The leader grants a lease. Its duration counts from the time at which the process sent its keepalive.
    Lease {
        /// Duration of the lease in milliseconds.
        millis: u64,
    },
    /// The process is new to the leader, and must repeat its message with this nonce. A replayed message
    /// cannot do that.
    Challenge {
        /// A random number.
        nonce: u64,
    },
    /// No lease yet. The process is being admitted or must catch up, or the leader is not sure of its
    /// majority.
    Wait,
    /// This node does not lead.
    NotLeader,
    /// The node was removed from the cluster.
    Removed,
    /// No lease: the map marks the process as lagging. It may be unable to learn that from the log.
    Lagging,
    /// The cluster cannot take this process, for this reason.
    Refused(String),
    /// This node does not lead, and knows the leader's endpoint and ID.
    Redirect(String, String),
    /// The cluster is finalized, so a cache node must send [`PeerCall::Follow`] instead.
    FollowGateway,
}

/// The outcome of a proposed command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Proposed {
    /// The command was applied by every live node.
    Applied(Applied),
    /// The state does not allow the command.
    Refused(Refused),
    /// This node does not lead: nothing was done.
    NotLeader,
    /// The outcome is unknown.
    Unknown(String),
}

/// The answer to a [`PeerCall`]: the variant with the matching meaning.
#[derive(Debug, Serialize, Deserialize)]
pub enum PeerAnswer {
    /// UUID of the cluster.
    Who(ClusterUuid),
    /// Raft's answer.
    Append(Result<AppendEntriesResponse<RaftId>, RaftError<RaftId>>),
    /// Raft's answer.
    Vote(Result<VoteResponse<RaftId>, RaftError<RaftId>>),
    /// Raft's answer.
    Snapshot(Result<InstallSnapshotResponse<RaftId>, RaftError<RaftId, InstallSnapshotError>>),
    /// The leader's answer to a keepalive.
    Keepalive(KeepaliveAnswer),
    /// The leader's answer to a command.
    Proposed(Proposed),
    /// The request was carried out.
    Done,
    /// A yes or no.
    Is(bool),
    /// The request failed, for this reason.
    Failed(String),
    /// The response for an AIS client.
    Told {
        /// HTTP status.
        status: u16,
        /// Content type of the body.
        content_type: String,
        /// The body.
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
    /// A page of a listing. A worker has encoded it already.
    Page(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The counts, and the name after which to continue.
    Counted(Sizes, Option<String>),
    /// Uploads, and whether more follow.
    Uploads(Vec<Upload>, bool),
    /// The outcome for each object.
    Removed(Vec<Removed>),
    /// The mountpaths and their space.
    Space(Vec<MountpathFacts>),
    /// The kind of the path, or why nothing under it may be promoted.
    Promotable(Result<Promotable, String>),
    /// The size of the object, if one was created.
    Promoted(Option<u64>),
    /// The positions of the objects that differ.
    Differ(Vec<u32>),
    /// The sums of all processes.
    Budgets(Box<BudgetsTotal>),
    /// The result of a step of a job.
    Stepped(Result<Outcome, Retry>),
    /// For each object of a batch, in its order: its bytes, or why it must be tried again.
    Batch(Vec<Result<u64, String>>),
    /// The target knows newer owners than the request's [`KnownOwners`], and may have given objects to them.
    Ahead {
        /// The log index that the sender of the request must reach, to learn of those owners.
        index: u64,
    },
    /// The newest format that the node supports.
    Format(Format),
    /// A gateway's answer to a cache node.
    Followed(Box<Followed>),
}

impl PeerCall {
    /// Whether the request belongs to Raft or to the leases. The control threads send and answer these requests. All
    /// others are *work*: the workers send and answer them, on connections of their own.
    pub fn is_agreement(&self) -> bool {
        matches!(
            self,
            Self::Who
                | Self::Format
                | Self::Append(_)
                | Self::Vote(_)
                | Self::PreVote(_)
                | Self::Confirm(_)
                | Self::Snapshot(_)
                | Self::Keepalive(_)
                | Self::Stopping(_)
                | Self::Propose(_)
                | Self::Applied { .. }
                | Self::Follow(_)
                | Self::Unfollow { .. }
                | Self::Elect
                | Self::Lead { .. }
        )
    }
}
