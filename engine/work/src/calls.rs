//! Requests to copy, transform or count objects.

use std::sync::Arc;

use weir_cluster::Pipeline;
use weir_store::CountQuery;
use weir_types::{Bucket, ObjectName};

/// A request to copy one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyCall {
    /// The source's bucket.
    pub from: Bucket,
    /// The source's name.
    pub name: ObjectName,
    /// The copy's bucket.
    pub to: Bucket,
    /// The copy's name.
    pub as_name: ObjectName,
    /// Whether an existing object under the copy's name stays as it is.
    pub if_absent: bool,
    /// Who may make the copy.
    pub way: CopyWay,
}

/// Who may make a copy between two keys of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyWay {
    /// The cluster, which skips a copy that it knows to exist.
    Bytes,
    /// Also the origin.
    Any,
    /// The same, and the caller has the object's size from a listing. So the result may be 0.
    Listed,
}

/// A request to transform one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransformCall {
    /// The object's bucket.
    pub from: Bucket,
    /// The object's name.
    pub name: ObjectName,
    /// Bucket and name of the result. `None` if it is not stored.
    pub to: Option<(Bucket, ObjectName)>,
    /// The transformers, and their arguments.
    pub pipeline: Pipeline,
    /// ID of the job.
    pub job: String,
}

/// Decides by its name whether an object counts.
pub type NameFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// A count of this node's objects.
#[derive(Clone)]
pub struct CountCall {
    /// The bucket.
    pub bucket: Bucket,
    /// The names.
    pub query: CountQuery,
    /// The objects that count. `None`: all do.
    pub counts: Option<NameFilter>,
}
