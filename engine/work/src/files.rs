//! The promotion of files to objects.

use serde::{Deserialize, Serialize};
use weir_cluster::{FileState, NodeId, Promotable};
use weir_types::{Bucket, ObjectName};

use crate::BackendFuture;

/// The files of a node's host, which may be promoted to objects.
pub trait Files: Send + Sync {
    /// The kind of a path on this target's host, if its files may be promoted. Fails if they may not.
    fn promotable<'a>(&'a self, path: &'a str) -> BackendFuture<'a, Promotable>;

    /// The content of a directory to promote: names of files, of directories and of other entries, each in order.
    fn promotable_dir<'a>(&'a self, path: &'a str) -> BackendFuture<'a, [Vec<String>; 3]>;

    /// Creates an object on this node from a file. Returns its size, or `None` if an existing object stays.
    fn promote<'a>(&'a self, call: &'a PromoteCall) -> BackendFuture<'a, Option<u64>>;

    /// Identifies the file at a path, and its current state.
    fn file_state<'a>(&'a self, path: &'a str) -> BackendFuture<'a, FileState>;

    /// Removes a promoted file, if it has not changed since `was`.
    fn remove_promoted<'a>(&'a self, path: &'a str, was: FileState) -> BackendFuture<'a, ()>;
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
