//! Injected bugs, which prove that the tests find such bugs. They exist only in builds with debug assertions.

use std::cell::Cell;
use std::sync::LazyLock;

/// A bug that breaks one rule of the protocols.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// An owner acknowledges a change that no other target has.
    AnsweredAlone,
    /// A sync skips replicas on targets that should have none, so a deleted object can return.
    RemovalForgotten,
    /// A target confirms a replica before it is durable.
    ConfirmedUnsynced,
    /// A target accepts changes from a former owner, and changes that a later one has overtaken.
    FormerOwnerObeyed,
    /// A target forgets the number of a change as soon as the change has ended.
    TurnForgotten,
    /// An owner shows an object before it has completed the interrupted change of a former owner.
    LeftStateShown,
    /// A new owner changes a name while the former owner may still answer reads.
    HandOverSkipped,
    /// A target that has lost its disks goes on as an owner.
    LossUnreported,
    /// An owner removes obsolete slices before their replacements exist.
    LastCopyRemoved,
    /// The slices of all versions of an object have the same name.
    SlicesMixed,
    /// A sync leaves the slices of failed changes in place.
    StraySliceKept,
    /// Slices are numbered by the order of their holders, so one new holder makes many slices move.
    SlicesInOrder,
    /// An owner takes an object over, and leaves the holder's copy in place.
    MovedIsKept,
    /// An owner changes a name without asking its holders.
    ChangeUnasked,
    /// Like `ChangeUnasked`, and the owner stores a moved object even over a newer one.
    MovesAnything,
    /// An owner does not ask the holders when a read misses.
    MissKept,
    /// An owner assumes that a holder that is away holds no objects.
    AwayIsEmpty,
    /// The extra copies of all versions of an object with one size have the same name.
    VersionsMixed,
    /// An owner gives a keeper the blocks of the version that it has now.
    VersionUnchecked,
}

thread_local! {
    static OF_THREAD: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Injects a bug into everything that runs on this thread.
pub fn inject(bug: Option<Bug>) {
    OF_THREAD.set(bug);
}

/// Whether the bug is injected on this thread, or into the process by its environment (`WEIR_INJECTED=MissKept`).
#[inline]
pub(crate) fn injected(bug: Bug) -> bool {
    static OF_PROCESS: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("WEIR_INJECTED").ok());
    cfg!(debug_assertions)
        && (OF_THREAD.get() == Some(bug)
            || OF_PROCESS.as_ref().is_some_and(|name| *name == format!("{bug:?}")))
}
