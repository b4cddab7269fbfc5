//! Makes the TLS handshake with new clients. A silent client uses a socket, but no buffer.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::Shutdown;
use std::time::Duration;

use weir_ring::{Fd, sys};
use weir_types::limits;

use super::session::Session;
use super::stream::Tls;
use super::{KernelTls, Offloaded, TlsSettings};
use crate::conn::{Conn, ConnError};

/// Bytes to receive at first. The first message of most clients fits.
const HELLO_BYTES: usize = 4 << 10;

/// The protocol of a client's first byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spoken {
    /// TLS.
    Tls,
    /// HTTP without encryption.
    Http,
}

/// The TLS state of one shard: its settings and the handshakes in progress.
pub struct Handshakes {
    settings: TlsSettings,
    kernel: Option<KernelTls>,
    /// The number and the socket of each handshake in progress, the oldest first.
    open: RefCell<VecDeque<(u64, Fd)>>,
    begun: Cell<u64>,
}

/// Keeps a handshake in the list of handshakes in progress, until this value is dropped.
struct Turn<'h>(&'h Handshakes, u64);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.open.borrow_mut().retain(|(number, _)| *number != self.1);
    }
}

impl Handshakes {
    /// Starts with no handshakes. Each handshake uses the settings that are current when it begins. They
    /// must allow the extraction of secrets.
    pub fn new(settings: TlsSettings, kernel: Option<KernelTls>) -> Self {
        Self { settings, kernel, open: RefCell::default(), begun: Cell::new(0) }
    }

    /// Begins a handshake. If there are too many, the oldest one ends: a client that takes that long is slow,
    /// or does not mean to finish.
    fn begin(&self, sock: &Fd) -> Turn<'_> {
        let mut open = self.open.borrow_mut();
        if open.len() >= limits::HANDSHAKES_MAX
            && let Some((_, oldest)) = open.pop_front()
        {
            // The oldest handshake's task sees the end of the stream. If the call fails, that client has already gone.
            let _ = sys::shutdown(&oldest, Shutdown::Both);
        }
        let number = self.begun.get() + 1;
        self.begun.set(number);
        open.push_back((number, sock.clone()));
        Turn(self, number)
    }

    /// Makes the handshake. After it `conn` is encrypted, unless its client speaks plain HTTP. The caller
    /// limits the whole time; `within` limits each wait for the client.
    pub async fn shake_hands(&self, conn: &mut Conn, within: Duration) -> Result<Spoken, ConnError> {
        let Some(session) = self.session(conn, within).await? else { return Ok(Spoken::Http) };
        let suite = session.state().negotiated_cipher_suite();
        // The kernel may refuse a socket, for example if the client has closed its side. The shard then encrypts.
        let is_taken = |kernel: &KernelTls| {
            suite.is_some_and(|suite| kernel.has(suite)) && sys::attach_tls(&conn.sock).is_ok()
        };
        match (self.kernel.filter(is_taken), session) {
            (Some(kernel), Session::Server(tls)) => conn.offload(Offloaded::new(tls, &conn.sock, &kernel)?),
            (_, session) => conn.encrypt(Tls::new(session.into_records()?)),
        }
        Ok(Spoken::Tls)
    }

    /// Like [`Handshakes::shake_hands`], but leaves the keys in the session. `None` if the client speaks plain HTTP.
    pub(super) async fn session(
        &self,
        conn: &mut Conn,
        within: Duration,
    ) -> Result<Option<Session>, ConnError> {
        // Silent clients count too, or they could take all connections of the shard.
        let _turn = self.begin(&conn.sock);
        // Wait without a buffer, because many clients connect long before they speak, or never do.
        conn.handle.poll_readable(&conn.sock).await?;
        conn.more(within, HELLO_BYTES).await?;
        if conn.pending().first().is_some_and(u8::is_ascii_alphabetic) {
            return Ok(None);
        }
        let mut session = Session::server(self.settings.load_full())?;
        session.shake_hands(conn, within).await?;
        Ok(Some(session))
    }
}
