//! Every limit in one place. A queue, buffer or name without a limit here is a bug.
//! Some figures are only defaults: the node's configuration may change them.

mod access;
mod archives;
mod blocks;
mod cache;
mod disks;
mod documents;
mod etl;
mod eviction;
mod failover;
mod fit;
mod hub;
mod jobs;
mod load;
mod messages;
mod names;
mod origins;
mod sizes;
mod tls;
mod usage;
mod write_back;

pub use access::*;
pub use archives::*;
pub use blocks::*;
pub use cache::*;
pub use disks::*;
pub use documents::*;
pub use etl::*;
pub use eviction::*;
pub use failover::*;
pub use fit::*;
pub use hub::*;
pub use jobs::*;
pub use load::*;
pub use messages::*;
pub use names::*;
pub use origins::*;
pub use sizes::*;
pub use tls::*;
pub use usage::*;
pub use write_back::*;

/// Longest object name in bytes. S3 sets this limit; it holds for both APIs.
pub const OBJECT_NAME_BYTES_MAX: usize = 1024;
/// Longest bucket name in bytes. AIS allows 64, S3 allows 63.
pub const BUCKET_NAME_BYTES_MAX: usize = 64;
/// Longest file or directory name on Linux file systems, in bytes.
pub const FILE_COMPONENT_BYTES_MAX: usize = 255;
/// Custom metadata of one object, keys and values together, in bytes (AIS and S3: 2 KiB).
pub const CUSTOM_META_BYTES_MAX: usize = 2048;
/// Tags of one object in URL encoding, in bytes. S3 takes ten tags of 128 and 256 UTF-16 units, and a unit takes up to 9.
pub const TAGS_BYTES_MAX: usize = 10 * ((128 + 256) * 9 + 2);
/// Length of a multipart object's part checksums as text, in bytes: enough for 24 checksums of the longest kind. Longer
/// lists are not stored.
pub const PART_CHECKSUMS_BYTES_MAX: usize = 1024;
/// Buckets of one cluster.
pub const BUCKETS_MAX: usize = 10_000;

/// Request line (method, target and version) in bytes.
pub const REQUEST_LINE_BYTES_MAX: usize = 8 << 10;
/// Request head in bytes, request line included.
pub const HEAD_BYTES_MAX: usize = 32 << 10;
/// Header lines of one request.
pub const HEADERS_MAX: usize = 100;
/// One chunk-size line of a chunked body, extensions included, in bytes. An aws-chunked line carries a
/// signature.
pub const CHUNK_LINE_BYTES_MAX: usize = 1 << 10;
/// Chunk extensions of one chunked body in bytes, all chunks together. The server ignores their content.
pub const CHUNK_EXTENSIONS_BYTES_MAX: usize = 16 << 10;
/// Trailer section of a chunked body in bytes.
pub const TRAILER_BYTES_MAX: usize = 8 << 10;
/// Body of a control request (JSON, XML) in bytes.
pub const CONTROL_BODY_BYTES_MAX: usize = 16 << 20;
/// XML body of an S3 request in bytes.
pub const XML_BYTES_MAX: usize = 4 << 20;

/// Connections of one shard.
pub const CONNECTIONS_MAX: usize = 10_000;
/// Seconds that a client may take to send a request head, from its first byte.
pub const HEAD_SECONDS_MAX: u64 = 10;
/// Seconds that a connection may be idle between requests.
pub const IDLE_SECONDS_MAX: u64 = 75;
/// Seconds without progress in a request's body, or on a connection that the node opened, before it is closed.
pub const STALL_SECONDS_MAX: u64 = 30;
/// Seconds for which a client may take no byte of an answer. A data loader pauses for minutes during a checkpoint.
pub const PAUSE_SECONDS_MAX: u64 = 900;
/// The same while other requests lack something that the answer holds, such as buffers.
pub const SHORT_PAUSE_SECONDS_MAX: u64 = 5;
/// Bytes per second of a body that a client must send on average. Slower connections are closed.
pub const BODY_RATE_MIN: u64 = 1 << 10;
/// Seconds that a client may be behind [`BODY_RATE_MIN`] at the start of a body.
pub const BODY_GRACE_SECONDS: u64 = 10;
/// Control requests that wait for the control core.
pub const CONTROL_QUEUE_MAX: usize = 1024;
/// Changes that wait for the committer of one mountpath.
pub const COMMIT_QUEUE_MAX: usize = 4096;
/// Changes in one batch of a committer.
pub const COMMIT_BATCH_MAX: usize = 64;

