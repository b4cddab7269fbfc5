//! Carries out a change of a remote object. [`weir_cache::WriteThrough`] has the table of its steps.
//!
//! Under a rule for write-back, `back` takes the change instead, and later walks these steps for it.
//!
//! Each request states the MD5 of its body, so step 2 sends only bytes whose MD5 is known. Step 5 sends the others.
//!
//! [Decision 32](../../../../../docs/decisions/0032-write-through.md) has the reasons.

pub mod back;
mod many;
mod parts;
mod pass;
mod send;
mod tags;
mod through;
mod upload;

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::back::{Risk, WriteMode};
use weir_cache::read;
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_disks::{RingDisk, RingFile};
use weir_origin::{ChangeConditions, ObjectHeaders, OriginError, OriginFields, Written};
use weir_store::{
    Attrs, ContentHeaders, Durability, Etag, Prepared, Record, RemoteIdentity, StoreError, VersionRule,
    WriteOptions, Writer,
};
use weir_types::{Checksum, ChecksumKind, CustomMeta, Deleted, WriteOutcome, limits, reserved};

use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::{cold, pending, put};
use crate::shard::Shard;
use back::Back;
pub use many::delete_many;
pub use parts::part_at_origin;
pub use pass::{Passing, is_passed, must_be_passed};
pub(crate) use send::copy::{SMALL_BYTES_MAX, pin_of};
pub use send::{Outgoing, PartOf};
pub use tags::set_tags;
use through::Through;
pub(crate) use through::forget;
pub use through::open_bypass_ahead;
pub use upload::{
    abort, admit_part, begin_upload, complete, complete_here, finish_part, origin_upload, part_of,
    receive_part,
};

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
    mut conditions: ChangeConditions,
) -> Result<Deleted, Failure> {
    if place.version().is_some() && !place.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3()) {
        return Err(Failure::Unsupported("versions of this kind of origin can be deleted only there"));
    }
    let (queue, risk) =
        (pending::queue(shard, place), back::risk(place, &ObjectHeaders::default(), &conditions, true));
    let mode = back::choose_mode(shard, place, queue.as_deref(), risk, &mut conditions).await?;
    if let (Some(WriteMode::Back), Some(back)) = (&mode, Back::begin(shard, place)?) {
        return Box::pin(back.delete(&conditions)).await.map(|()| Deleted::default());
    }
    if place.is_of_mount() && conditions.if_match.is_some() {
        // MinIO ignores the condition of a deletion, and other origins refuse it.
        Box::pin(back::check_at_origin(shard, place, &conditions)).await?;
    }
    let blocks = place
        .version()
        .and(read::last_answer(&shard.shared.cache, place.cached_name(shard)))
        .and_then(|record| cold::blocks_id(place, &record));
    let mut through = Through::begin(shard, place)?;
    through.prepare_to_send().await?;
    let deleted =
        cold::origins(shard, &through.place)?.delete(&cold::remote_bucket(place), &place.name, conditions);
    let deleted = deleted.await.map_err(Failure::from);
    let deleted = through.answered(deleted).await?;
    // Without a version of it, the name may have an older one. Its state then stays unknown to stored listings.
    if place.version().is_none() {
        through.write.log(WriteOutcome::Deleted);
    }
    if let Some(id) = blocks.filter(|_| !place.stands_in()) {
        shard.shared.walker.state().blocks.remove(&place.bucket, &place.name, id).await;
    }
    Ok(deleted)
}

/// The origin's S3 document with a setting of the object, such as `retention`. `None` if it is not set.
pub async fn setting(shard: &Shard, place: &Place, name: &'static str) -> Result<Option<Vec<u8>>, Failure> {
    pending::wait_for_name(shard, place).await?;
    Ok(cold::origins(shard, place)?.setting(&cold::remote_bucket(place), Some(&place.name), name).await?)
}

/// When the origin gets a write.
enum Mode<'s> {
    Through(Box<Through>),
    /// The origin does not change yet. So the write is not registered, which would stop the upload of an earlier entry
    /// from caching its object. It may still turn into a write-through.
    Back(Box<Back<'s>>),
}

impl Mode<'_> {
    fn into_through(self) -> Result<Box<Through>, Failure> {
        match self {
            Self::Through(write) => Ok(write),
            Self::Back(write) => Through::begin(write.shard, &write.place).map(Box::new),
        }
    }

    fn key(&self) -> (&Rc<Shard>, &Place) {
        match self {
            Self::Through(write) => (&write.shard, &write.place),
            Self::Back(write) => (write.shard, &write.place),
        }
    }
}

/// A remote object that is being written.
pub struct RemoteWrite<'s> {
    mode: Mode<'s>,
    headers: ObjectHeaders,
    conditions: ChangeConditions,
    /// The MD5 that the client has stated for the body.
    md5: Option<[u8; 16]>,
    /// The kind of flexible checksum that the origin is to keep.
    checksum: Option<ChecksumKind>,
    outgoing: Option<send::Outgoing>,
    /// Whether the disk is too full for a pending change.
    lacks_room: bool,
}

impl<'s> RemoteWrite<'s> {
    /// Begins a write with this metadata.
    pub fn begin(
        shard: &'s Rc<Shard>,
        place: &Place,
        headers: ObjectHeaders,
        conditions: ChangeConditions,
    ) -> Result<Self, Failure> {
        place.confirm_tags(None, &headers.tags)?;
        let mode = match Back::begin(shard, place)? {
            Some(back) => Mode::Back(Box::new(back)),
            None => Mode::Through(Box::new(Through::begin(shard, place)?)),
        };
        Ok(Self { mode, headers, conditions, md5: None, checksum: None, outgoing: None, lacks_room: false })
    }

