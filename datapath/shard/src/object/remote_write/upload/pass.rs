//! Parts that go to the origin without a local copy. A small one waits in memory, so its request can be repeated. After a
//! temporary failure of any other one, the client gets 503 and sends it again.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use weir_conn::{Conn, full};
use weir_disks::committer::now_ns;
use weir_origin::{BodyDigest, PutCall, Written};
use weir_s3::S3Code;
use weir_s3::body::{BodyPlan, Declared};
use weir_s3::flexible::{FlexibleKind, StoredChecksum};
use weir_s3::uploads::PartView;
use weir_store::{Etag, Expected};
use weir_types::{ByteRange, Checksum, limits};

use super::of_upload;
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::remote_write::send::once::{Once, Sums};
use crate::object::remote_write::{PartOf, md5_of};
use crate::object::source::Source;
use crate::object::uploads::{self, Upload};
use crate::object::{cold, put};
use crate::shard::Shard;

/// The largest part that waits in memory, in bytes. Most SDKs send parts of 5 to 16 MiB.
const HELD_PART_BYTES_MAX: u64 = 16 << 20;
/// Bytes of all parts that wait in this node's memory.
const HELD_BYTES_MAX: u64 = 256 << 20;

static HELD_BYTES: AtomicU64 = AtomicU64::new(0);

/// A part in memory, with its share of [`HELD_BYTES_MAX`].
struct Held {
    pieces: Vec<Bytes>,
    bytes: u64,
}

impl Held {
    fn reserve(bytes: u64) -> Option<Self> {
        let add = |held: u64| {
            (bytes <= HELD_PART_BYTES_MAX && held + bytes <= HELD_BYTES_MAX).then(|| held + bytes)
        };
        HELD_BYTES.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Self { pieces: Vec::new(), bytes })
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        HELD_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The way of a part to the origin.
enum Way {
    Held(Held),
    Streamed(Once),
}

/// A part whose bytes are arriving.
struct Passage<'p> {
    shard: &'p Shard,
    place: &'p Place,
    part: &'p PartOf,
    bytes: u64,
    way: Way,
}

impl<'p> Passage<'p> {
    /// `stated` is the flexible checksum, if the client has sent it before the body.
    async fn begin(
        (shard, place): (&'p Shard, &'p Place),
        part: &'p PartOf,
        bytes: u64,
        stated: Option<StoredChecksum>,
    ) -> Result<Self, Failure> {
        let way = match Held::reserve(bytes) {
            Some(held) => Way::Held(held),
            None => {
                let value = stated.map(|sum| sum.value).unwrap_or_default();
                let call = part.call(bytes, part.md5, part.checksum.map(|kind| Checksum { kind, value }));
                Way::Streamed(Once::begin(cold::origins(shard, place)?, place, call).await)
            }
        };
        Ok(Self { shard, place, part, bytes, way })
    }

    async fn add(&mut self, piece: Bytes) -> Result<(), Failure> {
        match &mut self.way {
            Way::Held(held) => held.pieces.push(piece),
            Way::Streamed(request) => {
                request.send(piece).await.map_err(|failure| of_upload(failure, self.part.upload.clone()))?;
            }
        }
        Ok(())
    }

    /// Ends the request of a part that is complete and correct. `checksum` is the one that its client gets.
    async fn finish(self, sums: &[Checksum], checksum: Option<StoredChecksum>) -> Result<PartView, Failure> {
        let Self { shard, place, part, bytes, way } = self;
        let written = match way {
            Way::Streamed(request) => request.finish(sums).await,
            Way::Held(held) => {
                let demanded = sums.iter().find(|sum| Some(sum.kind) == part.checksum).cloned();
                send_held(shard, place, &held, part.call(bytes, md5_of(sums), demanded)).await
            }
        };
        let etag =
            written.map_err(|failure| of_upload(failure, part.upload.clone()))?.etag.unwrap_or_default();
        Ok(PartView { number: part.number, size: bytes, mtime_ns: now_ns(), etag, checksum })
    }
}

