//! Limits of the load generator.

/// Connections in one run of the load generator.
pub const LOAD_CONNECTIONS_MAX: usize = 16 << 10;
/// Threads of the load generator.
pub const LOAD_THREADS_MAX: usize = 256;
/// Endpoints of one run, and servers to which the redirects of one connection may lead.
pub const LOAD_ENDPOINTS_MAX: usize = 64;
/// Seconds that the load generator may measure: a day. Its report has a row for each second.
pub const LOAD_SECONDS_MAX: u64 = 24 * 3600;
/// Requests that are due and wait for a free connection, per thread, when the load has a fixed rate (open loop). Beyond
/// this limit, the oldest are counted and not sent.
pub const LOAD_QUEUE_MAX: u64 = 1 << 20;
/// Bytes of each failed request's answer that are kept for the message in the report.
pub const LOAD_ERROR_BYTES_MAX: usize = 300;
/// Kinds of failure that a report distinguishes.
pub const LOAD_FAILURES_MAX: usize = 64;
/// Bytes that the load generator makes or checks at a time for each connection.
pub const LOAD_CHUNK_BYTES: usize = 128 << 10;
/// Seconds to wait, at the end of a run, for requests in progress.
pub const LOAD_DRAIN_SECONDS_MAX: u64 = 10;
