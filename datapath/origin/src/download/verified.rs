//! Turns the body of a GET into the chunks that its reader gets. Every byte is correct: a broken stream is resumed at the byte
//! where it broke, from the same version of the object, or it ends with an error.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use weir_types::checksum::Hasher;

use super::ahead::Source;
use super::version::Version;
use crate::OriginError;
use crate::rest::Body;

struct Verified {
    version: Arc<Version>,
    source: Source,
    left: u64,
    /// Set if the origin gave a checksum and the whole object is read.
    hasher: Option<Hasher>,
}

/// The chunks of a body. Do not poll the stream after an error, or after its last byte.
pub(super) fn chunks(
    version: Arc<Version>,
    mut body: Body,
) -> BoxStream<'static, Result<Bytes, OriginError>> {
    let range = version.range;
    if range.len == 0 {
        let end = async move {
            body.end(&version.shared).await.err().map(|why| Err(version.broken(range.start, why)))
        };
        return stream::once(end).filter_map(std::future::ready).boxed();
    }
    let checksum = version.facts.checksum.as_ref().filter(|_| range.len == version.facts.size);
    let hasher = checksum.map(|checksum| Hasher::new(checksum.kind));
    let state =
        Box::new(Verified { source: Source::new(version.clone(), body), version, left: range.len, hasher });
    let step = |mut state: Box<Verified>| async move {
        let next = state.next().await.inspect_err(|error| {
            state.version.shared.counters.failures.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%error, "origin stream");
        });
        Some((next, state))
    };
    stream::unfold(state, step).boxed()
}

impl Verified {
    /// The next chunk. The last one follows only a matching checksum, so a reader that got all bytes got the right ones.
    async fn next(&mut self) -> Result<Bytes, OriginError> {
        let mut bytes = Bytes::new();
        while bytes.is_empty() {
            bytes = self.source.next().await?;
        }
        self.hasher.iter_mut().for_each(|hasher| hasher.update(&bytes));
        self.version.shared.counters.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.left -= bytes.len() as u64;
        let got = self.hasher.take_if(|_| self.left == 0).map(Hasher::finish);
        match got.zip(self.version.facts.checksum.as_ref()) {
            Some((got, expected)) if got != *expected => {
                let (kind, place) = (expected.kind.as_str(), self.version.place());
                Err(OriginError::Checksum { place, kind, got: got.hex(), expected: expected.hex() })
            }
            _ => Ok(bytes),
        }
    }
}
