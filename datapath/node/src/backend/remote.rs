//! Lists the objects of an origin.

use weir_origin::{ListEntry, ListPage, ListedUpload, OriginError, OriginObject, RemoteBucket};
use weir_types::{
    Bucket, Error, ObjectName, OriginKind, Provider, Reason, Upstream, VersionsPage, VersionsQuery,
};
use weir_work::{KeyState, RemoteEntry, RemoteOrigin, RemotePage, RemoteQuery, Upload, no_remote_bucket};

use super::NodeBackend;

/// One page of the objects that the origin of a bucket lists.
pub(super) async fn page(
    node: &NodeBackend,
    bucket: &Bucket,
    query: &RemoteQuery,
) -> Result<RemotePage, Error> {
    let list = weir_origin::ListQuery {
        prefix: query.list.prefix.clone(),
        start_after: query.list.start_after.clone(),
        delimiter: Some(query.list.delimiter.clone()).filter(|d| !d.is_empty()),
        limit: query.list.limit,
        continuation: query.continuation.clone(),
    };
    let remote = remote_bucket(bucket, &query.origin);
    let origins = node.origin(remote.kind())?;
    let page = match query.only.as_ref().filter(|_| query.as_read || bucket.provider == Provider::Ais) {
        Some(name) => page_of_one(name, origins.head(&remote, name).await),
        None => {
            origins.list_page_counting(&remote, list, query.quota.clone(), query.empty_pages.clone()).await
        }
    };
    let page = page.map_err(|e| refusal(bucket, e))?;
    let entry = |e: ListEntry| RemoteEntry {
        name: e.name,
        size: e.size,
        etag: e.etag,
        version: None,
        modified_ns: e.last_modified.and_then(since_1970),
        storage_class: e.storage_class,
        created_ns: None,
        state: KeyState::Unknown,
    };
    let page = RemotePage {
        entries: page.entries.into_iter().map(entry).collect(),
        common_prefixes: page.common_prefixes,
        more: page.more,
        continuation: page.continuation,
    };
    // Callers continue after the last key, so they would ask for such a page for ever.
    let start = query.list.start_after.as_str();
    if page.more && page.last().is_none_or(|last| last <= start) {
        return Err(Error::new(
            Upstream::Down,
            format!("the origin's listing of {bucket} does not advance past {start:?}"),
        ));
    }
    Ok(page)
}

/// The page with one object, or an empty one if the object is absent.
fn page_of_one(name: &ObjectName, found: Result<OriginObject, OriginError>) -> Result<ListPage, OriginError> {
    let OriginObject { size, etag, last_modified, storage_class, .. } = match found {
        Err(OriginError::NotFound { .. }) => return Ok(ListPage::default()),
        found => found?,
    };
    let entry = ListEntry { name: name.clone(), size, etag, last_modified, storage_class };
    Ok(ListPage { entries: vec![entry], ..ListPage::default() })
}

/// One page of the versions that the origin keeps.
pub(super) async fn versions(
    node: &NodeBackend,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    query: VersionsQuery,
) -> Result<Option<VersionsPage>, Error> {
    let remote = remote_bucket(bucket, origin);
    node.origin(remote.kind())?.list_versions(&remote, query).await.map_err(|error| match error {
        // The client has sent a marker that the origin does not know.
        OriginError::Denied { status: 400, .. } => error.into(),
        error => refusal(bucket, error),
    })
}

/// The open uploads at an S3 origin, without those of keys that are invalid here.
pub(super) async fn uploads(
    node: &NodeBackend,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    prefix: &str,
) -> Result<Vec<Upload>, Error> {
    let remote = remote_bucket(bucket, origin);
    let listed = node.origin(remote.kind())?.list_uploads(&remote, prefix.to_owned()).await;
    let upload = |ListedUpload { key, id, initiated }| {
        let since_1970 = initiated.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        Some(Upload {
            key: ObjectName::new(key.as_str()).ok()?,
            id: weir_shard::object::uploads::id_at_s3(id),
            initiated_ns: since_1970.and_then(|time| time.as_nanos().try_into().ok()).unwrap_or(0),
            id_suffix: None,
        })
    };
    Ok(listed.map_err(|error| refusal(bucket, error))?.into_iter().filter_map(upload).collect())
}

