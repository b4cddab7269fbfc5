//! Parts that go to the origin without a local copy.

use bytes::Bytes;
use weir_conn::{Conn, full};
use weir_disks::committer::now_ns;
use weir_origin::{BodyDigest, OriginsHandle, PutCall};
use weir_s3::S3Code;
use weir_s3::body::BodyPlan;
use weir_s3::flexible::{FlexibleKind, StoredChecksum};
use weir_s3::uploads::PartView;
use weir_store::{Etag, Expected};
use weir_types::{ByteRange, Checksum, limits};

use super::of_upload;
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::remote_write::PartOf;
use crate::object::remote_write::send::once::{Passage, Sums};
use crate::object::source::Source;
use crate::object::uploads::{self, Upload};
use crate::object::{cold, put};
use crate::shard::Shard;

/// A part whose bytes are arriving.
struct PassingPart<'p> {
    origins: &'p OriginsHandle,
    place: &'p Place,
    part: &'p PartOf,
    bytes: u64,
    passage: Passage,
}

impl<'p> PassingPart<'p> {
    async fn begin(
        (shard, place): (&'p Shard, &'p Place),
        part: &'p PartOf,
        bytes: u64,
    ) -> Result<Self, Failure> {
        let origins = cold::origins(shard, place)?;
        let value = part.declared.as_ref().map(|sum| sum.value.clone()).unwrap_or_default();
        let call = PutCall {
            bytes,
            md5: BodyDigest::new(part.md5.map(Into::into).unwrap_or_default()),
            checksum: part.checksum.map(|kind| Checksum { kind, value }),
            part: Some((part.upload.clone(), part.number)),
            ..PutCall::default()
        };
        Ok(Self { origins, place, part, bytes, passage: Passage::begin(origins, place, call).await })
    }

    async fn add(&mut self, piece: Bytes) -> Result<(), Failure> {
        self.passage.add(piece).await.map_err(|failure| of_upload(failure, self.part.upload.clone()))
    }

    /// Ends the request of a part that is complete and correct. `checksum` is the one that its client gets.
    async fn finish(self, sums: &[Checksum], checksum: Option<StoredChecksum>) -> Result<PartView, Failure> {
        let Self { origins, place, part, bytes, passage } = self;
        let written = passage.finish(origins, place, (sums, part.checksum)).await;
        let etag =
            written.map_err(|failure| of_upload(failure, part.upload.clone()))?.etag.unwrap_or_default();
        Ok(PartView { number: part.number, size: bytes, mtime_ns: now_ns(), etag, checksum })
    }
}

impl PartOf {
    /// Passes a client's body on. The inner error says that the body is not as `plan` announces it.
    pub async fn pass(
        &self,
        shard: &Shard,
        (conn, body): (&mut Conn, &mut Body),
        place: &Place,
        plan: &BodyPlan,
    ) -> Result<weir_s3::Result<PartView>, Failure> {
        let Some(bytes) = plan.length else { return Ok(Err(S3Code::MissingContentLength.into())) };
        let mut passage = PassingPart::begin((shard, place), self, bytes).await?;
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
        let mut passage = PassingPart::begin((shard, place), self, range.len).await?;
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
