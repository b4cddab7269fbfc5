//! Moves bytes between a connection and its socket, encrypted on the way.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::time::Duration;

use rustls::CommonState;
use rustls::server::UnbufferedServerConnection;
use weir_auth::NodeCertificate;
use weir_ring::{Buf, Fd, sys};

use super::KernelTls;
use super::outbox::Outbox;
use super::session::{Done, RECORD_BYTES_MAX, Send, Session};
use crate::conn::{BULK_BYTES_MIN, Conn, ConnError, full};

/// Bytes that are encrypted at a time. A head with a small object fits. The bytes and their records stay in
/// the processor's caches.
const SEAL_BYTES_MAX: usize = 5 * RECORD_BYTES_MAX;
/// Where a file's bytes start in their buffer. rustls copies them behind a header of five bytes, and some
/// processors copy slowly if source and destination have nearly the same offset within a page.
const SKEW_BYTES: usize = 2 << 10;

/// Size of the buffer in which a connection waits for records. The record with a request's head usually fits.
const RECEIVE_BYTES_SMALL: usize = 4 << 10;

/// Size of the receive buffer for bodies, and for records that do not fit into the small buffer.
const RECEIVE_BYTES_LARGE: usize = 72 << 10;

/// Bytes of a record's header. The last two have the length of the rest.
const RECORD_HEADER_BYTES: usize = 5;

/// Memory that all connections of a shard use in turn. None of them holds it while it waits.
#[derive(Default)]
pub(super) struct Scratch {
    outbox: Outbox,
    /// Bytes of a file, or of a head with its body, before they are encrypted.
    plain: Vec<u8>,
}

/// The encrypted form of a connection.
pub(crate) struct Tls {
    state: RefCell<State>,
    scratch: Rc<RefCell<Scratch>>,
    /// The certificate of the other end, if that is a node.
    pub(super) node: Option<NodeCertificate>,
}

struct State {
    session: Session,
    /// Received records are in `received[start..end]`. `None` while an operation has the buffer.
    received: Option<Buf>,
    start: usize,
    end: usize,
    /// Records that the socket has not taken yet.
    unsent: Option<Buf>,
}

/// The outcome of looking for decrypted bytes.
enum Read {
    Bytes(usize),
    Ended,
    Waits,
}

impl Tls {
    /// The state of a new connection, whose first bytes are in `received`.
    pub(super) fn new(session: Session, scratch: Rc<RefCell<Scratch>>, received: (Buf, usize)) -> Self {
        let (received, end) = received;
        let state = State { session, received: Some(received), start: 0, end, unsent: None };
        Self { state: RefCell::new(state), scratch, node: None }
    }

    /// Lets `look` see the results of the handshake.
    pub(super) fn with_state<T>(&self, look: impl FnOnce(&CommonState) -> T) -> T {
        look(self.state.borrow().session.state())
    }

    /// Makes the handshake. It receives one record at a time, so the records that follow the handshake stay in the
    /// socket. The kernel could not decrypt them otherwise.
    pub(super) async fn shake_hands(&self, conn: &Conn, within: Duration) -> Result<(), ConnError> {
        let mut tail = self.state.borrow().end;
        loop {
            // rustls overwrites complete records, so find the incomplete one first.
            let missing;
            (tail, missing) = incomplete_record(self.state.borrow().last(tail));
            self.run(conn, &mut [], &Send::Nothing, false)?;
            self.flush(conn).await?;
            if !self.state.borrow().session.state().is_handshaking() {
                return Ok(());
            }
            tail += self.receive(conn, 0, missing, within).await?;
        }
    }

    /// Whether the kernel can take over after the handshake.
    pub(super) fn suits(&self, kernel: &KernelTls) -> bool {
        let state = self.state.borrow();
        let suite = state.session.state().negotiated_cipher_suite();
        state.start == state.end && suite.is_some_and(|suite| kernel.has(suite))
    }

    /// Returns the rustls state of an accepted connection, and drops everything else.
    pub(super) fn into_server(self) -> Result<UnbufferedServerConnection, rustls::Error> {
        self.state.into_inner().session.into_server()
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
        loop {
            match self.read(conn, &mut buf[at..at + len])? {
                Read::Bytes(n) => return Ok((n, buf)),
                Read::Ended => return Err(ConnError::Closed),
                Read::Waits => {}
            }
            self.flush(conn).await?;
            self.receive(conn, len, usize::MAX, end.saturating_duration_since(conn.handle.now())).await?;
        }
    }

