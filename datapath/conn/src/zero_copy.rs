//! Sends buffers without copying them. The kernel keeps each buffer until the client has acknowledged its bytes, and the
//! next sends do not wait for that.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use weir_ring::{Buf, Extra, Operation, ZeroCopy};
use weir_types::limits;

use crate::{Conn, ConnError, Scarce};

/// A send whose buffer the kernel still has.
pub(crate) struct Unacknowledged {
    send: Operation<(io::Result<ZeroCopy>, Buf)>,
    _extra: Extra,
}

impl Conn {
    /// Sends all of `buf[range]` without copying. Returns whether the kernel has copied a piece anyway. Call
    /// [`Conn::end_zero_copy`] after the last piece.
    pub async fn send_zero_copy(&self, buf: Buf, range: Range<usize>) -> Result<bool, ConnError> {
        if self.is_encrypted() || self.is_local || !buf.pooled() {
            // The records lie in many pieces, which only a normal send takes. The copy of a buffer from the heap
            // says nothing about the network card. A Unix socket always copies.
            return self.send(buf, range).await.map(|_| false);
        }
        self.holds(Scarce::Buffers);
        self.lend(buf, range).await.inspect_err(|_| self.recall())
    }

    /// Waits until the kernel has released all buffers. Returns whether it has copied a piece anyway.
    pub async fn end_zero_copy(&self) -> Result<bool, ConnError> {
        self.wait_for_all_but(0).await.inspect_err(|_| self.recall())
    }

    async fn lend(&self, buf: Buf, range: Range<usize>) -> Result<bool, ConnError> {
        let len = range.len();
        let send = self.handle.send_zc(&self.sock, buf, range);
        if self.counted(self.patiently(send.queued()).await??) < len {
            return Err(ConnError::Closed);
        }
        // Acknowledged buffers come back first, because their permits may be the last ones.
        let mut copied = self.wait_for_all_but(limits::PIECES_UNACKNOWLEDGED_MAX - 1).await?;
        match self.handle.buffers().extra() {
            Some(_extra) => self.lent.borrow_mut().push_back(Unacknowledged { send, _extra }),
            None => copied |= self.wait_for_all_but(0).await? | self.patiently(send).await?.0?.copied,
        }
        Ok(copied)
    }

    /// Takes back the acknowledged buffers, and waits until the kernel has at most `most` others.
    async fn wait_for_all_but(&self, most: usize) -> Result<bool, ConnError> {
        let mut copied = false;
        loop {
            let Some(mut oldest) = self.lent.borrow_mut().pop_front() else { return Ok(copied) };
            let (sent, _) = match Pin::new(&mut oldest.send).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(done) => done,
                Poll::Pending if self.lent.borrow().len() < most => {
                    self.lent.borrow_mut().push_front(oldest);
                    return Ok(copied);
                }
                Poll::Pending => self.patiently(&mut oldest.send).await?,
            };
            self.patience.note_progress();
            copied |= sent?.copied;
        }
    }

    /// Gives up the buffers after a failure. Only a reset makes the kernel release them if the client reads no more.
    fn recall(&self) {
        self.reset_on_close();
        self.lent.take();
    }
}
