//! Bodies that go to the origin without a local copy. A small one waits in memory, so its request can be retried. Any
//! other one is sent while it arrives, and after a temporary failure its client gets 503.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use weir_origin::{BodyDigest, BodySink, BodyTries, Call, OriginError, OriginsHandle, PutCall, Written};
use weir_types::checksum::Hasher;
use weir_types::{Checksum, ChecksumKind, limits};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
use crate::object::remote_write::md5_of;

/// The largest body that waits in memory, in bytes. Most SDKs send parts of 5 to 16 MiB.
const HELD_BODY_BYTES_MAX: u64 = 16 << 20;
/// Bytes of all bodies that wait in this node's memory, before it is fitted to the memory limit.
const HELD_BYTES_MAX: usize = 256 << 20;

static HELD_BYTES: AtomicU64 = AtomicU64::new(0);

/// A body in memory, with its share of [`HELD_BYTES_MAX`].
pub(crate) struct Held {
    pieces: Vec<Bytes>,
    bytes: u64,
}

impl Held {
    fn reserve(bytes: u64) -> Option<Self> {
        let add = |held: u64| {
            (bytes <= HELD_BODY_BYTES_MAX && held + bytes <= limits::fitted(HELD_BYTES_MAX) as u64)
                .then(|| held + bytes)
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

/// The way of a body to the origin. Dropping it leaves the origin unchanged.
pub(crate) enum Passage {
    Held(Held, Box<PutCall>),
    Streamed(Once),
}

impl Passage {
    /// An empty body is always held, because its request would take effect at once.
    pub(crate) async fn begin(origins: &OriginsHandle, place: &Place, call: PutCall) -> Self {
        match Held::reserve(call.bytes) {
            Some(held) => Self::Held(held, Box::new(call)),
            None => Self::Streamed(Once::begin(origins, place, call).await),
        }
    }

    /// Takes the next piece. After an error, the passage must be dropped.
    pub(crate) async fn add(&mut self, piece: Bytes) -> Result<(), Failure> {
        match self {
            Self::Held(held, _) => held.pieces.extend(Some(piece).filter(|piece| !piece.is_empty())),
            Self::Streamed(request) => request.send(piece).await?,
        }
        Ok(())
    }

    /// Ends the request of a body that is complete and correct. A held one states its MD5, and its checksum of this kind.
    pub(crate) async fn finish(
        self,
        origins: &OriginsHandle,
        place: &Place,
        (sums, kind): (&[Checksum], Option<ChecksumKind>),
    ) -> Result<Written, Failure> {
        let (held, call) = match self {
            Self::Streamed(request) => return request.finish(sums).await,
            Self::Held(held, call) => (held, call),
        };
        let md5 = BodyDigest::new(md5_of(sums).map(Into::into).unwrap_or_default());
        let checksum = sums.iter().find(|sum| Some(sum.kind) == kind).cloned();
        let (mut tries, answer) =
            origins.put(&cold::remote_bucket(place), &place.name, PutCall { md5, checksum, ..*call });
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
}

/// The checksums of a body that passes by.
pub(crate) struct Sums(Vec<Hasher>);

impl Sums {
    /// Computes these kinds, and the MD5.
    pub(crate) fn of(kinds: impl IntoIterator<Item = ChecksumKind>) -> Self {
        let others = kinds.into_iter().filter(|kind| *kind != ChecksumKind::Md5);
        Self(others.chain([ChecksumKind::Md5]).map(Hasher::new).collect())
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.iter_mut().for_each(|hasher| hasher.update(bytes));
    }

    pub(crate) fn finish(self) -> Vec<Checksum> {
        self.0.into_iter().map(Hasher::finish).collect()
    }
}

/// A request whose body cannot be sent again. It holds the last piece back, so dropping it leaves the origin unchanged.
pub(crate) struct Once {
    /// `None` after the origin has ended the request.
    open: Option<(BodyTries, BodySink)>,
    last: Bytes,
    md5: BodyDigest,
    answer: Call<Written>,
}

impl Once {
    pub(crate) async fn begin(origins: &OriginsHandle, place: &Place, call: PutCall) -> Self {
        let md5 = call.md5.clone();
        let (mut tries, answer) = origins.put(&cold::remote_bucket(place), &place.name, call);
        let open = tries.next().await.map(|sink| (tries, sink));
        Self { open, last: Bytes::new(), md5, answer }
    }

    /// Takes the next piece. After an error, the request must be dropped.
    pub(crate) async fn send(&mut self, piece: Bytes) -> Result<(), Failure> {
        if piece.is_empty() {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.last, piece);
        if let Some((_, sink)) = &mut self.open
            && (before.is_empty() || sink.send(before).await)
        {
            return Ok(());
        }
        self.open = None;
        Err(match (&mut self.answer).await {
            Err(OriginError::Stopped) | Ok(_) => {
                Failure::Overloaded("the origin broke the request off: try again")
            }
            Err(error) => error.into(),
        })
    }

    /// Sends the last piece of a body that has these checksums. Returns the origin's answer.
    pub(crate) async fn finish(self, sums: &[Checksum]) -> Result<Written, Failure> {
        if let Some(sum) = md5_of(sums) {
            self.md5.get_or_init(|| sum);
        }
        if let Some((_tries, mut sink)) = self.open {
            // If the origin has ended the request, its answer says why.
            sink.send(self.last).await;
        }
        match self.answer.await {
            // The origin client wanted a retry, which is impossible here.
            Err(OriginError::Stopped) => Err(OriginError::Unsure(Box::new(OriginError::Stopped)).into()),
            written => Ok(written?),
        }
    }
}
