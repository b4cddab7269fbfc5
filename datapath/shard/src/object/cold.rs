//! Downloads remote objects that this node does not have. All clients that ask for an object at the same time
//! share one download.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use weir_cluster::Features;
use weir_disks::{RingDisk, RingFile, uring::RingBuf};
use weir_origin::{NewVersion, OriginObject, OriginStream, OriginsHandle, RemoteBucket};
use weir_s3::flexible::{FlexibleKind, StoredChecksum};
use weir_s3::tags::Tags;
use weir_store::{
    Attrs, Buffer as _, Change, ContentHeaders, Durability, Etag, Expected, Flight, FlightError, FlightHead,
    Lead, Outcome, Put, Record, RemoteIdentity, StoreError, Terms, VersionRule, WriteOptions, Writer,
};
use weir_types::{
    Bucket, BucketName, Checksum, ChecksumKind, CustomMeta, ObjectName, OriginKind, Provider,
    RESERVED_META_PREFIX, RangeSpec, limits,
};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::put;
use crate::shard::Shard;
use weir_types::reserved;

/// Unit of writes to a growing work file, in bytes, so that they stay aligned. Left-over bytes wait for more.
const ALIGN: usize = 4096;

/// How long received bytes wait for more before they are written and shown to the readers.
const GATHER_MAX: Duration = Duration::from_millis(4);

/// Key of the reserved metadata that holds the storage class of a remote object, as its origin names it
/// (`GLACIER`). Absent for `STANDARD`, as `x-amz-storage-class` is.
pub(crate) const STORAGE_CLASS: &str = "weir.storage-class";

/// Whether the origin must be asked for an object that is missing here. If so, its absence here does not mean
/// that it does not exist.
pub fn may_fetch(place: &Place) -> bool {
    let disabled = place.info().props.features.has(Features::DISABLE_COLD_GET);
    place.bucket.is_remote() && !disabled
}

/// The client for the origins of the object's provider. Without one, this node cannot tell whether the object
/// exists. Another node of the cluster may still have an origin configured.
pub(crate) fn origins<'s>(shard: &'s Shard, place: &Place) -> Result<&'s OriginsHandle, Failure> {
    static LOGGED: Once = Once::new();
    let kind = OriginKind::of(place.bucket.provider, &place.bucket.namespace);
    let found = Some(&shard.shared.origins).filter(|origins| origins.serves(kind));
    found.ok_or_else(|| {
        LOGGED.call_once(|| {
            tracing::error!(
                "{} cannot be reached: this node has no [[origins]] for {}. Add them to its weir.toml as the other nodes have \
                 them, and restart it",
                place.bucket,
                kind.as_str()
            );
        });
        Failure::Overloaded("the node that owns this name has no [[origins]] for the bucket: add them to its weir.toml")
    })
}

/// The bucket as its origin knows it.
pub(crate) fn remote_bucket(place: &Place) -> RemoteBucket {
    let props = &place.info().props;
    let bucket = RemoteBucket::of(&place.bucket).at(&place.view.origin_address(&place.bucket, props));
    bucket.in_region(props.origin().region.unwrap_or_default())
}

/// Finds the remote bucket for an S3 bucket name that the cluster does not know. An access key that may only read
/// objects cannot look up buckets. So if the lookup fails, access to `object` proves that the bucket exists. Another
/// account's bucket refuses both: the result is `None`, and the name stays free in the cluster.
pub async fn find_bucket(
    shard: &Shard,
    name: &BucketName,
    object: &ObjectName,
) -> Result<Option<Bucket>, Failure> {
    if let Some(found) = shard.find_bucket(name).await? {
        return Ok(Some(found));
    }
    match is_readable(shard, &Bucket::global(Provider::Aws, name.clone()), object).await {
        true => shard.find_bucket(name).await,
        false => Ok(None),
    }
}

/// Whether an object can be read at its origin, although the cluster does not know its bucket.
pub(crate) async fn is_readable(shard: &Shard, bucket: &Bucket, object: &ObjectName) -> bool {
    shard.shared.origins.find_by_object(&RemoteBucket::of(bucket), object).await.is_ok()
}

