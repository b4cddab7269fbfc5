//! The description of a job that transforms objects into another bucket.

use serde::{Deserialize, Serialize};

use crate::CopyOrder;

/// Describes which objects to transform, and how (AIS: `TCBMsg` and `TCOMsg` with an ETL).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EtlOrder {
    /// The objects, and where their results go. A dry run transforms them and keeps no result.
    pub copy: CopyOrder,
    /// Names of the transformers, in order.
    pub stages: Vec<String>,
    /// Arguments for all of them.
    pub args: String,
    /// Whether the job goes on when an object cannot be transformed.
    pub continue_on_error: bool,
}

impl EtlOrder {
    /// AIS's name for this kind of job.
    pub fn kind(&self) -> &'static str {
        match self.copy.kind() {
            "copy-listrange" => "etl-listrange",
            _ => "etl-bck",
        }
    }
}

/// The transformers that a request sends an object through, one after the other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Pipeline {
    /// Their names. Never empty.
    pub stages: Vec<String>,
    /// The client's arguments. Each stage gets them.
    pub args: String,
}
