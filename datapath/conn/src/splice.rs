//! Moves bytes from one connection to another inside the kernel.
//!
//! The kernel needs a pipe between two sockets. Each step fills the pipe and empties it again without waiting, so one
//! pipe serves all connections of a shard. A step takes about as many bytes as the destination has room for. Bytes that
//! the destination refuses are copied out of the pipe, and wait in a normal send.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use weir_ring::{Buf, Fd, sys};
use weir_types::limits;

use crate::{BULK_BYTES_MIN, Conn, ConnError};

/// Bytes of one step. The destination may refuse them all, so they must fit into the memory of a relay. By default the
/// pipes of one user may hold 256 times as much.
const STEP_BYTES_MAX: usize = limits::RELAY_BUFFER_BYTES;
/// Bytes of a step towards a socket that is full.
const STEP_BYTES_MIN: usize = 16 << 10;

/// A shard's pipe. It is opened on first use, and empty between steps.
#[derive(Default)]
pub struct Pipe(Cell<Option<(Fd, Fd)>>);

impl Pipe {
    /// Takes the reading and the writing end out. `None` if the process has no descriptor left.
    fn take(&self) -> Option<(Fd, Fd)> {
        self.0.take().or_else(|| {
            let ends = sys::pipe().ok()?;
            // If the system refuses this, the steps are only shorter.
            let _ = sys::set_pipe_bytes(&ends.1, STEP_BYTES_MAX);
            Some(ends)
        })
    }
}

/// The bytes that one step has received. Pass it to [`Conn::send_spliced`] of the destination.
#[must_use = "some of the bytes may not be sent yet"]
pub struct Spliced {
    /// Their number.
    pub bytes: usize,
    /// Those that the destination did not take at once.
    unsent: Option<Buf>,
}

impl Conn {
    /// Whether the bytes of this connection can reach `to` without passing through this process. The kernel's TLS
    /// decrypts only one record for each call, so it serves as a destination only.
    pub fn can_splice_to(&self, to: &Conn) -> bool {
        !self.is_encrypted() && to.tls.is_none()
    }

    /// Waits for bytes, and moves up to `most` of them to `to`. `None` if only a normal receive can go on. Errors are
    /// those of this connection.
    pub async fn splice(
        &self,
        to: &Conn,
        pipe: &Pipe,
        most: u64,
        within: Duration,
    ) -> Result<Option<Spliced>, ConnError> {
        if most == 0 || !self.pending().is_empty() || !self.can_splice_to(to) {
            return Ok(None);
        }
        let readable = self.watch.run(within, self.handle.poll_readable(&self.sock)).await;
        readable.map_err(|_| ConnError::Stalled(within))??;
        let most = usize::try_from(most).unwrap_or(usize::MAX).min(STEP_BYTES_MAX);
        if most > BULK_BYTES_MIN {
            self.handle.bulk_turn().await;
        }
        let Some((reader, writer)) = pipe.take() else { return Ok(None) };
        let room = sys::send_room(&to.sock).unwrap_or(0);
        let len = most.min((room - room / 16).max(STEP_BYTES_MIN));
        let spliced = match sys::splice_now(&self.sock, &writer, len) {
            // The kernel does not splice past TCP's urgent data. A normal receive tells that from the end of the stream.
            Ok(0) => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
            // After an error the pipe is closed, so that no other connection gets its bytes.
            Ok(bytes) => Ok(Some(Spliced { bytes, unsent: to.empty(&reader, bytes)? })),
        };
        pipe.0.set(Some((reader, writer)));
        spliced
    }

    /// Sends the `bytes` that a pipe holds. Returns those that the socket does not take at once.
    fn empty(&self, pipe: &Fd, bytes: usize) -> io::Result<Option<Buf>> {
        // Ignore errors: the send of the remaining bytes meets them again.
        let sent = match self.may_send(bytes) {
            Ok(true) => sys::splice_now(pipe, &self.sock, bytes).map_or(0, |sent| self.counted(sent)),
            _ => 0,
        };
        if sent == bytes {
            return Ok(None);
        }
        let mut unsent = self.handle.buffers().heap(bytes - sent);
        unsent.set_len(bytes - sent);
        match sys::read_pipe(pipe, &mut unsent)? == unsent.len() {
            true => Ok(Some(unsent)),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Completes a step towards this connection. Fails like [`Conn::send`].
    pub async fn send_spliced(&self, spliced: Spliced) -> Result<(), ConnError> {
        let Some(unsent) = spliced.unsent else { return Ok(()) };
        let len = unsent.len();
        self.send(unsent, 0..len).await.map(drop)
    }
}