async fn send_held(shard: &Shard, place: &Place, held: &Held, call: PutCall) -> Result<Written, Failure> {
    let (mut tries, answer) =
        cold::origins(shard, place)?.put(&cold::remote_bucket(place), &place.name, call);
    let feed = async {
        while let Some(mut sink) = tries.next().await {
            for piece in &held.pieces {
                if !sink.send(piece.clone()).await {
                    break;
                }
            }
        }
        std::future::pending().await
    };
    Ok(futures_util::future::select(answer, std::pin::pin!(feed)).await.factor_first().0?)
}

impl PartOf {
    fn call(&self, bytes: u64, md5: Option<[u8; 16]>, checksum: Option<Checksum>) -> PutCall {
        let (md5, part) =
            (BodyDigest::new(md5.map(Into::into).unwrap_or_default()), (self.upload.clone(), self.number));
        PutCall { bytes, md5, checksum, part: Some(part), ..PutCall::default() }
    }

    /// Passes a client's body on. The inner error says that the body is not as `plan` announces it.
    pub async fn pass(
        &self,
        shard: &Shard,
        (conn, body): (&mut Conn, &mut Body),
        place: &Place,
        plan: &BodyPlan,
    ) -> Result<weir_s3::Result<PartView>, Failure> {
        let Some(bytes) = plan.length else { return Ok(Err(S3Code::MissingContentLength.into())) };
        let stated = match &plan.checksum {
            Some(Declared::Header(expected)) => expected.decode(),
            Some(Declared::Trailer(_)) | None => None,
        };
        let mut passage = Passage::begin((shard, place), self, bytes, stated).await?;
        let (mut sums, mut buf) =
            (Sums::of(plan.kinds()), full(conn.handle.buffers().heap(limits::IO_BUFFER_BYTES)));
        while !body.at_end() {
            let n;
            (buf, n) = body.fill(conn, buf, 0).await?;
            if n == 0 || body.received() > bytes {
                break;
            }
            let piece = Bytes::copy_from_slice(buf.get(..n).unwrap_or_default());
            sums.update(&piece);
            passage.add(piece).await?;
        }
        let sums = sums.finish();
        match body.aws_trailers().and_then(|trailers| plan.verify(body.received(), &sums, &trailers)) {
            Ok(checksum) => passage.finish(&sums, checksum).await.map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Passes a range of a source on. The result has the checksum of this kind.
    pub async fn pass_copy(
        &self,
        shard: &Shard,
        place: &Place,
        (source, range): (Source<'_>, ByteRange),
        kind: Option<FlexibleKind>,
    ) -> Result<PartView, Failure> {
        let mut passage = Passage::begin((shard, place), self, range.len, None).await?;
        let mut sums = Sums::of(kind.map(FlexibleKind::kind));
        let add = async |piece: Bytes| {
            sums.update(&piece);
            passage.add(piece).await
        };
        source.read(shard, range, add).await?;
        let sums = sums.finish();
        passage.finish(&sums, sums.iter().find_map(StoredChecksum::full)).await
    }
}

impl Upload {
    /// Stores an empty part in the place of a passed one, if the origin cannot be asked for its parts.
    pub async fn note_passed(&self, shard: &Shard, place: &Place, part: &PartView) -> Result<(), Failure> {
        let Some(local) = self.local.as_ref().filter(|_| !self.may_have_other_parts(place)) else {
            return Ok(());
        };
        let writer = place.volume().writer(&put::options(Some(0), place.durability(), &[])).await?;
        let empty = writer.finish(&Expected { size: Some(0), checksums: Vec::new() }).await?;
        let etag = Some(Etag::Text(uploads::passed_etag(part)));
        uploads::put_part(shard, place, &local.id, part.number, empty, etag).await.map(drop)
    }
}
