//! The origins of remote buckets, and their listings.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use weir_cluster::{BucketProps, ClusterView};
use weir_store::{ListQuery, Record};
use weir_types::{
    Bucket, Error, Fetched, ObjectName, OriginKind, PassedHeaders, VersionsPage, VersionsQuery,
};

use crate::{KeyState, Upload};

/// The origins of remote buckets, and the attached clusters.
#[async_trait]
pub trait Remote: Send + Sync {
    /// One page of the objects that the origin of a remote bucket lists.
    async fn remote_page(&self, bucket: &Bucket, query: &RemoteQuery) -> Result<RemotePage, Error>;

    /// One page of the versions that an origin keeps. `None` if it lists no versions.
    async fn remote_versions(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        query: VersionsQuery,
    ) -> Result<Option<VersionsPage>, Error>;

    /// The open uploads below a prefix at an S3 origin, with IDs that S3 clients can use.
    async fn remote_uploads(
        &self,
        bucket: &Bucket,
        _origin: &RemoteOrigin,
        _prefix: &str,
    ) -> Result<Vec<Upload>, Error> {
        Err(Error::new(weir_types::Reason::Unsupported, format!("the origin of {bucket} lists no uploads")))
    }

    /// Checks that the origin at `origin` has the bucket. Fails with [`crate::no_remote_bucket`] if it does
    /// not.
    async fn remote_head(&self, bucket: &Bucket, origin: &RemoteOrigin) -> Result<(), Error>;

    /// Like [`Self::remote_head`], for credentials that may use only some keys: checks that the origin allows the use of
    /// this key or prefix.
    async fn remote_probe(&self, bucket: &Bucket, _name: &ObjectName) -> Result<(), Error> {
        self.remote_head(bucket, &RemoteOrigin::default()).await
    }

    /// Whether one of the node's origins has a bucket that the cluster does not know. Fails if that stays open.
    async fn remote_exists(&self, bucket: &Bucket) -> Result<bool, Error>;

    /// The region of a bucket at an S3 origin. `None` if the origin has no regions. Unless the answer
    /// `may_be_cached`, it proves that the bucket still exists.
    async fn remote_region(
        &self,
        _bucket: &Bucket,
        _origin: &RemoteOrigin,
        _may_be_cached: bool,
    ) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// Creates a bucket at an S3 origin, with the body of the client's request. `false` if the node has no endpoint for it.
    async fn create_remote_bucket(
        &self,
        _bucket: &Bucket,
        _origin: &RemoteOrigin,
        _configuration: Vec<u8>,
    ) -> Result<bool, Error> {
        Ok(false)
    }

    /// Deletes an empty bucket at an S3 origin.
    async fn delete_remote_bucket(&self, bucket: &Bucket, _origin: &RemoteOrigin) -> Result<(), Error> {
        Err(Error::new(weir_types::Reason::Unsupported, format!("the origin of {bucket} deletes no buckets")))
    }

    /// The origin's S3 document with a setting of the bucket, such as `lifecycle`. `None` if it is not set.
    async fn remote_setting(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        name: &'static str,
    ) -> Result<Option<Vec<u8>>, Error>;

    /// All buckets at the origins of `provider` that the node's credentials can see.
    async fn remote_buckets(&self, kind: OriginKind) -> Result<Vec<Bucket>, Error>;

    /// Deletes remote objects at their origin, with as few requests as possible, and their copies on this node. For
    /// a key of another owner, this node is the stand-in.
    /// The results are in the order of `objects`. It is no error if an object does not exist.
    async fn delete_remote(
        &self,
        bucket: &Bucket,
        objects: Vec<ObjectName>,
    ) -> Result<Vec<Result<(), Error>>, Error>;

