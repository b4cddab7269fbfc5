//! Values of the interface: remote buckets, object metadata, listings and counters.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::SystemTime;

use sha2::{Digest as _, Sha256};
use weir_types::{
    Bucket, BucketName, Checksum, ChecksumKind, Namespace, ObjectName, OriginKind, PassedHeaders, Provider,
};

use crate::OriginFields;
use crate::endpoint::Site;

/// Name of a bucket at the origin.
pub type RemoteBucketName = BucketName;

/// A bucket at an origin. Every call names one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RemoteBucket {
    /// The provider in the bucket's name.
    pub provider: Provider,
    /// The namespace of an `ais://` bucket. It is left out for a cloud bucket, because the cloud never sees namespaces.
    pub namespace: Namespace,
    /// The namespace that the bucket has in this cluster, also for a cloud bucket. Only the counters use it.
    pub local_namespace: Namespace,
    /// Its name at the origin.
    pub name: RemoteBucketName,
    /// The bucket's own endpoint (a bucket property): one of the configured endpoints, or any other if the
    /// configuration allows that. `None` means the first configured origin of the provider that has the
    /// bucket. For an attached cluster: its URLs, with commas between them.
    pub endpoint: Option<Arc<str>>,
    /// The bucket's own region (a bucket property). `None` means the region of the endpoint.
    pub region: Option<Arc<str>>,
    /// A client's token for the hub. Requests then carry it in place of the origin's own.
    pub token: Option<LentToken>,
    /// The version that reads and deletes of an object name. Only origins that speak S3 get it.
    pub version: Option<Arc<str>>,
    /// Headers of the client's request. Only origins that speak S3 get them.
    pub passed: PassedHeaders,
}

/// A client's token for the hub. It stays in memory, and only as long as the client's request and its downloads.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LentToken(Arc<str>);

impl LentToken {
    /// Wraps a token.
    pub fn new(token: &str) -> Self {
        Self(token.into())
    }

    /// The token itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Its SHA-256 in hex.
    pub fn digest(&self) -> String {
        hex::encode(Sha256::digest(self.reveal()))
    }
}

impl std::fmt::Debug for LentToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LentToken(..)")
    }
}

impl RemoteBucket {
    /// The bucket under its own name, at the first configured origin that has it.
    pub fn of(bucket: &Bucket) -> Self {
        let namespace = Some(&bucket.namespace).filter(|_| bucket.provider == Provider::Ais);
        let namespace = namespace.cloned().unwrap_or_default();
        let (provider, local_namespace, name) =
            (bucket.provider, bucket.namespace.clone(), bucket.name.clone());
        Self {
            provider,
            namespace,
            local_namespace,
            name,
            endpoint: None,
            region: None,
            token: None,
            version: None,
            passed: PassedHeaders::default(),
        }
    }

    /// The same bucket at one endpoint. An empty text means any endpoint.
    pub fn at(self, endpoint: &str) -> Self {
        Self { endpoint: (!endpoint.is_empty()).then(|| endpoint.into()), ..self }
    }

    /// The same bucket in one region. An empty text means the region of the endpoint.
    pub fn in_region(self, region: &str) -> Self {
        Self { region: (!region.is_empty()).then(|| region.into()), ..self }
    }

    /// The same bucket without the values of one request.
    pub(crate) fn plain(&self) -> Self {
        Self { version: None, passed: PassedHeaders::default(), ..self.clone() }
    }

    /// The query parameter with the version, if there is one.
    pub(crate) fn version_query(&self) -> Option<(&str, &str)> {
        self.version.as_deref().map(|version| ("versionId", version))
    }

    /// The canonical form, `s3://bucket`.
    pub fn canonical(&self) -> String {
        Bucket { provider: self.provider, namespace: self.namespace.clone(), name: self.name.clone() }
            .to_string()
    }

    /// The name under which its requests keep a pace. The hub has a limit for each token.
    pub(crate) fn paced(&self) -> Cow<'_, BucketName> {
        let of_token =
            |token: &LentToken| BucketName::new(format!("{}.{:.48}", self.name, token.digest())).ok();
        self.token.as_ref().and_then(of_token).map_or(Cow::Borrowed(&self.name), Cow::Owned)
    }

    /// The bucket in this cluster.
    pub(crate) fn local(&self) -> Bucket {
        Bucket { provider: self.provider, namespace: self.local_namespace.clone(), name: self.name.clone() }
    }

    /// The kind of its origin.
    pub fn kind(&self) -> OriginKind {
        OriginKind::of(self.provider, &self.namespace)
    }
}

/// A bucket as an origin lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginBucket {
    /// Provider of the origin.
    pub provider: Provider,
    /// Its name.
    pub name: RemoteBucketName,
    /// URL of the endpoint that has it.
    pub endpoint: String,
    /// Region of the endpoint.
    pub region: String,
    /// Time of creation, if the origin states it.
    pub created: Option<SystemTime>,
}

