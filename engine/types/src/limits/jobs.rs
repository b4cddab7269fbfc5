//! Limits of jobs.

/// Jobs that run at a time.
pub const JOBS_RUNNING_MAX: usize = 64;
/// Places among [`JOBS_RUNNING_MAX`] that only administrators and the nodes themselves may take.
pub const JOBS_RESERVED: usize = 8;
/// Slots of the queue in which further jobs wait. The results of a full queue fit into [`JOBS_KEPT_MAX`].
pub const JOBS_QUEUED_MAX: usize = 400;
/// A queued job takes one slot for each so many bytes of its order, because every node keeps the order in memory.
pub const JOB_QUEUE_SLOT_BYTES: usize = 128 << 10;
/// Inputs that a job names of those it left out. It counts all of them.
pub const GAPS_NAMED_MAX: usize = 10;
/// Bytes of the name of such an input, and of its reason. The replicated state keeps them as long as the job.
pub const GAP_TEXT_BYTES_MAX: usize = 400;
/// Objects that a target has other targets work on at a time, for all jobs. Each takes a connection that Raft shares.
pub const JOB_STEPS_ELSEWHERE_MAX: usize = 8;
/// Ended jobs whose status is kept.
pub const JOBS_KEPT_MAX: usize = 500;
/// Slots of a job's window that a large object takes. A small one takes one.
pub const JOB_SLOTS_OF_OBJECT_MAX: usize = 4;
/// Memory for one such slot, in bytes: a buffer to read, and one to write.
pub const JOB_SLOT_BYTES: usize = 2 * super::IO_BUFFER_BYTES;
/// Shortest interval between two checks of how full the disks are, in seconds. It overrides a shorter
/// configured one.
pub const CAPACITY_LOOK_SECONDS_MIN: u64 = 1;
/// Entries that a promote job reads of one directory, and subdirectories that may wait to be read.
pub const PROMOTE_ENTRIES_MAX: usize = 100_000;
/// Directories from which a node's configuration may allow promote jobs to read.
pub const PROMOTE_DIRS_MAX: usize = 64;
/// Keys and prefixes of one job on a selection: a page of a listing. Each is authorized, and each prefix is listed.
pub const SELECTION_ENTRIES_MAX: usize = 1000;
/// Names that one template of a job may expand to.
pub const TEMPLATE_NAMES_MAX: u64 = 10_000_000;

/// Bytes of names that a job's shared listing buffers for the slowest target. At this limit the listing pauses.
pub const LISTING_BYTES_MAX: usize = 4 << 20;
/// Seconds that a job retries a request while the origin cannot be reached or is overloaded.
pub const ORIGIN_PATIENCE_SECONDS_MAX: u64 = 120;

/// Bytes of a file that the client for URLs gives a shard at a time. A multiple of [`super::IO_BUFFER_BYTES`],
/// so that the shard's writes are aligned.
pub const DOWNLOAD_PIECE_BYTES: usize = 4 * super::IO_BUFFER_BYTES;
/// Times that the download of one file may fail or break, as in AIS.
pub const DOWNLOAD_TRIES_MAX: u32 = 10;
/// Finished files, and errors, that a target remembers of one download job.
pub const DOWNLOAD_TASKS_KEPT_MAX: usize = 1000;
/// Smallest object that is cut into slices, in bytes. The files of smaller slices cost more than they save.
pub const SLICED_BYTES_MIN: u64 = 256 << 10;
/// Longest name of an object that is cut into slices, in bytes. It leaves room for the slices' ID, both in the names of
/// slices and in the records of stubs.
pub const SLICED_NAME_BYTES_MAX: usize = 896;
