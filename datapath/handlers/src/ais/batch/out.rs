//! Sends the body of a batch in few system calls. Small items are gathered in one buffer, and larger ones leave from
//! their own. Either buffer is encrypted in place.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::maybe_done;
use weir_conn::{BULK_BYTES_MIN, Conn, spare};
use weir_http::{BodyLength, CHUNK_END, LAST_CHUNK, write_chunk_head};
use weir_ring::Buf;
use weir_shard::http::answer::{add_field, start_head};
use weir_shard::http::request::Request;
use weir_shard::{Failure, Shard};
use weir_store::StoreError;

use super::item::Found;
use crate::archive::{HEADROOM, Segment};

/// The most bytes of one gathered send, with its headers: one batch of TLS records.
const GATHER_BYTES: usize = 128 << 10;
/// How long gathered bytes wait for the next item. A read from an NVMe disk takes less.
const LINGER: Duration = Duration::from_millis(1);
/// Interval of the heartbeats that tell the receiver to keep waiting for a slow item.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// A response of unknown length.
pub(super) struct Out<'r> {
    shard: &'r Rc<Shard>,
    conn: &'r Conn,
    /// Bytes to send before the gathered ones: the head of the response, or the framing of chunks.
    before: Vec<u8>,
    /// [`HEADROOM`], and then the gathered bytes.
    gathered: Option<Buf>,
    is_chunked: bool,
    /// Whether the bytes count as sent to a client.
    is_counted: bool,
}

impl<'r> Out<'r> {
    /// Begins the response to a client. HTTP/1.0 has no chunks, so there the end of the connection ends the body.
    pub(super) fn to_client(request: &Request<'r>, conn: &'r Conn, fields: &[(&str, &str)]) -> Self {
        let (shard, mut before, is_chunked) =
            (request.shard, Vec::with_capacity(512), request.head.minor > 0);
        let mut head = start_head(&mut before, 200, &shard.date());
        request.add_own_fields(&mut head);
        fields.iter().for_each(|(name, value)| add_field(&mut head, name, value));
        let length = if is_chunked { BodyLength::Chunked } else { BodyLength::Absent };
        head.finish(length, is_chunked && request.keep.into());
        Self { shard, conn, before, gathered: None, is_chunked, is_counted: true }
    }

    /// Begins the response to a node, which knows that the body ends with its last item.
    pub(super) fn to_peer(shard: &'r Rc<Shard>, conn: &'r Conn, keep: bool) -> Self {
        let mut before = Vec::with_capacity(512);
        start_head(&mut before, 200, &shard.date()).finish(BodyLength::Absent, keep);
        Self { shard, conn, before, gathered: None, is_chunked: false, is_counted: false }
    }

    pub(super) fn is_chunked(&self) -> bool {
        self.is_chunked
    }

    /// Waits for the next item. If that takes long, sends the gathered bytes, and then `heartbeat` at intervals.
    pub(super) async fn wait<T>(
        &mut self,
        item: impl Future<Output = T>,
        heartbeat: &[u8],
    ) -> Result<T, Failure> {
        let mut item = pin!(maybe_done(item));
        let (mut patience, mut filler) = (LINGER, &[][..]);
        while self.shard.handle.timeout(patience, item.as_mut()).await.is_err() {
            let mut sending = Box::pin(async {
                self.write(filler).await?;
                self.flush().await
            });
            poll_fn(|context| {
                // A suspended read would hold budget of its disk while the client pauses.
                let _ = item.as_mut().poll(context);
                sending.as_mut().poll(context)
            })
            .await?;
            (patience, filler) = (HEARTBEAT, heartbeat);
        }
        Ok(item.take_output().expect("the item is done"))
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if bytes.len() > BULK_BYTES_MIN {
            self.begin_large(bytes.len() as u64).await?;
            self.conn.send_two(&self.before, bytes).await?;
            self.end_chunk(bytes.len());
        } else if !bytes.is_empty() {
            if HEADROOM + self.gathered().len() + bytes.len() > GATHER_BYTES {
                self.flush().await?;
            }
            let at = HEADROOM + self.gathered().len();
            // The larger size lets all large spare buffers replace each other.
            let buf = self.gathered.get_or_insert_with(|| spare::take(HEADROOM + GATHER_BYTES));
            buf.set_len(at + bytes.len());
            buf[at..].copy_from_slice(bytes);
        }
        Ok(())
    }