/// Reads the object's bytes from its origin, past this node's disks.
pub(crate) async fn read_origin(
    shard: &Shard,
    place: &Place,
    range: Option<RangeSpec>,
    if_match: Option<String>,
) -> Result<OriginStream, Failure> {
    Ok(origins(shard, place)?.get(&remote_bucket(place), &place.name, range, if_match).await?)
}

/// The object's metadata, as its origin has it.
pub async fn head_origin(shard: &Shard, place: &Place) -> Result<Record, Failure> {
    let facts = origins(shard, place)?.head(&remote_bucket(place), &place.name).await?;
    Ok(record_of(place, &head_of(place, &facts)))
}

/// The object's tags, as its origin has them. They can change there without a new ETag, so the cached copy
/// does not know them.
pub async fn tags(shard: &Shard, place: &Place) -> Result<Vec<(String, String)>, Failure> {
    match origins(shard, place)?.tags(&remote_bucket(place), &place.name).await {
        // With this error code, the origin says that it does not support tags.
        Err(error) if error.refusal().is_some_and(|(_, code)| code == "NotImplemented") => Ok(Vec::new()),
        tags => Ok(tags?),
    }
}

/// Replaces the object's tags at its origin.
pub async fn set_tags(shard: &Shard, place: &Place, tags: &Tags) -> Result<(), Failure> {
    let tags = tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(origins(shard, place)?.set_tags(&remote_bucket(place), &place.name, tags).await?)
}

/// The result of a request to download an object.
pub enum Joined {
    /// The object has arrived meanwhile.
    Present,
    /// The download is in progress.
    Flight(Arc<Flight<RingFile>>),
}

/// Joins the download of the object, or starts one.
pub async fn join_or_lead(shard: &Rc<Shard>, place: &Place) -> Result<Joined, Failure> {
    join_or_lead_with(shard, place, None).await
}

/// Like [`join_or_lead`]. A new download uses the open origin stream in `new`, unless another reader took it.
pub(crate) async fn join_or_lead_with(
    shard: &Rc<Shard>,
    place: &Place,
    new: Option<NewVersion>,
) -> Result<Joined, Failure> {
    origins(shard, place)?;
    let begin = Change::ColdBegin { bucket: place.bucket.clone(), name: place.name.clone() };
    match place.change(shard, begin).await? {
        Outcome::Follow(flight) => Ok(Joined::Flight(flight)),
        Outcome::Lead(lead) => {
            let flight = lead.flight().clone();
            let (owner, place) = (shard.clone(), place.clone());
            // A separate task, so that the download continues if the first client disconnects. If there is no
            // room for the task, the lead is dropped, and all followers read from the origin.
            if shard.handle.spawn(async move { fill(&owner, &place, lead, new).await }).is_err() {
                tracing::warn!("no room for another task: a cold read is not kept");
            }
            Ok(Joined::Flight(flight))
        }
        _ => Ok(Joined::Present),
    }
}

/// Downloads and commits the object.
async fn fill(shard: &Shard, place: &Place, lead: Lead<RingFile>, new: Option<NewVersion>) {
    let guard = match origins(shard, place) {
        Ok(origins) => origins.guard(),
        Err(failure) => return lead.fail(flight_error(&failure)),
    };
    let download = guard.download(&place.bucket, &place.name, lead.flight().outdated().clone());
    let (stream, begun) = match new.and_then(|new| new.take()) {
        Some((stream, begun)) => {
            if begun.keep().is_none() {
                // The object was written after the origin was asked, so later readers must not get these bytes.
                lead.flight().outdated().store(true, Ordering::Release);
            }
            (stream, Some(begun))
        }
        None => match read_origin(shard, place, None, None).await {
            Ok(stream) => (stream, None),
            Err(failure) => return lead.fail(flight_error(&failure)),
        },
    };
    let checksums: Vec<Checksum> = md5_to_check(place, &stream.facts).into_iter().collect();
    match keep(shard, place, &lead, stream, &checksums).await {
        Err(failure) => {
            tracing::warn!(bucket = %place.bucket, name = %place.name, "cold read not kept: {failure}");
            lead.fail(flight_error(&failure));
        }
        Ok((writer, head, size)) => {
            let expected = Expected { size: Some(size), checksums };
            let prepared = match writer.finish(&expected).await {
                Ok(prepared) => prepared,
                // Report this as the origin's error: reading the object again would return the same damaged bytes.
                Err(error @ StoreError::ChecksumMismatch { .. }) => {
                    tracing::warn!(bucket = %place.bucket, name = %place.name, "damaged at the origin: {error}");
                    return lead.fail(FlightError::Origin(error.to_string()));
                }
                Err(error) => return lead.fail(FlightError::from(&error)),
            };
            // After a write that overlapped with the download, these may be the bytes of an older version. The
            // readers get them, because their requests overlapped with the write too.
            let is_current = begun.is_none_or(|begun| begun.keep().is_some());
            let Some(_permit) = download.keep().filter(|_| is_current && may_keep(place, &head)) else {
                return lead.finish();
            };
            let put = Put {
                bucket: place.bucket.clone(),
                name: place.name.clone(),
                prepared,
                terms: Terms::default(),
                attrs: head.attrs,
                flight: Some(lead),
                upload: None,
            };
            if let Err(error) = place.change(shard, Change::Put(Box::new(put))).await {
                tracing::warn!(bucket = %place.bucket, name = %place.name, "cold object not committed: {error}");
            }
        }
    }
}

