//! The connection on which another owner sends its items of a batch.
//!
//! The answer has no length: it ends with its last item. The connection then serves other requests.

use std::time::Duration;

use weir_ais::direct::{self, Status};
use weir_auth::{Grant, RelayedRequest};
use weir_conn::ConnError;
use weir_disks::committer::now_ns;
use weir_http::{Framing, HttpError, Method, RequestHead};
use weir_shard::object::place::There;
use weir_shard::peers::{self, Link, LinkError};
use weir_shard::records::peer::client_field;
use weir_shard::{Failure, Shard};
use weir_types::limits;

use super::frames::Frame;
use super::item::{Found, Identity, Mode, Outcome, Unread};

/// Bytes to receive at a time. A usual image fits, and the shard keeps such buffers for reuse.
const INBOX_BYTES: usize = 128 << 10;
const WITHIN: Duration = Duration::from_secs(limits::STALL_SECONDS_MAX);
const MALFORMED: HttpError = HttpError::Reply("expected the head of the next item");

/// One request for items, and its answer.
pub(super) struct Stream {
    link: Link,
    mode: Mode,
    /// Whether the owner keeps the connection open. `None` until the head of the answer is read.
    keeps: Option<bool>,
    /// Number of items that were asked for.
    items: usize,
    /// Number of items that [`Stream::next`] has returned.
    arrived: usize,
    /// Bytes of the present item that are not read yet.
    left: u64,
}

impl Stream {
    /// Asks for the `items` that `body` lists.
    pub(super) async fn open(
        shard: &Shard,
        grant: &Grant,
        there: &There,
        (items, body): (usize, &[u8]),
        (mode, query): (Mode, &str),
    ) -> Result<Self, LinkError> {
        let link = peers::connect(shard, there).await?;
        let (method, path) = (if mode.is_direct() { Method::Post } else { Method::Get }, mode.path());
        let target = format!("{path}?{query}");
        let passed = RelayedRequest {
            to: there.owner.as_str(),
            method: method.as_str(),
            target: &target,
            index: there.view.index,
            at_ms: now_ns() / 1_000_000,
        };
        let vouched = shard
            .shared
            .vouching
            .as_ref()
            .map(|vouching| vouching.fields(grant, &passed, weir_auth::Proof::Mac));
        let vouched = vouched.ok_or(HttpError::Reply("this node has no join secret"))?;
        let mut head = Vec::with_capacity(1024);
        let mut fields = RequestHead::new(&mut head, method, path, query, &link.to.to_string())?;
        for (name, value) in vouched.iter().chain(&client_field()) {
            fields.header(name, value)?;
        }
        fields.finish(Framing::Length(body.len() as u64), false);
        link.conn.send_two(&head, body).await?;
        Ok(Self { link, mode, keeps: None, items, arrived: 0, left: 0 })
    }

    /// Keeps the connection for other requests if the whole answer is read.
    pub(super) fn close(self, shard: &Shard) {
        if self.keeps == Some(true) && self.arrived == self.items && self.left == 0 {
            peers::keep(shard, self.link);
        }
    }

    /// The next item. A small one is received completely, so that it can still come from another node if this
    /// stream breaks.
    pub(super) async fn next(&mut self) -> Result<Outcome, LinkError> {
        if self.keeps.is_none() {
            let reply = self.link.reply(WITHIN).await?;
            if reply.status != 200 {
                return Err(LinkError::Answered(reply.status));
            }
            self.link.conn.consume(reply.bytes());
            self.keeps = Some(reply.keep_alive);
        }
        loop {
            let next = if self.mode.is_direct() { self.direct_frame().await? } else { self.frame().await? };
            if let Some(next) = next {
                self.arrived += 1;
                return Ok(next);
            }
        }
    }

    /// Reads a frame of a get-batch. `None` for a heartbeat.
    async fn frame(&mut self) -> Result<Option<Outcome>, LinkError> {
        let head = Frame::read(&self.head().await?);
        let head = head.filter(|(number, frame)| *number == self.arrived || *frame == Frame::Wait);
        let found = match head.ok_or(MALFORMED)?.1 {
            Frame::Wait => return Ok(None),
            Frame::Size(size) => Ok(Found::Size(size)),
            Frame::Content(size) => Ok(self.content(size).await?),
            Frame::Unread(why, len) => Err(Unread::new(why, self.text(len).await?)),
        };
        Ok(Some(Outcome { found, object: Identity::default() }))
    }

    /// The same for a direct batch.
    async fn direct_frame(&mut self) -> Result<Option<Outcome>, LinkError> {
        let head = direct::Frame::read(&self.head().await?, self.arrived);
        let direct::Frame { status, len, version, size, .. } = head.map_err(|_| MALFORMED)?;
        let found = match status {
            Status::Ok => Ok(self.content(len).await?),
            _ => Err(Unread::direct(status, self.text(len as usize).await?)),
        };
        Ok((status != Status::Wait).then_some(Outcome { found, object: Identity { version, size } }))
    }

    async fn head<const N: usize>(&mut self) -> Result<[u8; N], LinkError> {
        self.fill(N).await?;
        let head = *self.link.conn.pending().first_chunk().ok_or(MALFORMED)?;
        self.link.conn.consume(N);
        Ok(head)
    }

    async fn content(&mut self, size: u64) -> Result<Found, ConnError> {
        if size <= self.mode.loaded_bytes_max() {
            return self.take(size as usize).await.map(Found::from);
        }
        self.left = size;
        Ok(Found::Arriving(size))
    }

    async fn text(&mut self, len: usize) -> Result<String, ConnError> {
        Ok(String::from_utf8_lossy(&self.take(len).await?).into_owned())
    }

    /// Passes the bytes of a [`Found::Arriving`] to `to`, as they come.
    pub(super) async fn pass_on(
        &mut self,
        shard: &Shard,
        there: &There,
        mut to: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        while self.left > 0 {
            let filled = peers::while_here(shard, there, async { Ok(self.fill(1).await) }).await;
            filled.unwrap_or(Err(ConnError::Closed))?;
            let pending = self.link.conn.pending();
            let len = pending.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
            to(pending.get(..len).unwrap_or_default()).await?;
            self.link.conn.consume(len);
            self.left -= len as u64;
        }
        Ok(())
    }

    /// Receives until `bytes` are pending.
    async fn fill(&mut self, bytes: usize) -> Result<(), ConnError> {
        while self.link.conn.pending().len() < bytes {
            self.link.conn.more(WITHIN, bytes.max(INBOX_BYTES)).await?;
        }
        Ok(())
    }

    /// Collects the next bytes as they come. Waiting for all of them would move most of them within the inbox.
    async fn take(&mut self, len: usize) -> Result<Vec<u8>, ConnError> {
        let mut taken = Vec::with_capacity(len);
        while taken.len() < len {
            self.fill(1).await?;
            let pending = self.link.conn.pending();
            let piece = pending.len().min(len - taken.len());
            taken.extend_from_slice(pending.get(..piece).unwrap_or_default());
            self.link.conn.consume(piece);
        }
        Ok(taken)
    }
}
