//! Copies into a remote bucket that need no disk: the origin makes them, or this node passes the source's bytes on.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use weir_cache::back::Risk;
use weir_origin::{
    ChangeConditions, CopyCall, Made, ObjectHeaders, OriginError, OriginsHandle, PutCall, RemoteBucket,
};
use weir_s3::flexible::StoredChecksum;
use weir_store::{Attrs, FlightHead, Record};
use weir_types::{Checksum, ChecksumKind, ObjectName, limits, reserved, tags_text};

use super::PartOf;
use super::once::{Once, Sums};
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::remote_write::{RemoteWrite, Through, as_remote, back};
use crate::object::source::Source;
use crate::object::{cold, flight_file, lookup, pending};
use crate::shard::Shard;

/// How long a copy waits for the earlier changes of its write-back rule. Then it is written back itself.
const TURN_WAIT: Duration = Duration::from_secs(1);
/// Sources up to this size, in bytes, are read and written if the destination has conditions or write-back. Many S3
/// services ignore the conditions of a copy, and programs rely on them to commit small files.
pub(crate) const SMALL_BYTES_MAX: u64 = 256 << 10;
/// Parts of one object that the origin copies at a time.
const PARTS_AT_ONCE: usize = 16;
/// How long a finished change waits for the size of its object.
const SIZE_WAIT: Duration = Duration::from_secs(1);

impl RemoteWrite<'_> {
    /// Has the origin make this object as a copy. Returns the object's metadata and the version of its source. `None` if
    /// the origin has not changed, and the caller must copy the bytes.
    ///
    /// A caller that has pinned the source may state the copy's `head`. The node then caches that without any bytes.
    pub async fn copy_at_origin(
        self,
        call: CopyCall,
        head: Option<FlightHead>,
    ) -> Result<Option<(Arc<Record>, Option<String>)>, Failure> {
        let (shard, place) = self.mode.key();
        let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
        let mut call =
            CopyCall { headers: self.headers.clone(), conditions: self.conditions.clone(), ..call };
        if !origins.can_copy(&remote, &place.name, &call).await? || lookup::is_pending(shard, place).await? {
            return Ok(None);
        }
        let is_conditional = call.conditions != ChangeConditions::default();
        if is_conditional || place.writes_back() {
            let size = match &head {
                Some(head) => head.size,
                None => {
                    origins.head(&call.source.bucket, &call.source.name).await.ok().map(|source| source.size)
                }
            };
            if size.is_none_or(|size| size <= SMALL_BYTES_MAX) {
                return Ok(None);
            }
        }
        let queue = pending::queue(shard, place);
        let turn = back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut call.conditions);
        let Ok(Ok(_turn)) = shard.handle.timeout(TURN_WAIT, turn).await else { return Ok(None) };
        if is_conditional {
            back::check_at_origin(shard, place, &call.conditions).await?;
        }
        let has_source_conditions = !call.source.conditions.is_empty();
        let mut through = self.mode.into_through()?;
        through.prepare_to_send().await?;
        let Through { shard, place, .. } = &*through;
        let origins = cold::origins(shard, place)?;
        let made = match origins.copy_by(&remote, &place.name, call.clone()).await {
            Err(error @ OriginError::Denied { status: 400, .. }) => {
                Box::pin(copy_in_parts(origins, (&remote, &place.name), call))
                    .await
                    .and_then(|made| made.ok_or(error))
            }
            made => made,
        };
        let made = match through.answered(made.map_err(Failure::from)).await {
            Err(failure @ Failure::Origin(OriginError::Changed { .. })) if !has_source_conditions => {
                return Err(failure);
            }
            Err(Failure::Origin(error)) if is_refusal(&error) => return Ok(None),
            made => made?,
        };
        let version = made.source_version.clone();
        if let Some(head) = head {
            return Ok(Some((Box::pin(through.keep_header(made, head)).await, version)));
        }
        // Only stored listings and remembered HEADs need the size.
        let (rules, bucket) = (&through.shard.view().cache, &through.place.bucket);
        let needs_size = rules.metadata_ttl(bucket).is_some() || !rules.rules(bucket).is_empty();
        Ok(Some((through.made(made, Attrs::default(), needs_size).await, version)))
    }

    /// Writes a source to the origin without a local copy. Returns the object's metadata, and its checksum of this kind.
    pub async fn pass_copy(
        mut self,
        source: Source<'_>,
        kind: Option<ChecksumKind>,
        attrs: Attrs,
    ) -> Result<(Arc<Record>, Option<Checksum>), Failure> {
        let (shard, place) = self.mode.key();
        let queue = pending::queue(shard, place);
        let _turn =
            back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut self.conditions)
                .await?;
        let (all, mut sums) = (source.all(), Sums::of(kind));
        let call = PutCall {
            bytes: all.len,
            headers: self.headers,
            conditions: self.conditions,
            ..PutCall::default()
        };
        let mut through = self.mode.into_through()?;
        through.prepare_to_send().await?;
        let Through { shard, place, .. } = &*through;
        let mut request = Once::begin(cold::origins(shard, place)?, place, call).await;
        let send = async |piece: bytes::Bytes| {
            sums.update(&piece);
            request.send(piece).await
        };
        let (read, sums) = (source.read(shard, all, send).await, sums.finish());
        let written = async {
            read?;
            request.finish(&sums).await
        }
        .await;
        let written = through.answered(written).await?;
        let head = FlightHead { size: Some(all.len), attrs: as_remote(&through.place, attrs, written) };
        let record = cold::record_of(&through.place, &head);
        through.write.stored(&record);
        Ok((Arc::new(record), sums.into_iter().find(|sum| Some(sum.kind) == kind)))
    }
}

