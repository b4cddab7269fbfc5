//! The description of a job that downloads objects of a remote bucket before a client reads them.

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::Selection;

/// Describes which objects to download (AIS: `PrefetchMsg`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefetchOrder {
    /// The operation that the user requested.
    pub as_what: PrefetchKind,
    /// The remote bucket.
    pub bucket: Bucket,
    /// ID of the bucket. A later bucket with the same name has another ID.
    pub bid: u64,
    /// The objects to download.
    pub selection: Selection,
    /// Whether to include only names without a further slash after the prefix.
    pub flat: bool,
    /// Whether to replace cached objects that have changed at the origin. Otherwise every cached object stays.
    pub latest: bool,
    /// Number of objects that each target downloads concurrently. 0 stands for the maximum.
    pub workers: u16,
}

/// The operation that the user requested.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PrefetchKind {
    /// Download selected objects.
    Objects,
    /// Download one large object.
    Blob,
    /// Download selected objects, as `Objects` does, for a request to the downloader's API.
    Download {
        /// The user's description.
        description: String,
        /// Only names that end with this.
        suffix: String,
    },
}

impl PrefetchOrder {
    /// AIS's name for this kind of job.
    pub fn kind(&self) -> &'static str {
        match self.as_what {
            PrefetchKind::Objects => "prefetch-listrange",
            PrefetchKind::Blob => "blob-download",
            PrefetchKind::Download { .. } => "download",
        }
    }

    /// Whether a listed object is wanted.
    pub fn includes(&self, name: &str) -> bool {
        match &self.as_what {
            PrefetchKind::Download { suffix, .. } => name.ends_with(suffix),
            _ => true,
        }
    }
}
