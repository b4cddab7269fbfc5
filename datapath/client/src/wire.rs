//! One blocking connection to a node. Records of TLS are decrypted in the caller's buffer.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::ClientConfig;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use weir_tls::{BATCH_BYTES_MAX, RECORD_BYTES_MAX, Records, handshake_step, sealed_bytes_max};

/// Bytes of the buffer for heads, for the ends of bodies, and for the handshake.
const INBOX_BYTES: usize = 48 << 10;
/// Time limit to connect to one address, and for each step of the handshake.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// A connect starts over after this time, so that a [`Watch`] may end it. TCP would resend its SYN then anyway.
const CONNECT_TICK: Duration = Duration::from_secs(1);
/// The timeout of other system calls. After each, a [`Watch`] may end the wait.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// Gets the time for which a transfer has stalled, and fails to end it early.
pub(crate) type Watch = Box<dyn Fn(Duration) -> io::Result<()> + Send>;
/// Receives bytes from a Unix socket, and the file that comes with them.
pub type ReceiveWithFile = fn(&UnixStream, &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)>;

enum Stream {
    Tcp(TcpStream),
    /// With the file that came last.
    Unix(UnixStream, ReceiveWithFile, Option<OwnedFd>),
}

struct Socket {
    stream: Stream,
    /// The longest wait without progress.
    patience: Duration,
    watch: Watch,
}

impl Socket {
    /// Repeats a system call until it has moved some bytes.
    fn transfer(&mut self, mut call: impl FnMut(&mut Stream) -> io::Result<usize>) -> io::Result<usize> {
        let mut stalled = Duration::ZERO;
        loop {
            let start = Instant::now();
            match call(&mut self.stream) {
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                Ok(0) => {
                    return Err(io::Error::new(
                        ErrorKind::UnexpectedEof,
                        "the node has closed the connection",
                    ));
                }
                moved => return moved,
            }
            // The time for which this process was suspended is not the node's fault.
            stalled += start.elapsed().min(TICK);
            (self.watch)(stalled)?;
            if stalled >= self.patience {
                return Err(ErrorKind::TimedOut.into());
            }
        }
    }

    fn receive(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.transfer(|stream| match stream {
            Stream::Tcp(socket) => socket.read(room),
            Stream::Unix(socket, receive, file) => receive(socket, room).map(|(len, came)| {
                *file = came.or(file.take());
                len
            }),
        })
    }

    fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let sent = self.transfer(|stream| match stream {
                Stream::Tcp(socket) => socket.write(bytes),
                Stream::Unix(socket, ..) => socket.write(bytes),
            });
            bytes = &bytes[sent?..];
        }
        Ok(())
    }
}

/// A connection, with the bytes that are received and not consumed.
pub(crate) struct Wire {
    socket: Socket,
    records: Option<Records>,
    inbox: Box<[u8]>,
    /// The content in the inbox.
    content: Range<usize>,
    /// The beginning of a record in the inbox, behind the content.
    sealed: Range<usize>,
}

impl Wire {
    fn new(stream: Stream) -> io::Result<Self> {
        match &stream {
            Stream::Tcp(socket) => {
                socket.set_read_timeout(Some(TICK)).and(socket.set_write_timeout(Some(TICK)))
            }
            Stream::Unix(socket, ..) => {
                socket.set_read_timeout(Some(TICK)).and(socket.set_write_timeout(Some(TICK)))
            }
        }?;
        let socket = Socket { stream, patience: CONNECT_MAX, watch: Box::new(|_| Ok(())) };
        let inbox = vec![0; INBOX_BYTES].into();
        Ok(Self { socket, records: None, inbox, content: 0..0, sealed: 0..0 })
    }

    pub(crate) fn local(path: &Path, receive: ReceiveWithFile) -> io::Result<Self> {
        Self::new(Stream::Unix(UnixStream::connect(path)?, receive, None))
    }

    /// Connects to the first address of `host` that answers. The settings must allow the extraction of secrets.
    pub(crate) fn connect(
        host: &str,
        port: u16,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
        watch: Watch,
    ) -> io::Result<Self> {
        let timeout = timeout.min(CONNECT_MAX);
        let socket = connect((host, port).to_socket_addrs()?.collect(), timeout, &watch)?;
        socket.set_nodelay(true)?;
        let mut wire = Self::new(Stream::Tcp(socket))?;
        wire.wait_at_most(timeout, watch);
        if let Some(settings) = tls {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            wire.shake_hands(
                UnbufferedClientConnection::new(settings.clone(), name).map_err(io::Error::other)?,
            )?;
        }
        Ok(wire)
    }

    fn shake_hands(&mut self, mut session: UnbufferedClientConnection) -> io::Result<()> {
        let (mut end, mut out) = (0, Vec::new());
        loop {
            let (used, goes_on) =
                handshake_step(session.process_tls_records(&mut self.inbox[..end]), &mut out);
            self.inbox.copy_within(used..end, 0);
            end -= used;
            if goes_on.map_err(io::Error::other)? {
                continue;
            }
            self.socket.send(&std::mem::take(&mut out))?;
            if !session.is_handshaking() {
                break;
            }
            end += self.socket.receive(&mut self.inbox[end..])?;
        }
        let records =
            session.dangerous_into_kernel_connection().and_then(|(keys, next)| Records::new(keys, next));
        (self.records, self.sealed) = (Some(records.map_err(io::Error::other)?.taking_tickets()), 0..end);
        Ok(())
    }