/// Whether the origin allows caching the object. Only a web server's `Cache-Control` applies to this node. In
/// a cloud store, that field is just metadata for the object's readers.
fn may_keep(place: &Place, head: &FlightHead) -> bool {
    let mut rules = head.attrs.content.cache_control.iter().flat_map(|rules| rules.split(','));
    let forbids =
        |rule: &str| ["no-store", "private"].iter().any(|word| rule.trim().eq_ignore_ascii_case(word));
    place.bucket.origin_kind() != Some(OriginKind::Web) || !rules.any(forbids)
}

/// The MD5 that the object must have, if the bucket asks for this check (`checksum.validate_cold_get`). A checksum that
/// the origin states is always checked (`weir_origin`).
fn md5_to_check(place: &Place, facts: &OriginObject) -> Option<Checksum> {
    let is_asked = place.info().props.checksum.validate_cold_get && facts.checksum.is_none();
    let stated = facts.stated_checksum.as_ref().filter(|(kind, _)| is_asked && *kind == ChecksumKind::Md5);
    Checksum::from_hex(ChecksumKind::Md5, &stated?.1)
}

/// Writes the origin's bytes to a work file as they arrive, and reports the progress to the readers. Computes the
/// bucket's checksum, and one of each kind in `checksums`.
async fn keep(
    shard: &Shard,
    place: &Place,
    lead: &Lead<RingFile>,
    mut stream: OriginStream,
    checksums: &[Checksum],
) -> Result<(Writer<RingDisk>, FlightHead, u64), Failure> {
    let head = head_of(place, &stream.facts);
    let size = stream.facts.size;
    let volume = place.volume();
    let kinds = put::kinds(place, checksums.iter().map(|sum| sum.kind));
    let options = WriteOptions {
        size_hint: Some(size),
        durability: Durability::Relaxed,
        cached: true,
        small_in_memory: false,
        kinds: &kinds,
    };
    if volume.mountpath().space().free < size || place.is_out_of_space() {
        return Err(FlightError::NoSpace.into());
    }
    let mut writer = volume.writer(&options).await?;
    lead.begin(head.clone(), &writer);
    let mut gathered = Gathered::new(volume.disk());
    let mut next = stream.chunks.next_chunk().await?;
    while let Some(chunk) = next {
        let mut chunk = &chunk[..];
        while !chunk.is_empty() {
            chunk = &chunk[gathered.take(chunk)..];
            if gathered.is_full() {
                gathered.flush(&mut writer, volume.disk(), false).await?;
                lead.advance(writer.written());
            }
        }
        // The first bytes are written at once. Later ones wait a little for more, because each progress report makes
        // work for every reader.
        let patience = if writer.written() == 0 { Duration::ZERO } else { GATHER_MAX };
        next = match shard.handle.timeout(patience, stream.chunks.next_chunk()).await {
            Ok(came) => came?,
            Err(_) => {
                // No more bytes have arrived: let the readers have these.
                gathered.flush(&mut writer, volume.disk(), false).await?;
                lead.advance(writer.written());
                stream.chunks.next_chunk().await?
            }
        };
    }
    gathered.flush(&mut writer, volume.disk(), true).await?;
    lead.advance(writer.written());
    Ok((writer, head, size))
}

