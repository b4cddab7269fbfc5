//! The contents of requests that one node sends to another, and of their answers.
//!
//! Nodes of different versions exchange these types ([`weir_types::tagged`]). New variants may only be added at the end.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_cluster::{JobId, KnownOwners, NodeId, Usage};
use weir_store::{Condition, ListQuery, Terms};
use weir_types::{Bucket, ObjectName, WritesCursor};

use crate::RemoteEntry;

/// The part of a bucket to list, with the fields of [`weir_store::ListQuery`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names after this one.
    pub start_after: String,
    /// The end of a common prefix; empty for none.
    pub delimiter: String,
    /// Most names.
    pub limit: u32,
}

impl From<ListQuery> for Part {
    fn from(ListQuery { prefix, start_after, delimiter, limit }: ListQuery) -> Self {
        Self { prefix, start_after, delimiter, limit: u32::try_from(limit).unwrap_or(u32::MAX) }
    }
}

impl From<Part> for ListQuery {
    fn from(Part { prefix, start_after, delimiter, limit }: Part) -> Self {
        Self { prefix, start_after, delimiter, limit: limit as usize }
    }
}

/// [`Terms`] in the form that nodes send each other.
#[derive(Debug, Serialize, Deserialize)]
pub struct WireTerms {
    if_match: Option<WireCondition>,
    if_none_match: Option<WireCondition>,
    if_unmodified_since_ns: Option<u64>,
    if_modified_since_ns: Option<u64>,
    if_size: Option<u64>,
}

/// [`Condition`] in the form that nodes send each other.
#[derive(Debug, Serialize, Deserialize)]
enum WireCondition {
    Any,
    Etags(Vec<String>),
}

impl WireTerms {
    /// Converts terms for sending.
    pub fn of(terms: Terms) -> Self {
        let condition = |condition: Option<Condition>| {
            condition.map(|condition| match condition {
                Condition::Any => WireCondition::Any,
                Condition::Etags(etags) => WireCondition::Etags(etags),
            })
        };
        Self {
            if_match: condition(terms.if_match),
            if_none_match: condition(terms.if_none_match),
            if_unmodified_since_ns: terms.if_unmodified_since_ns,
            if_modified_since_ns: terms.if_modified_since_ns,
            if_size: terms.if_size,
        }
    }

    /// The terms that were sent.
    pub fn terms(self) -> Terms {
        let condition = |condition: Option<WireCondition>| {
            condition.map(|condition| match condition {
                WireCondition::Any => Condition::Any,
                WireCondition::Etags(etags) => Condition::Etags(etags),
            })
        };
        Terms {
            if_match: condition(self.if_match),
            if_none_match: condition(self.if_none_match),
            if_unmodified_since_ns: self.if_unmodified_since_ns,
            if_modified_since_ns: self.if_modified_since_ns,
            if_size: self.if_size,
            ..Terms::default()
        }
    }
}

/// The outcome of one removal at the object's owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Removed {
    /// The object is gone. The value says whether it existed before.
    Gone(bool),
    /// The object does not exist, and the terms require it.
    NotFound,
    /// The terms do not hold.
    Precondition(String),
    /// The removal cannot be done at the moment: try again.
    Later(String),
    /// The removal failed.
    Failed(String),
}

/// A request to the owner of an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The job's ID.
    pub job: JobId,
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
    /// The work.
    pub what: What,
}

/// The kinds of steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum What {
    /// Look the object up in the cluster.
    LookUp,
    /// Look the object up at its origin. This fails if the origin lacks the whole bucket.
    LookUpAtOrigin,
    /// Evict the cached copy if the origin has another version. It has the origin's entry, if the job has listed one.
    /// The outcome is that of a look-up before the eviction, or `Needless` if there was no copy.
    Refresh(Option<Listed>),
    /// Download a remote object, unless it is cached.
    Fetch,
    /// Copy or transform the object under this name, as the job's order says.
    Copy(ObjectName),
    /// Delete the object, or evict it if it is remote.
    Remove,
    /// Delete the object if it still has this commit ID. Otherwise the outcome is `Needless`.
    RemoveUnchanged(weir_store::CommitId),
    /// A step of a directory's rename.
    Rename(RenameStep),
}

/// The steps of a directory's rename. None of them needs room in the quota.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RenameStep {
    /// Copy the object to this key, unless that has the same content.
    Copy(ObjectName),
    /// The same, and then delete the object if it is still that version.
    Move(ObjectName),
    /// Delete the object if it matches.
    Delete {
        /// Its size in bytes.
        size: u64,
        /// Its ETag, if that is known.
        etag: Option<String>,
    },
}

/// The result of a step.
#[derive(Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The work is done. The value is the object's size in bytes, if the step learns it.
    Done(u64),
    /// There was nothing to do.
    Needless,
    /// There is no such object.
    Missing,
    /// The object exists.
    Found {
        /// Size in bytes.
        size: u64,
        /// Last change, nanoseconds since 1970.
        modified_ns: u64,
        /// Whether it is more than some blocks of a remote object.
        is_whole: bool,
    },
    /// No copy of a remote object could be kept.
    NoRoom(String),
    /// A retry would fail too.
    Failed(String),
}

/// Why a step failed for the moment.
#[derive(Debug, Serialize, Deserialize)]
pub struct Retry(pub String);

