//! One connection: receives and sends bytes, encrypted or not, with time limits for both.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::time::Duration;

use weir_ring::{Buf, Fd, Handle, Watch, sys};

use crate::pause::{LOOK, Patience, Pauses, Scarce};
use crate::spare;
use crate::tls::{Offloaded, Tls};
use crate::zero_copy::Unacknowledged;

/// A send of more bytes than this waits for its turn in the reactor. So a small answer waits for at most one
/// large send.
pub const BULK_BYTES_MIN: usize = 64 << 10;

/// Linux's error number for an operation that was interrupted on request.
const ECANCELED: i32 = 125;

/// Why a connection ends without another answer.
#[derive(Debug, thiserror::Error)]
pub enum ConnError {
    /// The client closed the connection, between requests or during one.
    #[error("closed by the client")]
    Closed,
    /// The client did not send or receive bytes in time.
    #[error("no byte moved for {0:?}")]
    Stalled(Duration),
    /// The socket failed.
    #[error("socket: {0}")]
    Io(#[from] io::Error),
    /// A record is invalid, or the handshake failed.
    #[error("{0}")]
    Tls(#[from] rustls::Error),
    /// The other end is not the node that it should be.
    #[error("{0}")]
    Node(#[from] weir_auth::PeerDenied),
}

/// A connection, with the bytes that are received but not consumed yet.
pub struct Conn {
    /// The ring that it runs on.
    pub handle: Handle,
    /// Its socket.
    pub sock: Fd,
    /// Whether that is a Unix socket, which can carry open files.
    pub is_local: bool,
    pub(crate) watch: Watch,
    pub(crate) patience: Patience,
    /// Sent bytes that the client may not have received yet.
    pub(crate) unconfirmed: Cell<u64>,
    /// The session, if this process encrypts the connection.
    pub(crate) tls: Option<Box<Tls>>,
    /// The TLS state that stays in this process if the kernel encrypts the connection. The bytes then take the code
    /// path of a plain connection.
    offloaded: Option<Box<Offloaded>>,
    /// Sends without copying whose buffers the kernel still has, oldest first.
    pub(crate) lent: RefCell<VecDeque<Unacknowledged>>,
    /// `None` until something is received.
    inbox: Option<Buf>,
    start: usize,
    end: usize,
}

impl Conn {
    /// A connection that is not encrypted.
    pub fn new(handle: Handle, sock: Fd) -> Self {
        Self {
            watch: Watch::new(&handle),
            handle,
            sock,
            is_local: false,
            patience: Patience::default(),
            unconfirmed: Cell::new(0),
            tls: None,
            offloaded: None,
            lent: RefCell::default(),
            inbox: None,
            start: 0,
            end: 0,
        }
    }

    /// Begins an answer whose reader may pause. Until [`Conn::holds`] is called, it holds nothing but the connection.
    pub fn allow(&self, pauses: Pauses) {
        self.patience.allowed.set(pauses);
        self.patience.release();
    }

    /// Notes that the present answer holds a resource while its reader pauses.
    pub fn holds(&self, resource: Scarce) {
        self.patience.hold(resource);
    }

    /// Undoes [`Conn::holds`].
    pub fn gives_back(&self, resource: Scarce) {
        self.patience.give_back(resource);
    }

    /// Whether the connection is open, and no byte has arrived that nobody has taken.
    pub fn is_quiet(&self) -> bool {
        self.pending().is_empty()
            && self.tls.as_ref().is_none_or(|tls| tls.is_quiet())
            && sys::is_quiet(&self.sock)
    }

    /// Call this after each [`LOOK`] without progress. Fails if the reader has paused for too long.
    pub(crate) fn check_pause(&self) -> Result<(), ConnError> {
        let checked = self.patience.check(self.handle.now(), self.handle.buffers().waiting() > 0);
        // The connection ends, and nothing waits for this reader again.
        checked.inspect_err(|_| self.unconfirmed.set(0))
    }

    /// Encrypts the connection from here on.
    pub(crate) fn encrypt(&mut self, tls: Tls) {
        self.tls = Some(Box::new(tls));
    }

    /// Notes that the kernel encrypts the connection from here on.
    pub(crate) fn offload(&mut self, offloaded: Offloaded) {
        self.offloaded = Some(Box::new(offloaded));
    }

    /// Whether TLS encrypts it.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some() || self.is_offloaded()
    }

    /// Whether the kernel encrypts it.
    pub fn is_offloaded(&self) -> bool {
        self.offloaded.is_some()
    }

    /// Whether the connection must end after the present answer, because its TLS key is close to its limit of records.
    pub fn is_worn_out(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_worn_out())
            || self.offloaded.as_ref().is_some_and(|offloaded| offloaded.is_worn_out())
    }

    /// Waits until the socket has taken everything that was sent.
    pub async fn flush(&self) -> Result<(), ConnError> {
        match (&self.tls, &self.offloaded) {
            (Some(tls), _) => tls.flush(self).await,
            (_, Some(offloaded)) => offloaded.flush(self).await,
            _ => Ok(()),
        }
    }

    /// Sends TLS's `close_notify` if the connection is encrypted, and waits until the socket has accepted it. Without
    /// this alert, a client could not tell the regular end from a truncation attack.
    pub async fn say_end(&self) {
        // Ignore errors: the connection ends whether or not the alert arrives.
        let _ = match (&self.tls, &self.offloaded) {
            (Some(tls), _) => tls.say_end(self).await,
            (_, Some(offloaded)) => offloaded.say_end(self).await,
            _ => Ok(()),
        };
    }

    /// Takes the pending bytes out, in a buffer that may be longer, and returns their number.
    pub(crate) fn take_inbox(&mut self) -> (Buf, usize) {
        let pending = self.end - self.start;
        let mut inbox = self.inbox_of(pending, pending);
        inbox.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, 0);
        (inbox, pending)
    }

