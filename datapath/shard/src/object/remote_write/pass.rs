//! Writes for which there is no disk, or no room on it: the body goes to the origin without a local copy.

use std::sync::Arc;

use weir_cache::back::Risk;
use weir_conn::{Conn, full};
use weir_origin::{BodyDigest, PutCall};
use weir_store::{Attrs, FlightHead, Record, StoreError};
use weir_types::{Checksum, ChecksumKind, limits};

use super::send::once::{Passage, Sums};
use super::{Mode, RemoteWrite, as_remote, back};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::{cold, pending, put};

/// Whether a body of this size goes to the origin without a copy. Cached objects give way beforehand only if the copy will stay
/// or is small. Otherwise the body needs room that the disk has at present.
pub async fn is_passed(place: &Place, size: Option<u64>) -> Result<bool, Failure> {
    let stays = || place.writes_back() || place.view.cache.of(&place.bucket, place.name.as_str()).pinned;
    match size.filter(|size| *size > limits::JOURNAL_OBJECT_BYTES_MAX && !stays()) {
        Some(bytes) => is_refused(place, size, put::spare_room(place, bytes)).await,
        None => must_be_passed(place, size).await,
    }
}

/// Whether a body has no room even after cached objects have given way. A small body needs none: it fits in the journal.
pub async fn must_be_passed(place: &Place, size: Option<u64>) -> Result<bool, Failure> {
    is_refused(place, size, put::room_or_origin(place, size)).await
}

async fn is_refused(
    place: &Place,
    size: Option<u64>,
    room: impl Future<Output = Result<(), Failure>>,
) -> Result<bool, Failure> {
    if place.stands_in() && place.expect_disk().is_err() {
        return Ok(true);
    }
    match room.await {
        Ok(()) => Ok(false),
        Err(Failure::Full(_) | Failure::Store(StoreError::NoSpace(_))) if size.is_some() => {
            Ok(size > Some(limits::JOURNAL_OBJECT_BYTES_MAX))
        }
        Err(failure) => Err(failure),
    }
}

/// A body that has arrived, and of which the origin lacks at least the last piece.
pub struct Passing<'s> {
    write: RemoteWrite<'s>,
    passage: Passage,
    /// Bytes received.
    pub size: u64,
    /// The computed checksums.
    pub checksums: Vec<Checksum>,
}

impl<'s> RemoteWrite<'s> {
    /// Receives a body of known length and sends it on.
    pub async fn pass(
        mut self,
        conn: &mut Conn,
        body: &mut Body,
        kinds: &[ChecksumKind],
    ) -> Result<Passing<'s>, Failure> {
        let bytes = body.announced().ok_or(Failure::Overloaded(
            "a body without a length needs a disk, and this node has none in service: send Content-Length",
        ))?;
        let (shard, place) = self.mode.key();
        // The body cannot be sent again, so the wait for earlier changes comes before it.
        back::choose_mode(
            shard,
            place,
            pending::queue(shard, place).as_deref(),
            Risk::NeedsOrigin,
            &mut self.conditions,
        )
        .await?;
        self.mode = Mode::Through(self.mode.into_through()?);
        let (shard, place) = self.mode.key();
        let md5 = BodyDigest::new(self.md5.map(Into::into).unwrap_or_default());
        let (headers, conditions) = (self.headers.clone(), self.conditions.clone());
        // An origin that refuses the flexible checksum of a streamed body would need that body again.
        let call = PutCall { bytes, md5, headers, conditions, ..PutCall::default() };
        let mut passage = Passage::begin(cold::origins(shard, place)?, place, call).await;
        let mut sums = Sums::of(kinds.iter().copied().filter(|kind| *kind != ChecksumKind::None));
        let (mut buf, mut size) = (full(conn.handle.buffers().heap(limits::IO_BUFFER_BYTES)), 0);
        while !body.at_end() {
            let n;
            (buf, n) = body.fill(conn, buf, 0).await?;
            let piece = bytes::Bytes::copy_from_slice(buf.get(..n).unwrap_or_default());
            sums.update(&piece);
            size += n as u64;
            passage.add(piece).await?;
        }
        Ok(Passing { write: self, passage, size, checksums: sums.finish() })
    }
}

impl Passing<'_> {
    /// Refuses a body that differs from the stated checksums.
    pub fn check(&self, stated: &[Checksum]) -> Result<(), Failure> {
        for stated in stated.iter().filter(|sum| sum.kind != ChecksumKind::None) {
            let got = self.checksums.iter().find(|sum| sum.kind == stated.kind);
            if got != Some(stated) {
                let (expected, got) = (stated.hex(), got.map(Checksum::hex).unwrap_or_default());
                return Err(StoreError::ChecksumMismatch { kind: stated.kind, expected, got }.into());
            }
        }
        Ok(())
    }

    /// Sends the last piece, because the body is correct. Returns the object's metadata.
    pub async fn finish(self, mut attrs: Attrs) -> Result<Arc<Record>, Failure> {
        let Self { write, passage, .. } = self;
        write.headers.fields().store_in(&mut attrs.custom);
        let (shard, place) = write.mode.key();
        let queue = pending::queue(shard, place);
        let _turn =
            back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut Default::default())
                .await?;
        let mut through = write.mode.into_through()?;
        through.prepare_to_send().await?;
        let origins = cold::origins(&through.shard, &through.place)?;
        let written = passage.finish(origins, &through.place, (&self.checksums, write.checksum)).await;
        let written = through.answered(written).await?;
        let head = FlightHead { size: Some(self.size), attrs: as_remote(&through.place, attrs, written) };
        let record = cold::record_of(&through.place, &head);
        through.write.stored(&record);
        Ok(Arc::new(Record { checksums: self.checksums, ..record }))
    }
}
