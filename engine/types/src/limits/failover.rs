//! Limits of the probes of data ports, and of requests that wait for a failover.

/// Milliseconds between two steps of the failure detector.
pub const PROBE_TICK_MILLIS: u64 = 100;
/// Milliseconds between two probes of one target.
pub const PROBE_INTERVAL_MILLIS: u64 = 500;
/// Targets that a process probes even without traffic. So each target has this many observers in a cluster of any size.
pub const PROBED_NEIGHBORS: usize = 4;
/// Probes that a process starts in one step.
pub const PROBES_PER_TICK_MAX: usize = 32;
/// Milliseconds after which a target that accepts no connection is unreachable. Three probes fit into them.
pub const UNCONNECTED_MILLIS_MAX: u64 = 1500;
/// Milliseconds after which a target that accepts connections, but answers nothing, is unreachable. It may only be busy.
pub const UNANSWERED_MILLIS_MAX: u64 = 3000;
/// Seconds for which one probe waits for its response.
pub const PROBE_SECONDS_MAX: u64 = 4;
/// Seconds that a request waits for a failover. Once an outage is older, no request waits.
pub const FAILOVER_WAIT_SECONDS_MAX: u64 = 15;
/// Seconds after the end of a lease in which writes wait for the next one. Two elections fit into them.
pub const LEASE_WAIT_SECONDS_MAX: u64 = 10;
/// Seconds of a target's outage in which requests about its multipart uploads wait for its return.
pub const UPLOAD_WAIT_SECONDS_MAX: u64 = 20;
/// Requests of one shard that wait for a failover, a restart or a lease. Further ones get 503.
pub const FAILOVER_WAITERS_MAX: usize = 2048;
/// Nodes that one read of a remote object may try, its owner included.
pub const FAILOVER_NODES_MAX: usize = 4;
/// Times that the body of one response is resumed.
pub const RELAY_RESUMES_MAX: usize = 8;
/// Relayed requests of one shard that wait for origins, in addition to [`super::RELAYS_MAX`].
pub const SLOW_RELAYS_MAX: usize = 2048;
/// Seconds without any response after which an origin counts as hanging.
pub const ORIGIN_SILENCE_SECONDS_MAX: u64 = 5;
/// Reads that may wait for a hanging origin. Further ones fail at once.
pub const SILENT_ORIGIN_READS_MAX: usize = 256;
