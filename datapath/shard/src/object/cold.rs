//! Asks the origin about a remote object, and turns its answers into the node's own metadata.

use std::sync::{Arc, Once};
use std::time::SystemTime;

use weir_cache::{Question, Said, version};
use weir_cluster::{BucketProps, ClusterView, Features};
use weir_disks::committer::now_ns;
use weir_origin::{OriginError, OriginObject, OriginStream, OriginsHandle, RemoteBucket};
use weir_s3::flexible::{FlexibleKind, StoredChecksum};
use weir_store::{Attrs, ContentHeaders, Etag, FlightError, FlightHead, Record, RemoteIdentity, VersionRule};
use weir_types::{
    BlocksId, Bucket, BucketName, Checksum, ChecksumKind, Class, Classified, CustomMeta, ObjectName,
    OriginKind, PassedHeaders, Provider, RESERVED_META_PREFIX, RangeSpec, Reason, limits, reserved,
};

use crate::fail::Failure;
use crate::object::place::{Place, There};
use crate::shard::Shard;
pub use version::is_same;

/// Key of the reserved metadata that holds the storage class of a remote object, as its origin names it
/// (`GLACIER`). Absent for `STANDARD`, as `x-amz-storage-class` is.
pub(crate) const STORAGE_CLASS: &str = "weir.storage-class";

/// Key of the reserved metadata that is `1` while the origin has not said whether the object has a checksum.
pub(crate) const CHECKSUM_UNKNOWN: &str = "weir.checksum-unknown";

/// Whether the origin must be asked for an object that is missing here. If so, its absence here does not mean
/// that it does not exist.
pub fn may_fetch(place: &Place) -> bool {
    let disabled = place.info().props.features.has(Features::DISABLE_COLD_GET);
    place.bucket.is_remote() && !disabled
}

/// The client for the origins of the object's provider. Without one, this node cannot tell whether the object
/// exists. Another node of the cluster may still have an origin configured.
///
/// For the place of a write-through, each change by this client needs the write's permit.
pub(crate) fn origins<'s>(shard: &'s Shard, place: &'s Place) -> Result<&'s OriginsHandle, Failure> {
    static LOGGED: Once = Once::new();
    let kind = OriginKind::of(place.bucket.provider, &place.bucket.namespace);
    let found =
        Some(place.watched.as_ref().unwrap_or(&shard.shared.origins)).filter(|origins| origins.serves(kind));
    found.ok_or_else(|| {
        LOGGED.call_once(|| {
            tracing::error!(
                "{} cannot be reached: this node has no [[origins]] for {}. Add them to its weir.toml as the other nodes have \
                 them, and restart it",
                place.bucket,
                kind.as_str()
            );
        });
        Failure::Overloaded("the node that owns this object has no [[origins]] for the bucket: add them to its weir.toml")
    })
}

/// The bucket as its origin knows it.
pub(crate) fn remote_bucket(place: &Place) -> RemoteBucket {
    let (token, version) = (place.token.clone(), place.version().map(Into::into));
    RemoteBucket {
        token,
        version,
        passed: place.passed.clone(),
        ..addressed(&place.view, &place.bucket, &place.info().props)
    }
}

fn addressed(view: &ClusterView, bucket: &Bucket, props: &BucketProps) -> RemoteBucket {
    let at = RemoteBucket::of(bucket).at(&view.origin_address(bucket, props));
    at.in_region(props.origin().region.unwrap_or_default())
}

/// Finds the remote bucket for an S3 bucket name that the cluster does not know. Credentials that are limited to a prefix
/// cannot look up buckets. So if the lookup is denied, access to `object` proves that the bucket exists. Another
/// account's bucket denies both: the result is that denial, and the name stays free in the cluster. `passed` has the
/// client's headers for a bucket that may be the one.
pub async fn find_bucket(
    shard: &Shard,
    name: &BucketName,
    object: &ObjectName,
    passed: impl Fn(&Bucket) -> PassedHeaders,
) -> Result<Option<Bucket>, Failure> {
    let denial = match shard.find_bucket(name).await {
        Err(failure) if failure.class() == Class::Refused(Reason::Forbidden) => failure,
        found => return found,
    };
    for bucket in clouds_named(shard, name) {
        if is_readable(shard, &bucket, object, passed(&bucket)).await {
            return shard.find_bucket(name).await;
        }
    }
    Err(denial)
}

