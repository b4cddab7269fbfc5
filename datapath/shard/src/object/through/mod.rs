//! Carries out a change of a remote object. [`weir_cache::WriteThrough`] has the table of its steps.
//!
//! Under a rule for write-back, `back` takes the change instead, and later walks these steps for it.
//!
//! Each request states the MD5 of its body, so step 2 sends only bytes whose MD5 is known. Step 5 sends the others.
//!
//! [Decision 32](../../../../../docs/decisions/0032-write-through.md) has the reasons.

pub mod back;
mod pass;
mod send;
mod tags;
mod upload;

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::{Answer, Next, WriteThrough, read};
use weir_conn::Conn;
use weir_disks::{RingDisk, RingFile, relocate};
use weir_origin::{ChangeConditions, ObjectHeaders, OriginError, OriginFields, Written};
use weir_store::{
    Access, Attrs, Buffer as _, Change, ContentHeaders, Durability, Etag, Expected, Object, Prepared, Record,
    RemoteIdentity, Terms, VersionRule, WriteOptions, Writer,
};
use weir_types::{Checksum, ChecksumKind, CustomMeta, Deleted, WriteOutcome, limits, reserved};

use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::moves;
use crate::object::place::Place;
use crate::object::{cold, pending, put, version};
use crate::shard::Shard;
use back::Back;
pub use pass::{Passing, is_passed};
pub(crate) use send::part_of_cut;
pub use send::{Outgoing, PartOf};
pub use tags::set_tags;
pub use upload::{
    abort, admit_part, begin_upload, complete, complete_here, finish_part, origin_upload, part_of,
    receive_part,
};

/// A change of a remote object, from its registration to the client's answer.
struct Changing {
    shard: Rc<Shard>,
    place: Place,
    write: WriteThrough,
    /// The deleted copy. It is stored again if the origin refuses the change.
    old: Option<Object<RingDisk>>,
}

impl Changing {
    fn begin(shard: &Rc<Shard>, place: &Place) -> Result<Self, Failure> {
        cold::origins(shard, place)?;
        let write = WriteThrough::begin(&shard.shared.cache, place.cached_name(shard));
        Ok(Self { shard: shard.clone(), place: place.clone(), write, old: None })
    }

    /// Step 4. Afterwards the origin may carry out the change.
    async fn prepare_to_send(&mut self) -> Result<(), Failure> {
        let Self { shard, place, write, old } = self;
        *old =
            write.prepare(&shard.shared.cache, place.cached_name(shard), delete_copies(shard, place)).await?;
        Ok(())
    }

    /// Notes the origin's answer.
    async fn answered<T>(&mut self, answer: Result<T, Failure>) -> Result<T, Failure> {
        let next = self.write.answered(match &answer {
            Ok(_) => Answer::Done,
            Err(Failure::Origin(OriginError::Unsure(_))) => Answer::Lost,
            Err(Failure::Origin(OriginError::Changed { .. } | OriginError::BucketNotFound { .. })) => {
                Answer::Differs
            }
            Err(_) => Answer::Refused,
        });
        match (next, self.old.take()) {
            (Next::TellNewOwner, _) => self.tell_new_owner().await,
            (Next::Restore, Some(old)) => {
                if let Err(failure) = self.restore(&old).await {
                    tracing::debug!(name = %self.place.name, "the object is not cached: {failure}");
                }
            }
            (Next::Restore, None) | (Next::Fail, _) => {}
        }
        answer
    }

    /// Stores the deleted copy again, because the origin has not changed.
    async fn restore(&self, old: &Object<RingDisk>) -> Result<(), Failure> {
        let Some(_permit) = self.write.restore(old.record()) else { return Ok(()) };
        let record = old.record();
        let kinds: Vec<ChecksumKind> = record.checksums.iter().map(|sum| sum.kind).collect();
        let volume = self.place.volume();
        let mut writer = volume.writer(&options(Some(record.size), &kinds)).await?;
        let mut buf = volume.disk().heap(limits::IO_BUFFER_BYTES);
        for chunk in old.chunks(old.all()) {
            let piece = old.read(chunk).await?;
            for bytes in piece.bytes().chunks(limits::IO_BUFFER_BYTES) {
                buf.set_len(bytes.len());
                buf.copy_from_slice(bytes);
                let (back, written) = writer.write(buf).await;
                written?;
                buf = back;
            }
        }
        let expected = Expected { size: Some(record.size), checksums: record.checksums.clone() };
        let prepared = writer.finish(&expected).await?;
        let attrs = Attrs { moved: None, ..Attrs::moved(record) };
        put::commit(&self.shard, &self.place, prepared, attrs, Terms::default(), None).await.map(drop)
    }

