//! A connection that the kernel encrypts. Its bytes take the paths of a plain connection. This module does the rest
//! of TLS: it answers alerts and key updates, and counts the records of each key, because the kernel does not.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use rustls::kernel::KernelConnection;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::{AlertDescription, Error, ProtocolVersion};
use weir_ring::sys::{self, TlsRecord};
use weir_ring::{Buf, Fd};
use weir_tls::{CONTENT_BYTES_MAX, KEY_UPDATE};

use super::kernel::{KernelTls, key};
use crate::conn::{Conn, ConnError};

/// The alerts that a node sends: a level and a description (RFC 8446, 6).
const CLOSE_NOTIFY: [u8; 2] = [1, 0];
const UNEXPECTED_MESSAGE: [u8; 2] = [2, 10];

/// The state of a connection whose keys are in the kernel.
pub(crate) struct Offloaded {
    /// Derives the next keys.
    secrets: RefCell<KernelConnection<ServerConnectionData>>,
    replaces_keys: bool,
    records_max: u64,
    /// Records encrypted with the present key. Each send counts as if it had ended a record.
    records: Cell<u64>,
    /// Bytes sent since the socket was last known to have room.
    unflushed: Cell<usize>,
    /// Whether the client has asked for a new key.
    is_update_asked: Cell<bool>,
    /// Whether the client has said that nothing follows.
    ended: Cell<bool>,
}

impl Offloaded {
    /// Gives the keys of a session to a socket that [`sys::attach_tls`] has prepared.
    pub(super) fn new(
        session: UnbufferedServerConnection,
        sock: &Fd,
        kernel: &KernelTls,
    ) -> Result<Self, ConnError> {
        let (keys, secrets) = session.dangerous_into_kernel_connection()?;
        let (version, records) = (secrets.protocol_version(), keys.tx.0);
        sys::set_send_key(sock, &key(version, keys.tx)?)?;
        sys::set_receive_key(sock, &key(version, keys.rx)?)?;
        Ok(Self {
            secrets: RefCell::new(secrets),
            replaces_keys: kernel.replaces_keys && version == ProtocolVersion::TLSv1_3,
            records_max: kernel.records_max,
            records: Cell::new(records),
            unflushed: Cell::new(0),
            is_update_asked: Cell::new(false),
            ended: Cell::new(false),
        })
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
        let end = conn.handle.now() + within;
        while !self.ended.get() {
            let left = end.checked_duration_since(conn.handle.now()).ok_or(ConnError::Stalled(within))?;
            match conn.try_recv(buf, at, len, left).await? {
                (Err(error), back) if sys::is_other_record(&error) => buf = back,
                (received, back) => return Ok((received?, back)),
            }
            self.handle_record(&conn.sock)?;
        }
        Err(ConnError::Closed)
    }

    /// Reads and handles the next record on the socket, which is an alert or a handshake message, not application data.
    fn handle_record(&self, sock: &Fd) -> Result<(), ConnError> {
        // The buffer is longer than every valid message, so an oversized record cannot be cut down to a valid one.
        let mut room = [0; KEY_UPDATE.len() + 1];
        match sys::receive_record(sock, &mut room)? {
            (Some(TlsRecord::Alert), &[_, description]) => match AlertDescription::from(description) {
                AlertDescription::CloseNotify => self.ended.set(true),
                // A `close_notify` follows.
                AlertDescription::UserCanceled => {}
                other => return Err(Error::AlertReceived(other).into()),
            },
            (Some(TlsRecord::Handshake), &[24, 0, 0, 1, asks @ (0 | 1)]) if self.replaces_keys => {
                let next = self.secrets.borrow_mut().update_rx_secret()?;
                sys::set_receive_key(sock, &key(ProtocolVersion::TLSv1_3, next)?)?;
                self.is_update_asked.set(self.is_update_asked.get() || asks == 1);
            }
            _ => {
                // Ignore errors: the connection ends whether or not the alert arrives.
                let _ = sys::send_record(sock, TlsRecord::Alert, &UNEXPECTED_MESSAGE);
                return Err(Error::General("a message that the kernel's TLS cannot handle".into()).into());
            }
        }
        Ok(())
    }

    /// Call this before sending up to `len` bytes. It replaces the key if that is due. Returns `false` if the socket
    /// has no room for the `KeyUpdate` message.
    pub(crate) fn may_send(&self, sock: &Fd, len: usize) -> Result<bool, ConnError> {
        if self.replaces_keys && (self.is_update_asked.get() || self.is_key_old()) {
            match sys::send_record(sock, TlsRecord::Handshake, &KEY_UPDATE) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                sent => sent?,
            }
            let next = self.secrets.borrow_mut().update_tx_secret()?;
            sys::set_send_key(sock, &key(ProtocolVersion::TLSv1_3, next)?)?;
            self.records.set(0);
            self.is_update_asked.set(false);
        }
        // One record is left for the key update or the last alert.
        if self.records.get() + records(len) >= self.records_max {
            return Err(Error::EncryptError.into());
        }
        Ok(true)
    }

    /// Counts bytes that the socket has taken.
    pub(crate) fn count(&self, sent: usize) {
        self.records.set(self.records.get() + records(sent));
        self.unflushed.set(self.unflushed.get().saturating_add(sent));
    }

    /// Waits until closing the socket would lose nothing. If the socket is full, the kernel holds the last record back
    /// although the send has succeeded, and drops the record on close. Once the socket has room, the kernel has passed
    /// that record on and can accept one more.
    pub(crate) async fn flush(&self, conn: &Conn) -> Result<(), ConnError> {
        if self.unflushed.get() >= CONTENT_BYTES_MAX {
            conn.has_room().await?;
            self.unflushed.set(0);
        }
        Ok(())
    }

    /// Like [`Conn::say_end`].
    pub(crate) async fn say_end(&self, conn: &Conn) -> Result<(), ConnError> {
        // Wait for room first. Otherwise the kernel could hold back this alert or the record before it.
        conn.has_room().await?;
        Ok(sys::send_record(&conn.sock, TlsRecord::Alert, &CLOSE_NOTIFY)?)
    }

    /// Whether the connection must end after the present answer.
    pub(crate) fn is_worn_out(&self) -> bool {
        !self.replaces_keys && self.is_key_old()
    }

    /// Whether the key has encrypted three quarters of the records that it may encrypt.
    fn is_key_old(&self) -> bool {
        self.records.get() >= self.records_max / 4 * 3
    }
}

fn records(bytes: usize) -> u64 {
    bytes.div_ceil(CONTENT_BYTES_MAX) as u64
}
