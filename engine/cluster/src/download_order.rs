//! The description of a job that creates objects from URLs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::Reach;

/// Describes which files to download, and how.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DownloadOrder {
    /// The bucket for the objects.
    pub bucket: Bucket,
    /// ID of the bucket. It is set when the job begins.
    pub bid: u64,
    /// The user's description.
    pub description: String,
    /// The files.
    pub links: Links,
    /// Header fields for the requests. They may contain credentials, so they are dropped when the job ends.
    pub headers: Vec<(String, String)>,
    /// Time limit for one attempt to download one file, in milliseconds. 0 selects the default limit.
    pub timeout_ms: u64,
    /// Files that each target downloads concurrently. 0 stands for the maximum.
    pub connections: u32,
    /// Bytes that the whole cluster may download per hour. 0 means no limit.
    pub bytes_per_hour: u64,
    /// The addresses that may be contacted.
    pub reach: Reach,
}

/// The files of a download.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Links {
    /// The URL of each object, by the object's name.
    Named(BTreeMap<String, String>),
    /// A URL with number ranges in braces.
    Template {
        /// The URL.
        template: String,
        /// Directory of the objects in the bucket.
        directory: String,
    },
}

impl DownloadOrder {
    /// Drops the parts that only a running job needs.
    pub(crate) fn forget(&mut self) {
        self.links = Links::Named(BTreeMap::new());
        self.headers = Vec::new();
    }
}
