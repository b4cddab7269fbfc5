//! Reads the JSON body of a request into memory, within the node's limit for all such bodies.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use weir_ais::{AisError, MessageSize};
use weir_conn::{Conn, full};
use weir_shard::Failure;
use weir_shard::http::body::Body;
use weir_types::ChecksumKind;
use weir_types::limits::{CONTROL_BODY_BYTES_MAX, MESSAGES_BYTES_MAX, SMALL_MESSAGE_BYTES_MAX};

use super::Ais;
use super::errors::Refusal;

/// Memory that the large messages of this process hold, in bytes.
static HELD: AtomicUsize = AtomicUsize::new(0);

/// The body of a request. Keep it until the request is answered, because it holds the memory of its parsed form too.
pub(super) struct Message {
    pub(super) bytes: Vec<u8>,
    /// This message's part of [`HELD`].
    held: usize,
}

impl Message {
    /// Raises the memory that the message holds to `bytes`.
    fn hold(&mut self, bytes: usize) -> Result<(), Refusal> {
        let more = bytes.saturating_sub(self.held);
        let add = |held: usize| Some(held + more).filter(|held| *held <= MESSAGES_BYTES_MAX);
        if HELD.fetch_update(Relaxed, Relaxed, add).is_err() {
            let what = "the node's memory for large request bodies is used up".into();
            return Err(Refusal::Answer(AisError::Unavailable { what, retry_s: 1 }, true));
        }
        self.held += more;
        Ok(())
    }

    fn is_large(&self) -> bool {
        self.bytes.len() > SMALL_MESSAGE_BYTES_MAX
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        if self.held > 0 {
            HELD.fetch_sub(self.held, Relaxed);
        }
    }
}

impl std::ops::Deref for Message {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Ais<'_, '_> {
    /// Reads the body of an action.
    pub(super) async fn message(&self, conn: &mut Conn, body: &mut Body) -> Result<Message, Refusal> {
        self.message_of(conn, body, MessageSize::as_action).await
    }

    /// Reads a body whose memory `memory` estimates.
    pub(super) async fn message_of(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        memory: fn(MessageSize) -> usize,
    ) -> Result<Message, Refusal> {
        let mut message = receive(conn, body).await?;
        let is_other = |signed| weir_types::checksum::of(ChecksumKind::Sha256, &message) != signed;
        if self.signed_hash().is_some_and(is_other) {
            return Err(AisError::Bad("the body is not the one that was signed".into()).into());
        }
        if message.is_large() {
            message.hold(memory(MessageSize::of(&message)))?;
        }
        Ok(message)
    }
}

/// Only bytes that have arrived count, so a client cannot hold memory by announcing a length.
async fn receive(conn: &mut Conn, body: &mut Body) -> Result<Message, Refusal> {
    let mut message = Message { bytes: Vec::new(), held: 0 };
    loop {
        let (got, max) = (body.announced().unwrap_or(message.len() as u64), CONTROL_BODY_BYTES_MAX as u64);
        if got > max {
            return Err(Refusal::Answer(AisError::TooLarge { got, max }, true));
        }
        if body.at_end() {
            return Ok(message);
        }
        let wanted = body.announced().map_or(8 << 10, |all| (all as usize).saturating_sub(message.len()));
        let buf = full(conn.handle.buffers().heap(wanted.clamp(1 << 10, SMALL_MESSAGE_BYTES_MAX)));
        let (buf, n) = body.fill(conn, buf, 0).await.map_err(Failure::from)?;
        message.bytes.extend_from_slice(buf.get(..n).unwrap_or_default());
        if message.is_large() {
            message.hold(message.bytes.capacity())?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_share_one_limit_and_give_their_memory_back() {
        let [mut first, mut second] = [(); 2].map(|()| Message { bytes: Vec::new(), held: 0 });
        assert!(first.hold(1000).is_ok() && first.hold(MESSAGES_BYTES_MAX - 10).is_ok());
        assert!(second.hold(10).is_ok());
        assert!(matches!(second.hold(11), Err(Refusal::Answer(AisError::Unavailable { .. }, true))));
        drop(first);
        assert!(second.hold(MESSAGES_BYTES_MAX).is_ok());
    }
}
