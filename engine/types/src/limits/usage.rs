//! Limits of the records of requests, and of their totals.

/// Users, buckets or clients in one table of a node's totals. Further ones share a row.
pub const USAGE_ROWS_MAX: usize = 2048;
/// Access keys whose last use a node notes on one day: all that can exist, and as many that have replaced them.
pub const USAGE_KEYS_MAX: usize = 2 * (super::USER_KEYS_MAX + super::ACCESS_KEYS_MAX);
/// Bytes of a caller's name in records. A longer name is cut.
pub const USAGE_NAME_BYTES_MAX: usize = 256;
/// Combinations of caller, client and bucket that a shard counts before it hands them to the node.
pub const USAGE_SHARD_ROWS_MAX: usize = 1024;
/// Error codes in a node's table of failures.
pub const FAILURE_CODES_MAX: usize = 32;
/// Bytes of the cause of a failure in a record. A longer one is cut.
pub const FAILURE_CAUSE_BYTES_MAX: usize = 500;
/// The longest window of recent totals, in seconds.
pub const USAGE_WINDOW_SECONDS_MAX: u64 = 60;
/// Users, and buckets, that have their own label in a node's metrics.
pub const USAGE_LABELS_MAX: usize = 100;
/// Days for which daily totals are kept: a quarter, and a week to read it.
pub const USAGE_DAYS_MAX: u32 = 100;
/// Rows of daily totals on one node, of about 250 bytes each. Beyond that, the oldest days go.
pub const USAGE_DAY_ROWS_MAX: usize = 256 << 10;
/// Seconds between two saves of the daily totals. A crash loses the counts of this time.
pub const USAGE_SAVE_SECONDS: u64 = 10;
/// Traces that run on a node at once.
pub const TRACES_MAX: usize = 8;
/// Records that a node holds for one trace between two polls.
pub const TRACE_RECORDS_MAX: usize = 2048;
/// Seconds without a poll after which a trace ends.
pub const TRACE_IDLE_SECONDS_MAX: u64 = 10;
/// Slow requests that a node logs in one second. It counts the others.
pub const SLOW_LINES_MAX: usize = 2;
/// A disk is slow for a read if one operation takes this many microseconds: ten seeks of a hard disk.
pub const SLOW_DISK_READ_MICROS: u64 = 100_000;
/// The same for other requests, which may wait for a sync, beyond the time for their bytes.
pub const SLOW_DISK_WRITE_MICROS: u64 = 1_000_000;
/// An origin is slow if a call takes this many microseconds beyond the time for its bytes. Clouds take up to 200 ms.
pub const SLOW_ORIGIN_MICROS: u64 = 500_000;
