//! Limits of write-back to origins.

/// Rules with write-back in a cluster. Every target has a table and three tasks for each.
pub const WRITE_BACK_RULES_MAX: usize = 256;
/// The pending changes that a rule allows, unless it states a number.
pub const PENDING_CHANGES_USUAL: u64 = 100_000;
/// The most pending changes that a rule may allow, and that all rules may have. Each takes about 600 bytes of its owner's memory, and twice its name.
pub const PENDING_CHANGES_MAX: u64 = 1_000_000;
/// Unless a rule states a size, its pending bytes and their replicas may take the cluster's disks divided by this.
pub const PENDING_SHARE_OF_DISKS: u64 = 4;
/// The pending bytes of all rules and their replicas may take the cluster's disks divided by this.
pub const PENDING_SHARE_OF_CLUSTER: u64 = 2;
/// Sets of request headers that a rule remembers as accepted by its origin. A forgotten one writes through once more.
pub const ACCEPTED_HEADERS_MAX: usize = 64;
/// Pending changes that the preview of a discard names. It counts the others.
pub const PENDING_SHOWN_MAX: usize = 100;
/// The targets that have each pending change, unless the bucket states a number.
pub const PENDING_REPLICAS_USUAL: u8 = 2;
/// The most targets that may have each pending change.
pub const PENDING_REPLICAS_MAX: u8 = 5;
/// Changes of one rule that a target sends to the origin at a time, and removes at a time.
pub const PENDING_SENDS_MAX: usize = 64;
/// Objects of one rule whose parts a target sends before their turn.
pub const PENDING_STAGES_MAX: usize = 16;
/// Seconds that a request waits for the answers of all targets, or for earlier changes. A silent target loses its names
/// within 8 s.
pub const PENDING_WAIT_SECONDS_MAX: u64 = 15;
/// Prefixes of a bucket that are remembered after their write-back has ended. With more, the whole bucket counts.
pub const FORMER_WRITE_BACKS_MAX: usize = 16;