impl OriginBucket {
    /// A bucket of which only the name and the endpoint are known.
    pub(crate) fn at(site: &Site, name: RemoteBucketName) -> Self {
        let (endpoint, region) = (site.url.clone(), String::new());
        Self { provider: site.provider, name, endpoint, region, created: None }
    }
}

/// Metadata of one version of an object, from the response to a HEAD or GET.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OriginObject {
    /// Size of the whole object in bytes, also if only a range was requested.
    pub size: u64,
    /// ETag without its quotes. A weak ETag keeps its `W/` and quotes.
    pub etag: Option<String>,
    /// Version ID, if the bucket has versions. `null` counts as none.
    pub version: Option<String>,
    /// Last-Modified, with a resolution of one second.
    pub last_modified: Option<SystemTime>,
    /// Content headers that belong to the object.
    pub content: ContentHeaders,
    /// User metadata (`x-amz-meta-*`) in the origin's order. Names are lower case, without the prefix.
    pub user: Vec<(String, String)>,
    /// The origin's checksum of the whole object. None if it is composite, that is, made of the checksums of
    /// parts.
    pub checksum: Option<Checksum>,
    /// The origin's flexible checksum as its header states it: base64, followed by `-N` if it is made of N
    /// parts.
    pub stated_checksum: Option<(ChecksumKind, String)>,
    /// Whether the object may have a flexible checksum that the response does not state, as S3's to a range.
    pub hides_checksum: bool,
    /// Storage class as the origin names it, such as `GLACIER`. S3 sends none for `STANDARD`.
    pub storage_class: Option<String>,
    /// Number of tags. S3 also says 0 if the credentials may not read them.
    pub tags: u32,
    /// Its encryption, its lock and the like. Only S3 origins state them.
    pub fields: OriginFields,
}

/// Content headers that belong to an object.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ContentHeaders {
    /// Content-Type.
    pub content_type: Option<String>,
    /// Cache-Control.
    pub cache_control: Option<String>,
    /// Content-Disposition.
    pub disposition: Option<String>,
    /// Content-Encoding.
    pub encoding: Option<String>,
    /// Content-Language.
    pub language: Option<String>,
    /// Expires.
    pub expires: Option<String>,
}

/// The part of a bucket to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListQuery {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names and common prefixes greater than this, in byte order. With a `continuation`, it is the last one so far.
    pub start_after: String,
    /// Names with this delimiter after the prefix are combined into a common prefix. Usually `Some("/")`.
    pub delimiter: Option<String>,
    /// Entries and common prefixes together: 1 to 1000. Larger values count as 1000.
    pub limit: usize,
    /// [`ListPage::continuation`] of the previous page. It costs the origin less than `start_after`.
    pub continuation: Option<String>,
}

impl ListQuery {
    /// The common prefix under which the listing groups `name`. `None` if the name is not grouped.
    pub(crate) fn common_prefix<'n>(&self, name: &'n str) -> Option<&'n str> {
        let delimiter = self.delimiter.as_deref()?;
        let at = name.strip_prefix(&self.prefix)?.find(delimiter)?;
        name.get(..self.prefix.len() + at + delimiter.len())
    }
}

/// One page of a listing, in the byte order of whole names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// Objects.
    pub entries: Vec<ListEntry>,
    /// Common prefixes, delimiter included.
    pub common_prefixes: Vec<String>,
    /// Whether another page follows.
    pub more: bool,
    /// The origin's token for the next page. Without one, that page begins after the last name.
    pub continuation: Option<String>,
    /// Keys that were left out because they are not valid [`ObjectName`]s.
    pub refused: usize,
}

/// One object of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEntry {
    /// Name.
    pub name: ObjectName,
    /// Size in bytes.
    pub size: u64,
    /// ETag without its quotes.
    pub etag: Option<String>,
    /// Last-Modified.
    pub last_modified: Option<SystemTime>,
    /// Storage class as the origin names it, if the listing has it.
    pub storage_class: Option<String>,
}

/// Counters of the origin threads since start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OriginStats {
    /// Requests sent, retries and resumptions included.
    pub requests: u64,
    /// Failed requests. An answer that something does not exist is no failure.
    pub failures: u64,
    /// Requests that were retried after a temporary failure.
    pub retries: u64,
    /// Streams that were resumed after they broke.
    pub resumes: u64,
    /// Reads that were sent a second time because they were late.
    pub repeats: u64,
    /// Bytes of object bodies delivered.
    pub bytes: u64,
    /// Open streams, ranges that are read ahead, and parts of large writes.
    pub streams: u64,
}

/// A part of an object that was uploaded in parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OriginPart {
    /// Its bytes in the object.
    pub range: weir_types::ByteRange,
    /// The number of all parts.
    pub count: u32,
    /// The object's ETag, as in [`OriginObject::etag`].
    pub etag: String,
}