    /// Notes the MD5 that the client states. The caller must compare it with the body before the write is finished.
    #[must_use]
    pub fn with_md5(self, md5: Option<[u8; 16]>) -> Self {
        Self { md5, ..self }
    }

    /// Passes a flexible checksum on to an S3 origin, unless the object goes there in parts. The caller must have it computed.
    #[must_use]
    pub fn with_checksum(self, checksum: Option<ChecksumKind>) -> Self {
        let is_s3 = self.mode.key().1.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3());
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
        let place = self.mode.key().1;
        let in_parts = body.announced().is_some_and(send::goes_in_parts);
        // Each part has its own MD5. One of the whole would limit the write to the speed of one MD5 on this shard.
        let kinds = if in_parts { put::kinds(place, asked) } else { kinds(place, asked) };
        if let Mode::Back(back) = &mut self.mode {
            if back.may_defer(back::risk(
                &back.place,
                &self.headers,
                &self.conditions,
                body.announced() == Some(0),
            )) {
                match Box::pin(back.receive(conn, body, &kinds)).await {
                    Err(Failure::Full(_)) if body.received() == 0 && body.announced().is_some() => {
                        self.lacks_room = true
                    }
                    received => return received,
                }
            }
            // The origin gets nothing before the write's turn.
            return Ok(Box::pin(receive(back.shard, conn, body, &back.place, &kinds, None, None)).await?.0);
        }
        let (shard, place) = self.mode.key();
        let size = streamed(body).filter(|_| self.md5.is_some() && self.checksum.is_none() || in_parts);
        let early = size.map(|size| send::Target::Object {
            size,
            headers: Box::new(self.headers.clone()),
            conditions: self.conditions.clone(),
        });
        let (writer, outgoing) = match receive(shard, conn, body, place, &kinds, early, self.md5).await {
            // Other data has taken the room meanwhile. The client's retry goes straight to the origin.
            Err(Failure::Store(StoreError::NoSpace(_))) if body.announced().is_some() => {
                return Err(Failure::Overloaded("the disk has just become full: try again"));
            }
            received => received?,
        };
        self.outgoing = outgoing;
        Ok(writer)
    }

    /// Steps 4 to 6, for a body that is complete and correct. Returns the object's metadata.
    pub async fn finish(
        mut self,
        prepared: Prepared<RingFile>,
        mut attrs: Attrs,
    ) -> Result<Arc<Record>, Failure> {
        let (shard, place) = self.mode.key();
        place.expect_no_rename(shard)?;
        let queue = pending::queue(shard, place);
        let risk = match queue.is_some() && !self.lacks_room {
            true => back::risk(place, &self.headers, &self.conditions, prepared.size == 0),
            false => Risk::NeedsOrigin,
        };
        let chosen = back::choose_mode(shard, place, queue.as_deref(), risk, &mut self.conditions).await?;
        let mut through = match (self.mode, &chosen) {
            (Mode::Back(back), Some(WriteMode::Back)) => {
                let put = back.put(prepared, attrs, (&self.headers, self.checksum), &self.conditions);
                return Box::pin(put).await;
            }
            (mode, _) => mode.into_through()?,
        };
        self.headers.fields().store_in(&mut attrs.custom);
        through.prepare_to_send().await?;
        let Through { shard, place, .. } = &*through;
        let written = match self.outgoing.take() {
            Some(outgoing) => outgoing.finish().await,
            None => {
                let (headers, conditions) = (Box::new(self.headers), self.conditions);
                let target = send::Target::Object { size: prepared.size, headers, conditions };
                send::prepared(shard, place, &prepared, self.checksum, target).await
            }
        };
        let written = through.answered(written).await?;
        let record = through.keep(prepared, attrs, written, None).await;
        if let Some(queue) = &queue {
            queue.note_accepted(risk).await;
        }
        Ok(record)
    }
}

/// The metadata of the copy: as if it had been read from the origin, but with its write time. That is the present,
/// unless `attrs` has a time.
fn as_remote(place: &Place, mut attrs: Attrs, written: Written) -> Attrs {
    // Tags change at the origin without a new ETag, so the copy does not have them.
    attrs.custom.remove(reserved::TAGS);
    attrs.custom.remove(reserved::ORIGIN_UPLOAD);
    attrs.custom.remove(reserved::PATCHED);
    attrs.custom.remove(reserved::REQUEST);
    attrs.custom.remove(weir_disks::room::ORIGIN_CHECKSUM);
    written.fields.or(&OriginFields::stored(&attrs.custom)).store_in(&mut attrs.custom);
    // If the pair does not fit, mounts show the origin's time.
    let _ = attrs.custom.set(reserved::WRITTEN, attrs.modified_ns.unwrap_or_else(now_ns).to_string());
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
    let attrs = Attrs { modified_ns: None, ..attrs };
    let if_none_match = if_absent.then(|| "*".to_owned());
    let conditions = ChangeConditions { if_none_match, ..ChangeConditions::default() };
    match RemoteWrite::begin(shard, place, headers, conditions)?.finish(prepared, attrs).await {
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
