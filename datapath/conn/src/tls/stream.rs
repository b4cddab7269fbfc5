//! Moves bytes between a connection and its socket, encrypted on the way.
//!
//! Records are received into the caller's buffer and decrypted there. Files and buffers are encrypted where they were
//! read to. The connection itself holds only a record that is incomplete or too large for the caller, and records that
//! the socket has refused.

use std::cell::RefCell;
use std::io::{IoSlice, IoSliceMut};
use std::ops::Range;
use std::time::Duration;

use weir_auth::{NodeCertificate, Proof};
use weir_ring::{Buf, Fd, sys};
use weir_tls::{
    BATCH_BYTES_MAX, CONTENT_BYTES_MAX, Opened, RECORD_BYTES_MAX, Records, record_bytes, sealed_bytes_max,
};

use crate::conn::{BULK_BYTES_MIN, Conn, ConnError};
use crate::spare;

const _: () = assert!(sealed_bytes_max(BATCH_BYTES_MAX) <= spare::BYTES_MAX);

/// The encrypted form of a connection.
pub(crate) struct Tls {
    records: RefCell<Records>,
    held: RefCell<Held>,
    /// Records that the socket has not taken yet.
    unsent: RefCell<Option<(Buf, Range<usize>)>>,
    /// The certificate of the other end, if that is a node, and the proof that it needs in requests.
    pub(super) node: Option<(NodeCertificate, Proof)>,
}

/// Received bytes that no caller has taken yet.
#[derive(Default)]
struct Held {
    buf: Option<Buf>,
    /// Decrypted bytes.
    content: Range<usize>,
    /// The beginning of the next record.
    begun: Range<usize>,
}

impl Tls {
    pub(super) fn new(records: Records) -> Self {
        Self { records: records.into(), held: RefCell::default(), unsent: RefCell::default(), node: None }
    }

    /// Like [`Conn::recv`].
    pub(crate) async fn recv(
        &self,
        conn: &Conn,
        mut buf: Buf,
        at: usize,
        len: usize,
        within: Duration,
    ) -> Result<(usize, Buf), ConnError> {
        assert!(len > 0, "a connection reads into no space");
        let end = conn.handle.now() + within;
        let room = self.records.borrow().bytes_within(len).min(buf.len() - at);
        loop {
            let taken = self.held.borrow_mut().take_content(&mut buf[at..at + len]);
            if taken > 0 {
                return Ok((taken, buf));
            }
            if self.records.borrow().has_ended() {
                return Err(ConnError::Closed);
            }
            self.flush(conn).await?;
            let left = end.saturating_duration_since(conn.handle.now());
            let (begun, needed) = {
                let held = self.held.borrow();
                (held.begun.len(), record_bytes(held.begun()).unwrap_or(held.begun.len() + 1))
            };
            if needed > room {
                let own = spare::take(RECORD_BYTES_MAX);
                let room = own.len();
                let (opened, received, own) = self.receive(conn, own, 0..room, begun, left).await?;
                let held = Held { buf: Some(own), content: 0..opened.content, begun: opened.used..received };
                self.held.replace(held).buf.into_iter().for_each(spare::give_back);
                continue;
            }
            let (opened, received);
            (opened, received, buf) = self.receive(conn, buf, at..at + room, begun, left).await?;
            self.held.borrow_mut().keep_begun(&buf[at + opened.used..at + received]);
            if opened.content > 0 {
                return Ok((opened.content, buf));
            }
        }
    }

    /// Continues the `begun` bytes of a record in `buf[room]`, and decrypts the complete records there. Also returns how
    /// many bytes of `room` were filled.
    async fn receive(
        &self,
        conn: &Conn,
        buf: Buf,
        room: Range<usize>,
        begun: usize,
        within: Duration,
    ) -> Result<(Opened, usize, Buf), ConnError> {
        let (n, mut buf) = conn.recv_plain(buf, room.start + begun, room.len() - begun, within).await?;
        let received = &mut buf[room.start..][..begun + n];
        received[..begun].copy_from_slice(self.held.borrow().begun());
        let opened = self.records.borrow_mut().open(received);
        // Ignore errors of the alert: the connection ends whether or not it arrives.
        let opened = opened.inspect_err(|_| drop(self.send_end(conn)))?;
        Ok((opened, begun + n, buf))
    }