    /// Writes the content of an item that is in memory, or on this node.
    pub(super) async fn content(&mut self, found: Found) -> Result<(), Failure> {
        match found {
            Found::Bytes(segments) => {
                for segment in segments {
                    self.segment(segment).await?.recycle();
                }
                Ok(())
            }
            Found::Part(part, source) => {
                self.begin_large(part.size()).await?;
                self.conn.send_head(&self.before).await?;
                // The part counts its own bytes.
                self.end_chunk(0);
                // Boxed: each small item would hold the state of this future.
                Box::pin(part.send_rest(self.shard, self.conn, source.stored_at())).await
            }
            Found::Size(_) | Found::Arriving(_) => Err(StoreError::Bug("an item has no content here").into()),
        }
    }

    async fn segment(&mut self, segment: Segment) -> Result<Segment, Failure> {
        match segment {
            Segment::InPlace(buf, range, permit) if range.len() > BULK_BYTES_MIN => {
                self.begin_large(range.len() as u64).await?;
                Ok(Segment::InPlace(self.send(buf, range).await?, 0..0, permit))
            }
            segment => self.write(&segment).await.map(|()| segment),
        }
    }

    /// Ends the body. Without this call, the client sees that it is incomplete.
    pub(super) async fn finish(mut self) -> Result<(), Failure> {
        if self.gathered.is_some() {
            self.flush().await?;
        }
        if self.is_chunked {
            self.before.extend_from_slice(LAST_CHUNK);
        }
        self.flush().await
    }

    fn gathered(&self) -> &[u8] {
        self.gathered.as_ref().map_or(&[], |buf| &buf[HEADROOM..])
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if let Some(buf) = self.gathered.take() {
            let range = HEADROOM..buf.len();
            self.begin_chunk(range.len() as u64);
            spare::give_back(self.send(buf, range).await?);
        } else if !self.before.is_empty() {
            self.conn.send_two(&self.before, &[]).await?;
            self.before.clear();
        }
        Ok(())
    }

    /// Begins a chunk for `len` bytes that are not gathered. A few gathered bytes, such as the item's header, join it.
    async fn begin_large(&mut self, len: u64) -> Result<(), Failure> {
        if self.gathered().len() > HEADROOM {
            self.flush().await?;
        }
        self.count(self.gathered().len());
        self.begin_chunk(self.gathered().len() as u64 + len);
        if let Some(buf) = self.gathered.take() {
            self.before.extend_from_slice(&buf[HEADROOM..]);
            spare::give_back(buf);
        }
        Ok(())
    }

    /// Sends `before` and then the rest of its chunk, which is in `buf`. Overwrites the buffer.
    async fn send(&mut self, buf: Buf, rest: Range<usize>) -> Result<Buf, Failure> {
        // TLS copies the last record unless it can borrow the byte behind it.
        let mut buf = weir_conn::full(buf);
        let start = rest.start.checked_sub(self.before.len());
        match start {
            Some(start) => buf[start..rest.start].copy_from_slice(&self.before),
            None => self.conn.send_head(&self.before).await?,
        }
        let buf = self.conn.send(buf, start.unwrap_or(rest.start)..rest.end).await?;
        self.end_chunk(rest.len());
        Ok(buf)
    }

    fn begin_chunk(&mut self, bytes: u64) {
        assert!(bytes > 0, "an empty chunk would end the body");
        if self.is_chunked {
            write_chunk_head(&mut self.before, usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }

    /// Notes that `before` and this many further bytes are sent.
    fn end_chunk(&mut self, bytes: usize) {
        self.count(bytes);
        self.before.clear();
        if self.is_chunked {
            self.before.extend_from_slice(CHUNK_END);
        }
    }

    fn count(&self, bytes: usize) {
        if self.is_counted {
            self.shard.metrics.record_sent(bytes as u64);
        }
    }
}
