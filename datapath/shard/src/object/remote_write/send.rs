//! Sends bodies to an origin: from the work file while it grows, or from a complete object. So a request can be
//! repeated at any time.

pub(super) mod copy;
pub(super) mod once;

use std::convert::Infallible;
use std::future::pending;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use futures_util::{StreamExt, TryStreamExt, stream};
use weir_disks::{RingDisk, RingFile, uring::RingBuf};
use weir_origin::{
    BodyDigest, BodySink, ChangeConditions, ObjectHeaders, OriginError, OriginPart, OriginsHandle, PutCall,
    RemoteBucket, Traffic, Turn, Written,
};
use weir_s3::body::{BodyPlan, Declared};
use weir_store::{Chunk, Etag, Flight, FlightError, FlightHead, Lead, Prepared, Record, Writer};
use weir_types::md5::{LANES, Md5};
use weir_types::meter::{self, Cause};
use weir_types::{Bucket, ByteRange, Checksum, ChecksumKind, ObjectName, limits};
use weir_work::Staged;

use super::parts::Parts;
use crate::fail::Failure;
use crate::object::cold;
use crate::object::get::Whole;
use crate::object::place::Place;
use crate::object::uploads::AtOrigin;
use crate::shard::Shard;

/// The request that a body belongs to.
pub(crate) enum Target {
    /// A new object.
    Object { size: u64, headers: Box<ObjectHeaders>, conditions: ChangeConditions },
    /// A part of an upload.
    Part { size: u64, of: PartOf },
}

/// The upload at the origin, and the part's number.
#[derive(Clone)]
pub struct PartOf {
    pub(crate) upload: String,
    pub(crate) number: u32,
    /// The MD5 that the client has stated for the part.
    pub(super) md5: Option<[u8; 16]>,
    /// The kind of flexible checksum that the origin demands of each part.
    pub(super) checksum: Option<ChecksumKind>,
    /// That checksum, if the client sends it. Without a value, it follows the body.
    pub(super) declared: Option<Checksum>,
}

impl PartOf {
    pub(super) fn of(origin: &AtOrigin, number: u32) -> Self {
        Self {
            upload: origin.id.clone(),
            number,
            md5: None,
            checksum: origin.kept_checksum(),
            declared: None,
        }
    }

    /// Notes the checksums that the client states. The caller must compare them with the body before the part is finished.
    #[must_use]
    pub fn with_sums(self, plan: &BodyPlan) -> Self {
        let declared = match &plan.checksum {
            Some(Declared::Header(expected)) => expected.decode().map(|sum| (sum.kind, sum.value)),
            Some(Declared::Trailer(kind)) => Some((*kind, Vec::new())),
            None => None,
        };
        let declared = declared.map(|(kind, value)| Checksum { kind: kind.kind(), value });
        Self { md5: plan.md5, declared: declared.filter(|sum| Some(sum.kind) == self.checksum), ..self }
    }

    /// Whether the origin checks the part without an MD5.
    pub fn is_checked(&self) -> bool {
        self.declared.is_some()
    }
}

/// The bytes of a body, as far as they have arrived.
#[derive(Clone)]
pub(super) enum Source<'s> {
    Memory(Arc<[u8]>),
    File(Arc<Flight<RingFile>>),
    /// A pending change.
    Stored(&'s Whole<'s>),
    /// An upload that the disk has no room to assemble.
    Parts(&'s Parts<'s>),
}

/// A body that is sent while it arrives. Dropping it breaks the request off, and the origin keeps nothing.
pub struct Outgoing {
    lead: Lead<RingFile>,
    sent: oneshot::Receiver<Result<Written, Failure>>,
}

impl Outgoing {
    /// Begins to send from the writer's work file.
    pub(super) fn begin(
        shard: &Rc<Shard>,
        place: &Place,
        writer: &Writer<RingDisk>,
        md5: Option<[u8; 16]>,
        target: Target,
    ) -> Result<Self, Failure> {
        let lead = Lead::of_upload();
        lead.begin(FlightHead::default(), writer);
        let source = Source::File(lead.flight().clone());
        let (tell, sent) = oneshot::channel();
        let (owner, place) = (shard.clone(), place.clone());
        let sending = async move {
            let done = send(&owner, &place, &source, (md5, None), target).await;
            // The receiver has gone if the body was refused.
            let _ = tell.send(done);
        };
        shard.handle.spawn(shard.subtask(sending)).map_err(|_| Failure::Overloaded("too many tasks"))?;
        Ok(Self { lead, sent })
    }

    /// Records that the first `written` bytes are in the work file and can be sent.
    pub(super) fn advance(&self, written: u64) {
        self.lead.advance(written);
    }