    /// Sends all of `head` and `body`. With `more`, other bytes follow at once.
    pub(crate) async fn send(
        &self,
        conn: &Conn,
        mut head: &[u8],
        mut body: &[u8],
        more: bool,
    ) -> Result<(), ConnError> {
        let bytes = head.len() + body.len();
        loop {
            self.flush(conn).await?;
            let left = head.len() + body.len();
            if left == 0 {
                return Ok(());
            }
            if left > BULK_BYTES_MIN {
                conn.handle.bulk_share(bytes).await;
            }
            let n = self.send_now(conn, head, body, more || left > BATCH_BYTES_MAX)?;
            (head, body) = (head.get(n..).unwrap_or_default(), &body[n.saturating_sub(head.len())..]);
        }
    }

    /// Like [`Conn::send`]. Encrypts the bytes where they are.
    pub(crate) async fn send_in_place(
        &self,
        conn: &Conn,
        buf: &mut Buf,
        mut left: Range<usize>,
    ) -> Result<(), ConnError> {
        let bytes = left.len();
        loop {
            self.flush(conn).await?;
            if left.is_empty() {
                return Ok(());
            }
            if left.len() > BULK_BYTES_MIN {
                conn.handle.bulk_share(bytes).await;
            }
            let len = left.len().min(BATCH_BYTES_MAX);
            self.send_batch_in_place(conn, &mut buf[left.start..], len, len < left.len())?;
            left.start += len;
        }
    }

    fn send_batch_in_place(
        &self,
        conn: &Conn,
        bytes: &mut [u8],
        len: usize,
        more: bool,
    ) -> Result<(), ConnError> {
        let mut frames = spare::take(sealed_bytes_max(2 * CONTENT_BYTES_MAX));
        let mut batch = self.records.borrow_mut().seal_in_place(bytes, len, &mut frames)?;
        let mut pieces = batch.pieces();
        let sent = conn.offer(pieces, more)?;
        IoSlice::advance_slices(&mut pieces, sent);
        if !pieces.is_empty() {
            let (mut unsent, mut end) = (spare::take(pieces.iter().map(|piece| piece.len()).sum()), 0);
            for piece in pieces {
                unsent[end..][..piece.len()].copy_from_slice(piece);
                end += piece.len();
            }
            self.unsent.replace(Some((unsent, 0..end)));
        }
        spare::give_back(frames);
        Ok(())
    }

    /// Like [`Conn::send_now`]. Records that the socket does not accept at once are kept, and any later call
    /// sends them first.
    pub(crate) fn send_now(
        &self,
        conn: &Conn,
        head: &[u8],
        body: &[u8],
        more: bool,
    ) -> Result<usize, ConnError> {
        if self.has_unsent() {
            return Ok(0);
        }
        let head = &head[..head.len().min(BATCH_BYTES_MAX)];
        let body = &body[..body.len().min(BATCH_BYTES_MAX - head.len())];
        let (out, batch) = self.seal_copy(head, body)?;
        self.send_or_keep(conn, out, batch, more)?;
        Ok(head.len() + body.len())
    }

    /// Like [`Conn::send_in_turn`], for at most one batch.
    pub(crate) async fn send_in_turn(&self, conn: &Conn, head: &[u8], body: &[u8]) -> Result<(), ConnError> {
        self.flush(conn).await?;
        self.queue(head, body)?;
        self.flush(conn).await
    }

    /// Like [`Conn::queue`].
    pub(crate) fn queue(&self, head: &[u8], body: &[u8]) -> Result<bool, ConnError> {
        let has_room = !self.has_unsent();
        if has_room {
            self.unsent.replace(Some(self.seal_copy(head, body)?));
        }
        Ok(has_room)
    }

    fn seal_copy(&self, head: &[u8], body: &[u8]) -> Result<(Buf, Range<usize>), ConnError> {
        let mut out = spare::take(sealed_bytes_max(head.len() + body.len()));
        let batch = self.records.borrow_mut().seal_copy(head, body, &mut out)?;
        Ok((out, batch))
    }

