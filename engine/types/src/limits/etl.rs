//! Limits of transformers (ETL).

/// Transformers of one cluster. Each may have several processes on every target.
pub const ETLS_MAX: usize = 64;
/// Stages of one pipeline.
pub const ETL_STAGES_MAX: usize = 16;
/// The message that defines a transformer, in bytes. It is part of the replicated state, and may contain a Python
/// class.
pub const ETL_MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Seconds that a node waits for another node to transform an object. Each transformer has its own timeout of at most
/// an hour, and the object may first have to wait for a free worker.
pub const ETL_ANSWER_SECONDS_MAX: u64 = 4 * 3600;
/// Arguments of one request for a transformer, in bytes.
pub const ETL_ARGS_BYTES_MAX: usize = 4 << 10;
/// One piece of an object on its way to a transformer or back, in bytes.
pub const ETL_PIECE_BYTES_MAX: usize = 256 << 10;
/// Text of one error of a transformer, in bytes. A longer one is cut.
pub const ETL_ERROR_BYTES_MAX: usize = 4 << 10;
/// Result of one object in bytes. A transformer that writes more is stopped.
pub const ETL_RESULT_BYTES_MAX: u64 = 16 << 30;
/// Log of a transformer that each target keeps, in bytes. The oldest lines go first.
pub const ETL_LOG_BYTES_MAX: usize = 1 << 20;
/// Objects that wait on one target for one transformer. Further ones get 503.
pub const ETL_WAITING_MAX: usize = 1024;
/// Objects that one transformer works on at a time, on one target.
pub const ETL_WORKERS_MAX: usize = 64;
/// Processes and threads of one transformer on one target.
pub const ETL_PROCESSES_MAX: u64 = 1024;
/// Failed objects that a target remembers for one transformer and job.
pub const ETL_ERRORS_KEPT_MAX: usize = 128;
/// Jobs whose failed objects a target remembers for one transformer. The oldest go first.
pub const ETL_ERROR_LISTS_MAX: usize = 32;
/// Milliseconds that a transformer gets to finish an object whose client has disconnected. Then its worker is stopped.
pub const ETL_LINGER_MILLIS: u64 = 1000;