    /// Downloads objects that this node owns, unless they are here.
    async fn fetch_objects(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<FetchReport, Error>;

    /// The state of a key that this node owns, and the record of its pending or cached object. It needs no origin.
    async fn resolve_key(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<(KeyState, Option<Record>), Error>;

    /// Checks the copies of objects that this node owns, because events say that they have changed.
    async fn note_events(&self, bucket: &Bucket, names: Vec<ObjectName>) -> Result<(), Error>;

    /// Evicts the old versions of the objects with a prefix, or of the one with exactly that name. Returns their bytes.
    async fn evict_versions(&self, bucket: &Bucket, prefix: &str, is_name: bool) -> Result<u64, Error>;

    /// The cluster map, in JSON, of another cluster.
    async fn cluster_map(&self, url: &str) -> Result<Vec<u8>, Error>;

    /// The `ais://` buckets of another cluster, under their names there.
    async fn cluster_buckets(&self, url: &str) -> Result<Vec<Bucket>, Error>;
}

/// The queues in which origins leave messages about changed objects.
#[async_trait]
pub trait Queues: Send + Sync {
    /// Their URLs.
    fn urls(&self) -> Vec<String>;

    /// Waits for the next messages of a queue, and returns the receipt and the body of each. There may be none.
    async fn receive(&self, url: &str) -> Result<Vec<(String, String)>, Error>;

    /// Deletes messages that one call has received.
    async fn delete(&self, url: &str, receipts: Vec<String>) -> Result<(), Error>;
}

impl dyn Remote + '_ {
    /// Downloads one object that this node owns, unless it is here. Returns its size if it was downloaded.
    pub async fn fetch_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<u64>, Error> {
        let result = self.fetch_objects(bucket, vec![name.clone()]).await?.results.pop();
        Ok(match result.ok_or_else(|| Error::internal("a download has no result"))?? {
            Fetched::Downloaded(bytes) => Some(bytes),
            Fetched::Cached | Fetched::Missing => None,
        })
    }
}

/// The result of [`crate::Backend::fetch_objects`].
#[derive(Debug)]
pub struct FetchReport {
    /// One for each name, in their order.
    pub results: Vec<Result<Fetched, Error>>,
    /// The number of objects that the node downloads from the bucket at a time. It follows the origin's speed.
    pub width: usize,
}

/// Address of a remote bucket's origin. Values that the bucket's properties leave open come from the node's
/// settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteOrigin {
    /// URL of the endpoint (property `extra.aws.endpoint`).
    pub endpoint: Option<String>,
    /// Region for signatures (property `extra.aws.cloud_region`).
    pub region: Option<String>,
    /// The client's headers for an S3 origin.
    pub passed: PassedHeaders,
}

impl RemoteOrigin {
    /// The origin of a bucket, which need not be in the cluster yet.
    pub fn of(view: &ClusterView, bucket: &Bucket) -> Self {
        match view.bmd.get(bucket) {
            Some(info) => Self::with(view, bucket, &info.props),
            None => Self::with(view, bucket, &BucketProps::default()),
        }
    }

    /// The origin of a bucket with these properties.
    pub fn with(view: &ClusterView, bucket: &Bucket, props: &BucketProps) -> Self {
        let endpoint = Some(view.origin_address(bucket, props)).filter(|address| !address.is_empty());
        Self { endpoint, region: props.origin().region.map(str::to_owned), passed: PassedHeaders::default() }
    }
}

/// The part of a remote bucket to list.
#[derive(Clone, Debug, Default)]
pub struct RemoteQuery {
    /// The bucket's origin.
    pub origin: RemoteOrigin,
    /// Prefix, start, delimiter and limit, as for a local page. The origin may return fewer names.
    pub list: ListQuery,
    /// [`RemotePage::continuation`] of the previous page. `start_after` must be that page's last key.
    pub continuation: Option<String>,
    /// The one object that the caller needs. Origins whose listings are costly, or that have none, look it up instead.
    pub only: Option<ObjectName>,
    /// Whether every origin looks `only` up, so that the entry has the ETag in the form that a read gives.
    pub as_read: bool,
    /// Limits the requests to the origin.
    pub quota: Option<weir_types::RequestQuota>,
    /// Counts the empty pages that the origin sends while the call looks for the next name.
    pub empty_pages: Arc<AtomicUsize>,
}

impl RemoteQuery {
    /// Moves on to the page after this one. Returns whether there is one.
    pub fn advance(&mut self, page: &RemotePage) -> bool {
        if let Some(last) = page.last() {
            last.clone_into(&mut self.list.start_after);
        }
        self.continuation.clone_from(&page.continuation);
        page.more
    }
}

/// One page of an origin's listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemotePage {
    /// Objects in byte order.
    pub entries: Vec<RemoteEntry>,
    /// Common prefixes in byte order, delimiter included.
    pub common_prefixes: Vec<String>,
    /// Whether more names follow.
    pub more: bool,
    /// The origin's own token for the next page. Without one, that page begins after [`Self::last`].
    pub continuation: Option<String>,
}

impl RemotePage {
    /// The last name or common prefix.
    pub fn last(&self) -> Option<&str> {
        let name = self.entries.last().map(|entry| entry.name.as_str());
        name.max(self.common_prefixes.last().map(String::as_str))
    }
}

/// One object at an origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteEntry {
    /// The object's name.
    pub name: ObjectName,
    /// Size in bytes.
    pub size: u64,
    /// ETag without quotes.
    pub etag: Option<String>,
    /// The object's version at the origin.
    pub version: Option<String>,
    /// Last change at the origin, nanoseconds since 1970.
    pub modified_ns: Option<u64>,
    /// Storage class as the origin names it, such as `GLACIER`; `None` if the listing has none.
    pub storage_class: Option<String>,
    /// For a pending file that a mount has rewritten: when its name was created, nanoseconds since 1970.
    pub created_ns: Option<u64>,
    /// `Pending` if the origin is yet to get the object. Otherwise `Unknown`: only the cached copies tell more.
    pub state: KeyState,
}
