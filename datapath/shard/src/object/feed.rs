//! An answer of an origin, read by position in the object.

use bytes::Bytes;
use weir_origin::{Chunks, OriginError, OriginStream};
use weir_types::Checksum;
use weir_types::checksum::Hasher;

use crate::object::cold;
use crate::object::place::Place;

/// The unread bytes of an answer.
pub(super) struct Feed {
    /// `None` if `held` has all bytes.
    chunks: Option<Chunks>,
    /// The rest of the last chunk.
    held: Bytes,
    /// Position of the next byte in the object.
    pub(super) at: u64,
    /// Position after the last byte.
    pub(super) end: u64,
    check: Option<Box<Check>>,
}

/// A checksum that the origin's client does not compare by itself.
struct Check {
    hasher: Hasher,
    expected: Checksum,
    place: String,
}

impl Check {
    fn finish(self) -> Result<(), OriginError> {
        let (got, expected, place) = (self.hasher.finish(), self.expected, self.place);
        if got == expected {
            return Ok(());
        }
        Err(OriginError::Checksum {
            place,
            kind: got.kind.as_str(),
            got: got.hex(),
            expected: expected.hex(),
        })
    }
}

impl From<OriginStream> for Feed {
    fn from(OriginStream { chunks, range, .. }: OriginStream) -> Self {
        Self {
            chunks: Some(chunks),
            held: Bytes::new(),
            at: range.start,
            end: range.start + range.len,
            check: None,
        }
    }
}

impl Feed {
    /// An answer that passes the disks. A whole object is verified like one that enters the cache.
    pub(super) fn verified(place: &Place, stream: OriginStream) -> Self {
        let md5 = cold::md5_to_check(place, &stream.facts).filter(|_| stream.range.len == stream.facts.size);
        let check = md5.map(|expected| {
            let place = format!("{}/{}", place.bucket, place.name);
            Box::new(Check { hasher: Hasher::new(expected.kind), expected, place })
        });
        Self { check, ..stream.into() }
    }

    /// Bytes from position `at` on that a previous owner has sent in place of the origin.
    pub(super) fn of_bytes(at: u64, held: Bytes) -> Self {
        Self { chunks: None, at, end: at + held.len() as u64, held, check: None }
    }

    /// See [`Chunks::follow_client`].
    pub(super) fn follow_client(&mut self, room: usize) {
        self.chunks.iter_mut().for_each(|chunks| chunks.follow_client(room));
    }

    /// The next bytes from position `from` on and before `until`. Earlier bytes are discarded. `None` if there are no
    /// such bytes.
    pub(super) async fn next(&mut self, from: u64, until: u64) -> Result<Option<Bytes>, OriginError> {
        while self.at < until.min(self.end) {
            if self.held.is_empty() {
                let chunks = self.chunks.as_mut().ok_or(OriginError::Stopped)?;
                self.held = chunks.next_chunk().await?.ok_or(OriginError::Stopped)?;
                self.check.iter_mut().for_each(|check| check.hasher.update(&self.held));
                self.check.take_if(|_| chunks.left() == 0).map_or(Ok(()), |check| check.finish())?;
            }
            let is_wanted = self.at >= from;
            let most = if is_wanted { until } else { from } - self.at;
            let bytes = self.held.split_to(most.min(self.held.len() as u64) as usize);
            self.at += bytes.len() as u64;
            if is_wanted {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }
}
