//! Limits of listings and of the index of names.

/// Entries of one AIS listing page.
pub const LIST_PAGE_MAX: usize = 10_000;
/// Keys of one S3 listing page or one multi-object delete.
pub const S3_PAGE_MAX: usize = 1000;
/// Sorted files (runs) in the name index of one mountpath. Above this limit, the committer merges some. A listing page
/// reads from every run, so a low limit makes listings fast. It also makes changes slow, because merges rewrite rows
/// more often.
pub const NAME_RUNS_MAX: usize = 8;
/// Memory for the rows of one mountpath's name index that are not in a run yet, in bytes. Above this limit, the
/// committer writes them to a run.
pub const NAME_TABLE_BYTES_MAX: usize = 16 << 20;
/// Length of the log that records the name index's in-memory rows, in bytes. Every logged change lengthens it, even a
/// repeated change of one name. The committer reads the log at startup.
pub const NAME_LOG_BYTES_MAX: usize = 16 << 20;
/// Memory of one mountpath for the Bloom filters of its index of names, in bytes. It is enough for 50 million names.
/// With more names, false positives become more frequent, and each costs a disk lookup.
pub const NAME_FILTER_BYTES_MAX: usize = 64 << 20;
/// Memory of all listing indexes of a node, in bytes, for disks whose index of names is not complete. A bucket
/// that does not fit is read from disk for every page.
pub const LIST_INDEX_BYTES_MAX: usize = 512 << 20;
