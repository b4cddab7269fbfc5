//! Changes: the requests that the committer carries out, with their preconditions, and their outcomes.

use weir_types::{Bucket, Checksum, CustomMeta, ObjectName};

use crate::{
    CommitId, ContentHeaders, Durability, Etag, Flight, Lead, PartInfo, Prepared, Record, RemoteIdentity,
    StoreError,
};
use std::sync::Arc;

/// One ETag condition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// `*`: any object.
    Any,
    /// An object with one of these ETags, without quotes.
    Etags(Vec<String>),
}

impl Condition {
    fn fits(&self, record: &Record) -> bool {
        match self {
            Self::Any => true,
            Self::Etags(etags) => etags.contains(&record.etag_text()),
        }
    }
}

/// Preconditions of a change. All must hold for the object that the committer finds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    /// The object exists and matches.
    pub if_match: Option<Condition>,
    /// No object exists that matches.
    pub if_none_match: Option<Condition>,
    /// If the object exists, it was not changed after this time, in nanoseconds since 1970.
    pub if_unmodified_since_ns: Option<u64>,
    /// If the object exists, it was changed after this time, in nanoseconds since 1970.
    pub if_modified_since_ns: Option<u64>,
    /// Size in bytes that the object must have.
    pub if_size: Option<u64>,
    /// The object must still have this commit ID. This condition also marks a removal as part of a move inside the
    /// node, after which the object still exists in its bucket.
    pub if_commit: Option<CommitId>,
    /// The object must still have this commit ID. Unlike `if_commit`, this condition does not mark the change as part
    /// of a move, so clients' changes use it.
    pub if_unchanged: Option<CommitId>,
}

impl Terms {
    /// Whether there are no preconditions.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The commit IDs that the object must have.
    pub(crate) fn commits(&self) -> impl Iterator<Item = CommitId> {
        self.if_commit.into_iter().chain(self.if_unchanged)
    }

    /// Checks the preconditions against the present object. If there is no object, `If-Match`, `if_size`,
    /// `if_commit` and `if_unchanged` give `NotFound`.
    pub fn check(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        present: Option<&Record>,
    ) -> Result<(), StoreError> {
        let got = || present.map_or_else(|| "(absent)".to_owned(), Record::etag_text);
        let refuse = |what| Err(StoreError::Precondition { what, name: name.clone(), got: got() });
        let needed = self.if_match.is_some() || self.if_size.is_some() || self.commits().next().is_some();
        if present.is_none() && needed {
            return Err(StoreError::NotFound { bucket: bucket.clone(), name: name.clone() });
        }
        let Some(record) = present else { return Ok(()) };
        let modified = record.last_modified_ns();
        if self.if_match.as_ref().is_some_and(|c| !c.fits(record)) {
            return refuse("If-Match");
        }
        if self.if_none_match.as_ref().is_some_and(|c| c.fits(record)) {
            return refuse("If-None-Match");
        }
        if self.if_unmodified_since_ns.is_some_and(|t| modified > t) {
            return refuse("If-Unmodified-Since");
        }
        if self.if_modified_since_ns.is_some_and(|t| modified <= t) {
            return refuse("If-Modified-Since");
        }
        if self.if_size.is_some_and(|size| size != record.size) {
            return refuse("size condition");
        }
        if self.commits().any(|commit| commit != record.commit) {
            return refuse("commit ID");
        }
        Ok(())
    }
}

/// The version number that a PUT gives its object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum VersionRule {
    /// The next number after the present object's, or 1 for a new object.
    #[default]
    Next,
    /// This number.
    Set(u64),
}

impl VersionRule {
    /// The version that comes after the present object's.
    pub(crate) fn after(self, present: Option<&Record>) -> u64 {
        match self {
            Self::Next => present.map_or(0, |p| p.version).saturating_add(1),
            Self::Set(version) => version,
        }
    }
}

