//! Limits of the rules that decide when an owner asks an origin about a cached copy.

/// The default TTL of a new cluster, in seconds: the origin confirms each read, unless a rule says otherwise.
pub const MAX_AGE_SECONDS: u64 = 0;
/// Seconds within which a client that follows a redirect shares the revalidation of its first request.
pub const REDIRECT_FOLLOWED_SECONDS: u64 = 5;
/// A HEAD of a larger object always asks the origin, in bytes. Clients read such objects in many ranges, over a long time.
pub const OPENED_UNASKED_BYTES_MAX: u64 = 8 << 20;
/// Seconds that a read waits for the origin if its copy has not expired, or is a document of the hub.
pub const CHECK_PATIENCE_SECONDS: u64 = 5;
/// Seconds without progress after which a new owner stops waiting for the previous owner's cached object.
pub const MIGRATION_STALL_SECONDS: u64 = 3;
/// Seconds for which it then sends that target no such request.
pub const MIGRATION_BACKOFF_SECONDS: u64 = 5;
/// Seconds of failures without a success, after which a target evicts an owner's cached objects. A restart takes less.
pub const MIGRATION_RETRY_SECONDS: u64 = 20;
/// Keys whose version a new owner remembers during a rebalance, in 13 MB. Beyond that it revalidates each migrating object.
pub const MIGRATION_KEYS_MAX: usize = 1 << 18;
/// Targets that a new owner asks for a cached object under write-back. The cluster state has no previous owners there.
pub const MIGRATION_CANDIDATES_MAX: usize = 3;
/// Seconds for which an origin counts as down after it has failed.
pub const OUTAGE_SECONDS: u64 = 5;
/// From this greatest age on, in seconds, the record of a copy gets each confirmation. Memory does not hold them that long.
pub const RECORDED_AGE_SECONDS_MIN: u64 = 600;
/// Confirmations of single names that a node keeps in memory. Each takes about 100 bytes.
pub const CONFIRMATIONS_MAX: usize = 1 << 19;
/// Sizes of objects that an owner remembers as shown by stored listings and answers. Each takes about 100 bytes.
pub const SHOWN_SIZES_MAX: usize = 1 << 20;
/// Names for which an owner remembers when it last saw a sign of a change. With more, it checks some other copies too.
pub const SIGNS_MAX: usize = 1 << 19;
/// Pages that an owner has listed at a time to confirm the copies of one bucket.
pub const SPAN_LISTINGS_MAX: usize = 128;
/// Pages that an owner has listed beyond the last one that a read has used.
pub const SPANS_AHEAD_MAX: u32 = 8;
/// Names of one message with events that a node checks. S3 and MinIO send one.
pub const EVENT_NAMES_MAX: usize = 1000;
/// Buckets for which a process counts the waits for revalidation. A further one replaces the one with the shortest waits.
pub const WAITS_BUCKETS_MAX: usize = 64;
/// Directories of one bucket for which it counts them. Each look at the cache's figures carries them all.
pub const WAITS_DIRECTORIES_MAX: usize = 32;
/// Least number of these directories that a full table merges into their parent. Fewer are more likely to be unrelated.
pub const WAITS_MERGED_MIN: usize = 8;
