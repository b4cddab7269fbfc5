//! Changes that wait in the cluster for their origin, and the work on them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use async_trait::async_trait;
use weir_types::{Bucket, EntryId, Error, ObjectName};

use crate::RemoteOrigin;

/// The pending changes of the names that this node owns.
#[async_trait]
pub trait Entries: Send + Sync {
    /// Sends the parts of an object to its origin, where they have no effect yet.
    async fn stage(&self, call: EntryCall) -> Result<Staged, Error>;

    /// Has the origin carry out a change, and replaces the cached copy. The change must not begin after the caller has
    /// dropped this call.
    async fn send(&self, call: EntryCall, staged: Option<Staged>) -> Result<(), Error>;

    /// Removes staged parts from the origin.
    async fn abandon(&self, call: EntryCall, staged: Staged) -> Result<(), Error>;

    /// Accepts deletions of objects. The results are in the order of `names`.
    async fn delete_later(
        &self,
        bucket: &Bucket,
        names: Vec<ObjectName>,
    ) -> Result<Vec<Result<(), Error>>, Error>;

    /// Writes to a name at an origin, and deletes it. Any node can do this.
    async fn try_write(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        name: ObjectName,
        test: TestWrite,
    ) -> Result<(), Error>;
}

/// The request that shows whether an origin accepts writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TestWrite {
    /// An empty object. It stays if its deletion fails, so a user must get that error.
    Object,
    /// One part of an upload that is then aborted. No object appears, even if the node dies meanwhile.
    Part,
}

/// A request about one pending change.
#[derive(Clone, Debug)]
pub struct EntryCall {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The name of the remote object.
    pub name: ObjectName,
    /// The change.
    pub id: EntryId,
    /// Its stamp.
    pub stamp: u64,
    /// Whether the change deletes the object.
    pub is_deletion: bool,
    /// Whether a later change of the name is pending, so that a cached copy would never be read.
    pub is_replaced: bool,
    /// The first of the refused changes in whose place this one goes.
    pub supersedes: Option<EntryId>,
    /// Whether it must fail with `Class::Blocked` instead of replacing another object.
    pub must_not_overwrite: bool,
    /// The worker's report.
    pub progress: Arc<Sending>,
}

/// The progress of a change on its way to the origin.
#[derive(Debug, Default)]
pub struct Sending {
    /// The bytes of the parts that the origin has.
    pub bytes: AtomicU64,
    /// Set if a request got no clear answer, so that it may still take effect.
    pub is_unanswered: Arc<AtomicBool>,
}

/// An upload at an origin that has all its parts.
#[derive(Clone, Debug, Default)]
pub struct Staged {
    /// Its ID.
    pub upload: String,
    /// The number and the ETag of each part.
    pub parts: Vec<(u32, String)>,
}