/// Largest object whose content goes through the journal of its mountpath, in bytes.
pub const JOURNAL_OBJECT_BYTES_MAX: u64 = 64 << 10;
/// Name and client metadata of an object that goes through the journal, in bytes. Up to this size its record
/// fits into an extended attribute on every file system.
pub const JOURNAL_ATTRS_BYTES_MAX: usize = 600;
/// One of the two journal segments of a mountpath, in bytes. On a smaller file system each takes a 64th of
/// the space.
pub const JOURNAL_SEGMENT_BYTES: u64 = 64 << 20;
/// Names that have entries in one journal segment.
pub const JOURNAL_SEGMENT_NAMES_MAX: usize = 64 << 10;
/// One write to a journal, in bytes.
pub const JOURNAL_BATCH_BYTES_MAX: usize = 1 << 20;
/// Memory of one mountpath for objects that are in its journal and not yet written back to their files, in
/// bytes.
pub const JOURNAL_UNFILED_BYTES_MAX: usize = 32 << 20;
/// Directories of one mountpath that its committer keeps open: those it works in.
pub const OPEN_DIRS_MAX: usize = 256;
/// Milliseconds without a change after which a mountpath writes back its whole journal.
pub const JOURNAL_IDLE_MILLIS: u64 = 50;
/// Milliseconds after which a change in a journal is due for write-back, whatever the load.
pub const JOURNAL_AGE_MILLIS_MAX: u64 = 1000;

/// Largest object in bytes: 5 TiB.
pub const OBJECT_BYTES_MAX: u64 = 5 << 40;
/// Parts of one multipart upload.
pub const PARTS_MAX: u32 = 10_000;
/// Open multipart uploads and appends of one user on one mountpath. All users together may have twice as many.
pub const UPLOADS_MAX: usize = 10_000;

/// One registered I/O buffer in bytes. Every transfer moves pieces of this size.
pub const IO_BUFFER_BYTES: usize = 256 << 10;
/// Registered I/O buffers of one shard.
pub const IO_BUFFERS: usize = 512;
/// Bytes of large reads and writes that the shards of a node have in progress on one disk. That is enough to
/// keep the disk busy, and few enough that a small read does not wait long behind them.
pub const DISK_BULK_BYTES: usize = 1 << 20;
/// The same for a fast disk, which gets as many bytes as it moves in a millisecond.
pub const FAST_DISK_BULK_BYTES_MAX: usize = 8 << 20;
/// Pieces of an object that one answer reads ahead of the piece that it sends.
pub const PIECES_AHEAD_MAX: usize = 4;
/// Pieces that a connection has sent without copying, and that the client has not acknowledged yet.
pub const PIECES_UNACKNOWLEDGED_MAX: usize = 16;
/// Bytes of large reads and writes that one background thread or committer has in progress on one disk.
pub const DISK_BACKGROUND_BYTES: usize = 256 << 10;
/// Calls of one shard that may wait for one disk (opens, syncs, allocations). Each occupies a kernel thread,
/// so a slow disk can hold no more threads than this.
pub const DISK_CALLS_MAX: u32 = 16;
/// Threads of one reactor for one disk, without io_uring. Half of them remain for reads and writes while the most other
/// calls wait.
pub const FILE_THREADS_PER_RING_MAX: usize = 2 * DISK_CALLS_MAX as usize;
/// Such threads in one process, beyond which only a ring without any gets one. That keeps 32 disks at a queue depth of 32.
pub const FILE_THREADS_MAX: usize = 1024;
/// Largest block that one block checksum covers, in bytes.
pub const CHECKSUM_BLOCK_BYTES_MAX: u32 = 256 << 10;
/// Block checksums stored inside the metadata record. An object with more of them has a sidecar file.
pub const CHECKSUM_BLOCKS_INLINE_MAX: usize = 32;

/// Largest object that is kept in memory once it is read again, in bytes.
pub const HOT_OBJECT_BYTES_MAX: u64 = 64 << 10;
/// The fewest objects that one shard remembers as read once, to recognise a second read. Each takes 8 bytes.
pub const SEEN_OBJECTS: usize = 64 << 10;

/// Submission entries of a shard's ring for sockets. Its completion queue is four times as long.
pub const RING_ENTRIES: u32 = 1024;
/// Submission entries of a disk ring.
pub const DISK_RING_ENTRIES: u32 = 256;
/// Disk rings of one reactor. It has one for each mountpath of the node.
pub const DISK_RINGS_MAX: usize = 128;
/// Mountpaths of a node, including those out of service.
pub const MOUNTPATHS_MAX: usize = 64;
/// Seconds that a change of an object waits for a change of the disk set to end, before it is refused.
pub const DISK_CHANGE_SECONDS_MAX: u64 = 10;
/// Failed reads after which a disk is taken out of service. One failed write is enough.
pub const DISK_READ_ERRORS_MAX: u64 = 8;
/// Microseconds that a reactor polls for work before it sleeps in the kernel.
pub const SPIN_MICROS: u64 = 50;
/// Tasks of one shard. Each connection has one task, and some start another.
pub const SHARD_TASKS_MAX: usize = 2 * CONNECTIONS_MAX + 1024;
/// Operations of one reactor that wait for the kernel. Further ones fail with EAGAIN.
pub const OPERATIONS_MAX: usize = 64 << 10;
/// Task polls in one turn of a reactor, before it checks the rings again.
pub const TURN_POLLS_MAX: usize = 256;
/// Entries of the kernel's table of registered buffers.
pub const REGISTERED_BUFFERS_MAX: usize = 16 << 10;
/// One registered buffer in bytes: the kernel's limit.
pub const BUFFER_BYTES_MAX: usize = 1 << 30;
/// Tasks that wait for a buffer of one pool.
pub const BUFFER_WAITERS_MAX: usize = 64 << 10;
/// Seconds that a reactor waits at its end for the kernel to complete its operations. After that it leaks
/// their memory, because the kernel may still write to it.
pub const TEARDOWN_SECONDS_MAX: u64 = 10;

