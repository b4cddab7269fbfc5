//! Injected bugs, which prove that the simulation finds such bugs. They exist only in builds with debug assertions.

use std::cell::Cell;

/// A bug that breaks one rule of the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// A copy never gets too old.
    NeverAges,
    /// An expired copy is served while the origin is down or slow.
    ExpiredServed,
    /// The judgement for a reader that has named its version holds for other readers too.
    PinShared,
    /// A HEAD of a partial object is answered from its header.
    HeaderTrusted,
    /// A HEAD is answered from a copy that is about to get too old.
    NoMargin,
    /// `Cache-Control: no-cache` and a failed condition do not make the owner ask.
    DemandIgnored,
    /// A reader takes the answer to a request that left before it came.
    EarlierCheckJoined,
    /// A reader takes the bytes of a download without judging its age.
    DownloadTrusted,
    /// Two versions that overlapping requests have seen are no sign of a change.
    RivalsIgnored,
    /// A client's listing says nothing about the downloads in its span.
    ListingUnheard,
    /// A stored listing does not learn of the versions that reads have seen.
    ReadUnlogged,
    /// Copies count as before after a restart, a new map, or a time without a lease.
    TermIgnored,
    /// A page confirms every copy in its span, whichever version it has.
    MarksIgnored,
    /// The rule `no_cache` leaves existing copies in use.
    NoCacheIgnored,
    /// A download leaves a copy although a write of its name overlapped with it.
    OverlapKept,
    /// A write without an answer counts as refused.
    LostAnswerForgotten,
    /// A copy that a listing has shown to be outdated is only removed, so a refused write can store it again.
    OutdatedRestored,
    /// An immutable name counts as unchanged although an earlier process has sent a write of it.
    InheritedWriteIgnored,
    /// A migrated copy counts as just read from the origin.
    MigratedCountsAsFresh,
    /// A copy migrates without revalidation although an owner may know of another version.
    MigratedUnchecked,
    /// A pending change gets its stamp without a question to the other owners.
    StampWithoutRound,
    /// A pending deletion does not wait for its turn.
    DeletionUnordered,
    /// A pending change is left out if its name has a later one.
    VersionsMerged,
    /// An entry is removed while its change is on the way to the origin.
    RemovedBeforeAnswer,
    /// A new owner does not wait for the late requests of the former one.
    NoWaitAfterTakeover,
    /// A change that needed several tries counts as answered.
    NoWaitAfterLostAnswer,
    /// A stand-in reads names with write-back at the origin.
    StandInMissesPending,
    /// A target that returns serves its old copies of names with write-back.
    OldCopyAfterReturn,
    /// A listing reads the origin before the pending changes.
    OriginListedFirst,
    /// A round takes answers of different replica plans.
    RoundAcrossPlans,
    /// A possible loss stops neither a flush nor a read.
    LossIgnored,
    /// A flush counts a discarded change as arrived.
    DiscardCountsAsArrived,
    /// A discard releases the deletions that follow it.
    DeletionReleased,
    /// A change that the origin may refuse is acknowledged before it is sent.
    UntriedWrittenBack,
    /// A refused change blocks its rule although its key was replaced or deleted.
    RefusalNeverRepaired,
    /// A conditional write is acknowledged before it is sent, and loses its condition.
    ConditionWrittenBack,
    /// A change is sent although its client has closed the connection.
    AbandonedChangeSent,
    /// A change is retried although a later one of its key has been sent.
    OvertakenChangeSent,
    /// A stand-in writes as soon as its view shows a bypass, while the owner may still have a lease.
    BypassUnacknowledged,
    /// A target trusts its old copies again once it has closed a bypass.
    ClosedBypassIgnored,
}

thread_local! {
    static OF_THREAD: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Injects a bug into everything that runs on this thread.
pub fn inject(bug: Option<Bug>) {
    OF_THREAD.set(bug);
}

/// Whether this bug is injected into the calling thread.
#[inline]
pub fn injected(bug: Bug) -> bool {
    cfg!(debug_assertions) && OF_THREAD.get() == Some(bug)
}