    /// Releases the last piece, once the whole body is known to be correct. Returns the origin's answer.
    pub(crate) async fn finish(self) -> Result<Written, Failure> {
        self.lead.finish();
        let sent = meter::waiting(Cause::Subtask, "", self.sent).await;
        sent.unwrap_or(Err(OriginError::Unsure(Box::new(OriginError::Stopped)).into()))
    }
}

/// Sends a complete body, with its flexible checksum of this kind.
pub(crate) async fn prepared(
    shard: &Shard,
    place: &Place,
    prepared: &Prepared<RingFile>,
    checksum: Option<ChecksumKind>,
    target: Target,
) -> Result<Written, Failure> {
    let source = match (prepared.content(), prepared.flight()) {
        (Some(content), _) => Source::Memory(content.clone()),
        (None, Some(flight)) => Source::File(flight),
        (None, None) => return Err(FlightError::Abandoned.into()),
    };
    let sums = (super::md5_of(&prepared.checksums), checksum.and_then(|kind| prepared.checksum(kind)));
    send(shard, place, &source, sums, target).await
}

pub(super) async fn send(
    shard: &Shard,
    place: &Place,
    source: &Source<'_>,
    (md5, checksum): (Option<[u8; 16]>, Option<Checksum>),
    target: Target,
) -> Result<Written, Failure> {
    let md5 = BodyDigest::new(md5.map(Into::into).unwrap_or_default());
    let to = Destination::of(shard, place)?;
    match target {
        Target::Object { size, headers, conditions } => {
            if goes_in_parts(size) && to.bucket.completes_on(&conditions) {
                match to.in_parts(source, size, (*headers).clone(), conditions.clone()).await {
                    Err(Failure::Origin(error)) if to.bucket.takes_whole_after(&error, size) => {}
                    done => return done,
                }
            }
            let call = PutCall { bytes: size, md5, checksum, headers: *headers, conditions, part: None };
            to.put(source, 0, call, true).await
        }
        Target::Part { size, of } => {
            let (part, checksum) = (Some((of.upload, of.number)), checksum.or(of.declared));
            to.put(source, 0, PutCall { bytes: size, md5, checksum, part, ..PutCall::default() }, true).await
        }
    }
}

pub(super) struct Destination<'s> {
    disk: &'s RingDisk,
    origins: &'s OriginsHandle,
    /// The bucket under its name in the cluster.
    local: &'s Bucket,
    bucket: RemoteBucket,
    name: &'s ObjectName,
}

impl<'s> Destination<'s> {
    pub(super) fn of(shard: &'s Shard, place: &'s Place) -> Result<Self, Failure> {
        let (disk, origins) = (place.volume().disk(), cold::origins(shard, place)?);
        Ok(Self {
            disk,
            origins,
            local: &place.bucket,
            bucket: cold::remote_bucket(place),
            name: &place.name,
        })
    }

    /// The same destination, reached by another handle.
    pub(super) fn by(self, origins: &'s OriginsHandle) -> Self {
        Self { origins, ..self }
    }

    /// Sends a pending change in one request, with its flexible checksum of this kind.
    pub(super) async fn put_stored(
        &self,
        whole: &Whole<'_>,
        (headers, checksum): (ObjectHeaders, Option<ChecksumKind>),
        conditions: ChangeConditions,
    ) -> Result<Written, Failure> {
        let record = whole.record();
        let md5 = BodyDigest::new(super::md5_of(&record.checksums).map(Into::into).unwrap_or_default());
        let checksum = checksum.and_then(|kind| record.checksum_of(kind).cloned());
        self.put(
            &Source::Stored(whole),
            0,
            PutCall { bytes: record.size, md5, checksum, headers, conditions, part: None },
            false,
        )
        .await
    }

    /// Sends one request whose body begins at `start`. If `held`, its last piece waits until the whole body is
    /// known to be correct. If the call has no checksum that the origin is sure to check, the request waits until its bytes have arrived and are hashed.
    async fn put(
        &self,
        source: &Source<'_>,
        start: u64,
        call: PutCall,
        held: bool,
    ) -> Result<Written, Failure> {
        let range = ByteRange { start, len: call.bytes };
        if call.md5.get().is_none() && call.part.as_ref().and(call.checksum.as_ref()).is_none() {
            let md5 = source.md5(self.disk, self.origins, range).await?;
            call.md5.get_or_init(|| md5);
        }
        // Start the request only once the first bytes are ready, because origins close idle connections.
        source.wait_for(range, held).await?;
        let (mut tries, answer) = self.origins.put(&self.bucket, self.name, call);
        let feed = async {
            while let Some(sink) = tries.next().await {
                source.feed(self.disk, range, held, sink).await?;
            }
            pending::<Result<Infallible, Failure>>().await
        };
        match select(pin!(feed), answer).await {
            Either::Left((Err(failure), _)) => Err(failure),
            Either::Left((Ok(never), _)) => match never {},
            Either::Right((written, _)) => Ok(written?),
        }
    }