/// Access keys in the configuration file of one node.
pub const ACCESS_KEYS_MAX: usize = 1024;
/// Derived signing keys that one shard caches.
pub const SIGNING_KEYS_MAX: usize = 64;
/// Seconds that the date of a signed request may differ from this node's clock, in either direction.
pub const SIGNATURE_SKEW_SECONDS_MAX: u64 = 15 * 60;
/// Seconds that a presigned URL may be valid: seven days.
pub const PRESIGNED_SECONDS_MAX: u64 = 7 * 24 * 3600;
/// Seconds that a bearer token may be valid: 90 days, as in AIS's AuthN.
pub const TOKEN_SECONDS_MAX: u64 = 90 * 24 * 3600;
/// Bytes of one bearer token, as for `WebIdentityToken` in STS. It fits into [`HEAD_BYTES_MAX`].
pub const TOKEN_BYTES_MAX: usize = 20_000;
/// Shortest key for tokens in bytes. HS256 is only as strong as its key.
pub const TOKEN_KEY_BYTES_MIN: usize = 16;

/// Shortest join secret of a cluster in bytes.
pub const JOIN_SECRET_BYTES_MIN: usize = 16;
/// Seconds that the clocks of two nodes may differ.
pub const PEER_SKEW_SECONDS_MAX: u64 = 60;
/// Seconds of such a difference from which it is reported. NTP keeps clocks far closer.
pub const PEER_SKEW_NOTICE_SECONDS: u64 = 3;
/// A node keeps its latest log lines in memory, for clients that ask for them. This is the size of one page of that
/// log, in bytes. The node keeps two pages of all lines, and two of warnings and errors.
pub const LOG_PAGE_BYTES: usize = 512 << 10;
/// Gateways and targets of one cluster together, without cache nodes. A host with both roles counts twice.
pub const NODES_MAX: usize = 2048;
/// Cache nodes of one cluster. Replaced hosts count for another minute.
pub const CACHE_NODES_MAX: usize = 16_384;
/// All nodes of a cluster of release 0.4.0. The replay of its log must refuse the same ones.
pub const UNFINALIZED_NODES_MAX: usize = 1024;
/// Cache nodes that follow one gateway. Each sends its control thread a request per keepalive interval.
pub const CACHE_NODES_PER_GATEWAY_MAX: usize = 1024;
/// Processes that one log entry admits. All together fit into [`COMMAND_BYTES_MAX`].
pub const ADMISSIONS_MAX: usize = 256;
/// Gateways of one cluster that vote.
pub const VOTERS_MAX: usize = 5;
/// Milliseconds that a node's lease lasts. After that the node refuses changes until the leader renews the
/// lease, which the leader can do only with a majority of gateways.
pub const LEASE_MILLIS: u64 = 3000;
/// Milliseconds between two keepalives of a node.
pub const KEEPALIVE_MILLIS: u64 = 400;
/// Milliseconds that a request between nodes may take on the control network, connection setup included.
pub const PEER_CALL_MILLIS_MAX: u64 = 5000;
/// Body of a request or answer between nodes on the control network, in bytes. Larger snapshots go in pieces.
pub const PEER_BODY_BYTES_MAX: usize = 24 << 20;
/// One page of a listing between nodes, in bytes. The remaining entries go into the next page.
pub const PEER_PAGE_BYTES_MAX: usize = 8 << 20;
/// Names that a target counts for one request.
pub const PEER_COUNT_MAX: u64 = 200_000;
/// Multipart uploads in one page of their listing between nodes.
pub const PEER_UPLOADS_MAX: usize = 5000;
/// Connections for Raft and leases that a node accepts: four of each member, and one of each cache node, because all
/// may start at the same seed.
pub const PEER_CONNECTIONS_MAX: usize = 4 * NODES_MAX + CACHE_NODES_MAX;
/// Further connections on the control listener, for listings and jobs: the 32 idle ones of each host with both roles, and
/// two of each cache node.
pub const PEER_WORK_CONNECTIONS_MAX: usize = 16 * NODES_MAX + 2 * CACHE_NODES_MAX;
/// One encoded change of the replicated state, in bytes.
pub const COMMAND_BYTES_MAX: usize = 1 << 20;
/// Log entries in one request to another node. All together fit into [`PEER_BODY_BYTES_MAX`].
pub const COMMANDS_PER_REQUEST_MAX: u64 = 16;
/// Requests that one shard relays to other nodes at a time. Further ones get 503.
pub const RELAYS_MAX: usize = 1024;
/// Requests that one shard relays to one node at a time, so that a node that hangs does not block requests to the
/// others.
pub const RELAYS_TO_ONE_MAX: usize = 512;
/// Memory for the body of one relayed request, in bytes. One half receives while the other half is sent.
pub const RELAY_BUFFER_BYTES: usize = 256 << 10;
/// Idle connections to one peer that a shard keeps. A job may use this many at a time.
pub const PEER_IDLE_MAX: usize = 256;
/// Seconds that a shard keeps an idle connection to a peer. The peer keeps it longer ([`IDLE_SECONDS_MAX`]).
pub const PEER_IDLE_SECONDS_MAX: u64 = 30;
/// Seconds to connect to a peer.
pub const PEER_CONNECT_SECONDS_MAX: u64 = 2;
/// Seconds that a peer may take to answer a relayed request. It may have to assemble a large multipart
/// upload.
pub const PEER_ANSWER_SECONDS_MAX: u64 = 120;
/// Seconds for which the owner of a protected object tries to send a change to another target. The cluster needs less
/// time than this to reassign a silent target's names.
pub const REPLICA_SECONDS_MAX: u64 = 20;
/// The smallest protected object, in bytes, that its owner sends on while it receives it. That takes one more message.
pub const EARLY_BYTES_MIN: u64 = 2 << 20;
/// Replicas and slices that one shard sends at a time while it receives their objects. Each holds up to 256 KiB. Further
/// objects are sent when they are complete.
pub const EARLY_STREAMS_MAX: usize = 64;
/// Connections of one shard for requests that peers relay, in addition to [`CONNECTIONS_MAX`].
pub const RELAYED_CONNECTIONS_MAX: usize = 1000;
/// Seconds that a node waits until its cluster view is as new as that of a request.
pub const CATCH_UP_SECONDS_MAX: u64 = 5;
/// Seconds that one request waits for a target that restarts. Clients commonly allow a minute, and then try again.
pub const RESTART_WAIT_SECONDS_MAX: u64 = 10;
/// Seconds after its announcement for which a stopping target is expected back: a drain, a stop and a start.
pub const RESTART_SECONDS_MAX: u64 = 30;

