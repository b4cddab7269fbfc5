//! Reads the JSON or XML body of a request into memory, within the node's limit for all such bodies.

use std::sync::LazyLock;

use weir_auth::{Denied, Grant, Share, Shares};
use weir_conn::{Conn, Scarce, full};
use weir_shard::Failure;
use weir_shard::http::body::Body;
use weir_types::limits::{MESSAGES_BYTES_MAX, SMALL_MESSAGE_BYTES_MAX, fitted};

/// The memory for the large messages of this process, in bytes.
static MEMORY: LazyLock<Shares> = LazyLock::new(|| Shares::new(fitted(MESSAGES_BYTES_MAX)));

/// The body of a request. Keep it until the request is answered, because it holds the memory of its parsed form too.
pub(crate) struct Message {
    pub(crate) bytes: Vec<u8>,
    /// `None` while the message is small.
    memory: Option<Share<'static>>,
}

/// Why a body was not read.
pub(crate) enum Unread {
    /// It has at least this many bytes, which is above the limit.
    TooLarge(u64),
    /// It is large, and the caller has no right for the route.
    Denied(Denied),
    Failed(Failure),
}

impl Message {
    /// The message of a request whose body has no meaning.
    pub(crate) fn empty() -> Self {
        Self { bytes: Vec::new(), memory: None }
    }

    /// Reads a body of at most `most` bytes. It calls `has_right` before it reads more than a small message. Only bytes
    /// that have arrived count, so a client cannot hold memory by announcing a length.
    pub(crate) async fn receive(
        conn: &mut Conn,
        body: &mut Body,
        grant: &Grant,
        most: usize,
        has_right: impl Fn() -> Result<(), Denied>,
    ) -> Result<Self, Unread> {
        let mut message = Self::empty();
        loop {
            let size = body.announced().unwrap_or(0).max(message.len() as u64);
            if size > most as u64 {
                return Err(Unread::TooLarge(size));
            }
            if size > SMALL_MESSAGE_BYTES_MAX as u64 {
                has_right().map_err(Unread::Denied)?;
            }
            if message.len() > SMALL_MESSAGE_BYTES_MAX {
                message.hold(conn, grant, message.bytes.capacity()).map_err(Unread::Failed)?;
            }
            if body.at_end() {
                return Ok(message);
            }
            let wanted = body.announced().map_or(8 << 10, |all| (all as usize).saturating_sub(message.len()));
            let buf = full(conn.handle.buffers().heap(wanted.clamp(1 << 10, SMALL_MESSAGE_BYTES_MAX)));
            let (buf, n) = body.fill(conn, buf, 0).await.map_err(|error| Unread::Failed(error.into()))?;
            message.bytes.extend_from_slice(buf.get(..n).unwrap_or_default());
        }
    }

    /// Raises the memory that the request holds to `bytes`. A small message with its parsed form counts as memory of
    /// its connection.
    pub(crate) fn hold(&mut self, conn: &Conn, grant: &Grant, bytes: usize) -> Result<(), Failure> {
        if bytes <= 4 * SMALL_MESSAGE_BYTES_MAX {
            return Ok(());
        }
        self.memory = self.memory.take().or_else(|| MEMORY.take(grant.principal(), 0));
        if !self.memory.as_mut().is_some_and(|memory| memory.raise_to(bytes)) {
            Scarce::Messages.note_shortage();
            return Err(Failure::Overloaded(
                "the caller's share of the memory for large messages is used up",
            ));
        }
        conn.holds(Scarce::Messages);
        Ok(())
    }

    /// Holds the memory for the answer to a request that changes nothing: the answer, and two copies while it is sent.
    pub(crate) fn hold_answer(&mut self, conn: &Conn, grant: &Grant, answer: &[u8]) -> Result<(), Failure> {
        self.hold(conn, grant, 3 * answer.len())
    }
}

impl std::ops::Deref for Message {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