    /// The bytes that are received and not consumed.
    pub fn pending(&self) -> &[u8] {
        self.inbox.as_deref().and_then(|inbox| inbox.get(self.start..self.end)).unwrap_or_default()
    }

    /// Marks the first `n` pending bytes as consumed.
    pub fn consume(&mut self, n: usize) {
        assert!(n <= self.end - self.start, "consumed more than came");
        self.start += n;
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Frees the inbox if it is empty. Call this between requests, so that an idle connection holds no
    /// buffer.
    pub fn rest(&mut self) {
        if let Some(inbox) = self.inbox.take_if(|_| self.start == self.end) {
            spare::give_back(inbox);
            (self.start, self.end) = (0, 0);
        }
    }

    /// Puts back bytes that were received after a head. Nothing else may be pending.
    pub fn unread(&mut self, bytes: &[u8]) {
        assert_eq!(self.start, self.end, "bytes put back behind others");
        if bytes.is_empty() {
            return;
        }
        let mut inbox = self.inbox_of(bytes.len(), 0);
        inbox[..bytes.len()].copy_from_slice(bytes);
        self.inbox = Some(inbox);
        (self.start, self.end) = (0, bytes.len());
    }

    /// Receives more bytes into the inbox, which gets at least `room` bytes. Fails with `Closed` at the end
    /// of the stream.
    pub async fn more(&mut self, within: Duration, room: usize) -> Result<usize, ConnError> {
        let pending = self.end - self.start;
        let inbox = self.inbox_of(room.max(pending + 1), pending);
        let (at, room) = (self.end, inbox.len() - self.end);
        let (n, inbox) = self.recv(inbox, at, room, within).await?;
        self.inbox = Some(inbox);
        self.end += n;
        Ok(n)
    }

    /// Takes the receive buffer (the inbox) out, with its `pending` unconsumed bytes. The buffer is at least `bytes`
    /// long. If `bytes` exceeds `pending`, there is free space after the pending bytes.
    fn inbox_of(&mut self, bytes: usize, pending: usize) -> Buf {
        match self.inbox.take() {
            Some(inbox) if inbox.len() >= bytes && self.end < inbox.len() => inbox,
            Some(mut inbox) if inbox.len() >= bytes => {
                inbox.copy_within(self.start..self.end, 0);
                (self.start, self.end) = (0, pending);
                inbox
            }
            smaller => {
                let mut larger = spare::take(bytes);
                if let Some(held) = smaller.as_deref().and_then(|inbox| inbox.get(self.start..self.end)) {
                    larger[..held.len()].copy_from_slice(held);
                }
                (self.start, self.end) = (0, pending);
                larger
            }
        }
    }

    /// Receives directly into `buf[at..at + len]`. The inbox must be empty. The bytes of `buf` behind the received
    /// ones may be overwritten, also beyond `len`.
    pub async fn recv(
        &self,
        buf: Buf,
        at: usize,
        len: usize,
        within: Duration,
    ) -> Result<(usize, Buf), ConnError> {
        match (&self.tls, &self.offloaded) {
            (Some(tls), _) => tls.recv(self, buf, at, len, within).await,
            (_, Some(offloaded)) => offloaded.recv(self, buf, at, len, within).await,
            _ => self.recv_plain(buf, at, len, within).await,
        }
    }

    /// Like [`Conn::recv`], without decrypting.
    pub(crate) async fn recv_plain(
        &self,
        buf: Buf,
        at: usize,
        len: usize,
        within: Duration,
    ) -> Result<(usize, Buf), ConnError> {
        let (received, buf) = self.try_recv(buf, at, len, within).await?;
        Ok((received?, buf))
    }

    /// Like [`Conn::recv_plain`], but returns the buffer after an error of the socket too.
    pub(crate) async fn try_recv(
        &self,
        buf: Buf,
        at: usize,
        len: usize,
        within: Duration,
    ) -> Result<(io::Result<usize>, Buf), ConnError> {
        let whole = buf.len();
        let op = self.handle.recv(&self.sock, buf, at, len);
        match self.watch.run(within, op).await {
            Err(_) => Err(ConnError::Stalled(within)),
            Ok((Ok(0), _)) => Err(ConnError::Closed),
            Ok((received, mut buf)) => {
                // The reactor shortens the buffer to the received bytes. The caller continues to fill the
                // same buffer.
                buf.set_len(whole);
                Ok((received, buf))
            }
        }
    }

    /// Sends all of `buf[range]`. Fails if the reader pauses for longer than [`Conn::allow`] says. The bytes in
    /// `range` may be overwritten.
    pub async fn send(&self, mut buf: Buf, range: std::ops::Range<usize>) -> Result<Buf, ConnError> {
        if buf.pooled() {
            self.holds(Scarce::Buffers);
        }
        match &self.tls {
            Some(tls) => {
                tls.send_in_place(self, &mut buf, range).await?;
                Ok(buf)
            }
            None => self.send_plain(buf, range, false).await,
        }
    }

    /// Like [`Conn::send`], without encrypting. With `more`, the kernel waits for the bytes that follow, so
    /// that they share a segment.
    pub(crate) async fn send_plain(
        &self,
        mut buf: Buf,
        range: std::ops::Range<usize>,
        more: bool,
    ) -> Result<Buf, ConnError> {
        let mut at = range.start;
        while at < range.end {
            let piece = at..range.end;
            if piece.len() > BULK_BYTES_MIN {
                self.handle.bulk_share(range.len()).await;
            }
            while !self.may_send(piece.len())? {
                self.has_room().await?;
            }
            let mut op = if more {
                self.handle.send_more(&self.sock, buf, piece)
            } else {
                self.handle.send(&self.sock, buf, piece)
            };
            // The kernel continues a waiting send only when a third of the socket's buffer is free, which hides the
            // progress of a slow reader. A new send uses any free space.
            let sent;
            (sent, buf) = loop {
                match self.watch.run(LOOK, &mut op).await {
                    Ok(done) => break done,
                    Err(_) => op.interrupt(),
                }
            };
            match sent {
                Ok(0) => return Err(ConnError::Closed),
                Ok(n) => at += self.counted(n),
                Err(error) if error.raw_os_error() == Some(ECANCELED) => self.check_pause()?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(buf)
    }

    /// Sends bytes that are not in a pool buffer.
    pub async fn send_bytes(&self, bytes: &[u8]) -> Result<(), ConnError> {
        self.send_copy(bytes, false).await
    }

    /// Sends a head. The body must follow at once.
    pub async fn send_head(&self, head: &[u8]) -> Result<(), ConnError> {
        let sent = if self.tls.is_none() { self.send_now(head, &[], true)? } else { 0 };
        match head.get(sent..).filter(|rest| !rest.is_empty()) {
            Some(rest) => self.send_copy(rest, true).await,
            None => Ok(()),
        }
    }

    /// Sends a head and the beginning of its body, as much as the socket takes at once. `more` says that
    /// further bytes follow at once. Returns the number of bytes sent.
    pub fn send_now(&self, head: &[u8], body: &[u8], more: bool) -> Result<usize, ConnError> {
        if let Some(tls) = &self.tls {
            return tls.send_now(self, head, body, more);
        }
        if !self.may_send(head.len() + body.len())? {
            return Ok(0);
        }
        Ok(self.offer(&[IoSlice::new(head), IoSlice::new(body)], more)?)
    }

    /// Sends bytes as they are. Returns how many the socket takes at once.
    pub(crate) fn offer(&self, pieces: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
        match sys::send_now(&self.sock, pieces, more) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            sent => Ok(self.counted(sent?)),
        }
    }

    /// Whether `len` bytes may be sent now. If not, the caller must first wait for room in the socket.
    pub(crate) fn may_send(&self, len: usize) -> Result<bool, ConnError> {
        self.offloaded.as_ref().map_or(Ok(true), |offloaded| offloaded.may_send(&self.sock, len))
    }

    /// Notes that the socket has taken `sent` bytes, and returns their number.
    pub(crate) fn counted(&self, sent: usize) -> usize {
        self.patience.note_progress();
        self.unconfirmed.set(self.unconfirmed.get() + sent as u64);
        if let Some(offloaded) = &self.offloaded {
            offloaded.count(sent);
        }
        sent
    }

    /// Sends a head and its body without copying them first. Copies only the bytes that the socket does not
    /// accept at once.
    pub async fn send_two(&self, head: &[u8], body: &[u8]) -> Result<(), ConnError> {
        if let Some(tls) = &self.tls {
            return tls.send(self, head, body, false).await;
        }
        let sent = self.send_now(head, body, false)?;
        if sent < head.len() + body.len() {
            let left = self.left(head, body, sent);
            let len = left.len();
            spare::give_back(self.send(left, 0..len).await?);
        }
        Ok(())
    }

    /// Like [`Conn::send_two`], but a small message leaves with the ring's next turn, together with those of other
    /// connections. A peer then wakes up once for all of them.
    pub async fn send_in_turn(&self, head: &[u8], body: &[u8]) -> Result<(), ConnError> {
        let len = head.len() + body.len();
        if len > spare::SMALL_BYTES_MAX {
            return self.send_two(head, body).await;
        }
        if let Some(tls) = &self.tls {
            return tls.send_in_turn(self, head, body).await;
        }
        let mut buf = spare::take(len);
        buf[..head.len()].copy_from_slice(head);
        buf[head.len()..len].copy_from_slice(body);
        self.send_plain(buf, 0..len, false).await.map(spare::give_back)
    }

    /// Whether an answer of this length is better copied and sent by the ring, in one system call with those of other connections.
    pub fn sends_in_turn(&self, len: usize) -> bool {
        len <= spare::SMALL_BYTES_MAX && self.handle.is_batching()
    }

    /// Lets the other tasks of this turn go first. Call this before a system call that sends many bytes, because it displaces
    /// their code from the processor's caches.
    pub async fn after_others(&self) {
        if self.handle.is_batching() {
            self.handle.yield_now().await;
        }
    }

    /// Encrypts a small message, which leaves with the next [`Conn::flush`], in the ring's turn. Returns `false` and does
    /// nothing if this process does not encrypt the connection, or if the message must be sent in another way.
    pub fn queue(&self, head: &[u8], body: &[u8]) -> Result<bool, ConnError> {
        let tls = self.tls.as_ref().filter(|_| head.len() + body.len() <= spare::SMALL_BYTES_MAX);
        tls.map_or(Ok(false), |tls| tls.queue(head, body))
    }

    /// Copies the unsent part of a head and its body into one buffer. `sent` is the number of bytes already sent.
    pub fn left(&self, head: &[u8], body: &[u8], sent: usize) -> Buf {
        let head_left = head.get(sent..).unwrap_or_default();
        let body_left = body.get(sent.saturating_sub(head.len())..).unwrap_or_default();
        let mut buf = spare::take(head_left.len() + body_left.len());
        buf.set_len(head_left.len() + body_left.len());
        let (first, second) = buf.split_at_mut(head_left.len());
        first.copy_from_slice(head_left);
        second.copy_from_slice(body_left);
        buf
    }

    /// Sends bytes of a file to the socket inside the kernel, as many as the socket takes at once. `None` if
    /// it takes none. The call would block if it had to wait for the disk, so the bytes must be in the page
    /// cache.
    pub fn send_file(&self, file: &Fd, offset: u64, len: u64) -> Result<Option<usize>, ConnError> {
        if let Some(tls) = &self.tls {
            return tls.send_file(self, file, offset, len);
        }
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if !self.may_send(len)? {
            return Ok(None);
        }
        match sys::sendfile(&self.sock, file, offset, len) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            sent => Ok(Some(self.counted(sent?))),
        }
    }

    /// Waits until the socket may take bytes again. The caller must try, because only that shows a slow reader's progress.
    pub async fn writable(&self) -> Result<(), ConnError> {
        if let Some(tls) = &self.tls {
            return tls.flush(self).await;
        }
        match self.watch.run(LOOK, self.handle.poll_writable(&self.sock)).await {
            Ok(done) => Ok(done?),
            Err(_) => self.check_pause(),
        }
    }

    /// Waits until the socket's send buffer has room.
    pub(crate) async fn has_room(&self) -> Result<(), ConnError> {
        Ok(self.patiently(self.handle.poll_writable(&self.sock)).await??)
    }

    /// Waits for an operation that depends on the reader, for as long as the reader may pause.
    pub(crate) async fn patiently<O>(&self, op: impl Future<Output = O>) -> Result<O, ConnError> {
        let mut op = pin!(op);
        loop {
            match self.watch.run(LOOK, &mut op).await {
                Ok(done) => return Ok(done),
                Err(_) => self.check_pause()?,
            }
        }
    }

    async fn send_copy(&self, bytes: &[u8], more: bool) -> Result<(), ConnError> {
        if let Some(tls) = &self.tls {
            return tls.send(self, bytes, &[], more).await;
        }
        let mut buf = self.handle.buffers().heap(bytes.len());
        buf.set_len(bytes.len());
        buf.copy_from_slice(bytes);
        self.send_plain(buf, 0..bytes.len(), more).await.map(drop)
    }
}

/// Makes the whole capacity of a buffer accessible.
pub fn full(mut buf: Buf) -> Buf {
    let capacity = buf.capacity();
    buf.set_len(capacity);
    buf
}