/// An object as its origin lists it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listed {
    /// Its name.
    pub name: ObjectName,
    /// Size in bytes.
    pub size: u64,
    /// ETag without quotes.
    pub etag: Option<String>,
    /// Last change, nanoseconds since 1970.
    pub modified_ns: Option<u64>,
}

impl From<RemoteEntry> for Listed {
    fn from(entry: RemoteEntry) -> Self {
        let RemoteEntry { name, size, etag, modified_ns, .. } = entry;
        Self { name, size, etag, modified_ns }
    }
}

/// The work of an owner on each object. It may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Errand {
    /// Take the object over from its holders.
    Own,
    /// Bring its replicas in sync. The target with this ID has one that may be out of date or unwanted.
    Sync(NodeId),
    /// Migrate the cached object of the target with this ID.
    Migrate(NodeId),
}

/// A request to a target about listings.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum ListingCall {
    /// A page from its stored listing. The answer is a `Result` of the names and whether more follow, or a refusal.
    Page { bucket: Bucket, part: Part, ttl: Duration },
    /// Its writes to the bucket's origin.
    Writes { bucket: Bucket, since: Option<WritesCursor> },
    /// Evict these copies, because they are outdated.
    Evict { bucket: Bucket, names: Vec<ObjectName> },
    /// The descriptions of its inventories: of the bucket with this ID, or of all.
    Inventories { bid: Option<u64> },
    /// A page of a bucket's inventory. The answer is `None` if the target has none of this name.
    InventoryPage { bid: u64, name: String, part: Part },
    /// Delete a bucket's inventory.
    DestroyInventory { bid: u64 },
    /// An owner's part of a page that confirms copies. The answer is a `Result`.
    Span(SpanCall),
    /// A client is about to get a page of the origin.
    Listed(PageNews),
    /// Events say that these objects have changed at their origin.
    Changed { bucket: Bucket, names: Vec<ObjectName> },
    /// Like `Listed`, for this user. The answer is `true` if the target has no cached object in the page's span, and knows
    /// no newer owners.
    ListedIsVacant { news: PageNews, owners: KnownOwners, caller: Option<u64> },
    /// The time on the clock of its cache. This call and the next need cluster format 3.
    Clock,
    /// A client's page, requested at this time on that clock or later, has objects with these digests and marks.
    Confirm { asked: u64, marks: Vec<(u64, u64)> },
}

/// Asks for the page of a flat listing that has the names directly after `after`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SpanCall {
    /// The bucket to list.
    pub bucket: Bucket,
    /// The prefix to list.
    pub prefix: String,
    /// A name.
    pub after: String,
    /// The greatest age of a page that was listed before.
    pub age_max: Duration,
    /// The target that asks.
    pub owner: NodeId,
    /// The requests to the origin that the owner has paid for. With 0, it gets only a page that another owner has bought.
    #[serde(default, with = "weir_types::tagged::added")]
    pub requests_max: Option<u32>,
}

/// Describes a page of an origin's listing to a target.
#[derive(Debug, Serialize, Deserialize)]
pub struct PageNews {
    /// The bucket.
    pub bucket: Bucket,
    /// The query.
    pub part: Part,
    /// The last name or common prefix, if more follow.
    pub last: Option<String>,
    /// If the page is stored: the digests and sizes of the target's objects on it.
    pub sizes: Option<Vec<(u64, u64)>>,
}

/// A question to a target about the pending changes of a rule. The target answers only if it has the sender's state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PendingCall {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The rule's prefix.
    pub prefix: String,
    /// The log index of the sender's view.
    pub index: u64,
    /// The replica plan of that view, and the log index at which the rule last changed.
    pub state: (u64, u64),
    /// The question.
    pub what: PendingQuestion,
}

/// The kinds of questions about pending changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PendingQuestion {
    /// The sums of the changes that the target owns: of all, or of those up to a stamp.
    Sums(Option<u64>),
    /// The same for all changes, after the target has made the failed ones ready for another try.
    Retry,
    /// The state that they give some names.
    Page(Part),
    /// The names of the entries on the target's disks that this target owns, and that follow this name.
    Stored(NodeId, String),
    /// The sums of all changes, as soon as the origin has those up to this stamp, or after a short timeout.
    SumsAfter(u64),
    /// The changes that a discard would drop.
    Dropped(weir_cluster::DiscardScope),
    /// The deletions with a greater stamp than this one, except those that the discard would drop.
    Deletions(u64, Option<weir_cluster::DiscardScope>),
    /// To the coordinator: a round for this owner, and the owners that have changes up to this stamp.
    Round(NodeId, Option<u64>),
}

/// Usage by bucket ID.
pub type Used = BTreeMap<u64, Usage>;

/// The sums of one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BudgetsReport {
    /// ID of the process.
    pub from: NodeId,
    /// The usage of each bucket with a quota at this process. Buckets that the process has not counted yet are absent.
    pub used: Used,
    /// Number of requests in the last second, for each caller that has a rate limit.
    pub asked: BTreeMap<String, u32>,
}

/// The sums of all processes.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct BudgetsTotal {
    /// Number of processes that are present and have reported.
    pub heard: usize,
    /// The usage of each bucket with a quota.
    pub used: Used,
    /// Number of requests in the last second, for each caller that has a rate limit.
    pub asked: BTreeMap<String, u64>,
    /// The usage at each process. Only gateways get it, because only they may lead next.
    #[serde(with = "weir_types::tagged::packed")]
    pub used_at: BTreeMap<NodeId, Used>,
}
