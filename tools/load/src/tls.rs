//! TLS of one connection, by rustls on a socket that never blocks.

use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::os::fd::RawFd;
use std::sync::Arc;

use nix::sys::socket::{MsgFlags, recv, sendmsg};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use crate::endpoint;

/// Bytes of records that one system call receives.
const RECEIVE_BYTES: usize = 64 << 10;

/// The encrypted form of a connection. Calls that would wait fail with [`io::ErrorKind::WouldBlock`].
pub(crate) struct Tls {
    session: ClientConnection,
    socket: Socket,
    received: Vec<u8>,
    /// The part of `received` that the session has not taken yet.
    unread: Range<usize>,
}

struct Socket(RawFd);

fn session(settings: &Arc<ClientConfig>, authority: &str) -> io::Result<ClientConnection> {
    let name = ServerName::try_from(endpoint::host(authority).to_owned()).map_err(io::Error::other)?;
    ClientConnection::new(settings.clone(), name).map_err(io::Error::other)
}

/// Makes a handshake on a blocking socket, to find out before a run whether the server is trusted.
pub(crate) fn probe(settings: &Arc<ClientConfig>, authority: &str, mut socket: TcpStream) -> io::Result<()> {
    session(settings, authority)?.complete_io(&mut socket).map(drop)
}

impl Tls {
    pub(crate) fn new(settings: &Arc<ClientConfig>, authority: &str, socket: RawFd) -> io::Result<Self> {
        let session = session(settings, authority)?;
        Ok(Self { session, socket: Socket(socket), received: vec![0; RECEIVE_BYTES], unread: 0..0 })
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.session.is_handshaking()
    }

    /// Encrypts the beginning of `bytes`, and returns its length. [`Tls::flush`] sends it.
    pub(crate) fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.writer().write(bytes)
    }

    /// Sends all records.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut self.socket)?;
        }
        Ok(())
    }

    /// Receives the next records. Call it only if [`Tls::has_news`] says that there are none.
    pub(crate) fn fetch(&mut self) -> io::Result<()> {
        self.unread = 0..recv(self.socket.0, &mut self.received, MsgFlags::MSG_DONTWAIT)?;
        if self.unread.is_empty() {
            // Tells the session that the stream has ended.
            self.session.read_tls(&mut io::empty())?;
        }
        Ok(())
    }

    /// Whether content has arrived, or the stream has ended. This makes no system call.
    pub(crate) fn has_news(&mut self) -> io::Result<bool> {
        while self.session.reader().fill_buf().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            if self.unread.is_empty() {
                return Ok(false);
            }
            self.unread.start += self.session.read_tls(&mut &self.received[self.unread.clone()])?;
            self.session.process_new_packets().map_err(io::Error::other)?;
        }
        Ok(true)
    }

    /// Moves the content that has arrived to `room`, and returns its length. 0 is the end of the stream.
    pub(crate) fn receive(&mut self, room: &mut [u8]) -> io::Result<usize> {
        if !self.has_news()? {
            self.fetch()?;
        }
        let mut filled = 0;
        while filled < room.len() && self.has_news()? {
            match self.session.reader().read(&mut room[filled..]) {
                Ok(n @ 1..) => filled += n,
                // Many servers close without an alert. A body that is cut off shows by its length.
                _ => return Ok(filled),
            }
        }
        if filled == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(filled) }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(sendmsg::<()>(self.0, pieces, &[], MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL, None)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
