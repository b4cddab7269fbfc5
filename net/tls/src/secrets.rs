//! The parts that rustls plays: it chooses the cipher, and derives the keys that follow a key update.

use rustls::client::ClientConnectionData;
use rustls::crypto::{CryptoProvider, ring};
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{CipherSuite, ConnectionTrafficSecrets, Error, ProtocolVersion};

/// The source of a connection's next keys. Each comes with the number of its first record.
pub trait Secrets: Send {
    /// The version of TLS.
    fn version(&self) -> ProtocolVersion;
    /// The next key for sending.
    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;
    /// The next key for receiving.
    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;
    /// Takes a session ticket, with which a later connection skips the server's certificate.
    fn take_ticket(&mut self, _ticket: &[u8]) {}
}

/// The role of this end in a connection.
trait Role: Send + Sized {
    fn take_ticket(_: &mut KernelConnection<Self>, _ticket: &[u8]) {}
}

impl Role for ServerConnectionData {}

impl Role for ClientConnectionData {
    fn take_ticket(connection: &mut KernelConnection<Self>, ticket: &[u8]) {
        // After an invalid ticket, the next connection makes a full handshake.
        let _ = connection.handle_new_session_ticket(ticket);
    }
}

impl<Side: Role> Secrets for KernelConnection<Side> {
    fn take_ticket(&mut self, ticket: &[u8]) {
        Side::take_ticket(self, ticket);
    }

    fn version(&self) -> ProtocolVersion {
        self.protocol_version()
    }

    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        self.update_tx_secret()
    }

    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        self.update_rx_secret()
    }
}

/// The cipher suites of the `ring` crate, with AES-128 first. AES-128 is as safe here as AES-256, and a third faster.
pub fn fastest_ciphers() -> CryptoProvider {
    let mut provider = ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| match suite.suite() {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => 0,
        CipherSuite::TLS13_AES_256_GCM_SHA384 => 1,
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => 2,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => 3,
        _ => 4,
    });
    provider
}
