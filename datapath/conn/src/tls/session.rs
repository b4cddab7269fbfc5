//! The state of one TLS connection: turns received records into bytes, and bytes into records. It does no I/O.

use std::sync::Arc;

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::ServerName;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic};
use rustls::{ClientConfig, CommonState, Error, ProtocolVersion, ServerConfig};
use weir_types::limits;

use super::outbox::Outbox;

/// Content of a full record, in bytes.
pub(super) const RECORD_BYTES_MAX: usize = 16 << 10;

/// The content that a connection wants to send.
pub(super) enum Send<'b> {
    /// No content: the session only handles the records that have arrived.
    Nothing,
    /// These pieces, each in records of its own.
    Pieces(&'b [&'b [u8]]),
    /// TLS's `close_notify` alert, which tells the client that nothing follows.
    Close,
}

/// The result of a call of [`Session::run`].
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Done {
    /// Received bytes that are used up.
    pub(super) used: usize,
    /// Decrypted bytes given to the caller.
    pub(super) read: usize,
}

/// The state of one TLS connection.
pub(super) struct Session {
    end: End,
    progress: Progress,
}

/// The rustls connection, by the role of this process: server or client.
enum End {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// The methods that rustls has on both server and client connections, without a common trait.
trait Records {
    type Data;
    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn has_records_to_send(&self) -> bool;
}

impl Records for UnbufferedServerConnection {
    type Data = ServerConnectionData;
    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }
    fn has_records_to_send(&self) -> bool {
        self.wants_write()
    }
}

impl Records for UnbufferedClientConnection {
    type Data = ClientConnectionData;
    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }
    fn has_records_to_send(&self) -> bool {
        self.wants_write()
    }
}

/// The progress of the session in both directions.
#[derive(Default)]
struct Progress {
    /// Decrypted bytes. The connection has not yet read those from index `taken` on. They are the rest of a record, or
    /// arrived while the connection was sending.
    plain: Vec<u8>,
    taken: usize,
    /// Records encrypted so far.
    records: u64,
    /// Whether the other end has said that nothing follows.
    ended: bool,
    /// The error that has ended the session. It is kept because rustls would process the invalid record again, and send
    /// another alert.
    failure: Option<Error>,
}

impl Session {
    /// The session of a connection that was accepted.
    pub(super) fn server(settings: Arc<ServerConfig>) -> Result<Self, Error> {
        Ok(Self {
            end: End::Server(UnbufferedServerConnection::new(settings)?),
            progress: Progress::default(),
        })
    }

    /// The session of a connection that this process has opened.
    pub(super) fn client(settings: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        let end = End::Client(UnbufferedClientConnection::new(settings, name)?);
        Ok(Self { end, progress: Progress::default() })
    }

    /// The state of the handshake.
    pub(super) fn state(&self) -> &CommonState {
        match &self.end {
            End::Server(tls) => tls,
            End::Client(tls) => tls,
        }
    }

    /// rustls's part of an accepted connection.
    pub(super) fn into_server(self) -> Result<UnbufferedServerConnection, Error> {
        match self.end {
            End::Server(tls) => Ok(tls),
            End::Client(_) => Err(Error::General("this end is the client".into())),
        }
    }

    /// Whether the other end has finished sending, and the connection has read all bytes.
    pub(super) fn has_ended(&self) -> bool {
        self.progress.ended && self.progress.is_all_read()
    }

    /// Whether the connection must end soon, because its key may not encrypt many more records. TLS 1.3
    /// replaces the key instead.
    pub(super) fn is_worn_out(&self) -> bool {
        self.progress.records >= limits::TLS12_RECORDS_MAX
            && self.state().protocol_version() != Some(ProtocolVersion::TLSv1_3)
    }

    /// Frees memory that an idle connection does not need.
    pub(super) fn rest(&mut self) {
        if self.progress.is_all_read() {
            (self.progress.plain, self.progress.taken) = (Vec::new(), 0);
        }
    }