    fn read(&self, conn: &Conn, into: &mut [u8]) -> Result<Read, ConnError> {
        let done = self.run(conn, into, &Send::Nothing, false)?;
        let has_ended = self.state.borrow().session.has_ended();
        Ok(match done.read {
            0 if has_ended => Read::Ended,
            0 => Read::Waits,
            n => Read::Bytes(n),
        })
    }

    /// Sends all of `bytes`. With `more`, others follow at once.
    pub(crate) async fn send(&self, conn: &Conn, bytes: &[u8], more: bool) -> Result<(), ConnError> {
        let mut left = bytes;
        self.flush(conn).await?;
        while !left.is_empty() {
            if left.len() > BULK_BYTES_MIN {
                conn.handle.bulk_turn().await;
            }
            let n = self.send_now(conn, left, &[], more)?;
            left = left.get(n..).unwrap_or_default();
            self.flush(conn).await?;
        }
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
        let head = head.get(..head.len().min(SEAL_BYTES_MAX)).unwrap_or_default();
        let body = body.get(..body.len().min(SEAL_BYTES_MAX - head.len())).unwrap_or_default();
        let both = head.len() + body.len();
        if head.is_empty() || body.is_empty() || both > RECORD_BYTES_MAX {
            self.run(conn, &mut [], &Send::Pieces(&[head, body]), more)?;
        } else {
            // One record costs less than two, even with a copy.
            let mut joined = std::mem::take(&mut self.scratch.borrow_mut().plain);
            joined.clear();
            joined.extend_from_slice(head);
            joined.extend_from_slice(body);
            let sent = self.run(conn, &mut [], &Send::Pieces(&[&joined]), more);
            self.scratch.borrow_mut().plain = joined;
            sent?;
        }
        Ok(both)
    }

    /// Like [`Conn::send_file`]. Reads the bytes from the page cache and encrypts them.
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
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let mut plain = std::mem::take(&mut self.scratch.borrow_mut().plain);
        plain.resize(SKEW_BYTES + SEAL_BYTES_MAX, 0);
        let mut send = || {
            let mut sent = 0;
            while sent < len && !self.has_unsent() {
                let room = &mut plain[SKEW_BYTES..][..(len - sent).min(SEAL_BYTES_MAX)];
                let n = sys::pread(file, room, offset + sent as u64)?;
                if n == 0 {
                    break;
                }
                sent += n;
                self.run(conn, &mut [], &Send::Pieces(&[&room[..n]]), sent < len)?;
            }
            Ok(Some(sent))
        };
        let sent = send();
        self.scratch.borrow_mut().plain = plain;
        sent
    }

    /// Waits until the socket has taken all records.
    pub(crate) async fn flush(&self, conn: &Conn) -> Result<(), ConnError> {
        let unsent = self.state.borrow_mut().unsent.take();
        match unsent {
            None => Ok(()),
            Some(unsent) => {
                let len = unsent.len();
                conn.send_plain(unsent, 0..len, false).await.map(drop)
            }
        }
    }

    /// Like [`Conn::say_end`].
    pub(crate) async fn say_end(&self, conn: &Conn) -> Result<(), ConnError> {
        self.run(conn, &mut [], &Send::Close, false)?;
        self.flush(conn).await
    }

    /// Whether the connection must end after the present answer.
    pub(crate) fn is_worn_out(&self) -> bool {
        self.state.borrow().session.is_worn_out()
    }

    /// Frees memory that an idle connection does not need.
    pub(crate) fn rest(&self) {
        let mut state = self.state.borrow_mut();
        state.session.rest();
        if state.start == state.end && state.received.as_ref().is_some_and(|b| b.len() > RECEIVE_BYTES_SMALL)
        {
            state.received = None;
        }
    }

    fn has_unsent(&self) -> bool {
        self.state.borrow().unsent.is_some()
    }

    /// Runs the session on the records received so far, and sends the records that it produces.
    fn run(&self, conn: &Conn, into: &mut [u8], send: &Send<'_>, more: bool) -> Result<Done, ConnError> {
        let (mut state, mut scratch) = (self.state.borrow_mut(), self.scratch.borrow_mut());
        let (state, outbox) = (&mut *state, &mut scratch.outbox);
        let received = state.received.as_deref_mut().unwrap_or_default();
        let received = received.get_mut(state.start..state.end).unwrap_or_default();
        let done = state.session.run(received, into, send, outbox);
        if let Ok(done) = &done {
            state.start += done.used;
        }
        let sent = state.send(conn, outbox.records(), more);
        outbox.clear();
        let done = done?;
        sent?;
        Ok(done)
    }

    /// Receives up to `most` bytes of records, and returns their number. `wanted` is how many bytes the connection
    /// wants to read.
    async fn receive(
        &self,
        conn: &Conn,
        wanted: usize,
        most: usize,
        within: Duration,
    ) -> Result<usize, ConnError> {
        let (buf, at) = self.state.borrow_mut().room(conn, wanted);
        let room = most.min(buf.len() - at);
        let (n, buf) = conn.recv_plain(buf, at, room, within).await?;
        let mut state = self.state.borrow_mut();
        state.received = Some(buf);
        state.end += n;
        Ok(n)
    }
}