/// Earlier sets of owners that the cluster remembers while objects move. Beyond this limit, a search for an object asks
/// every target.
pub const OWNER_SETS_MAX: usize = 8;
/// Damaged objects that a target remembers during a rebalance, so that it can skip them. Further ones are read again in
/// each round.
pub const DAMAGED_KNOWN_MAX: usize = 10_000;
/// Seconds that an owner may take to fetch an object that moves to it, plus one second per MiB.
pub const MOVE_SECONDS_MAX: u64 = 30;

/// Objects of a node whose copies are repaired at a time because a read found one missing or damaged.
pub const MENDED_AT_ONCE_MAX: usize = 64;
/// Objects of a target that may wait for delayed copies. When the queue is full, a PUT waits until its copies
/// are made.
pub const COPIES_AFTER_MAX: usize = 1024;
/// Delayed copies that are made at a time.
pub const COPIES_AFTER_TOGETHER_MAX: usize = 8;
/// Seconds between two checks of a disk's free space while nothing changes on it.
pub const SPACE_LOOK_SECONDS: u64 = 5;
/// Files that a health check of a disk reads. It writes the same number of files.
pub const HEALTH_FILES_MAX: usize = 100;
/// Bytes that a health check reads of each file, and writes to each.
pub const HEALTH_FILE_BYTES_MAX: usize = 1 << 20;
/// Seconds that a health check may take. A disk that needs longer has failed.
pub const HEALTH_SECONDS_MAX: u64 = 120;
/// Label of a mountpath, in bytes.
pub const MOUNTPATH_LABEL_BYTES_MAX: usize = 128;

/// Connections that wait until one shard accepts them.
pub const LISTEN_BACKLOG: u32 = 1024;
/// Directory reads, listings and multipart assemblies that wait for the walker.
pub const WALKER_QUEUE_MAX: usize = 1024;
/// Connections on their way from the shard that accepted them to the shard that serves them.
pub const HANDOVER_QUEUE_MAX: usize = 4096;