/// Metadata that a request gives its object.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attrs {
    /// Custom metadata.
    pub custom: CustomMeta,
    /// Content headers.
    pub content: ContentHeaders,
    /// ETag. `None`: derived from the commit ID.
    pub etag: Option<Etag>,
    /// Identity at the origin, for a copy of a remote object.
    pub remote: Option<RemoteIdentity>,
    /// Version.
    pub version: VersionRule,
    /// Time of the last change, if it is not the time of the request. In nanoseconds since 1970.
    pub modified_ns: Option<u64>,
    /// For an object that comes from another target: the metadata that it had there.
    pub moved: Option<Moved>,
}

/// Metadata of an object that moves to its owner. The object stays the same version, so the move does not
/// count as a change of its name. The owner refuses it with [`StoreError::Outdated`] if its own object is as
/// new or newer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moved {
    /// The ID of the change that made the object.
    pub commit: CommitId,
    /// Time of the first version, in nanoseconds since 1970.
    pub created_ns: u64,
}

impl Moved {
    /// The identity that a copy of this object or part keeps.
    pub fn of(record: &Record) -> Self {
        Self { commit: record.commit, created_ns: record.created_ns }
    }
}

impl Attrs {
    /// The metadata of an object that comes from another target.
    pub fn moved(record: &Record) -> Self {
        Self {
            custom: record.custom.clone(),
            content: record.content.clone(),
            etag: record.etag.clone(),
            remote: record.remote.clone(),
            version: VersionRule::Set(record.version),
            modified_ns: Some(record.modified_ns),
            moved: Some(Moved::of(record)),
        }
    }

    /// Refuses an object from another target if the present object is as new or newer.
    pub(crate) fn refuse_outdated(
        &self,
        name: &ObjectName,
        present: Option<&Record>,
    ) -> Result<(), StoreError> {
        match (self.moved, present) {
            (Some(moved), Some(present)) if present.commit >= moved.commit => {
                Err(StoreError::Outdated { name: name.clone(), present: present.commit })
            }
            _ => Ok(()),
        }
    }
}

/// Metadata of the object that a multipart upload will make. The request that creates the upload gives it.
pub type UploadAttrs = Attrs;

/// A complete object that the committer must store under a name.
pub struct Put<F> {
    /// Its bucket.
    pub bucket: Bucket,
    /// Its name.
    pub name: ObjectName,
    /// Its bytes.
    pub prepared: Prepared<F>,
    /// Preconditions.
    pub terms: Terms,
    /// Its metadata.
    pub attrs: Attrs,
    /// For a remote object: the cold flight that ends with this PUT.
    pub flight: Option<Lead<F>>,
    /// The multipart upload that this PUT completes. The committer removes it afterwards.
    pub upload: Option<String>,
}

/// A change of custom metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CustomChange {
    /// Sets these pairs and keeps all others.
    Merge(CustomMeta),
    /// Replaces all pairs by these.
    Replace(CustomMeta),
    /// Replaces all pairs and all content headers.
    ReplaceAll(CustomMeta, ContentHeaders),
    /// Like `ReplaceAll`, for the copy of a remote object. It also replaces the time of the last change at the origin.
    OfOrigin(CustomMeta, ContentHeaders, Option<u64>),
}

impl CustomChange {
    /// Makes the change in a record.
    pub(crate) fn apply(self, record: &mut Record) -> Result<(), StoreError> {
        match self {
            Self::Merge(pairs) => pairs.iter().try_for_each(|(k, v)| record.custom.set(k, v))?,
            Self::Replace(pairs) => record.custom = pairs,
            Self::ReplaceAll(pairs, content) => (record.custom, record.content) = (pairs, content),
            Self::OfOrigin(pairs, content, modified_ns) => {
                (record.custom, record.content) = (pairs, content);
                record.remote.iter_mut().for_each(|remote| remote.modified_ns = modified_ns);
            }
        }
        Ok(())
    }
}