    /// Limits each wait for the node.
    pub(crate) fn wait_at_most(&mut self, patience: Duration, watch: Watch) {
        (self.socket.patience, self.socket.watch) = (patience, watch);
    }

    /// Runs a step with another limit.
    pub(crate) fn within<T>(&mut self, patience: Duration, step: impl FnOnce(&mut Self) -> T) -> T {
        let usual = std::mem::replace(&mut self.socket.patience, patience);
        let result = step(self);
        self.socket.patience = usual;
        result
    }

    /// Sends all bytes. `scratch` gets their records.
    pub(crate) fn send(&mut self, bytes: &[u8], scratch: &mut Vec<u8>) -> io::Result<()> {
        let Some(records) = &mut self.records else { return self.socket.send(bytes) };
        for batch in bytes.chunks(BATCH_BYTES_MAX) {
            scratch.resize(scratch.len().max(sealed_bytes_max(batch.len())), 0);
            let sealed = records.seal_copy(batch, &[], scratch).map_err(io::Error::other)?;
            self.socket.send(&scratch[sealed])?;
        }
        Ok(())
    }

    /// The content that is received and not consumed.
    pub(crate) fn pending(&self) -> &[u8] {
        &self.inbox[self.content.clone()]
    }

    pub(crate) fn consume(&mut self, len: usize) {
        self.content.start += len;
    }

    /// The file that has come with the last answer.
    pub(crate) fn take_file(&mut self) -> Option<OwnedFd> {
        if let Stream::Unix(.., file) = &mut self.socket.stream { file.take() } else { None }
    }

    /// Whether the connection may carry another request.
    pub(crate) fn is_reusable(&self) -> bool {
        self.content.is_empty()
            && self.records.as_ref().is_none_or(|tls| !tls.has_ended() && !tls.is_worn_out())
    }

    /// Whether an idle connection is known to be still open.
    pub(crate) fn is_open(&self) -> bool {
        let Stream::Tcp(socket) = &self.socket.stream else { return false };
        let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            && socket.set_nonblocking(false).is_ok()
    }

    /// Whether the connection may close here. TLS must announce that, or the content may be truncated.
    pub(crate) fn may_end(&self) -> bool {
        self.records.as_ref().is_none_or(Records::has_ended)
    }

    /// Receives once. That may add nothing to the pending content.
    pub(crate) fn more(&mut self) -> io::Result<()> {
        let (content, sealed) = (self.content.len(), self.sealed.len());
        self.inbox.copy_within(self.content.clone(), 0);
        self.inbox.copy_within(self.sealed.clone(), content);
        (self.content, self.sealed) = (0..content, content..content + sealed);
        let room = &mut self.inbox[content..];
        if sealed == room.len() {
            return Err(io::Error::other("the head of the response is too long"));
        }
        let (opened, rest) = receive(&mut self.socket, &mut self.records, room, sealed)?;
        (self.content.end, self.sealed) = (content + opened, content + rest.start..content + rest.end);
        Ok(())
    }

    /// Fills the front of `room` with up to `limit` bytes of content, and returns their number.
    pub(crate) fn receive(&mut self, room: &mut [u8], limit: u64) -> io::Result<usize> {
        let (most, mut len) = (limit.min(room.len() as u64) as usize, 0);
        while len == 0 && most > 0 {
            len = self.receive_once(&mut room[..most])?;
        }
        Ok(len)
    }

    fn receive_once(&mut self, room: &mut [u8]) -> io::Result<usize> {
        // Records are longer than their content, so the last ones of a body do not fit into its room.
        if self.content.is_empty() && room.len() < RECORD_BYTES_MAX {
            self.more()?;
        } else if self.content.is_empty() {
            let sealed = self.sealed.len();
            room[..sealed].copy_from_slice(&self.inbox[self.sealed.clone()]);
            let (opened, rest) = receive(&mut self.socket, &mut self.records, room, sealed)?;
            (self.content, self.sealed) = (0..0, 0..rest.len());
            self.inbox[..rest.len()].copy_from_slice(&room[rest]);
            return Ok(opened);
        }
        let len = room.len().min(self.content.len());
        room[..len].copy_from_slice(&self.pending()[..len]);
        self.consume(len);
        Ok(len)
    }
}

/// Receives behind the `sealed` bytes at the front of `room`. Returns the length of the content that is then at the front,
/// and the place of an incomplete record.
fn receive(
    socket: &mut Socket,
    records: &mut Option<Records>,
    room: &mut [u8],
    sealed: usize,
) -> io::Result<(usize, Range<usize>)> {
    let end = sealed + socket.receive(&mut room[sealed..])?;
    let Some(records) = records else { return Ok((end, end..end)) };
    let opened = records.open(&mut room[..end]).map_err(io::Error::other)?;
    Ok((opened.content, opened.used..end))
}

/// Tries the addresses in turn, until each has failed or has been silent for `timeout`.
fn connect(mut addresses: Vec<SocketAddr>, timeout: Duration, watch: &Watch) -> io::Result<TcpStream> {
    let (mut failure, mut stalled) = (io::Error::other("the name has no address"), Duration::ZERO);
    while !addresses.is_empty() && stalled < timeout {
        stalled += CONNECT_TICK;
        for address in std::mem::take(&mut addresses) {
            match TcpStream::connect_timeout(&address, timeout.min(CONNECT_TICK)) {
                Ok(socket) => return Ok(socket),
                Err(error) => failure = error,
            }
            if failure.kind() == ErrorKind::TimedOut {
                watch(stalled)?;
                addresses.push(address);
            }
        }
    }
    Err(failure)
}
