//! The body of a response on a shard's ring. Nothing is received before the reader asks, so the bytes of a slow reader wait in
//! the kernel and at the origin.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use weir_conn::{BULK_BYTES_MIN, Conn, ConnError, HELD_BYTES_MAX, spare};
use weir_http::{BodyEnd, ChunkDecoder};
use weir_ring::SendBuf;

use super::{Links, Server, WAIT_MAX, describe};
use crate::flow::{Budget, Memory};

/// Bytes of one receive. A buffer of this size stays in the processor's cache, and is used again.
const RECEIVE_BYTES_MAX: usize = 128 << 10;
/// A receive gets room for this many times the bytes of the last one. So a slow origin ties up little memory.
const GROWTH: usize = 8;
/// Room for the frames of TLS, so that the last record arrives together with the others.
const FRAMES_BYTES: usize = 512;

pub(crate) struct RingBody {
    /// `None` during a receive, and after the last one.
    conn: Option<Conn>,
    receiving: Option<LocalBoxFuture<'static, (Conn, Result<Bytes, ConnError>)>>,
    /// The pool that gets the connection after the last byte.
    home: Option<(Rc<Links>, Server)>,
    rest: Rest,
    has_length: bool,
    /// Received bytes that the reader has not taken, with their framing.
    held: Bytes,
    last_bytes: usize,
}

/// The part of the body that the reader has not taken.
enum Rest {
    Bytes(u64),
    Chunks(Box<ChunkDecoder>),
    UntilClose,
}

/// Received bytes. Their buffer and their share of the node's memory return when the last reader drops them.
struct Received {
    buf: Option<SendBuf>,
    _memory: Option<Memory>,
}

impl AsRef<[u8]> for Received {
    fn as_ref(&self) -> &[u8] {
        self.buf.as_ref().map_or(&[], AsRef::as_ref)
    }
}

impl Drop for Received {
    fn drop(&mut self) {
        self.buf.take().map(SendBuf::into_inner).into_iter().for_each(spare::give_back);
    }
}

impl RingBody {
    pub(super) fn new(conn: Conn, home: Option<(Rc<Links>, Server)>, framing: BodyEnd, held: Bytes) -> Self {
        let rest = match framing {
            BodyEnd::Length(bytes) => Rest::Bytes(bytes),
            BodyEnd::Chunked => Rest::Chunks(Box::new(ChunkDecoder::of_response())),
            BodyEnd::Close => Rest::UntilClose,
        };
        let has_length = matches!(rest, Rest::Bytes(_));
        let mut body = Self {
            conn: Some(conn),
            receiving: None,
            home,
            rest,
            has_length,
            held,
            last_bytes: RECEIVE_BYTES_MAX,
        };
        body.release();
        body
    }

    pub(crate) fn has_length(&self) -> bool {
        self.has_length
    }

    /// Gives the connection up if the whole body has arrived. It is kept only if nothing has followed the body.
    fn release(&mut self) {
        let (held, Rest::Bytes(left)) = (self.held.len() as u64, &self.rest) else { return };
        if let Some(conn) = self.conn.take_if(|_| held >= *left)
            && let Some((links, server)) = self.home.take().filter(|_| held == *left)
        {
            links.keep(server, conn);
        }
    }

    /// The next bytes, or `None` at the end. A receive takes at most `most` bytes, and only few without memory of the `budget`.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        most: usize,
        budget: Option<&Budget>,
    ) -> Poll<Result<Option<Bytes>, String>> {
        loop {
            let data = self.take_data()?;
            let left = match self.rest {
                _ if !data.is_empty() => return Poll::Ready(Ok(Some(data))),
                Rest::Bytes(0) => return Poll::Ready(Ok(None)),
                Rest::Bytes(left) => usize::try_from(left).unwrap_or(usize::MAX),
                Rest::Chunks(_) | Rest::UntilClose => usize::MAX,
            };
            if let Some(conn) = self.conn.take() {
                let usual = (self.last_bytes * GROWTH).clamp(HELD_BYTES_MAX, RECEIVE_BYTES_MAX);
                self.receiving = Some(receive(conn, (left.min(most).min(usual), left), budget).boxed_local());
            }
            let receiving = self.receiving.as_mut().ok_or("the connection has failed before")?;
            let (conn, received) = ready!(receiving.poll_unpin(cx));
            self.receiving = None;
            match received {
                Ok(bytes) => (self.conn, self.last_bytes, self.held) = (Some(conn), bytes.len(), bytes),
                Err(ConnError::Closed) if matches!(self.rest, Rest::UntilClose) => self.rest = Rest::Bytes(0),
                Err(error) => return Poll::Ready(Err(describe(error))),
            }
            self.release();
        }
    }

    /// Takes the next data out of the held bytes. Empty if they have none.
    fn take_data(&mut self) -> Result<Bytes, String> {
        let len = match &mut self.rest {
            Rest::Bytes(left) => {
                let len = (*left).min(self.held.len() as u64);
                *left -= len;
                len as usize
            }
            Rest::Chunks(decoder) => {
                let step = decoder.decode(&self.held).map_err(|error| error.to_string())?;
                let (framing, len, is_over) = (step.framing, step.data.len(), step.end);
                decoder.took(len);
                self.held.advance(framing);
                if is_over {
                    self.rest = Rest::Bytes(0);
                    self.release();
                }
                len
            }
            Rest::UntilClose => self.held.len(),
        };
        // An empty rest must not keep its buffer.
        Ok(if len == self.held.len() { std::mem::take(&mut self.held) } else { self.held.split_to(len) })
    }
}

/// Receives up to `wanted` of the `left` bytes. The pieces of a long body each take a turn of the reactor, so small requests pass them.
fn receive(
    conn: Conn,
    (wanted, left): (usize, usize),
    budget: Option<&Budget>,
) -> impl Future<Output = (Conn, Result<Bytes, ConnError>)> + use<> {
    let memory =
        budget.filter(|_| wanted > HELD_BYTES_MAX).and_then(|budget| budget.memory_for_chunk(wanted));
    let len = if memory.is_some() { wanted } else { wanted.min(HELD_BYTES_MAX) };
    async move {
        if len > BULK_BYTES_MIN {
            conn.handle.bulk_share(left).await;
        }
        let received = conn.recv(spare::take(len + FRAMES_BYTES), 0, len, WAIT_MAX).await;
        let bytes = received.map(|(len, mut buf)| {
            buf.set_len(len);
            Bytes::from_owner(Received { buf: Some(SendBuf::new(buf)), _memory: memory })
        });
        (conn, bytes)
    }
}