/// A change of names, for the committer of the mountpath.
pub enum Change<F> {
    /// Stores an object under a name. It may replace another.
    Put(Box<Put<F>>),
    /// Adopts an object that exists elsewhere, with its record and commit ID. Durable. Fails with
    /// `Precondition` unless the commit ID is greater than the present object's. With `damaged`, an equal one
    /// is enough.
    Adopt {
        /// Whether the copy on this disk is damaged, so that an object with the same commit ID may replace it.
        damaged: bool,
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
        /// Its bytes.
        prepared: Prepared<F>,
        /// Its metadata.
        record: Box<Record>,
    },
    /// Removes an object; `NotFound` if there is none.
    Delete {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
        /// Preconditions.
        terms: Terms,
        /// The failures that the removal must survive.
        durability: Durability,
    },
    /// Changes custom metadata in place; version and times stay.
    SetCustom {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
        /// The change.
        change: CustomChange,
        /// Preconditions.
        terms: Terms,
        /// The failures that the change must survive.
        durability: Durability,
    },
    /// Records how many copies an object has, if it still has this commit ID. The ID stays the same. Durable.
    SetCopies {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
        /// The commit ID that the object must have.
        commit: CommitId,
        /// The number of copies.
        copies: u8,
    },
    /// Removes the cached copy of a remote object, like a relaxed delete.
    Evict {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
    },
    /// Durably removes an object that has moved to its owner, if the object here still has this commit ID. `NotFound`
    /// if there is no object.
    Release {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
        /// The commit ID of the owner's object.
        commit: CommitId,
        /// The version of the cluster map under which the receiving target owns the name. If the owners changed after
        /// that version, the receiving target may have given the object away.
        map_version: u64,
    },
    /// Removes everything that this mountpath has of a bucket, durably. It is no error if there is nothing.
    DestroyBucket {
        /// The bucket.
        bucket: Bucket,
    },
    /// Changes nothing. It is answered after all earlier changes of the bucket.
    Barrier {
        /// The bucket.
        bucket: Bucket,
    },
    /// Begins a multipart upload.
    CreateUpload {
        /// Bucket of the future object.
        bucket: Bucket,
        /// Name of the future object.
        name: ObjectName,
        /// Its metadata.
        attrs: UploadAttrs,
        /// The failures that the upload must survive.
        durability: Durability,
        /// Whether it gets the ID of a [replicated upload](crate::is_replicated_upload).
        is_replicated: bool,
    },
    /// Adopts an upload that began elsewhere, and keeps its ID. Its parts follow as normal parts. Durable.
    AdoptUpload {
        /// Bucket of the future object.
        bucket: Bucket,
        /// Name of the future object.
        name: ObjectName,
        /// Its ID.
        upload: String,
        /// Its metadata. `modified_ns` is the time at which the upload began.
        attrs: UploadAttrs,
    },
    /// Stores a part. It replaces an earlier part with the same number.
    PutPart {
        /// Bucket of the upload.
        bucket: Bucket,
        /// Name of the future object.
        name: ObjectName,
        /// ID of the upload.
        upload: String,
        /// The part's number, 1 to 10,000.
        number: u32,
        /// Its bytes.
        prepared: Prepared<F>,
        /// Its ETag. `None`: derived from the commit ID.
        etag: Option<Etag>,
        /// Set for a replica, and for a part from another disk. This target need not own the name then.
        moved: Option<Moved>,
    },
    /// Removes an upload and its parts.
    AbortUpload {
        /// Bucket of the upload.
        bucket: Bucket,
        /// Name of the future object.
        name: ObjectName,
        /// ID of the upload.
        upload: String,
        /// The failures that the removal must survive.
        durability: Durability,
    },
    /// Removes an upload that was moved elsewhere.
    DropUpload {
        /// Bucket of the upload.
        bucket: Bucket,
        /// Name of the future object.
        name: ObjectName,
        /// ID of the upload.
        upload: String,
        /// The version of the cluster map under which the target that received the upload owns the object's name.
        /// `None` if the upload moved to another mountpath of this target, or is to be discarded.
        map_version: Option<u64>,
    },
    /// Asks to lead or follow the download of a remote object.
    ColdBegin {
        /// Bucket of the remote object.
        bucket: Bucket,
        /// Its name.
        name: ObjectName,
    },
    /// Gives a small cached object a file of its own, with the same record. `NotFound` if it is absent or has one.
    MakeFile {
        /// The bucket.
        bucket: Bucket,
        /// The object.
        name: ObjectName,
    },
}