    /// Sends an object as a multipart upload. It is completed when the whole body is known to be correct.
    async fn in_parts(
        &self,
        source: &Source<'_>,
        size: u64,
        headers: ObjectHeaders,
        conditions: ChangeConditions,
    ) -> Result<Written, Failure> {
        let Staged { upload, parts } = self.stage(source, (size, &[]), headers, drop).await?;
        let done = async {
            source.wait_for(ByteRange { start: size, len: 0 }, true).await?;
            Ok(self
                .origins
                .complete_upload(&self.bucket, self.name, upload.clone(), parts, conditions)
                .await?)
        };
        self.unless_failed(done.await, &upload).await
    }

    /// Sends the parts of a new upload. They have these `sizes`, or the usual one if there are none. `sent` gets the
    /// size of each part that the origin has.
    pub(super) async fn stage(
        &self,
        source: &Source<'_>,
        (size, sizes): (u64, &[u64]),
        headers: ObjectHeaders,
        sent: impl Fn(u64),
    ) -> Result<Staged, Failure> {
        let upload = self.origins.begin_own_upload(&self.bucket, self.name, headers).await?;
        let gate = self.origins.gate(self.local, Traffic::Parts);
        // A part takes its turn when it has arrived, so a slow client holds no turn. Only one part of each object waits
        // for a turn, so a large object does not hold up the others.
        let admit = async |(number, range): (u32, ByteRange)| {
            source
                .wait_for(ByteRange { start: (range.start + range.len).saturating_sub(1), len: 1 }, false)
                .await?;
            Ok::<_, Failure>((number, range, gate.turn().await?))
        };
        let part = async |(number, range, turn): (u32, ByteRange, Turn)| {
            let call =
                PutCall { bytes: range.len, part: Some((upload.clone(), number)), ..PutCall::default() };
            let etag = self.put(source, range.start, call, false).await?.etag;
            turn.succeeded(range.len);
            sent(range.len);
            Ok::<_, Failure>((number, etag.unwrap_or_default()))
        };
        let admitted = stream::iter((1..).zip(cut(size, sizes))).then(&admit);
        let parts =
            admitted.map_ok(&part).try_buffer_unordered(limits::PARTS_MAX as usize).try_collect().await;
        let mut parts: Vec<_> = self.unless_failed(parts, &upload).await?;
        parts.sort_unstable();
        Ok(Staged { upload, parts })
    }

    /// Aborts an upload after a failure.
    async fn unless_failed<T>(&self, done: Result<T, Failure>, upload: &str) -> Result<T, Failure> {
        if done.is_err()
            && let Err(error) = self.origins.abort_upload(&self.bucket, self.name, upload.to_owned()).await
        {
            tracing::warn!("an upload is left at its origin: {error}");
        }
        done
    }
}

/// The ranges of an object's parts: of these sizes, or of the usual one if there are none.
fn cut(size: u64, sizes: &[u64]) -> Vec<ByteRange> {
    let bytes = part_bytes(size);
    let usual = (0..size.div_ceil(bytes)).filter(|_| sizes.is_empty()).map(|at| bytes.min(size - at * bytes));
    let range = |start: &mut u64, len| Some(ByteRange { start: std::mem::replace(start, *start + len), len });
    sizes.iter().copied().chain(usual).scan(0, range).collect()
}

/// A part that the origin will have of a pending object, which came in one request. `None` if it gets no such part.
pub(crate) fn part_of_cut(record: &Record, number: u32) -> Option<OriginPart> {
    let all = Some(cut(record.size, &[])).filter(|_| goes_in_parts(record.size))?;
    let range = *all.get((number as usize).checked_sub(1)?)?;
    Some(OriginPart { range, count: all.len() as u32, etag: record.etag_text() })
}

/// The ETag that S3 gives an object when [`send`] has sent it.
pub(super) async fn etag_at_s3(
    shard: &Shard,
    place: &Place,
    prepared: &Prepared<RingFile>,
) -> Result<Etag, Failure> {
    let is_cut = goes_in_parts(prepared.size);
    if let Some(md5) = super::md5_of(&prepared.checksums).filter(|_| !is_cut) {
        return Ok(Etag::Md5(md5));
    }
    let (disk, origins, content) = (place.volume().disk(), cold::origins(shard, place)?, prepared.bytes());
    let md5 = async |range: ByteRange| {
        let (mut md5, end) = (Md5::default(), range.start + range.len);
        // Parts are whole MiB, so these reads are aligned.
        for offset in (range.start..end).step_by(limits::IO_BUFFER_BYTES) {
            let len = (end - offset).min(limits::IO_BUFFER_BYTES as u64) as usize;
            let bytes =
                Bytes::copy_from_slice(&content.read(disk, Chunk { offset, len, from: 0, to: len }).await?);
            md5 = origins.hash(md5, bytes).await?;
        }
        Ok::<_, Failure>(md5.finish())
    };
    if !is_cut {
        return Ok(Etag::Md5(md5(ByteRange { start: 0, len: prepared.size }).await?));
    }
    let sums: Vec<_> = stream::iter(cut(prepared.size, &[])).map(&md5).buffered(LANES).try_collect().await?;
    let mut of_parts = Md5::default();
    of_parts.update(sums.as_flattened());
    Ok(Etag::Multipart(of_parts.finish(), sums.len() as u32))
}

