//! The commands that Raft replicates, and the result of applying them.
//!
//! A command carries everything that applying it needs (times, identities), so that every node reaches the
//! same state. New variants go at the end, and new fields are [added](weir_types::tagged::added).

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_cluster::{
    BucketInfo, BucketPropsPatch, BudgetsChange, CacheChange, ClusterConfig, ClusterError, ClusterUuid,
    ConfigPatch, DocumentsChange, Done, EtlChange, Format, JobCaller, JobId, JobOrder, Node, NodeFlags,
    NodeId, RemovalMark, SortReport, UsersChange,
};
use weir_types::limits::MAX_AGE_SECONDS;
use weir_types::{Bucket, tagged};

use super::admission::Admission;
use crate::{ControlError, MemberConfig};

/// A change of the replicated state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Creates the cluster: the first command in its log, refused from then on.
    Form {
        /// The cluster's UUID.
        uuid: ClusterUuid,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
        /// The gateway that leads.
        primary: Box<Node>,
        /// The initial configuration.
        config: Box<ClusterConfig>,
    },
    /// Adds a node, or replaces the node with the same ID and role.
    PutNode(Box<Node>),
    /// Creates a bucket with the cluster's defaults and `props` on top.
    CreateBucket {
        /// The bucket's name.
        bucket: Bucket,
        /// Properties that differ from the defaults.
        props: BucketPropsPatch,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Adds a bucket that was found at its origin. A bucket that is known already stays as it is.
    AddRemoteBucket {
        /// The bucket's name.
        bucket: Bucket,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Removes a bucket from the metadata.
    DestroyBucket {
        /// The bucket's name.
        bucket: Bucket,
        /// Only if the bucket still has this ID.
        bid: Option<u64>,
    },
    /// Changes some properties of a bucket.
    SetBucketProps {
        /// The bucket's name.
        bucket: Bucket,
        /// The properties to change.
        props: BucketPropsPatch,
    },
    /// Resets a bucket's properties to the cluster's defaults.
    ResetBucketProps {
        /// The bucket's name.
        bucket: Bucket,
    },
    /// Changes some values of the configuration.
    SetConfig {
        /// The values to change.
        config: ConfigPatch,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Resets the configuration to its defaults.
    ResetConfig {
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Marks a bucket as being removed.
    BeginRemoval {
        /// The bucket's name.
        bucket: Bucket,
        /// Only if the bucket still has this ID.
        bid: Option<u64>,
        /// The request.
        #[serde(default, with = "weir_types::tagged::added")]
        mark: Option<RemovalMark>,
    },
    /// Clears a mark without an identity: either the bucket stays, or its data has been deleted.
    EndRemoval {
        /// The bucket's name.
        bucket: Bucket,
    },
    /// Sets and clears flags of a node.
    SetFlags {
        /// The node's ID.
        node: NodeId,
        /// Flags to set.
        set: NodeFlags,
        /// Flags to clear. They are cleared first.
        clear: NodeFlags,
    },
    /// Notes which gateway leads.
    SetPrimary {
        /// The gateway's ID.
        gateway: NodeId,
    },
    /// Puts a node on the map as the node describes itself. Clears its away flag, and keeps its other flags.
    Admit(Box<Node>),
    /// Removes a bucket that is marked as being removed. A bucket whose mark was cleared meanwhile stays.
    DestroyMarked {
        /// The bucket's name.
        bucket: Bucket,
        /// Only if the bucket still has this ID.
        bid: Option<u64>,
        /// Only if it still has this mark.
        #[serde(default, with = "weir_types::tagged::added")]
        mark: Option<RemovalMark>,
    },
    /// Removes a node from the map.
    RemoveNode {
        /// The node's ID.
        node: NodeId,
    },
    /// Begins a job.
    StartJob {
        /// The job's ID.
        id: JobId,
        /// The job's work.
        order: Box<JobOrder>,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
        /// The client that asks for the job.
        #[serde(default, with = "weir_types::tagged::added")]
        caller: Option<JobCaller>,
    },
    /// Stops a job. A job that has ended stays as it is.
    StopJob {
        /// The job's ID.
        id: JobId,
        /// The reason, for the user.
        why: String,
    },
    /// Notes that a target has ended its part of a job.
    EndPart {
        /// The job's ID.
        job: JobId,
        /// The target's ID.
        target: NodeId,
        /// The result of the part.
        done: Done,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
    },
    /// Drops the record of a job that has ended.
    ForgetJob {
        /// The job's ID.
        id: JobId,
    },
    /// Gives the names that a target owns in protected buckets to the next targets that have the objects. Nothing
    /// happens if the target is not away, unless it reports the loss itself.
    LoseReplicas {
        /// The target's ID.
        node: NodeId,
        /// Whether the target reports that it has lost objects.
        has_lost_data: bool,
        /// Whether it still has a copy of every mirrored object.
        #[serde(default, with = "weir_types::tagged::added")]
        has_mirrors: bool,
    },
    /// Notes how far a target is with its part of a sort.
    ReportSort {
        /// The job's ID.
        job: JobId,
        /// The target's ID.
        target: NodeId,
        /// The target's progress.
        report: Box<SortReport>,
    },
    /// Changes the properties of an `ais://` bucket that begins or ceases to stand for a remote bucket.
    SetBackend {
        /// The bucket's name.
        bucket: Bucket,
        /// The properties to change.
        props: BucketPropsPatch,
    },
    /// Changes the transformers.
    Etl(Box<EtlChange>),
    /// Changes the users of the cluster, their keys, or the withdrawn tokens.
    Users(Box<UsersChange>),
    /// Changes the quota of a bucket or the rate of a user.
    Budgets(BudgetsChange),
    /// Sets the failure domain of a target.
    SetDomain {
        /// The target.
        node: NodeId,
        /// Its domain; empty for none.
        domain: String,
    },
    /// Ends a part of a job that walks over a protected bucket, unless the owners have changed since the part began.
    EndWalk {
        /// The version of the owners at which the part began ([`weir_cluster::Bmd::owners_version`]).
        owners: u64,
        /// The job.
        job: JobId,
        /// The target.
        target: NodeId,
        /// The result.
        done: Done,
        /// The time, in nanoseconds since 1970.
        now_ns: u64,
    },
    /// Notes that every process with a lease knows the new owners of protected names. The new owners may then
    /// change these names.
    HandedOver {
        /// The version of these owners ([`weir_cluster::Replicas::changed`]).
        owners: u64,
    },
    /// Records the public key of a node, unless the node has one already. With `None`, removes the node's key.
    SetKey {
        /// The node.
        node: NodeId,
        /// Its key.
        key: Option<[u8; 32]>,
    },
    /// Changes a rule of the cache.
    Cache(Box<CacheChange>),
    /// Like [`Command::Admit`], for a cache node. It is a command of its own so that earlier releases stop at it. They
    /// would count the node's changes in the map's version, and so reach another state.
    AdmitCache(Box<Node>),
    /// Changes a document of a bucket, or the settings of the S3 API.
    Documents(Box<DocumentsChange>),
    /// Like [`Command::Form`], for a cluster whose cached copies have a greatest age from the beginning.
    Create {
        /// The cluster's UUID.
        uuid: ClusterUuid,
        /// Current time, nanoseconds since 1970.
        now_ns: u64,
        /// The gateway that leads.
        primary: Box<Node>,
        /// The initial configuration.
        config: Box<ClusterConfig>,
        /// See [`Command::SetMaxAge`].
        max_age: Duration,
        /// The format with which the cluster starts.
        #[serde(default, with = "weir_types::tagged::added")]
        format: Format,
    },
    /// Sets the greatest age of the cached copies for which no rule states one.
    SetMaxAge(weir_cluster::DefaultTtl),
    /// Changes a rule for write-back.
    WriteBack(Box<weir_cluster::WriteBackChange>),
    /// Raises the cluster's format. Earlier releases cannot run in the cluster afterwards.
    Finalize {
        /// The new format.
        format: Format,
        /// The nodes that have confirmed that they support it.
        checked: BTreeSet<NodeId>,
    },
    /// Clears the mark of one request. Nothing happens if the bucket has another mark, or is in the other phase.
    ClearMark {
        /// The bucket's name.
        bucket: Bucket,
        /// The mark.
        mark: RemovalMark,
        /// Whether the bucket is gone and its data is deleted. Otherwise the removal is cancelled.
        is_deleted: bool,
    },
    /// Moves the rename of a directory to a phase, if that can follow the present one.
    AdvanceRename {
        /// The job's ID.
        job: JobId,
        /// The next phase.
        phase: weir_cluster::RenamePhase,
    },
    /// Marks the nodes of a silent process offline, and applies [`Command::LoseReplicas`] to its target. The process must
    /// hold no lease, and must get none before it has applied this entry.
    FailOver {
        /// The nodes. Those that have left the map are skipped.
        nodes: Vec<NodeId>,
    },
    /// Ends several parts, of one job or of many.
    EndParts(Vec<PartEnd>),
    /// Puts processes on the map, or clears their away flags. It skips those that the state does not allow.
    Join(Vec<Admission>),
    /// Gives up cache nodes that no gateway hears.
    DropCaches {
        /// Those to mark offline.
        offline: Vec<NodeId>,
        /// Those to remove from the map, if they are still offline.
        removed: Vec<NodeId>,
    },
    /// Opens or closes a bypass of a target's cache.
    Bypass(Box<weir_cluster::failover::BypassChange>),
}

/// The contents of [`Command::EndWalk`], or without `owners` those of [`Command::EndPart`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the commands describe the fields")]
pub struct PartEnd {
    pub owners: Option<u64>,
    pub job: JobId,
    pub target: NodeId,
    pub done: Done,
    pub now_ns: u64,
}

impl From<PartEnd> for Command {
    fn from(PartEnd { owners, job, target, done, now_ns }: PartEnd) -> Self {
        match owners {
            Some(owners) => Self::EndWalk { owners, job, target, done, now_ns },
            None => Self::EndPart { job, target, done, now_ns },
        }
    }
}

impl Command {
    /// The command that clears a mark, with or without an identity.
    pub fn unmark(bucket: Bucket, mark: Option<&RemovalMark>, is_deleted: bool) -> Self {
        match mark.cloned() {
            Some(mark) => Self::ClearMark { bucket, mark, is_deleted },
            None => Self::EndRemoval { bucket },
        }
    }

    /// The command that creates a cluster with the defaults of this release.
    pub(crate) fn create(uuid: ClusterUuid, now_ns: u64, primary: Node, member: &MemberConfig) -> Self {
        let (primary, config) = (Box::new(primary), Box::new(member.cluster.clone()));
        Self::Create {
            uuid,
            now_ns,
            primary,
            config,
            max_age: Duration::from_secs(MAX_AGE_SECONDS),
            format: Format::NEWEST,
        }
    }

    /// The command's bytes.
    pub fn encode(&self) -> Result<Vec<u8>, tagged::Error> {
        tagged::encode(self)
    }
}

/// The result of applying a log entry. It is public because openraft's types must be; nothing outside the
/// crate sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(unreachable_pub, reason = "a part of openraft's types, which must be public")]
pub enum Answer {
    /// The entry was not a command.
    None,
    /// The command was applied.
    Applied(Applied),
    /// The state does not allow the command. Nothing changed.
    Refused(Refused),
}

/// The effect of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Applied {
    /// The command's log index: a view with at least this index includes the change.
    pub index: u64,
    /// The bucket after the change; for a destroyed bucket, as it was before.
    pub bucket: Option<Box<BucketInfo>>,
}

/// Why a command was refused: [`ClusterError`] in a form that can be replicated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The bucket exists already.
    #[error("bucket \"{0}\" already exists")]
    BucketExists(Bucket),
    /// The bucket does not exist.
    #[error("bucket \"{0}\" does not exist")]
    BucketNotFound(Bucket),
    /// The cluster has the maximum number of buckets.
    #[error("too many buckets: at most {0}")]
    TooManyBuckets(u64),
    /// A name, property or value is not valid.
    #[error("{0}")]
    Invalid(String),
    /// Erasure coding needs more targets than the cluster has.
    #[error("{0}")]
    NotEnoughTargets(String),
    /// The cluster exists already.
    #[error("cluster {0} exists: a node can join it, but cannot create it again")]
    Formed(ClusterUuid),
    /// The cluster does not exist yet.
    #[error("the cluster is not created yet")]
    NotFormed,
    /// The bucket is being removed.
    #[error("bucket \"{0}\" is being removed: try again shortly")]
    BucketBeingRemoved(Bucket),
    /// The node is not on the map.
    #[error("node {0} is not in the cluster map")]
    NodeNotFound(NodeId),
    /// The map has the maximum number of nodes.
    #[error("too many nodes: at most {0}")]
    TooManyNodes(u64),
    /// The maximum number of jobs is running, and the queue has no room.
    #[error("too many jobs at once: at most {0}; try again when one has ended")]
    TooManyJobs(u64),
    /// The rename of a directory overlaps one that is running.
    #[error("job {0} is renaming an overlapping directory: try again when it has ended")]
    Renaming(JobId),
}

impl From<ClusterError> for Refused {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::BucketExists(bucket) => Self::BucketExists(bucket),
            ClusterError::BucketBeingRemoved(bucket) => Self::BucketBeingRemoved(bucket),
            ClusterError::BucketNotFound(bucket) => Self::BucketNotFound(bucket),
            ClusterError::TooManyBuckets { max } => Self::TooManyBuckets(max as u64),
            e @ ClusterError::NotEnoughTargets { .. } => Self::NotEnoughTargets(e.to_string()),
            e => Self::Invalid(e.to_string()),
        }
    }
}

impl Applied {
    /// The bucket that the command returned.
    pub fn into_bucket(self) -> Result<BucketInfo, ControlError> {
        let missing = || ControlError::NoAgreement("the command answered without its bucket".into());
        self.bucket.map(|bucket| *bucket).ok_or_else(missing)
    }
}
