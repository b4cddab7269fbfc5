//! Limits of the eviction of cached copies.

/// A round of eviction frees one of this many parts of a disk, and begins one part below `space.highwm`. Larger rounds
/// would leave more of the disk unused, and smaller ones would read its index more often.
pub const EVICTION_PARTS: u64 = 64;
/// The bytes under a budget stay within one of this many parts of it, above and below.
pub const BUDGET_PARTS: u64 = 32;
/// The pages that list the members of remote shards count as pinned up to one of this many parts of a disk. A page is
/// read once in a job, so it would be idle, but its loss costs the download of a whole shard.
pub const MEMBER_PAGE_PARTS: u64 = 16;
/// A page that was not read for this many seconds is evicted like any copy. Nothing tells that its shard is gone.
pub const MEMBER_PAGE_IDLE_SECONDS_MAX: u64 = 30 * 24 * 3600;
/// Objects that a target chooses at a time for eviction from one mountpath.
pub const EVICTIONS_MAX: usize = 32_768;
/// Evictions in the queue of one committer. A user's change may wait for all of them.
pub const EVICTIONS_TOGETHER_MAX: usize = 64;
/// Names of one disk that the evictor reads to choose [`EVICTIONS_MAX`] of them.
pub const SURVEY_NAMES_MAX: usize = 1 << 20;
/// Partial objects that one survey checks for blocks without a header, or a header without blocks. Each costs an open.
pub const SURVEY_PARTIALS_MAX: usize = 256;
/// A disk remembers the reads of one name for this many of its bytes. That covers four times the blocks that it holds.
pub const DISK_BYTES_OF_REMEMBERED_NAME: u64 = 256 << 10;
/// Names whose reads a small disk remembers.
pub const REMEMBERED_NAMES_MIN: usize = 1 << 18;
/// Names whose reads a large disk remembers. Each takes 8 bytes of memory, once the disk has cached copies.
pub const REMEMBERED_NAMES_MAX: usize = 1 << 24;
/// Seconds that a read waits for room. After that it is served without a copy, if the disk is still too full.
pub const FILL_WAIT_SECONDS_MAX: u64 = 2;
/// Seconds that a user's write or a prefetch waits while the evictor makes room. Clients commonly give up after 30.
pub const WRITE_WAIT_SECONDS_MAX: u64 = 20;
