//! Sends bodies to an origin: from the work file while it grows, or from a complete object. So a request can be
//! repeated at any time.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use futures_util::{StreamExt, TryStreamExt, stream};
use weir_disks::{RingDisk, RingFile};
use weir_origin::{
    BodyDigest, BodySink, ChangeConditions, ObjectHeaders, OriginError, OriginsHandle, PutCall, RemoteBucket,
    Traffic, Turn, Written,
};
use weir_store::{Flight, FlightError, FlightHead, Lead, Prepared, Writer};
use weir_types::md5::Md5;
use weir_types::{Bucket, ByteRange, Checksum, ChecksumKind, ObjectName, limits};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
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
}

impl PartOf {
    /// Notes the MD5 that the client states. The caller must compare it with the body before the part is finished.
    #[must_use]
    pub fn with_md5(self, md5: Option<[u8; 16]>) -> Self {
        Self { md5, ..self }
    }
}

/// The bytes of a body, as far as they have arrived.
#[derive(Clone)]
enum Source {
    Memory(Arc<[u8]>),
    File(Arc<Flight<RingFile>>),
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
        shard.handle.spawn(sending).map_err(|_| Failure::Overloaded("no room for another task"))?;
        Ok(Self { lead, sent })
    }

    /// Records that the first `written` bytes are in the work file and can be sent.
    pub(super) fn advance(&self, written: u64) {
        self.lead.advance(written);
    }

    /// Releases the last piece, once the whole body is known to be correct. Returns the origin's answer.
    pub(crate) async fn finish(self) -> Result<Written, Failure> {
        self.lead.finish();
        self.sent.await.unwrap_or(Err(OriginError::Unsure(Box::new(OriginError::Stopped)).into()))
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

async fn send(
    shard: &Shard,
    place: &Place,
    source: &Source,
    (md5, checksum): (Option<[u8; 16]>, Option<Checksum>),
    target: Target,
) -> Result<Written, Failure> {
    let md5 = BodyDigest::new(md5.map(Into::into).unwrap_or_default());
    let (disk, origins) = (place.volume().disk(), cold::origins(shard, place)?);
    let to = Destination {
        disk,
        origins,
        local: &place.bucket,
        bucket: cold::remote_bucket(place),
        name: &place.name,
    };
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
            let part = Some((of.upload, of.number));
            to.put(source, 0, PutCall { bytes: size, md5, checksum, part, ..PutCall::default() }, true).await
        }
    }
}

struct Destination<'s> {
    disk: &'s RingDisk,
    origins: &'s OriginsHandle,
    /// The bucket under its name in the cluster.
    local: &'s Bucket,
    bucket: RemoteBucket,
    name: &'s ObjectName,
}

impl Destination<'_> {
    /// Sends one request whose body begins at `start`. If `held`, its last piece waits until the whole body is
    /// known to be correct. If the call has no MD5, the request waits until its bytes have arrived and are hashed.
    async fn put(&self, source: &Source, start: u64, call: PutCall, held: bool) -> Result<Written, Failure> {
        let range = ByteRange { start, len: call.bytes };
        if call.md5.get().is_none() {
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
        source: &Source,
        size: u64,
        headers: ObjectHeaders,
        conditions: ChangeConditions,
    ) -> Result<Written, Failure> {
        let upload = self.origins.begin_own_upload(&self.bucket, self.name, headers).await?;
        let (bytes, gate) = (part_bytes(size), self.origins.gate(self.local, Traffic::Parts));
        // A part takes its turn when it has arrived, so a slow client holds no turn. Only one part of each object waits
        // for a turn, so a large object does not hold up the others.
        let admit = async |number: u32| {
            let start = u64::from(number - 1) * bytes;
            let range = ByteRange { start, len: bytes.min(size - start) };
            source.wait_for(ByteRange { start: start + range.len - 1, len: 1 }, false).await?;
            Ok::<_, Failure>((number, range, gate.turn().await?))
        };
        let part = async |(number, range, turn): (u32, ByteRange, Turn)| {
            let call =
                PutCall { bytes: range.len, part: Some((upload.clone(), number)), ..PutCall::default() };
            let etag = self.put(source, range.start, call, false).await?.etag;
            turn.succeeded(range.len);
            Ok::<_, Failure>((number, etag.unwrap_or_default()))
        };
        let done = async {
            let admitted = stream::iter(1..=size.div_ceil(bytes) as u32).then(&admit);
            let parts = admitted.map_ok(&part).try_buffer_unordered(limits::PARTS_MAX as usize);
            let mut parts: Vec<_> = parts.try_collect().await?;
            parts.sort_unstable();
            source.wait_for(ByteRange { start: size, len: 0 }, true).await?;
            let upload = upload.clone();
            let done = self.origins.complete_upload(&self.bucket, self.name, upload, parts, conditions);
            Ok(done.await?)
        };
        let done: Result<Written, Failure> = done.await;
        if done.is_err()
            && let Err(error) = self.origins.abort_upload(&self.bucket, self.name, upload).await
        {
            tracing::warn!("an upload is left at its origin: {error}");
        }
        done
    }
}

/// Whether an object is too large for one request, if its origin allows parts.
pub(super) fn goes_in_parts(size: u64) -> bool {
    size > limits::ORIGIN_PUT_BYTES_MAX
}

/// The size of an object's parts: a whole number of MiB, so that there are at most `PARTS_MAX`.
fn part_bytes(size: u64) -> u64 {
    size.div_ceil(u64::from(limits::PARTS_MAX)).next_multiple_of(1 << 20).max(limits::ORIGIN_PART_BYTES)
}

impl Source {
    /// Waits until a request with this range can begin.
    async fn wait_for(&self, range: ByteRange, held: bool) -> Result<(), Failure> {
        match self {
            Self::File(flight) if range.len == 0 && held => flight.finished().await?,
            Self::File(flight) => drop(flight.wait(range.start).await?),
            Self::Memory(_) => {}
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
    async fn piece(&self, disk: &RingDisk, at: u64, end: u64) -> Result<Bytes, Failure> {
        let most = (end - at).min(limits::IO_BUFFER_BYTES as u64) as usize;
        let bytes = match self {
            Self::Memory(content) => {
                Bytes::copy_from_slice(content.get(at as usize..at as usize + most).unwrap_or_default())
            }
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
