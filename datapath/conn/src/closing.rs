//! Ends a connection so that the client gets all of its last answer.

use std::time::Duration;

use weir_ring::sys;
use weir_types::limits;

use crate::Conn;
use crate::pause::LOOK;

/// Bytes to receive at a time when they are thrown away.
const DISCARD_BYTES: usize = 64 << 10;
/// Bytes that the socket of any client accepts, even if the client does not read.
const RECEIVE_WINDOW_BYTES_MIN: u64 = 16 << 10;

impl Conn {
    /// Ends a connection after its last answer. Returns `false`: no other request may follow.
    pub async fn end(&mut self) -> bool {
        if self.is_encrypted() || !self.pending().is_empty() {
            self.close_after_answer().await;
        }
        false
    }

    /// Closes a connection whose client may still be sending. First closes the sending direction, then discards
    /// incoming bytes for a bounded time. Without this the client would get a reset in the middle of an upload, and
    /// some clients then send a shorter upload.
    pub async fn close_after_answer(&mut self) {
        self.say_end().await;
        // The rest is discarded, so no session needs to decrypt it.
        self.tls = None;
        let _ = self.handle.shutdown(&self.sock, std::net::Shutdown::Write).await;
        let give_up = self.handle.now() + Duration::from_secs(limits::STALL_SECONDS_MAX);
        while self.handle.now() < give_up {
            self.consume(self.pending().len());
            if self.more(Duration::from_secs(2), DISCARD_BYTES).await.is_err() {
                break;
            }
        }
    }

    /// Closes the sending direction, and waits until the client closes too, for as long as a reader may pause. The
    /// socket may still hold megabytes of the last answer. The kernel drops them about two minutes after a close.
    pub async fn linger(self) {
        if self.unconfirmed.get() <= RECEIVE_WINDOW_BYTES_MIN
            || sys::shutdown(&self.sock, std::net::Shutdown::Write).is_err()
        {
            return;
        }
        self.patience.release();
        while self.watch.run(LOOK, self.handle.poll_readable(&self.sock)).await.is_err() {
            if self.check_pause().is_err() {
                return;
            }
        }
    }

    /// Makes the close a reset, so that the client cannot take an incomplete body for a whole one.
    pub fn reset_on_close(&self) {
        self.unconfirmed.set(0);
        // This fails only if the connection is broken already.
        let _ = sys::set_linger_reset(&self.sock);
    }
}