/// Collects the origin's chunks into aligned writes.
struct Gathered {
    buf: Option<RingBuf>,
    /// The buffer that was written last. The two buffers take turns.
    spare: Option<RingBuf>,
    len: usize,
}

impl Gathered {
    fn new(disk: &RingDisk) -> Self {
        Self { buf: Some(whole(disk.heap(limits::IO_BUFFER_BYTES))), spare: None, len: 0 }
    }

    fn take(&mut self, bytes: &[u8]) -> usize {
        let Some(room) = self.buf.as_mut().and_then(|b| b.get_mut(self.len..)) else { return 0 };
        let n = room.len().min(bytes.len());
        room[..n].copy_from_slice(&bytes[..n]);
        self.len += n;
        n
    }

    fn is_full(&self) -> bool {
        self.buf.as_ref().is_none_or(|b| b.len() == self.len)
    }

    /// Writes the aligned part, or everything if `all`.
    async fn flush(
        &mut self,
        writer: &mut Writer<RingDisk>,
        disk: &RingDisk,
        all: bool,
    ) -> Result<(), Failure> {
        let write = if all { self.len } else { self.len - self.len % ALIGN };
        if write == 0 {
            return Ok(());
        }
        let Some(mut full) = self.buf.take() else { return Ok(()) };
        let mut next = self.spare.take().unwrap_or_else(|| whole(disk.heap(limits::IO_BUFFER_BYTES)));
        let rest = self.len - write;
        next[..rest].copy_from_slice(&full[write..self.len]);
        full.set_len(write);
        let (back, written) = writer.write(full).await;
        (self.buf, self.spare) = (Some(next), Some(whole(back)));
        self.len = rest;
        Ok(written?)
    }
}

/// Makes the whole buffer accessible, so that it can be filled.
fn whole(mut buf: RingBuf) -> RingBuf {
    buf.set_len(limits::IO_BUFFER_BYTES);
    buf
}

fn flight_error(failure: &Failure) -> FlightError {
    match failure {
        failure if failure.is_not_found() => FlightError::NotFound,
        Failure::Store(error) => FlightError::from(error),
        Failure::Origin(error) => FlightError::of_origin(error.clone()),
        other => FlightError::Store(other.to_string()),
    }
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

/// The origin's user metadata, and the reserved pairs that this node derives from the origin's headers.
fn custom_of(place: &Place, facts: &OriginObject) -> CustomMeta {
    let mut custom = CustomMeta::default();
    let class = facts.storage_class.as_deref().filter(|class| *class != "STANDARD");
    // `x-amz-meta-weir.*` of the origin must not be taken for a reserved pair.
    let user = facts.user.iter().filter(|(key, _)| !key.starts_with(RESERVED_META_PREFIX));
    let user = user.map(|(key, value)| (key.as_str(), value.as_str()));
    let checksum = checksum_text(facts);
    let checksum = checksum.as_deref().map(|checksum| (reserved::CHECKSUM, checksum));
    for (key, value) in user.chain(class.map(|class| (STORAGE_CLASS, class))).chain(checksum) {
        // Pairs that do not fit into the record are left out. The origin still has them.
        if let Err(error) = custom.set(key, value) {
            tracing::debug!(name = %place.name, "metadata of the origin left out: {error}");
        }
    }
    custom
}

/// The origin's S3 checksum, in the form that the record stores. `None` if S3 clients could not read it.
fn checksum_text(facts: &OriginObject) -> Option<String> {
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

/// Whether both records are the same version of a remote object.
pub fn is_same(here: &Record, there: &Record) -> bool {
    let identity = |r: &Record| r.remote.as_ref().map(|r| (r.etag.clone(), r.version.clone()));
    here.size == there.size && identity(here) == identity(there)
}

pub(crate) fn since_1970(time: SystemTime) -> Option<u64> {
    time.duration_since(SystemTime::UNIX_EPOCH).ok().map(|d| d.as_nanos() as u64)
}
