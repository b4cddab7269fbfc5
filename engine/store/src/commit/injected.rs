//! Injected bugs, for tests. Production builds cannot inject one: there, [`Committer::has_bug`] is the
//! constant `false`.

use super::Committer;
use crate::Disk;
use crate::journal::Bugs;

/// An injected bug. The crash tests must fail with it, which proves that they would find such a bug.
#[cfg_attr(
    not(any(test, feature = "sim")),
    allow(unreachable_pub, reason = "public where bugs can be injected")
)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(any(test, feature = "sim")), expect(dead_code, reason = "only tests inject them"))]
pub enum InjectedBug {
    /// Work files are not synced before they are named.
    NoFileSync,
    /// The record is set after the rename.
    NameBeforeRecord,
    /// The answer is given before directories are synced.
    AnswerBeforeSync,
    /// The directory of the new name is not synced.
    NoDirSync,
    /// Newly created directories are not synced into their parents.
    NoParentSync,
    /// The sidecar of a large object is not synced.
    SidecarNotSynced,
    /// The directory of a removed name is not synced.
    NoSyncOnDelete,
    /// Changed custom metadata is not synced.
    NoSyncOfCustom,
    /// A completed upload is removed before its object is durable.
    UploadRemovedFirst,
    /// A name is stored under its escaped path before the removal of its file under the plain path is durable.
    NoSyncBeforeEscape,
    /// The sidecar of the old object is removed before the new object is visible.
    SidecarRemovedFirst,
    /// A failed sync is treated as a success.
    SyncErrorIgnored,
    /// Caches of open objects are invalidated only after a change is visible and durable.
    BumpAfterRename,
    /// Concurrent writes of one name are planned side by side, so each sees the same previous version.
    SameVersionTwice,
    /// The journal is not synced before the answer.
    JournalNotSynced,
    /// A removal leaves no entry in the journal.
    NoTombstone,
    /// A journal segment is reused before the files of its changes are durable.
    SegmentReusedEarly,
    /// A torn journal batch is accepted as a whole one.
    TornBatchAccepted,
    /// A batch left by an earlier use of the segment is accepted as one of the current use.
    StaleBatchAccepted,
    /// A name whose state is durable only in the journal is changed without the journal.
    OtherWayBeforeDurable,
    /// An object from another mountpath replaces a newer one.
    AdoptOverNewer,
    /// Changes that bypass the journal do not leave their names in it.
    NamesNotLogged,
    /// A journal segment is emptied before its names are in the index.
    EmptiedBeforeFlush,
    /// The manifest of the index does not mark buckets with relaxed changes.
    RelaxedNotMarked,
    /// Relaxed changes do not leave their rows in the log of the index.
    RowsNotLogged,
    /// After a power loss, stale batches beyond the end of a journal segment are not erased.
    BatchesLeftBehind,
}

pub(super) use InjectedBug as Bug;

impl<D: Disk> Committer<D> {
    pub(super) fn journal_bugs(&self) -> Bugs {
        Bugs {
            not_synced: self.has_bug(Bug::JournalNotSynced),
            reused_early: self.has_bug(Bug::SegmentReusedEarly),
            torn_accepted: self.has_bug(Bug::TornBatchAccepted),
            stale_accepted: self.has_bug(Bug::StaleBatchAccepted),
            left_behind: self.has_bug(Bug::BatchesLeftBehind),
        }
    }

    #[cfg(any(test, feature = "sim"))]
    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.injected == Some(bug)
    }
    #[cfg(not(any(test, feature = "sim")))]
    pub(super) const fn has_bug(&self, _bug: Bug) -> bool {
        false
    }
}