    /// Tells a target that has become the owner meanwhile to delete its copy: it may have cached the old object.
    async fn tell_new_owner(&self) {
        if self.place.is_outdated(&self.shard)
            && let Some(there) = self.place.new_owner(&self.shard)
            && let Err(failure) = moves::forget_at(&self.shard, &self.place, &there).await
        {
            tracing::warn!(bucket = %self.place.bucket, name = %self.place.name,
                "{} may have a stale cached object, which cannot be invalidated: {failure}", there.owner);
        }
    }
}

/// Deletes all copies in the cluster. Returns this node's, if it is worth storing again after a refusal.
async fn delete_copies(shard: &Shard, place: &Place) -> Result<Option<Object<RingDisk>>, Failure> {
    moves::drop_copies(shard, place).await?;
    let state = shard.shared.walker.state();
    let old = relocate::find(&shard.volumes, state, &place.bucket, &place.name, Access::Buffered).await.ok();
    // Without a copy, this only checks that the node still owns the name and has a lease.
    match place.change(shard, removal(place)).await.map_err(Failure::from) {
        Ok(_) => Ok(old.filter(|object| is_worth_restoring(object.record()))),
        Err(failure) if failure.is_not_found() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Whether to store a deleted copy again after a refusal. The blocks of a partial object are gone by then.
fn is_worth_restoring(record: &Record) -> bool {
    record.size <= limits::ORIGIN_PUT_BYTES_MAX && record.partial().is_none()
}

fn removal(place: &Place) -> Change<RingFile> {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    Change::Delete { bucket, name, terms: Terms::default(), durability: Durability::Durable }
}

/// Options for the copy of a remote object. The origin has the object, so the copy need not survive a power
/// loss. It is written through the page cache, from which it is sent to the origin.
fn options(size: Option<u64>, kinds: &[ChecksumKind]) -> WriteOptions<'_> {
    let small_in_memory = true;
    WriteOptions { size_hint: size, durability: Durability::Relaxed, cached: true, small_in_memory, kinds }
}

/// Deletes a remote object, or the version that the place names.
pub async fn delete(
    shard: &Rc<Shard>,
    place: &Place,
    conditions: ChangeConditions,
) -> Result<Deleted, Failure> {
    if place.version().is_some() && !place.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3()) {
        return Err(Failure::Unsupported("versions of this kind of origin can be deleted only there"));
    }
    if let Some(back) = Back::begin(shard, place).filter(|_| place.version().is_none()) {
        return Box::pin(back.delete(&conditions)).await.map(|()| Deleted::default());
    }
    pending::wait_for_turn(shard, place).await?;
    let blocks = place
        .version()
        .and(read::last_answer(&shard.shared.cache, place.cached_name(shard)))
        .and_then(|record| version::blocks_id(place, &record));
    let mut changing = Changing::begin(shard, place)?;
    changing.prepare_to_send().await?;
    let deleted = cold::origins(shard, place)?.delete(&cold::remote_bucket(place), &place.name, conditions);
    let deleted = deleted.await.map_err(Failure::from);
    let deleted = changing.answered(deleted).await?;
    // Without a version of it, the name may have an older one. Its state then stays unknown to stored listings.
    if place.version().is_none() {
        changing.write.log(WriteOutcome::Deleted);
    }
    if let Some(id) = blocks {
        shard.shared.walker.state().blocks.remove(&place.bucket, &place.name, id).await;
    }
    Ok(deleted)
}

/// The origin's S3 document with a setting of the object, such as `retention`. `None` if it is not set.
pub async fn setting(shard: &Shard, place: &Place, name: &'static str) -> Result<Option<Vec<u8>>, Failure> {
    pending::wait_for_name(shard, place).await?;
    Ok(cold::origins(shard, place)?.setting(&cold::remote_bucket(place), Some(&place.name), name).await?)
}

/// Deletes this node's copy, because another target has changed the object at its origin.
pub(crate) async fn forget(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    Changing::begin(shard, place)?.write.delete_copies(delete_copies(shard, place)).await.map(drop)
}

/// When the origin gets a write.
enum WriteMode<'s> {
    Through(Box<Changing>),
    /// The origin does not change yet. So the write is not registered, which would stop the upload of an earlier entry
    /// from caching its object.
    Back(Box<Back<'s>>),
}

