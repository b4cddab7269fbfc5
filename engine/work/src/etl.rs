//! The interface to the processes of transformers.

use weir_cluster::{EtlFacts, EtlObjectError, Etls};

/// The transformers of a node. No method waits for a process.
pub trait EtlHost: Send + Sync {
    /// Starts and stops transformers until exactly the active ones of this list run.
    fn keep(&self, etls: &Etls);

    /// All transformers that were on the last list.
    fn facts(&self) -> Vec<EtlFacts>;

    /// The end of a transformer's log.
    fn log(&self, name: &str) -> Vec<u8>;

    /// The objects that a transformer could not transform for a job, or for clients if `job` is empty.
    fn errors(&self, name: &str, job: &str) -> Vec<EtlObjectError>;
}
