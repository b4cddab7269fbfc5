//! Sizes the next piece of a body by the free space in the socket. A sender that waits here holds no buffer, so a slow reader
//! costs only its connection.

use weir_ring::sys;

use crate::pause::LOOK;
use crate::{Conn, ConnError};

/// Bytes that a sender may always hold. It does not ask the kernel about fewer.
pub const HELD_BYTES_MAX: usize = 16 << 10;
/// The smallest piece for a reader that frees space very slowly, in bytes.
const PIECE_BYTES_MIN: usize = 4 << 10;

impl Conn {
    /// The bytes that the socket takes at once. The kernel's bookkeeping and TLS need a part of its free space. Some sandboxes do
    /// not tell it, and their senders then wait with their pieces.
    fn room(&self) -> usize {
        sys::send_room(&self.sock).map_or(usize::MAX, |room| room - room / 16)
    }

    /// Whether `len` bytes can be sent without a wait that matters.
    pub fn has_room_for(&self, len: usize) -> bool {
        len <= HELD_BYTES_MAX || self.room() >= len
    }

    /// Waits until the socket takes more bytes. Returns their number, from 1 to `most`. Fails like [`Conn::send`].
    pub async fn wait_for_room(&self, most: usize) -> Result<usize, ConnError> {
        if self.has_room_for(most) {
            return Ok(most);
        }
        self.flush().await?;
        let mut before = 0;
        loop {
            // The kernel reports a socket as writable only when a third of its buffer is free.
            let writable =
                self.watch.run(LOOK, self.handle.poll_writable(&self.sock)).await.ok().transpose()?;
            let room = self.room();
            if writable.is_some() || room >= PIECE_BYTES_MIN {
                return Ok(room.max(PIECE_BYTES_MIN).min(most));
            }
            if room > std::mem::replace(&mut before, room) {
                self.patience.note_progress();
            }
            self.check_pause()?;
        }
    }
}