/// A remote object that is being written.
pub struct Through<'s> {
    shard: &'s Rc<Shard>,
    place: Place,
    mode: WriteMode<'s>,
    headers: ObjectHeaders,
    conditions: ChangeConditions,
    /// The MD5 that the client has stated for the body.
    md5: Option<[u8; 16]>,
    /// The kind of flexible checksum that the origin is to keep.
    checksum: Option<ChecksumKind>,
    outgoing: Option<send::Outgoing>,
}

impl<'s> Through<'s> {
    /// Begins a write with this metadata.
    pub fn begin(
        shard: &'s Rc<Shard>,
        place: &Place,
        headers: ObjectHeaders,
        conditions: ChangeConditions,
    ) -> Result<Self, Failure> {
        place.confirm_tags(None, &headers.tags)?;
        cold::origins(shard, place)?;
        let mode = match Back::begin(shard, place) {
            Some(back) => WriteMode::Back(Box::new(back)),
            None => WriteMode::Through(Box::new(Changing::begin(shard, place)?)),
        };
        Ok(Self {
            shard,
            place: place.clone(),
            mode,
            headers,
            conditions,
            md5: None,
            checksum: None,
            outgoing: None,
        })
    }

    /// Notes the MD5 that the client states. The caller must compare it with the body before the write is finished.
    #[must_use]
    pub fn with_md5(self, md5: Option<[u8; 16]>) -> Self {
        Self { md5, ..self }
    }

    /// Passes a flexible checksum on to an S3 origin, unless the object goes there in parts. The caller must have it computed.
    #[must_use]
    pub fn with_checksum(self, checksum: Option<ChecksumKind>) -> Self {
        let is_s3 = self.place.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3());
        Self { checksum: checksum.filter(|_| is_s3), ..self }
    }

    /// Step 2: receives the body. A large one is sent on while it arrives, if it goes in parts or its checksums are known.
    /// `asked` are the checksums that the caller needs.
    pub async fn receive(
        &mut self,
        conn: &mut Conn,
        body: &mut Body,
        asked: impl IntoIterator<Item = ChecksumKind>,
    ) -> Result<Writer<RingDisk>, Failure> {
        let (shard, place) = (self.shard, &self.place);
        let in_parts = body.announced().is_some_and(send::goes_in_parts);
        // Each part has its own MD5. One of the whole would limit the write to the speed of one MD5 on this shard.
        let kinds = if in_parts { put::kinds(place, asked) } else { kinds(place, asked) };
        if let WriteMode::Back(back) = &mut self.mode {
            return Box::pin(back.receive(conn, body, &kinds)).await;
        }
        let size = streamed(body).filter(|_| self.md5.is_some() && self.checksum.is_none() || in_parts);
        let early = size.map(|size| send::Target::Object {
            size,
            headers: Box::new(self.headers.clone()),
            conditions: self.conditions.clone(),
        });
        let (writer, outgoing) = receive(shard, conn, body, place, &kinds, early, self.md5).await?;
        self.outgoing = outgoing;
        Ok(writer)
    }

    /// Steps 4 to 6, for a body that is complete and correct. Returns the object's metadata.
    pub async fn finish(
        mut self,
        prepared: Prepared<RingFile>,
        mut attrs: Attrs,
    ) -> Result<Arc<Record>, Failure> {
        let mut changing = match self.mode {
            WriteMode::Through(changing) => changing,
            WriteMode::Back(back) => {
                let put = back.put(prepared, attrs, (&self.headers, self.checksum), &self.conditions);
                return Box::pin(put).await;
            }
        };
        self.headers.fields().store_in(&mut attrs.custom);
        changing.prepare_to_send().await?;
        let Changing { shard, place, .. } = &*changing;
        let written = match self.outgoing.take() {
            Some(outgoing) => outgoing.finish().await,
            None => {
                let (headers, conditions) = (Box::new(self.headers), self.conditions);
                let target = send::Target::Object { size: prepared.size, headers, conditions };
                send::prepared(shard, place, &prepared, self.checksum, target).await
            }
        };
        let written = changing.answered(written).await?;
        Ok(changing.keep(prepared, attrs, written, None).await)
    }
}

impl Changing {
    /// Step 6. The object's metadata is returned even if the node cannot keep a copy.
    async fn keep(
        &mut self,
        prepared: Prepared<RingFile>,
        attrs: Attrs,
        written: Written,
        upload: Option<String>,
    ) -> Arc<Record> {
        let mut attrs = as_remote(&self.place, attrs, written);
        let head = weir_store::FlightHead { size: Some(prepared.size), attrs: attrs.clone() };
        let record = Record { checksums: prepared.checksums.clone(), ..cold::record_of(&self.place, &head) };
        self.write.stored(&record);
        let Some(_permit) = self.write.keep(&mut attrs) else {
            return Arc::new(record);
        };
        match put::commit(&self.shard, &self.place, prepared, attrs, Terms::default(), upload).await {
            Ok(committed) => committed.record,
            Err(failure) => {
                tracing::warn!(name = %self.place.name, "the written object is not cached: {failure}");
                Arc::new(record)
            }
        }
    }
}