/// The result of a PUT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// The object's new metadata.
    pub record: Arc<Record>,
    /// Size of the object it replaced.
    pub replaced_bytes: Option<u64>,
}

impl Committed {
    /// The bucket's checksum of the content.
    pub fn checksum(&self) -> Checksum {
        self.record.checksum()
    }
}

/// The result of a change.
#[allow(clippy::large_enum_variant, reason = "one a request, moved once")]
pub enum Outcome<F> {
    /// A PUT or a metadata change.
    Committed(Committed),
    /// A removal or an eviction, with the removed object's metadata if it could be read.
    Deleted(Option<Arc<Record>>),
    /// A bucket's data was removed from this mountpath.
    Destroyed,
    /// All earlier changes are done.
    Settled,
    /// An upload began. This is its ID.
    Upload(String),
    /// A part was stored.
    Part(PartInfo),
    /// An upload was removed.
    Aborted,
    /// The remote object is already cached.
    Present(Arc<Record>),
    /// The caller must download the remote object.
    Lead(Lead<F>),
    /// Another request downloads the object. Read along.
    Follow(Arc<Flight<F>>),
    /// Not carried out: the name belongs to another mountpath, or soon will. Returns the change to the
    /// caller.
    Misplaced(Box<Change<F>>),
    /// Not carried out: the object has copies, or should have some, and all of them must change together.
    /// Returns the change to the caller.
    HasCopies(Box<Change<F>>),
}

/// Receives the result of a change. It runs on the committer's thread, so it must only pass the result on.
pub type Reply<F> = Box<dyn FnOnce(Result<Outcome<F>, StoreError>) + Send>;

/// The values that all copies share in a combined change ([`crate::Copies`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CombinedChange {
    /// The version of the disk set that decided which disks get the copies.
    pub set: u64,
    /// The commit ID.
    pub commit: CommitId,
    /// Time of the first version, in nanoseconds since 1970.
    pub created_ns: u64,
    /// The number of copies after the change.
    pub copies: u8,
    /// Set if the bucket is protected.
    pub targets: Option<AmongTargets>,
}

/// This node's part in a change of a protected bucket, which several targets make together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AmongTargets {
    /// The number of the replica plan that chose the targets for this change. If another plan is in
    /// force, the change is out of date.
    pub plan: u64,
    /// The commit ID, if another target owns the name. `None` if this node owns it, and chooses the ID.
    pub given: Option<CommitId>,
}

/// A change for the committer, with its time and the function that receives the result.
pub struct Request<F> {
    /// The change.
    pub change: Change<F>,
    /// The shared values, if this is one copy's part of a combined change.
    pub combined: Option<CombinedChange>,
    /// The current time, in nanoseconds since 1970.
    pub now_ns: u64,
    /// Called exactly once, when the change is as durable as requested.
    pub reply: Reply<F>,
}

impl<F> Change<F> {
    /// See [`Lead::may_wait`].
    pub fn may_wait(&self) -> bool {
        matches!(self, Self::Put(put) if put.flight.as_ref().is_some_and(|lead| lead.may_wait))
    }

    /// The bucket and name that the change concerns. Without a name, it concerns the whole bucket.
    pub fn key(&self) -> (&Bucket, Option<&ObjectName>) {
        match self {
            Self::Put(put) => (&put.bucket, Some(&put.name)),
            Self::Delete { bucket, name, .. }
            | Self::Adopt { bucket, name, .. }
            | Self::SetCustom { bucket, name, .. }
            | Self::SetCopies { bucket, name, .. }
            | Self::Evict { bucket, name }
            | Self::Release { bucket, name, .. }
            | Self::CreateUpload { bucket, name, .. }
            | Self::AdoptUpload { bucket, name, .. }
            | Self::PutPart { bucket, name, .. }
            | Self::AbortUpload { bucket, name, .. }
            | Self::DropUpload { bucket, name, .. }
            | Self::MakeFile { bucket, name }
            | Self::ColdBegin { bucket, name } => (bucket, Some(name)),
            Self::DestroyBucket { bucket } | Self::Barrier { bucket } => (bucket, None),
        }
    }
}