impl PartOf {
    /// Has the origin make this part as a copy. `None` if it has not, and the caller must copy the bytes.
    pub async fn copy_at_origin(
        &self,
        shard: &Shard,
        place: &Place,
        call: CopyCall,
    ) -> Result<Option<Made>, Failure> {
        let (origins, remote) = (cold::origins(shard, place)?, cold::remote_bucket(place));
        let call = CopyCall { part: Some((self.upload.clone(), self.number)), ..call };
        if !origins.can_copy(&remote, &place.name, &call).await? {
            return Ok(None);
        }
        match origins.copy_by(&remote, &place.name, call).await {
            Err(error) if is_refusal(&error) => Ok(None),
            made => Ok(Some(made?)),
        }
    }
}

/// Copies an object that may be too large for one request: S3's limit is 5 GiB. `None` if that is not why the origin has refused it.
async fn copy_in_parts(
    origins: &OriginsHandle,
    (to, name): (&RemoteBucket, &ObjectName),
    call: CopyCall,
) -> Result<Option<Made>, OriginError> {
    let CopyCall { mut source, mut headers, conditions, .. } = call;
    if !to.kind().speaks_s3()
        || !to.completes_on(&conditions)
        || call.checksum.is_some()
        || call.copies_annotations == Some(true)
    {
        return Ok(None);
    }
    let found = origins.head(&source.bucket, &source.name).await?;
    let Some(pin) = cold::strong(found.etag.as_deref()).map(pin_of) else { return Ok(None) };
    if !super::goes_in_parts(found.size) || source.conditions.iter().any(|condition| *condition != pin) {
        return Ok(None);
    }
    source.conditions = vec![pin];
    if !call.replaces_metadata {
        headers = ObjectHeaders { content: found.content, user: found.user, ..headers };
    }
    if !call.replaces_tags && found.tags > 0 {
        let tags = origins.tags(&source.bucket, &source.name).await?;
        headers.tags = tags_text(tags.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    }
    let (size, upload) = (found.size, origins.begin_own_upload(to, name, headers).await?);
    let part_bytes = super::part_bytes(size).max(limits::ORIGIN_PUT_BYTES_MAX);
    let part = async |(number, first): (u32, u64)| {
        let (part, range) = (Some((upload.clone(), number)), Some((first, size.min(first + part_bytes) - 1)));
        let made =
            origins.copy_by(to, name, CopyCall { part, range, ..CopyCall::of(source.clone()) }).await?;
        Ok::<_, OriginError>((number, made.written.etag.unwrap_or_default()))
    };
    let parts =
        stream::iter((1..).zip((0..size).step_by(part_bytes as usize))).map(&part).buffered(PARTS_AT_ONCE);
    let written = async {
        origins.complete_upload(to, name, upload.clone(), parts.try_collect().await?, conditions).await
    }
    .await;
    if written.is_err()
        && let Err(error) = origins.abort_upload(to, name, upload).await
    {
        tracing::warn!("an upload is left at its origin: {error}");
    }
    Ok(Some(Made { source_version: found.version, ..written?.into() }))
}

/// The condition that a copy's source has this ETag.
pub(crate) fn pin_of(etag: &str) -> (&'static str, String) {
    ("x-amz-copy-source-if-match", format!("\"{etag}\""))
}

/// Whether the origin has clearly refused a copy. Its reason may be about either key, or about copies as such. Reading
/// and writing the bytes either succeeds, or shows which key is meant.
fn is_refusal(error: &OriginError) -> bool {
    error.is_absence()
        || matches!(
            error,
            OriginError::Denied { .. } | OriginError::Changed { .. } | OriginError::Range { .. }
        )
}

fn note_checksum(made: &Made, attrs: &mut Attrs) {
    if let Some(sum) = made.checksum.clone().and_then(StoredChecksum::stated) {
        // If the pair does not fit, the client's answer has no checksum.
        let _ = attrs.custom.set(reserved::CHECKSUM, sum.to_text());
    }
}

impl Through {
    /// Caches a copy as a partial object without blocks, because the origin does not keep all that mounts know about a file.
    async fn keep_header(&mut self, made: Made, mut head: FlightHead) -> Arc<Record> {
        note_checksum(&made, &mut head.attrs);
        let attrs = as_remote(&self.place, head.attrs.clone(), made.written.clone());
        let record = cold::record_of(&self.place, &FlightHead { size: head.size, attrs });
        if let Some(id) = cold::blocks_id(&self.place, &record)
            .filter(|_| record.size > SMALL_BYTES_MAX && self.place.keeps_copies())
            && let Ok(header) = flight_file::header(&self.place, &mut head, id).await
        {
            return Arc::new(cold::shown(&*self.keep(header, head.attrs, made.written, None).await));
        }
        self.write.stored(&record);
        Arc::new(record)
    }

    /// The metadata of an object that the origin has made without this node seeing all of its bytes.
    pub(in crate::object::remote_write) async fn made(
        &mut self,
        made: Made,
        mut attrs: Attrs,
        needs_size: bool,
    ) -> Arc<Record> {
        note_checksum(&made, &mut attrs);
        // The origin's answer has no size, without which the record would be of no version.
        let head = || self.shard.shared.origins.head(&cold::remote_bucket(&self.place), &self.place.name);
        let found = if needs_size {
            self.shard.handle.timeout(SIZE_WAIT, head()).await.ok().and_then(Result::ok)
        } else {
            None
        };
        let size = found.filter(|found| found.etag == made.written.etag).map(|found| found.size);
        let head = FlightHead { size, attrs: as_remote(&self.place, attrs, made.written) };
        let record = cold::record_of(&self.place, &head);
        if size.is_some() {
            self.write.stored(&record);
        }
        Arc::new(record)
    }
}
