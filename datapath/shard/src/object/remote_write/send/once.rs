//! A request whose body goes to the origin while it arrives, and cannot be sent again.

use bytes::Bytes;
use weir_origin::{BodyDigest, BodySink, BodyTries, Call, OriginError, OriginsHandle, PutCall, Written};
use weir_types::checksum::Hasher;
use weir_types::{Checksum, ChecksumKind};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
use crate::object::remote_write::md5_of;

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

/// Such a request. It holds the last piece back, so dropping it leaves the origin unchanged.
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
