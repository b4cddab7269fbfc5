//! The records of a TLS connection after its handshake, encrypted and decrypted where they lie. No I/O.
//!
//! rustls makes the handshake and derives all keys, and `ring` has the ciphers. This crate adds only the framing of
//! TLS 1.3 (RFC 8446, 5) and of TLS 1.2 (RFC 5246, 6.2), because rustls copies each record twice in each direction.
//! [Decision 87](../../../docs/decisions/0087-records-in-place.md) has the reasons.

mod handshake;
mod key;
mod open;
mod seal;
mod secrets;
#[cfg(test)]
mod tests;

use rustls::{AlertDescription, Error, ExtractedSecrets, ProtocolVersion};
use weir_types::limits;

pub use handshake::handshake_step;
use key::Key;
pub use open::{Opened, record_bytes};
pub use seal::{BATCH_BYTES_MAX, Scattered, sealed_bytes_max};
pub use secrets::{Secrets, fastest_ciphers};

/// Content of a full record, in bytes.
pub const CONTENT_BYTES_MAX: usize = 16 << 10;
/// Bytes of a record's header: its type, a version, and the length of the rest.
pub const HEADER_BYTES: usize = 5;
/// Bytes of the longest record that a connection receives. TLS 1.2 would allow more, but not with these ciphers.
pub const RECORD_BYTES_MAX: usize = HEADER_BYTES + CONTENT_BYTES_MAX + 256;

/// The types of records.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const DATA: u8 = 23;

/// A KeyUpdate message that asks for no update in return (RFC 8446, 4.6.3). A last byte of 1 asks for one.
pub const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];

/// Both directions of a connection. Every error is final: all later calls repeat it.
pub struct Records {
    sending: Key,
    receiving: Key,
    secrets: Box<dyn Secrets>,
    /// Records that one key may encrypt.
    records_max: u64,
    /// Whether the other end has asked for a new key.
    is_update_asked: bool,
    /// The beginning of a KeyUpdate message that arrives in several records.
    message: Vec<u8>,
    /// Whether the other end is a server that may send session tickets.
    takes_tickets: bool,
    /// How many more records without content the other end may send. Sent records add to it: Java asks for a key update
    /// after each record that it reads, until the answer reaches it.
    idle_allowed: u64,
    has_ended: bool,
    has_said_end: bool,
    failure: Option<Error>,
    /// The alert that tells the other end about the failure, until it is encrypted.
    alert: Option<AlertDescription>,
}

impl Records {
    /// Continues a session with the keys that rustls has handed out.
    pub fn new(keys: ExtractedSecrets, secrets: impl Secrets + 'static) -> Result<Self, Error> {
        let is_tls13 = secrets.version() == ProtocolVersion::TLSv1_3;
        Ok(Self {
            sending: Key::new(is_tls13, keys.tx)?,
            receiving: Key::new(is_tls13, keys.rx)?,
            secrets: Box::new(secrets),
            records_max: limits::KEY_RECORDS_MAX,
            is_update_asked: false,
            message: Vec::new(),
            takes_tickets: false,
            idle_allowed: limits::IDLE_RECORDS_MAX.into(),
            has_ended: false,
            has_said_end: false,
            failure: None,
            alert: None,
        })
    }

    /// The same for a client of a public listener, whose session tickets go to its [`Secrets`].
    #[must_use]
    pub fn taking_tickets(self) -> Self {
        Self { takes_tickets: true, ..self }
    }

    /// Whether the other end has said that nothing follows.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the connection must end soon, because its key may not encrypt many more records. TLS 1.3 replaces the
    /// key instead.
    pub fn is_worn_out(&self) -> bool {
        !self.sending.is_tls13 && self.sending.sequence >= self.records_max / 4 * 3
    }

    /// Runs `work` unless the connection has failed, and remembers its error.
    fn unless_failed<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None => work(self).inspect_err(|error| self.failure = Some(error.clone())),
        }
    }
}
