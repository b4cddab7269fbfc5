//! Limits of calls on origins, and of the rules and counters for their buckets.

use super::{BUCKETS_MAX, IO_BUFFER_BYTES};

/// Objects of a prefetch, or parts of large writes, that are in flight at first. Then the origin's speed decides.
pub const ORIGIN_WINDOW_FIRST: usize = 32;
/// Largest body of an origin that stays in memory without a share of [`super::Sizes::origin_bytes`], in bytes.
pub const ORIGIN_SMALL_BODY_BYTES: u64 = 64 << 10;
/// Memory of one request beside [`super::Sizes::origin_bytes`], in bytes: its connection's buffer, TLS, a small body.
pub const ORIGIN_REQUEST_BYTES: usize = IO_BUFFER_BYTES + 2 * ORIGIN_SMALL_BODY_BYTES as usize;
/// Largest chunk of an origin's body that a shard gets, in bytes. It fits one I/O buffer.
pub const ORIGIN_CHUNK_BYTES_MAX: usize = IO_BUFFER_BYTES;
/// Calls on origins beyond [`super::Sizes::origin_requests`]. Further calls fail as busy at once.
pub const ORIGIN_CALLS_WAITING_MAX: usize = 4096;
/// Smallest object that is read with several requests at a time, in bytes. Below it, further connections cost more
/// time than they save.
pub const ORIGIN_RANGES_FROM_BYTES: u64 = 64 << 20;
/// Bytes that each of these parallel range requests asks for. A range waits in memory until the bytes before it have
/// arrived.
pub const ORIGIN_RANGE_BYTES: u64 = 4 << 20;
/// Times that a broken stream from an origin is resumed where it broke.
pub const ORIGIN_RESUMES_MAX: u32 = 3;
/// Times that a call on an origin is retried after a temporary failure (connection refused, 500, 503).
pub const ORIGIN_RETRIES_MAX: u32 = 3;
/// Body of a listing or an error answer of an origin, in bytes.
pub const ORIGIN_XML_BYTES_MAX: usize = 8 << 20;
/// Seconds to connect to an origin, TLS included.
pub const ORIGIN_CONNECT_SECONDS_MAX: u64 = 5;
/// Seconds that an origin may take to answer a request with the response head.
pub const ORIGIN_HEAD_SECONDS_MAX: u64 = 30;
/// Seconds that an origin may send no byte of a body before the stream counts as broken. Time spent waiting for a slow
/// reader does not count.
pub const ORIGIN_STALL_SECONDS_MAX: u64 = 20;
/// Seconds for which the node does not cache an object after the origin left a write of it unanswered. The origin may
/// still carry the write out. S3 clients wait as long for an answer.
pub const ORIGIN_DOUBT_SECONDS: u64 = 60;
/// Names with an unanswered write that a node tracks. With too many, the node also stops caching other objects for
/// [`ORIGIN_DOUBT_SECONDS`].
pub const ORIGIN_DOUBTS_MAX: usize = 16 << 10;
/// Largest body that is sent to an origin in one request, in bytes. A larger object is sent in parts.
pub const ORIGIN_PUT_BYTES_MAX: u64 = 64 << 20;
/// Largest body of a mount's append, in bytes. Other appends to the key wait while it arrives.
pub const MOUNT_APPEND_BYTES_MAX: u64 = 64 << 20;
/// Part size of a multipart upload to an origin, in bytes, unless the object needs larger parts. Parts are small, so
/// that the node has little left to send after the client's last byte.
pub const ORIGIN_PART_BYTES: u64 = 8 << 20;
/// Objects in one request that deletes many (S3, DeleteObjects).
pub const ORIGIN_DELETES_MAX: usize = 1000;
/// Rules of one bucket. Each read searches them, and one entry of the log may carry all their prefixes.
pub const CACHE_RULES_OF_BUCKET_MAX: usize = 256;
/// Rules of all buckets together. Each change of a rule copies them.
pub const CACHE_RULES_MAX: usize = 4096;
/// Time for which a request for a pin lists the origin, in seconds. The client waits meanwhile.
pub const PIN_LISTING_SECONDS_MAX: u64 = 120;
/// Buckets that one thread keeps counters for. The surplus is for names that an origin turns out not to have.
pub const COUNTED_BUCKETS_MAX: usize = BUCKETS_MAX + 1000;
