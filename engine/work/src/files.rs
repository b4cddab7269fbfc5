//! The promotion of files to objects.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use weir_cluster::{FileState, NodeId, Promotable};
use weir_types::{Bucket, Error, ObjectName};

/// The files of a node's host, which may be promoted to objects.
#[async_trait]
pub trait Files: Send + Sync {
    /// The kind of a path on this target's host, if its files may be promoted. Fails if they may not.
    async fn promotable(&self, path: &str) -> Result<Promotable, Error>;

    /// The content of a directory to promote: names of files, of directories and of other entries, each in order.
    async fn promotable_dir(&self, path: &str) -> Result<[Vec<String>; 3], Error>;

    /// Creates an object on this node from a file. Returns its size, or `None` if an existing object stays.
    async fn promote(&self, call: &PromoteCall) -> Result<Option<u64>, Error>;

    /// Identifies the file at a path, and its current state.
    async fn file_state(&self, path: &str) -> Result<FileState, Error>;

    /// Removes a promoted file, if it has not changed since `was`.
    async fn remove_promoted(&self, path: &str, was: FileState) -> Result<(), Error>;
}

/// A request to create an object from a file. It goes to the owner of the object's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteCall {
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
    /// Path of the file.
    pub file: String,
    /// The target that has the file; `None` if it is the owner itself.
    pub from: Option<NodeId>,
    /// Whether to replace an existing object.
    pub overwrite: bool,
}