    /// Handles `received` records and decrypts them into `into`, until `into` is full or no complete record
    /// is left. Then encrypts the content in `send`. Records to send go to `outbox`, even after an error,
    /// because they tell the other end the reason.
    pub(super) fn run(
        &mut self,
        received: &mut [u8],
        into: &mut [u8],
        send: &Send<'_>,
        outbox: &mut Outbox,
    ) -> Result<Done, Error> {
        if let Some(failure) = &self.progress.failure {
            return Err(failure.clone());
        }
        let done = match &mut self.end {
            End::Server(tls) => self.progress.run(tls, received, into, send, outbox),
            End::Client(tls) => self.progress.run(tls, received, into, send, outbox),
        };
        done.inspect_err(|error| self.progress.failure = Some(error.clone()))
    }
}

impl Progress {
    fn is_all_read(&self) -> bool {
        self.taken == self.plain.len()
    }

    fn run(
        &mut self,
        tls: &mut impl Records,
        received: &mut [u8],
        into: &mut [u8],
        send: &Send<'_>,
        outbox: &mut Outbox,
    ) -> Result<Done, Error> {
        let mut done = Done { used: 0, read: self.take(into) };
        while into.is_empty() || done.read < into.len() {
            let rest = received.get_mut(done.used..).unwrap_or_default();
            let UnbufferedStatus { discard, state } = tls.process(rest);
            let mut more = true;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let payload = record?.payload;
                        let room = into.get_mut(done.read..).unwrap_or_default();
                        let (now, later) = payload.split_at(payload.len().min(room.len()));
                        room[..now.len()].copy_from_slice(now);
                        self.plain.extend_from_slice(later);
                        done.read += now.len();
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    outbox.add(|room| match data.encode(room) {
                        Ok(used) => Ok(Ok(used)),
                        Err(EncodeError::InsufficientSize(short)) => Ok(Err(short.required_size)),
                        Err(error) => Err(Error::General(error.to_string())),
                    })?
                }
                // Tell rustls that the records are sent. They are only queued, but the outbox keeps their order.
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed) => self.ended = true,
                Ok(ConnectionState::WriteTraffic(traffic)) => {
                    self.records += encrypt(traffic, send, outbox)?;
                    more = false;
                }
                // The handshake waits for the other end, or both sides have closed. Early data is switched off.
                Ok(_) if matches!(send, Send::Nothing) => more = false,
                Ok(_) => return Err(Error::HandshakeNotComplete),
                Err(error) => {
                    done.used += discard;
                    last_words(tls, received.get_mut(done.used..).unwrap_or_default(), outbox);
                    return Err(error);
                }
            }
            done.used += discard;
            if !more {
                break;
            }
        }
        Ok(done)
    }

    /// Moves decrypted bytes to the caller.
    fn take(&mut self, into: &mut [u8]) -> usize {
        let held = self.plain.get(self.taken..).unwrap_or_default();
        let n = held.len().min(into.len());
        into[..n].copy_from_slice(&held[..n]);
        self.taken += n;
        if self.is_all_read() {
            self.plain.clear();
            self.taken = 0;
        }
        n
    }
}

/// Collects the alert that tells the other end about an error.
fn last_words(tls: &mut impl Records, mut received: &mut [u8], outbox: &mut Outbox) {
    while tls.has_records_to_send() {
        let UnbufferedStatus { discard, state } = tls.process(received);
        let Ok(ConnectionState::EncodeTlsData(mut data)) = state else { return };
        let _ = outbox.add(|room| match data.encode(room) {
            Ok(used) => Ok(Ok(used)),
            Err(EncodeError::InsufficientSize(short)) => Ok(Err(short.required_size)),
            Err(error) => Err(error),
        });
        received = received.get_mut(discard..).unwrap_or_default();
    }
}

/// Encrypts into the outbox. Returns the number of records.
fn encrypt<D>(mut traffic: WriteTraffic<'_, D>, send: &Send<'_>, outbox: &mut Outbox) -> Result<u64, Error> {
    let written = |written| match written {
        Ok(used) => Ok(Ok(used)),
        Err(EncryptError::InsufficientSize(short)) => Ok(Err(short.required_size)),
        Err(EncryptError::EncryptExhausted) => Err(Error::EncryptError),
    };
    match send {
        Send::Nothing => Ok(0),
        Send::Close => outbox.add(|room| written(traffic.queue_close_notify(room))).map(|()| 1),
        Send::Pieces(pieces) => {
            let mut records = 0;
            for piece in *pieces {
                outbox.add(|room| written(traffic.encrypt(piece, room)))?;
                records += piece.len().div_ceil(RECORD_BYTES_MAX) as u64;
            }
            Ok(records)
        }
    }
}