/// Fails unless the origin has the bucket.
pub(super) async fn look(node: &NodeBackend, bucket: &Bucket, origin: &RemoteOrigin) -> Result<(), Error> {
    let remote = remote_bucket(bucket, origin);
    node.origin(remote.kind())?.head_bucket(&remote).await.map(drop).map_err(|error| match error {
        OriginError::Denied { status: 501, .. } => error.into(),
        // Azure and Google do not allow every name that S3 allows.
        OriginError::Denied { status: 400, ref code, .. }
            if matches!(code.as_str(), "InvalidResourceName" | "OutOfRangeInput" | "invalid") =>
        {
            no_remote_bucket(bucket)
        }
        error => refusal(bucket, error),
    })
}

/// Fails unless the origin allows the use of a key or prefix in a bucket that the cluster does not know.
pub(super) async fn probe(node: &NodeBackend, bucket: &Bucket, name: &ObjectName) -> Result<(), Error> {
    let remote = RemoteBucket::of(bucket);
    node.origin(remote.kind())?.find_by_object(&remote, name).await.map_err(|error| refusal(bucket, error))
}

/// Whether an origin has the bucket. Fails if that stays open.
pub(super) async fn exists(node: &NodeBackend, bucket: &Bucket) -> Result<bool, Error> {
    let remote = RemoteBucket::of(bucket);
    Ok(node.origin(remote.kind())?.has_bucket(&remote).await?)
}

/// The region of a bucket at an S3 origin.
pub(super) async fn region(
    node: &NodeBackend,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    may_be_cached: bool,
) -> Result<String, Error> {
    let remote = remote_bucket(bucket, origin);
    node.origin(remote.kind())?.region(&remote, may_be_cached).await.map_err(|error| refusal(bucket, error))
}

/// Creates a bucket at an S3 origin. `false` if only the properties of buckets name endpoints.
pub(super) async fn create(
    node: &NodeBackend,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    configuration: Vec<u8>,
) -> Result<bool, Error> {
    let remote = remote_bucket(bucket, origin);
    match node.origin(remote.kind())?.create_bucket(&remote, configuration).await {
        Err(OriginError::NotConfigured { .. }) => Ok(false),
        Err(OriginError::BucketNotFound { .. }) => {
            Err(Error::new(Reason::BucketName, format!("the origin does not accept the name of {bucket}")))
        }
        created => Ok(created.map(|()| true)?),
    }
}

/// Deletes an empty bucket at an S3 origin.
pub(super) async fn delete(node: &NodeBackend, bucket: &Bucket, origin: &RemoteOrigin) -> Result<(), Error> {
    let remote = remote_bucket(bucket, origin);
    Ok(node.origin(remote.kind())?.delete_bucket(&remote).await?)
}

/// The origin's document with a setting of the bucket.
pub(super) async fn setting(
    node: &NodeBackend,
    bucket: &Bucket,
    origin: &RemoteOrigin,
    name: &'static str,
) -> Result<Option<Vec<u8>>, Error> {
    let remote = remote_bucket(bucket, origin);
    node.origin(remote.kind())?.setting(&remote, None, name).await.map_err(|error| match error {
        OriginError::Denied { status: 405 | 501, place, got, .. } => {
            Error::new(Reason::Unsupported, format_args!("{place}: {got}"))
        }
        error => refusal(bucket, error),
    })
}

/// Lists the buckets at all origins of one kind. The returned buckets have no namespace.
pub(super) async fn buckets(node: &NodeBackend, kind: OriginKind) -> Result<Vec<Bucket>, Error> {
    let found = node.origin(kind)?.list_buckets(kind).await?;
    Ok(found.into_iter().map(|b| Bucket::global(b.provider, b.name)).collect())
}

/// Converts the error of a request to another cluster.
pub(super) fn of_cluster(error: OriginError) -> Error {
    match error {
        OriginError::Denied { .. } | OriginError::Config { .. } => Error::invalid(error),
        _ => error.into(),
    }
}

/// The error of a request about a bucket. Every refusal by the origin counts as a lack of rights on that bucket.
fn refusal(bucket: &Bucket, error: OriginError) -> Error {
    match error {
        OriginError::BucketNotFound { .. } => no_remote_bucket(bucket),
        OriginError::Denied { .. } => Error::new(Reason::Forbidden, error),
        _ => error.into(),
    }
}

pub(super) fn remote_bucket(bucket: &Bucket, origin: &RemoteOrigin) -> RemoteBucket {
    let (endpoint, region) = (origin.endpoint.as_deref(), origin.region.as_deref());
    let remote = RemoteBucket { passed: origin.passed.clone(), ..RemoteBucket::of(bucket) };
    remote.at(endpoint.unwrap_or_default()).in_region(region.unwrap_or_default())
}

fn since_1970(time: std::time::SystemTime) -> Option<u64> {
    time.duration_since(std::time::UNIX_EPOCH).ok().map(|d| d.as_nanos() as u64)
}
