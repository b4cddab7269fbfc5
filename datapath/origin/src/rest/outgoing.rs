//! The body of a request: bytes in memory, or a stream from the caller with optional bytes before and after it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use futures_util::{FutureExt, SinkExt, StreamExt};
use hyper::body::{Body, Frame, SizeHint};

use self::BrokenOff::WrongLength;
use crate::OriginError;
use crate::watch::Watched;
use crate::write::BodySink;

/// Capacity of the channel from the caller to the connection, in chunks of the body.
const CHUNKS: usize = 2;

/// A body of known length.
#[derive(Default)]
pub(crate) struct Outgoing {
    /// The body that will take the place of this one, and its length.
    promised: Option<(oneshot::Receiver<Outgoing>, u64)>,
    before: Bytes,
    /// The stream, and the bytes of it that are still to come.
    stream: Option<(mpsc::Receiver<Bytes>, u64)>,
    after: Bytes,
    /// Dropping it resolves [`Taken::over`].
    taken: Option<oneshot::Sender<()>>,
    whole: Arc<AtomicBool>,
    pub(crate) watched: Watched,
}

/// The source of a change's body. Each retry reads the body again from its first byte.
pub(crate) enum Source<'a> {
    /// Bytes in memory.
    Memory(Bytes),
    /// A stream of `len` bytes that the caller sends for each try. The body is `before`, the stream, and `after`.
    Caller { bodies: &'a mut mpsc::Sender<BodySink>, len: u64, before: String, after: String },
}

impl<'a> Source<'a> {
    /// A stream of `len` bytes with nothing around it.
    pub(crate) fn stream(bodies: &'a mut mpsc::Sender<BodySink>, len: u64) -> Self {
        Self::Caller { bodies, len, before: String::new(), after: String::new() }
    }

    /// Length of the body in bytes.
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Caller { len, before, after, .. } => len + (before.len() + after.len()) as u64,
        }
    }

    /// The body of the next try.
    pub(super) async fn next(&mut self) -> Result<Outgoing, OriginError> {
        match self {
            Self::Memory(bytes) => Ok(Outgoing::memory(bytes.clone())),
            Self::Caller { bodies, len, before, after } => {
                let (sink, chunks) = mpsc::channel(CHUNKS);
                // If the caller has gone, the call is cancelled.
                bodies.send(BodySink(sink)).await.map_err(|_| OriginError::Stopped)?;
                Ok(Outgoing::stream(chunks, *len, before.clone(), after.clone()))
            }
        }
    }
}

/// Tells how far a body was taken.
pub(crate) struct Taken {
    /// Resolves when the connection has taken the last byte, or has dropped the body.
    pub(crate) over: oneshot::Receiver<()>,
    /// Whether it has taken the last byte.
    pub(crate) whole: Arc<AtomicBool>,
}

/// Why a request is broken off.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokenOff {
    #[error("the body ended {0} bytes early, or had more than announced")]
    WrongLength(u64),
    /// See [`crate::Watch::may_send`].
    #[error("{0}")]
    Withheld(String),
}

impl Outgoing {
    pub(crate) fn memory(bytes: Bytes) -> Self {
        Self { before: bytes, ..Self::default() }
    }

    /// A stream of `len` bytes between two texts.
    pub(crate) fn stream(chunks: mpsc::Receiver<Bytes>, len: u64, before: String, after: String) -> Self {
        let stream = (len > 0).then_some((chunks, len));
        Self { before: before.into(), stream, after: after.into(), ..Self::default() }
    }

    /// A body of `len` bytes that is delivered later. Dropping the sender breaks the request off.
    pub(super) fn promised(len: u64) -> (oneshot::Sender<Self>, Self) {
        let (deliver, promised) = oneshot::channel();
        (deliver, Self { promised: Some((promised, len)), ..Self::default() })
    }

    /// Bytes that are still to come.
    pub(crate) fn left(&self) -> u64 {
        if let Some((_, len)) = self.promised {
            return len;
        }
        let stream = self.stream.as_ref().map_or(0, |(_, left)| *left);
        (self.before.len() + self.after.len()) as u64 + stream
    }

    /// Makes this the body of a change, and reports when the connection has taken all of it. An empty body counts as taken with the request's head.
    pub(crate) fn report(&mut self) -> Taken {
        let (taken, over) = oneshot::channel();
        let is_empty = self.left() == 0;
        self.watched = Watched::of_task();
        self.whole.store(is_empty, Ordering::Release);
        self.taken = (!is_empty).then_some(taken);
        Taken { over, whole: self.whole() }
    }

    /// The flag behind [`Taken::whole`].
    pub(super) fn whole(&self) -> Arc<AtomicBool> {
        self.whole.clone()
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = BrokenOff;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenOff>>> {
        if let Some((promised, len)) = &mut self.promised {
            *self = ready!(promised.poll_unpin(cx)).map_err(|_| WrongLength(*len))?;
        }
        let bytes = if !self.before.is_empty() {
            std::mem::take(&mut self.before)
        } else if let Some((chunks, left)) = &mut self.stream {
            let bytes = ready!(chunks.poll_next_unpin(cx)).unwrap_or_default();
            match left.checked_sub(bytes.len() as u64) {
                Some(0) => self.stream = None,
                Some(rest) if !bytes.is_empty() => *left = rest,
                _ => return Poll::Ready(Some(Err(WrongLength(*left)))),
            }
            bytes
        } else if !self.after.is_empty() {
            std::mem::take(&mut self.after)
        } else {
            return Poll::Ready(None);
        };
        self.watched.may_send().map_err(BrokenOff::Withheld)?;
        if self.left() == 0 {
            self.whole.store(true, Ordering::Release);
            self.taken = None;
        }
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.left() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left())
    }
}

#[cfg(test)]
mod tests {
    use futures_executor::block_on;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn a_stream_has_the_announced_length_or_breaks() {
        let check = |chunks: &[&'static str], len: u64, expected: Option<&str>| {
            let (mut sink, source) = mpsc::channel(chunks.len());
            chunks.iter().for_each(|chunk| sink.try_send(Bytes::from_static(chunk.as_bytes())).unwrap());
            drop(sink);
            let mut body = Outgoing::stream(source, len, "<".into(), ">".into());
            let taken = body.report();
            let got = block_on(body.collect()).ok().map(|body| body.to_bytes());
            assert_eq!(got.as_deref(), expected.map(str::as_bytes), "{chunks:?}");
            assert_eq!(taken.whole.load(Ordering::Acquire), expected.is_some());
        };
        check(&["ab", "c"], 3, Some("<abc>"));
        check(&[], 0, Some("<>"));
        check(&["ab"], 3, None);
        check(&["abcd"], 3, None);
    }
}