impl State {
    /// The last `n` bytes that were received.
    fn last(&self, n: usize) -> &[u8] {
        let received = self.received.as_deref().unwrap_or_default();
        received.get(self.end.saturating_sub(n)..self.end).unwrap_or_default()
    }

    /// Sends records, as much as the socket takes at once, and keeps the rest.
    fn send(&mut self, conn: &Conn, records: &[u8], more: bool) -> Result<(), ConnError> {
        if records.is_empty() {
            return Ok(());
        }
        let sent = match &self.unsent {
            Some(_) => 0,
            None => match sys::send_now(&conn.sock, &[IoSlice::new(records)], more) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                sent => conn.counted(sent?),
            },
        };
        if sent < records.len() {
            let before = self.unsent.take();
            self.unsent = Some(conn.left(before.as_deref().unwrap_or_default(), &records[sent..], 0));
        }
        Ok(())
    }

    /// Takes the buffer for received records, with free space behind the first `end` bytes.
    fn room(&mut self, conn: &Conn, wanted: usize) -> (Buf, usize) {
        let old = self.received.take();
        let held = self.start..self.end;
        let record = old.as_ref().and_then(|b| b.get(held.clone())).map_or(0, record_bytes);
        // Messages of a handshake may fill the buffer, because they stay in it until they are complete.
        let needed = wanted.max(record).max(held.len() + 1);
        let bytes = if needed > RECEIVE_BYTES_SMALL { RECEIVE_BYTES_LARGE } else { RECEIVE_BYTES_SMALL };
        (self.start, self.end) = (0, held.len());
        match old {
            Some(mut buf) if buf.len() >= bytes => {
                buf.copy_within(held, 0);
                (buf, self.end)
            }
            smaller => {
                let mut buf = full(conn.handle.buffers().heap(bytes));
                if let Some(held) = smaller.as_ref().and_then(|b| b.get(held)) {
                    buf[..held.len()].copy_from_slice(held);
                }
                (buf, self.end)
            }
        }
    }
}

/// The size of the record that begins with these bytes. 0 if its header is incomplete.
fn record_bytes(begin: &[u8]) -> usize {
    match begin.get(RECORD_HEADER_BYTES - 2..RECORD_HEADER_BYTES) {
        Some(&[high, low]) => RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])),
        _ => 0,
    }
}

/// Skips complete records. Returns how many bytes of the next record have arrived, and the least number that is still
/// missing.
fn incomplete_record(mut records: &[u8]) -> (usize, usize) {
    loop {
        let whole = record_bytes(records).max(RECORD_HEADER_BYTES);
        match records.get(whole..) {
            Some(rest) => records = rest,
            None => return (records.len(), whole - records.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_missing_bytes_end_with_a_header_or_a_record() {
        let records = [22, 3, 3, 0, 2, 7, 7, 23, 3, 3, 0, 0, 23, 3, 3, 1, 0, 7];
        for (len, expected) in
            [(0, (0, 5)), (3, (3, 2)), (5, (5, 2)), (6, (6, 1)), (7, (0, 5)), (12, (0, 5)), (18, (6, 255))]
        {
            assert_eq!(incomplete_record(&records[..len]), expected, "{len}");
        }
    }
}
