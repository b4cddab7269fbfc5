//! The search for data that a node may remove.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use weir_types::{Bucket, Error, ObjectName};

/// Tests an upload by its name and the time of its start, in nanoseconds since 1970.
pub type UploadTest<'t> = dyn Fn(&str, u64) -> bool + Send + Sync + 't;

/// Finds and removes data that nobody needs.
#[async_trait]
pub trait Cleanup: Send + Sync {
    /// Objects of these buckets on one mountpath that were not read since `unread_since_ns`, the least
    /// recently read first. The number is bounded.
    async fn coldest(
        &self,
        mountpath: &str,
        buckets: &[Bucket],
        unread_since_ns: u64,
    ) -> Result<Vec<ColdObject>, Error>;

    /// Work files that have not changed for longer than `older`, with their sizes.
    async fn work_files(&self, older: Duration) -> Result<BTreeMap<String, u64>, Error>;

    /// Starts the housekeeping of every disk, which removes unused work files.
    async fn keep_house(&self) -> Result<(), Error>;

    /// Drops appended data that was never flushed, in objects of this bucket that have not been appended to
    /// since `since_ns`. Returns the size of each.
    async fn drop_idle_appends(&self, bucket: &Bucket, since_ns: u64) -> Result<Vec<u64>, Error>;

    /// Drops this target's copy of an upload or an append, if it has one.
    async fn drop_upload(&self, bucket: &Bucket, name: &ObjectName, id: &str) -> Result<(), Error>;

    /// Drops the multipart uploads of a bucket that have ended. Appends stay. Returns their number.
    async fn drop_uploads(&self, bucket: &Bucket, has_ended: &UploadTest<'_>) -> Result<usize, Error>;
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
