//! Writes for which the disk has no room: the body goes to the origin without a local copy. The body cannot be sent
//! again, so a request that fails on the way is not repeated.

use std::sync::Arc;

use bytes::Bytes;
use weir_cache::back::Risk;
use weir_conn::{Conn, full};
use weir_origin::{BodyDigest, BodySink, BodyTries, Call, OriginError, PutCall, Written};
use weir_store::{Attrs, FlightHead, Record, StoreError};
use weir_types::checksum::Hasher;
use weir_types::{Checksum, ChecksumKind, limits};

use super::{RemoteWrite, as_remote, back, md5_of};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::{cold, pending, put};

/// Whether a body of this size must be passed on without a copy. A small body needs no room: it fits in the journal.
pub async fn is_passed(place: &Place, size: Option<u64>) -> Result<bool, Failure> {
    match put::room_or_origin(place, size).await {
        Ok(()) => Ok(false),
        Err(Failure::Full(_) | Failure::Store(StoreError::NoSpace(_))) if size.is_some() => {
            Ok(size > Some(limits::JOURNAL_OBJECT_BYTES_MAX))
        }
        Err(failure) => Err(failure),
    }
}

/// A body that has been sent to the origin, except for its last piece.
pub struct Passing<'s> {
    through: RemoteWrite<'s>,
    tries: BodyTries,
    sink: BodySink,
    last: Bytes,
    md5: BodyDigest,
    answer: Call<Written>,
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
        let md5 = BodyDigest::new(self.md5.map(Into::into).unwrap_or_default());
        let call = PutCall {
            bytes: body.announced().ok_or_else(|| Failure::Full(place.fill_in_words()))?,
            md5: md5.clone(),
            // An origin that refuses it would need the body again.
            checksum: None,
            headers: self.headers.clone(),
            conditions: self.conditions.clone(),
            part: None,
        };
        let origins = cold::origins(shard, place)?;
        let (mut tries, answer) = origins.put(&cold::remote_bucket(place), &place.name, call);
        let Some(mut sink) = tries.next().await else { return Err(failure_of(tries, answer).await) };
        let computed = kinds.iter().filter(|kind| **kind != ChecksumKind::None);
        let mut hashers: Vec<Hasher> = computed.map(|kind| Hasher::new(*kind)).collect();
        let (mut last, mut size) = (Bytes::new(), 0);
        let mut buf = full(conn.handle.buffers().heap(limits::IO_BUFFER_BYTES));
        while !body.at_end() {
            let n;
            (buf, n) = body.fill(conn, buf, 0).await?;
            let bytes = buf.get(..n).unwrap_or_default();
            hashers.iter_mut().for_each(|hasher| hasher.update(bytes));
            size += n as u64;
            let piece = std::mem::replace(&mut last, Bytes::copy_from_slice(bytes));
            if !piece.is_empty() && !sink.send(piece).await {
                return Err(failure_of(tries, answer).await);
            }
        }
        let checksums = hashers.into_iter().map(Hasher::finish).collect();
        Ok(Passing { through: self, tries, sink, last, md5, answer, size, checksums })
    }
}

/// The reason why the origin stopped accepting bytes. The body is gone, so the request cannot be retried.
async fn failure_of(tries: BodyTries, answer: Call<Written>) -> Failure {
    drop(tries);
    match answer.await {
        Err(OriginError::Stopped) | Ok(_) => {
            Failure::Overloaded("the origin broke the request off: try again")
        }
        Err(error) => error.into(),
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
        self.through.headers.fields().store_in(&mut attrs.custom);
        let Self { through, tries, mut sink, last, md5, answer, .. } = self;
        let (shard, place) = through.mode.key();
        let queue = pending::queue(shard, place);
        let _turn =
            back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut Default::default())
                .await?;
        let mut through = through.mode.into_through()?;
        through.prepare_to_send().await?;
        if let Some(sum) = md5_of(&self.checksums) {
            // This fails only if the client has stated the same MD5.
            let _ = md5.set(sum);
        }
        // If the origin has ended the request, its answer says why.
        sink.send(last).await;
        drop((sink, tries));
        let written = match answer.await {
            // The origin client wanted a retry, which is impossible here. The origin may or may not have the object.
            Err(OriginError::Stopped) => Err(OriginError::Unsure(Box::new(OriginError::Stopped))),
            written => written,
        };
        let written = through.answered(written.map_err(Failure::from)).await?;
        let head = FlightHead { size: Some(self.size), attrs: as_remote(&through.place, attrs, written) };
        let record = cold::record_of(&through.place, &head);
        through.write.stored(&record);
        Ok(Arc::new(Record { checksums: self.checksums, ..record }))
    }
}
