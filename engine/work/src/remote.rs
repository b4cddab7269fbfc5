//! The origins of remote buckets, and their listings.

use weir_cluster::{BucketProps, ClusterView};
use weir_store::ListQuery;
use weir_types::{Bucket, Fetched, ObjectName};

use crate::BackendError;

/// The result of [`crate::Backend::fetch_objects`].
#[derive(Debug)]
pub struct FetchReport {
    /// One for each name, in their order.
    pub results: Vec<Result<Fetched, BackendError>>,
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
        Self { endpoint, region: props.origin().region.map(str::to_owned) }
    }
}

/// The part of a remote bucket to list.
#[derive(Clone, Debug, Default)]
pub struct RemoteQuery {
    /// The bucket's origin.
    pub origin: RemoteOrigin,
    /// Prefix, start, delimiter and limit, as for a local page. The origin may return fewer names.
    pub list: ListQuery,
    /// [`RemotePage::continuation`] of the previous page. It takes precedence over `start_after`.
    pub continuation: Option<String>,
    /// The one object that the caller needs. Origins whose listings are costly, or that have none, look it up instead.
    pub only: Option<ObjectName>,
    /// Whether every origin looks `only` up, so that the entry has the ETag in the form that a read gives.
    pub as_read: bool,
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
    /// The origin's own token for the next page.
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
}
