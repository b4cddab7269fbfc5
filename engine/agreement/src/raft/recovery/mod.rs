//! The way back from lost or old state: backups, the salvage of stopped nodes, and the restore.
//!
//! | file | its part |
//! |---|---|
//! | `saved` | the file that a backup or a salvage writes |
//! | `stored` | reads and replaces the state of a stopped node |
//! | `sources` | checks the files against each other, and finds the newest state |
//! | `rebuild` | makes the state with which the cluster goes on |
//! | `standing_orders` | switches off the settings of an old state that delete objects |
//!
//! The reasons: docs/decisions/0068-restore.md.

mod rebuild;
mod saved;
mod sources;
mod standing_orders;
mod stored;
#[cfg(test)]
mod tests;

pub use rebuild::{AllowedGaps, OwnKeys, Restored};
pub use saved::{FoundBucket, SAVED_BYTES_MAX, Saved};
pub use stored::{DiskFacts, refuse_old_orders, restore, salvage};

/// The end of each message about lost or old state.
pub const PROCEDURE: &str =
    "follow \"Disaster recovery\" in docs/guide/recovery.md (weir cluster salvage, weir cluster restore)";

/// Why a backup, a salvage or a restore is refused, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RecoveryError(String);

/// A value for a counter that is above `known`, and above all values that a lost state may have reached. It is the
/// time in milliseconds: no counter of the cluster grows by 1000 a second.
pub(super) fn above(known: u64, now_ns: u64) -> u64 {
    known.saturating_add(1).max(now_ns / 1_000_000)
}
