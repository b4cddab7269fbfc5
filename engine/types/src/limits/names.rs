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
/// Memory of a node for stored listings of remote buckets, in bytes. A name of 50 bytes takes about 115, so this
/// is enough for two million. The parts that were read least recently give way.
pub const STORED_LISTINGS_BYTES_MAX: usize = 256 << 20;
/// Memory of a node for the writes to origins that stored listings have to learn of, in bytes. A listing that has
/// missed writes is read from its origin again. All of them fit into one answer to another node.
pub const WRITE_LOG_BYTES_MAX: usize = 16 << 20;
/// Memory of one bucket's stored listing for the writes that it has learned of, in bytes. With more, the listing is
/// read from its origin again.
pub const LISTING_WRITES_BYTES_MAX: usize = 4 << 20;
/// Seconds after which a listing that waits for its origin is overdue. Only a few such listings go on waiting.
pub const LISTING_PATIENCE_SECONDS: u64 = 6;
/// Copies that differ from one page of an origin's listing and are looked up there, to test whether the difference
/// is real. The cost of a page stays constant where listings and reads state ETags in different forms.
pub const LISTING_SAMPLES_MAX: usize = 4;
/// Size of a bucket's inventory, in bytes: about 70 million names. It shares a disk with the node's state.
pub const INVENTORY_BYTES_MAX: u64 = 8 << 30;
/// Free space that an inventory leaves on that disk, in bytes, so that the cluster's log can grow.
pub const INVENTORY_FREE_BYTES_MIN: u64 = 1 << 30;
/// Inventories whose indexes a node keeps in memory. An index takes a thousandth of its inventory.
pub const INVENTORIES_OPEN_MAX: usize = 16;