/// The buckets with this name that the node's origins could have.
fn clouds_named(shard: &Shard, name: &BucketName) -> Vec<Bucket> {
    let served = Provider::CLOUDS.into_iter().filter(|cloud| shard.shared.origins.serves(*cloud));
    served.map(|cloud| Bucket::global(cloud, name.clone())).collect()
}

/// Whether the origin allows the use of an object's key, although the cluster does not know its bucket.
pub(crate) async fn is_readable(
    shard: &Shard,
    bucket: &Bucket,
    object: &ObjectName,
    passed: PassedHeaders,
) -> bool {
    shard
        .shared
        .origins
        .find_by_object(&RemoteBucket { passed, ..RemoteBucket::of(bucket) }, object)
        .await
        .is_ok()
}

/// Has the origin judge a client's headers, by a HEAD that no other request shares and that the cache never learns of.
pub async fn expect_accepted(
    shard: &Shard,
    view: &ClusterView,
    (bucket, name): (&Bucket, &ObjectName),
    passed: PassedHeaders,
) -> Result<(), Failure> {
    let Some(info) = view.bmd.get(bucket) else {
        return Err(Failure::Overloaded("the bucket was removed meanwhile"));
    };
    match shard
        .shared
        .origins
        .head(&RemoteBucket { passed, ..addressed(view, bucket, &info.props) }, name)
        .await
    {
        Ok(_) | Err(OriginError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Registers a request to the origin. `outdated` is the flag of the flight that it is for.
pub(crate) fn question(
    shard: &Shard,
    place: &Place,
    outdated: Arc<std::sync::atomic::AtomicBool>,
) -> Question {
    place.note_asked();
    Question::begin(&shard.shared.cache, place.cached_name(shard), outdated)
}

/// An answer of the origin, in the form that the rules of the cache take.
pub(crate) fn said(place: &Place, answer: Result<&OriginObject, &OriginError>) -> Said {
    let facts = answer.map_err(|error| FlightError::of_origin(error.clone()))?;
    Ok(Arc::new(record_of(place, &head_of(place, facts))))
}

/// Asks the origin for the object's bytes. `known` is the version that they must be of, and its ETag if that is strong.
pub(crate) async fn read_origin(
    shard: &Shard,
    place: &Place,
    question: &Question,
    range: Option<RangeSpec>,
    known: Option<(&Record, Option<&str>)>,
) -> Result<OriginStream, Failure> {
    let if_match = known.and_then(|(_, etag)| etag).map(str::to_owned);
    let stream = origins(shard, place)?.get(&remote_bucket(place), &place.name, range, if_match).await;
    let (said, known) =
        (said(place, stream.as_ref().map(|stream| &stream.facts)), known.map(|(record, _)| record));
    question.answered(&shard.shared.cache, place.cached_name(shard), known, &said);
    place.report_to_owner(shard).await?;
    Ok(stream?)
}

pub(crate) async fn tags_of(
    origins: &OriginsHandle,
    bucket: &RemoteBucket,
    name: &ObjectName,
) -> Result<Vec<(String, String)>, Failure> {
    match origins.tags(bucket, name).await {
        // With this error code, the origin says that it does not support tags.
        Err(error) if error.refusal().is_some_and(|(_, code)| code == "NotImplemented") => Ok(Vec::new()),
        tags => Ok(tags?),
    }
}

/// The tags of an object that another node owns, as its origin has them.
pub async fn tags_there(
    shard: &Shard,
    there: &There,
    name: &ObjectName,
    version: Option<&str>,
) -> Result<Vec<(String, String)>, Failure> {
    let Some(info) = there.view.bmd.get(&there.bucket) else { return Ok(Vec::new()) };
    let bucket = RemoteBucket {
        version: version.map(Into::into),
        ..addressed(&there.view, &there.bucket, &info.props)
    };
    tags_of(&shard.shared.origins, &bucket, name).await
}

/// Whether the origin allows caching the object. Only a web server's `Cache-Control` applies to this node. In
/// a cloud store, that field is just metadata for the object's readers.
pub(crate) fn may_keep(place: &Place, content: &ContentHeaders) -> bool {
    let mut rules = content.cache_control.iter().flat_map(|rules| rules.split(','));
    let forbids =
        |rule: &str| ["no-store", "private"].iter().any(|word| rule.trim().eq_ignore_ascii_case(word));
    place.bucket.origin_kind() != Some(OriginKind::Web) || !rules.any(forbids)
}

/// The metadata with which the object will be committed.
pub(crate) fn head_of(place: &Place, facts: &OriginObject) -> FlightHead {
    let custom = custom_of(place, facts);
    let remote = RemoteIdentity {
        provider: place.bucket.provider,
        etag: facts.etag.clone(),
        version: facts.version.clone(),
        modified_ns: facts.last_modified.and_then(since_1970),
    };
    let c = facts.content.clone();
    let content = ContentHeaders {
        content_type: c.content_type,
        encoding: c.encoding,
        disposition: c.disposition,
        language: c.language,
        cache_control: c.cache_control,
        expires: c.expires,
    };
    let attrs = Attrs {
        custom,
        content,
        etag: facts.etag.clone().map(Etag::Text),
        // The commit sets the time of arrival, which eviction uses. Clients see the origin's time instead.
        modified_ns: None,
        remote: Some(remote),
        version: VersionRule::Next,
        moved: None,
    };
    FlightHead { size: Some(facts.size), attrs }
}

/// Adds the ID of the download, if other nodes may keep blocks of it. An object that is made of the blocks of `header` keeps their ID.
pub(crate) fn name_download(head: &mut FlightHead, facts: &OriginObject, header: Option<&Record>) {
    // Without an ETag, a read that breaks off cannot continue at the origin.
    if facts.size >= limits::SPREAD_BYTES_MIN && facts.etag.is_some() {
        let earlier = header.and_then(|header| header.custom.get(reserved::DOWNLOAD));
        let id = earlier.map_or_else(|| now_ns().to_string(), str::to_owned);
        // If the pair does not fit into the record, the object spreads only after its commit.
        let _ = head.attrs.custom.set(reserved::DOWNLOAD, id);
    }
}

/// The origin's user metadata, and the reserved pairs that this node derives from the origin's headers.
fn custom_of(place: &Place, facts: &OriginObject) -> CustomMeta {
    let mut custom = CustomMeta::default();
    let class = facts.storage_class.as_deref().filter(|class| *class != "STANDARD");
    // `x-amz-meta-weir.*` of the origin must not be taken for a reserved pair.
    let user = facts.user.iter().filter(|(key, _)| !key.starts_with(RESERVED_META_PREFIX));
    let user = user.map(|(key, value)| (key.as_str(), value.as_str()));
    let checksum = checksum_text(facts);
    let unknown = facts.hides_checksum.then_some((CHECKSUM_UNKNOWN, "1"));
    let checksum = checksum.as_deref().map(|checksum| (reserved::CHECKSUM, checksum)).or(unknown);
    for (key, value) in user.chain(class.map(|class| (STORAGE_CLASS, class))).chain(checksum) {
        // Pairs that do not fit into the record are left out. The origin still has them.
        if let Err(error) = custom.set(key, value) {
            tracing::debug!(name = %place.name, "metadata of the origin left out: {error}");
        }
    }
    facts.fields.clone().with_tags(facts.tags as usize).store_in(&mut custom);
    super::write_time::restore(place, facts, &mut custom);
    custom
}

/// The checksums that an object must have, if the origin's client has not compared them because it came in ranges.
pub(crate) fn checksums_of_ranges(place: &Place, facts: &OriginObject) -> Vec<Checksum> {
    facts.checksum.clone().into_iter().chain(md5_to_check(place, facts)).collect()
}

/// The MD5 that the object must have, if the bucket asks for this check (`checksum.validate_cold_get`). A checksum that
/// the origin states is always checked.
pub(crate) fn md5_to_check(place: &Place, facts: &OriginObject) -> Option<Checksum> {
    let is_asked = place.info().props.checksum.validate_cold_get && facts.checksum.is_none();
    let stated = facts.stated_checksum.as_ref().filter(|(kind, _)| is_asked && *kind == ChecksumKind::Md5);
    Checksum::from_hex(ChecksumKind::Md5, &stated?.1)
}

/// Whether a download of the whole object may be compared with a checksum. Records keep only the checksums of S3.
pub(crate) fn may_have_checksum(place: &Place, record: &Record) -> bool {
    // A checksum or an ETag of parts ends with `-N`.
    let is_whole = |sum: &str| !sum.contains('-');
    match place.bucket.origin_kind() {
        None | Some(OriginKind::Web | OriginKind::Hdfs | OriginKind::Directory) => false,
        Some(kind) if kind.speaks_s3() => {
            record.custom.get(reserved::CHECKSUM).is_some_and(is_whole)
                || place.info().props.checksum.validate_cold_get && is_whole(&record.etag_text())
        }
        Some(_) => true,
    }
}

/// The origin's S3 checksum, in the form that the record stores. `None` if S3 clients could not read it.
pub(super) fn checksum_text(facts: &OriginObject) -> Option<String> {
    let (kind, value) = facts.stated_checksum.as_ref()?;
    let text = format!("{}:{value}", FlexibleKind::of(*kind)?.as_str());
    StoredChecksum::from_text(&text).map(|checksum| checksum.to_text())
}

/// The record of an object that is not committed yet.
pub(crate) fn record_of(place: &Place, head: &FlightHead) -> Record {
    let attrs = head.attrs.clone();
    Record {
        size: head.size.unwrap_or(0),
        modified_ns: attrs.remote.as_ref().and_then(|remote| remote.modified_ns).unwrap_or(0),
        custom: attrs.custom,
        content: attrs.content,
        etag: attrs.etag,
        remote: attrs.remote,
        copies: 0,
        name: Some(place.name.clone()),
        ..Record::default()
    }
}

pub(crate) fn since_1970(time: SystemTime) -> Option<u64> {
    time.duration_since(SystemTime::UNIX_EPOCH).ok().map(|d| d.as_nanos() as u64)
}

/// The record of a header as clients and other nodes see it: that of the origin's object.
pub fn shown(header: &Record) -> Record {
    let mut record = Record { spans: Vec::new(), modified_ns: header.last_modified_ns(), ..header.clone() };
    record.custom.remove(reserved::BLOCKS);
    record.custom.remove(reserved::ALL_BLOCKS);
    record
}

/// An ETag that tells each version from all others. A weak one does not.
pub(crate) fn strong(etag: Option<&str>) -> Option<&str> {
    etag.filter(|etag| !etag.starts_with("W/"))
}

/// The ID of the blocks of a version. `None` if its ETag does not tell it from all others.
pub(crate) fn blocks_id(place: &Place, record: &Record) -> Option<BlocksId> {
    let remote = record.remote.as_ref()?;
    let etag = strong(remote.etag.as_deref())?;
    Some(BlocksId::of(&place.name, record.size, etag, remote.version.as_deref().unwrap_or_default()))
}

/// The ID for the blocks of this version. `None` if it cannot be cached in blocks: the origin must serve ranges, and
/// tell its versions apart.
pub(crate) fn id_of(place: &Place, head: &FlightHead, stream: &OriginStream) -> Option<BlocksId> {
    blocks_id(place, &record_of(place, head)).filter(|_| !stream.ignores_ranges)
}
