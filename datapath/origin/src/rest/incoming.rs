//! The body of a response, on a connection of an origin thread or of a shard.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body as _;
use send_wrapper::SendWrapper;

use super::chain;
use crate::clock;
use crate::flow::Budget;
use crate::ring::RingBody;

pub(crate) enum Incoming {
    Thread(hyper::body::Incoming),
    /// Only the shard that has sent the request may read or drop it.
    Ring(Box<SendWrapper<RingBody>>),
}

impl Incoming {
    /// Whether the head has stated its length. The end of such a body is checked against that.
    pub(super) fn has_length(&self) -> bool {
        match self {
            Self::Thread(body) => body.size_hint().exact().is_some(),
            Self::Ring(body) => body.has_length(),
        }
    }

    /// The next bytes, which may be empty, or `Ok(None)` at the end. `None` if nothing came in time: no byte is lost then. A shard
    /// receives at most `most` bytes, and only few without memory of the `budget`.
    pub(super) async fn next_within(
        &mut self,
        (most, budget): (usize, Option<&Budget>),
        wait: Duration,
    ) -> Option<Result<Option<Bytes>, String>> {
        let next = poll_fn(|cx| match self {
            Self::Ring(body) => body.poll_next(cx, most, budget),
            Self::Thread(body) => {
                let frame =
                    ready!(Pin::new(body).poll_frame(cx)).transpose().map_err(|error| chain(&error))?;
                Poll::Ready(Ok(frame.map(|frame| frame.into_data().unwrap_or_default())))
            }
        });
        clock::within(wait, next).await
    }

    /// Like [`Self::next_within`], for a document. Fails if the body stalls.
    pub(super) async fn next(&mut self, stall_max: Duration) -> Result<Option<Bytes>, String> {
        self.next_within((usize::MAX, None), stall_max).await.ok_or_else(|| stalled(stall_max))?
    }

    /// Reads a whole body of at most `most` bytes. The error says why that failed.
    pub(crate) async fn whole(mut self, most: usize, stall_max: Duration) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.next(stall_max).await? {
            if bytes.len() + piece.len() > most {
                return Err(format!("length limit exceeded: more than {most} bytes"));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }
}

pub(super) fn stalled(after: Duration) -> String {
    format!("no byte within {after:?}")
}
