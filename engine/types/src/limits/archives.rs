//! Limits of archives (tar, zip and their compressed forms) and of batches out of them.

/// Name of one member of an archive, in bytes. It is as long as the longest object name.
pub const MEMBER_NAME_BYTES_MAX: usize = super::OBJECT_NAME_BYTES_MAX;
/// All headers of one member, in bytes. A PAX header may carry attributes of 64 KiB each.
pub const MEMBER_HEADERS_BYTES_MAX: u64 = 1 << 20;
/// Largest member that gets a checksum of its own, in bytes. A larger one is read with the blocks that cover
/// it, which are as large.
pub const MEMBER_CHECKED_BYTES_MAX: u64 = super::CHECKSUM_BLOCK_BYTES_MAX as u64;
/// Memory for the index of one shard, in bytes: about two million members.
pub const SHARD_INDEX_BYTES_MAX: usize = 128 << 20;
/// Memory for the indexes of all tars that one disk is receiving, in bytes: about 500,000 members. A tar that finds no
/// room gets its index at the first read.
pub const GROWING_INDEXES_BYTES_MAX: usize = 32 << 20;
/// Longest record of a TFRecord or MessagePack file, in bytes. A record is read as a whole: its length or its fields
/// are known only then.
pub const RECORD_BYTES_MAX: u64 = 128 << 20;
/// Shards whose members one thread finds at a time. Each may take the memory of an index.
pub const SHARD_SCANS_MAX: usize = 4;
/// Seconds in which the members of a compressed shard must be found. A shard may unpack to a thousand times
/// its size.
pub const UNPACK_SECONDS_MAX: u64 = 600;
/// Threads of a node that pack or unpack archives. Each has a few buffers, and some wait for slow clients.
pub const PACKING_THREADS_MAX: usize = 64;

/// Largest item of a batch that is read into memory before it is sent, in bytes. If its node dies meanwhile, it
/// can still come from elsewhere.
pub const BATCH_SMALL_BYTES_MAX: u64 = 128 << 10;
/// Items of one batch that a node reads at a time. With small ones, that is at most 4 MiB.
pub const BATCH_AHEAD_MAX: usize = 32;
/// The same for all batches of a node. At this limit, each further batch reads one item at a time.
pub const BATCHES_AHEAD_MAX: usize = 1024;
/// Members of one request that a job reads into memory, in bytes. The job asks for fewer.
pub const JOB_READ_BYTES_MAX: u64 = 256 << 20;
/// Samples that a sort keeps in memory before it writes them to a run, in bytes.
pub const SORT_RUN_BYTES: usize = 64 << 20;
/// Shards that a target reads, or creates, at a time for one sort.
pub const SORT_SHARDS_TOGETHER: usize = 4;
/// Largest member whose content is the key of a sample, in bytes.
pub const SORT_KEY_BYTES_MAX: u64 = 64 << 10;
/// Largest external key map of a sort, in bytes.
pub const SORT_KEY_MAP_BYTES_MAX: u64 = 64 << 20;
/// Seconds without any item after which the items of a node that does not answer count as unreadable. A node that
/// has died is marked away earlier.
pub const BATCH_RECOVERY_SECONDS_MAX: u64 = 10;