/// The metadata of the copy: as if it had been read from the origin.
fn as_remote(place: &Place, mut attrs: Attrs, written: Written) -> Attrs {
    // Tags change at the origin without a new ETag, so the copy does not have them.
    attrs.custom.remove(reserved::TAGS);
    attrs.custom.remove(reserved::ORIGIN_UPLOAD);
    attrs.custom.remove(reserved::PATCHED);
    attrs.custom.remove(reserved::REQUEST);
    attrs.custom.remove(upload::ORIGIN_CHECKSUM);
    written.fields.or(&OriginFields::stored(&attrs.custom)).store_in(&mut attrs.custom);
    let modified_ns = written.modified.and_then(cold::since_1970);
    let (etag, version) = (written.etag, written.version);
    Attrs {
        etag: etag.clone().map(Etag::Text),
        modified_ns: None,
        remote: Some(RemoteIdentity { provider: place.bucket.provider, etag, version, modified_ns }),
        version: VersionRule::Next,
        ..attrs
    }
}

/// Writes the result of a copy or a transform to a remote bucket. With `if_absent`, an existing object stays.
pub(crate) async fn store(
    shard: &Rc<Shard>,
    place: &Place,
    prepared: Prepared<RingFile>,
    attrs: Attrs,
    if_absent: bool,
) -> Result<Option<Arc<Record>>, Failure> {
    let tags = reserved::value(&attrs.custom, reserved::TAGS).unwrap_or_default().to_owned();
    let headers = headers(&attrs.custom, &attrs.content, tags, None);
    let if_none_match = if_absent.then(|| "*".to_owned());
    let conditions = ChangeConditions { if_none_match, ..ChangeConditions::default() };
    match Through::begin(shard, place, headers, conditions)?.finish(prepared, attrs).await {
        Err(Failure::Origin(OriginError::Changed { .. })) if if_absent => Ok(None),
        written => written.map(Some),
    }
}

/// The length of a body that is worth sending while it arrives.
fn streamed(body: &Body) -> Option<u64> {
    body.announced().filter(|size| *size > limits::IO_BUFFER_BYTES as u64)
}

/// Receives a body. With an `early` request, it is sent to the origin while it arrives.
async fn receive(
    shard: &Rc<Shard>,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    kinds: &[ChecksumKind],
    early: Option<send::Target>,
    md5: Option<[u8; 16]>,
) -> Result<(Writer<RingDisk>, Option<send::Outgoing>), Failure> {
    let writer = place.volume().writer(&options(body.announced(), kinds)).await?;
    let outgoing =
        early.map(|target| send::Outgoing::begin(shard, place, &writer, md5, target)).transpose()?;
    let advance = |written| outgoing.iter().for_each(|outgoing| outgoing.advance(written));
    let writer = put::receive_into(shard, conn, body, place, writer, None, advance).await?;
    Ok((writer, outgoing))
}

/// The checksums to compute for a body that goes to an origin. The origin checks the MD5. If its answer is lost, the MD5
/// shows whether it has stored the object.
pub fn kinds(place: &Place, more: impl IntoIterator<Item = ChecksumKind>) -> Vec<ChecksumKind> {
    put::kinds(place, more.into_iter().chain([ChecksumKind::Md5]))
}

/// The metadata of an object in the form that its origin gets.
pub fn headers(
    custom: &CustomMeta,
    content: &ContentHeaders,
    tags: String,
    storage_class: Option<String>,
) -> ObjectHeaders {
    let c = content.clone();
    ObjectHeaders {
        content: weir_origin::ContentHeaders {
            content_type: c.content_type,
            cache_control: c.cache_control,
            disposition: c.disposition,
            encoding: c.encoding,
            language: c.language,
            expires: c.expires,
        },
        user: reserved::visible(custom).iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
        tags,
        storage_class,
        encryption: Vec::new(),
        acl: None,
        lock: Vec::new(),
    }
}

/// The MD5 among computed checksums.
fn md5_of(sums: &[Checksum]) -> Option<[u8; 16]> {
    sums.iter().find(|sum| sum.kind == ChecksumKind::Md5)?.value.as_slice().try_into().ok()
}