/// Whether an object is too large for one request, if its origin allows parts.
pub(super) fn goes_in_parts(size: u64) -> bool {
    size > limits::ORIGIN_PUT_BYTES_MAX
}

/// The size of an object's parts: a whole number of MiB, so that there are at most `PARTS_MAX`.
fn part_bytes(size: u64) -> u64 {
    size.div_ceil(u64::from(limits::PARTS_MAX)).next_multiple_of(1 << 20).max(limits::ORIGIN_PART_BYTES)
}

impl Source<'_> {
    /// Waits until a request with this range can begin.
    async fn wait_for(&self, range: ByteRange, held: bool) -> Result<(), Failure> {
        match self {
            Self::File(flight) if range.len == 0 && held => flight.finished().await?,
            Self::File(flight) => drop(flight.wait(range.start).await?),
            Self::Memory(_) | Self::Stored(_) | Self::Parts(_) => {}
        }
        Ok(())
    }

    /// Sends a range as the body of one attempt of a request. Returns when the range is sent or the attempt has ended.
    async fn feed(
        &self,
        disk: &RingDisk,
        range: ByteRange,
        held: bool,
        mut sink: BodySink,
    ) -> Result<(), Failure> {
        let end = range.start + range.len;
        let mut at = range.start;
        while at < end {
            let bytes = self.piece(disk, at, end).await?;
            at += bytes.len() as u64;
            if let Self::File(flight) = self
                && held
                && at == end
            {
                flight.finished().await?;
            }
            if !sink.send(bytes).await {
                return Ok(());
            }
        }
        Ok(())
    }

    /// The MD5 of a range, once all of it has arrived.
    async fn md5(
        &self,
        disk: &RingDisk,
        origins: &OriginsHandle,
        range: ByteRange,
    ) -> Result<[u8; 16], Failure> {
        let end = range.start + range.len;
        let (mut at, mut md5) = (range.start, Md5::default());
        while at < end {
            let bytes = self.piece(disk, at, end).await?;
            at += bytes.len() as u64;
            md5 = origins.hash(md5, bytes).await?;
        }
        Ok(md5.finish())
    }

    /// The next bytes from `at` on, once they have arrived: at least one, and none from `end` on.
    pub(super) async fn piece(&self, disk: &RingDisk, at: u64, end: u64) -> Result<Bytes, Failure> {
        let most = (end - at).min(limits::IO_BUFFER_BYTES as u64) as usize;
        let bytes = match self {
            Self::Memory(content) => {
                Bytes::copy_from_slice(content.get(at as usize..at as usize + most).unwrap_or_default())
            }
            Self::Stored(whole) => {
                // Each read ends at a block, so the next one verifies no block again.
                let len =
                    (most as u64).min(limits::IO_BUFFER_BYTES as u64 - at % limits::IO_BUFFER_BYTES as u64);
                let mut bytes = Vec::with_capacity(most);
                let keep = async |piece: RingBuf, range| {
                    bytes.extend_from_slice(piece.get::<Range<usize>>(range).unwrap_or_default());
                    Ok(())
                };
                whole.read(ByteRange { start: at, len }, keep).await?;
                bytes.into()
            }
            Self::Parts(parts) => parts.read(at, most as u64).await?,
            Self::File(flight) => {
                flight.wait(at).await?;
                Bytes::copy_from_slice(&flight.read(disk, at, most).await?)
            }
        };
        if bytes.is_empty() {
            return Err(FlightError::Store(format!("the body ended at {at} bytes: expected {end}")).into());
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_never_too_many_parts() {
        let check = |size: u64, expected: u64| {
            let bytes = part_bytes(size);
            assert_eq!(bytes, expected, "{size}");
            assert!(size.div_ceil(bytes) <= u64::from(limits::PARTS_MAX), "{size}");
        };
        check(64 << 20, 8 << 20);
        check(80_000 << 20, 8 << 20);
        check((80_000 << 20) + 1, 9 << 20);
        check(limits::OBJECT_BYTES_MAX, 525 << 20);
    }
}
