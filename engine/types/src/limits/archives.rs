//! Limits of archives (tar, zip and their compressed forms) and of batches out of them.

/// Name of one member of an archive, in bytes. It is as long as the longest object name.
pub const MEMBER_NAME_BYTES_MAX: usize = super::OBJECT_NAME_BYTES_MAX;
/// All headers of one member, in bytes. A PAX header may carry attributes of 64 KiB each.
pub const MEMBER_HEADERS_BYTES_MAX: u64 = 1 << 20;
/// Largest member that gets a checksum of its own, in bytes. It equals the largest checksum block. A larger member is
/// verified with the object's blocks that cover it.
pub const MEMBER_CHECKED_BYTES_MAX: u64 = super::CHECKSUM_BLOCK_BYTES_MAX as u64;
/// Memory for the index of one shard, in bytes: about two million members.
pub const SHARD_INDEX_BYTES_MAX: usize = 128 << 20;
/// Memory for the indexes of all tars that one disk is receiving, in bytes: about 500,000 members. If a tar's index
/// does not fit, the first read of the tar builds it.
pub const GROWING_INDEXES_BYTES_MAX: usize = 32 << 20;
/// Longest record of a TFRecord or MessagePack file, in bytes. A record is read into memory whole, because its length
/// or its fields are known only then.
pub const RECORD_BYTES_MAX: u64 = 128 << 20;
/// Shards that one thread scans for members at a time. Each scan may take up to [`SHARD_INDEX_BYTES_MAX`] of memory.
pub const SHARD_SCANS_MAX: usize = 4;
/// Seconds in which the members of a compressed shard must be found. A shard may unpack to a thousand times
/// its size.
pub const UNPACK_SECONDS_MAX: u64 = 600;
/// Threads of a node that pack or unpack archives for a stream. Each has a few buffers, and may wait for a slow client.
pub const PACKING_THREADS_MAX: usize = 64;
/// Threads of a node that unpack a small member into memory, or sort names. Further work waits for one of them.
pub const SHORT_THREADS_MAX: usize = 32;

/// Largest item of a batch that is read into memory before it is sent, in bytes. If the item's node dies during the
/// read, another node can still supply the item.
pub const BATCH_SMALL_BYTES_MAX: u64 = 128 << 10;
/// Largest item of a batch that is read ahead if it comes from a disk, in bytes. A larger one is read while it is sent.
pub const BATCH_MEDIUM_BYTES_MAX: u64 = 1 << 20;
/// Members that one pass over a compressed shard unpacks into memory for a batch, in bytes. All batches together hold
/// at most [`batches_ahead_bytes`] of them.
pub const BATCH_UNPACKED_BYTES_MAX: u64 = 32 << 20;
/// Items of one batch that a node reads at a time.
pub const fn batch_items_ahead(disks: usize) -> usize {
    if disks > 4 { 8 * disks } else { 32 }
}
/// Memory for the items that a node reads ahead for all batches together, in bytes. At this limit, each further batch
/// reads one item at a time.
pub const fn batches_ahead_bytes(shards: usize) -> usize {
    if shards > 4 { shards * (32 << 20) } else { 128 << 20 }
}
/// Total bytes of the members that a job reads into memory with one request. The requests that jobs make stay below
/// this limit.
pub const JOB_READ_BYTES_MAX: u64 = 256 << 20;
/// Memory for the samples that a sort collects before it writes them to a sorted file (a run), in bytes.
pub const SORT_RUN_BYTES: usize = 64 << 20;
/// Shards that a target reads, or creates, at a time for one sort. A target with many disks creates more at a time: see
/// [`SORT_SHARDS_PER_DISK`].
pub const SORT_SHARDS_TOGETHER: usize = 4;
/// Fewest shards that a sort creates at a time on each disk: one is written while the other is committed.
pub const SORT_SHARDS_PER_DISK: usize = 2;
/// Largest member whose content is the key of a sample, in bytes.
pub const SORT_KEY_BYTES_MAX: u64 = 64 << 10;
/// Largest external key map of a sort, in bytes.
pub const SORT_KEY_MAP_BYTES_MAX: u64 = 64 << 20;
/// Seconds for which a batch retries a node that does not answer, while no item arrives. After that, the node's items
/// count as unreadable. A dead node is marked away sooner.
pub const BATCH_RECOVERY_SECONDS_MAX: u64 = 10;