    /// Like [`Conn::send_file`]. Reads the bytes from the page cache into their records.
    pub(crate) fn send_file(
        &self,
        conn: &Conn,
        file: &Fd,
        offset: u64,
        len: u64,
    ) -> Result<Option<usize>, ConnError> {
        if self.has_unsent() {
            return Ok(None);
        }
        let (len, mut sent) = (usize::try_from(len).unwrap_or(usize::MAX), 0);
        while sent < len && !self.has_unsent() {
            let most = (len - sent).min(BATCH_BYTES_MAX);
            let mut out = spare::take(sealed_bytes_max(most));
            let read = |contents: &mut [IoSliceMut<'_>]| {
                sys::preadv(file, contents, offset + sent as u64).map_err(ConnError::from)
            };
            let (n, batch) = self.records.borrow_mut().seal_filled(most, &mut out, read)?;
            sent += n;
            self.send_or_keep(conn, out, batch, sent < len)?;
            if n == 0 {
                break;
            }
        }
        Ok(Some(sent))
    }

    /// Waits until the socket has taken all records.
    pub(crate) async fn flush(&self, conn: &Conn) -> Result<(), ConnError> {
        match self.unsent.take() {
            None => Ok(()),
            Some((unsent, range)) => conn.send_plain(unsent, range, false).await.map(spare::give_back),
        }
    }

    /// Like [`Conn::say_end`].
    pub(crate) async fn say_end(&self, conn: &Conn) -> Result<(), ConnError> {
        self.flush(conn).await?;
        self.send_end(conn)?;
        self.flush(conn).await
    }

    /// Sends the last alert, unless it would overtake other records.
    fn send_end(&self, conn: &Conn) -> Result<(), ConnError> {
        if self.has_unsent() {
            return Ok(());
        }
        let mut out = spare::take(sealed_bytes_max(0));
        let alert = self.records.borrow_mut().seal_end(&mut out);
        self.send_or_keep(conn, out, alert, false)
    }

    /// Whether the connection must end after the present answer.
    pub(crate) fn is_worn_out(&self) -> bool {
        self.records.borrow().is_worn_out()
    }

    /// Whether the other end has sent neither unread bytes nor its last alert.
    pub(crate) fn is_quiet(&self) -> bool {
        self.held.borrow().buf.is_none() && !self.records.borrow().has_ended()
    }

    fn has_unsent(&self) -> bool {
        self.unsent.borrow().is_some()
    }

    /// Sends records, as much as the socket takes at once, and keeps the rest.
    fn send_or_keep(
        &self,
        conn: &Conn,
        out: Buf,
        mut records: Range<usize>,
        more: bool,
    ) -> Result<(), ConnError> {
        if !records.is_empty() {
            records.start += conn.offer(&[IoSlice::new(&out[records.clone()])], more)?;
        }
        match records.is_empty() {
            true => spare::give_back(out),
            false => *self.unsent.borrow_mut() = Some((out, records)),
        }
        Ok(())
    }
}

impl Held {
    fn begun(&self) -> &[u8] {
        self.buf.as_deref().map_or(&[], |buf| &buf[self.begun.clone()])
    }

    /// Moves decrypted bytes to the caller, and returns their number.
    fn take_content(&mut self, into: &mut [u8]) -> usize {
        let Some(buf) = &self.buf else { return 0 };
        let n = self.content.len().min(into.len());
        into[..n].copy_from_slice(&buf[self.content.start..][..n]);
        self.content.start += n;
        self.release();
        n
    }

    /// Replaces the beginning of the next record. No content may be held.
    fn keep_begun(&mut self, begun: &[u8]) {
        self.begun = 0..begun.len();
        if !begun.is_empty() {
            self.buf.get_or_insert_with(|| spare::take(RECORD_BYTES_MAX))[..begun.len()]
                .copy_from_slice(begun);
        }
        self.release();
    }

    /// Gives an empty buffer back, so that an idle connection holds none.
    fn release(&mut self) {
        if self.content.is_empty() && self.begun.is_empty() {
            std::mem::take(self).buf.into_iter().for_each(spare::give_back);
        }
    }
}
