//! The search for data that a node may remove.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_types::{Bucket, ObjectName};

use crate::BackendFuture;

/// Finds and removes data that nobody needs.
pub trait Cleanup: Send + Sync {
    /// Objects of these buckets on one mountpath that were not read since `unread_since_ns`, the least
    /// recently read first. The number is bounded.
    fn coldest<'a>(
        &'a self,
        mountpath: &'a str,
        buckets: &'a [Bucket],
        unread_since_ns: u64,
    ) -> BackendFuture<'a, Vec<ColdObject>>;

    /// Work files that have not changed for longer than `older`, with their sizes.
    fn work_files(&self, older: Duration) -> BackendFuture<'_, BTreeMap<String, u64>>;

    /// Starts the housekeeping of every disk, which removes unused work files.
    fn keep_house(&self) -> BackendFuture<'_, ()>;

    /// Drops appended data that was never flushed, in objects of this bucket that have not been appended to
    /// since `since_ns`. Returns the size of each.
    fn drop_idle_appends<'a>(&'a self, bucket: &'a Bucket, since_ns: u64) -> BackendFuture<'a, Vec<u64>>;
}

/// An object that may be evicted, ordered by its last access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdObject {
    /// Time of the last read or write, nanoseconds since 1970.
    pub accessed_ns: u64,
    /// Size in bytes.
    pub bytes: u64,
    /// The object's bucket.
    pub bucket: Bucket,
    /// The object's name.
    pub name: ObjectName,
}
