//! The handshake of one connection, by rustls. It ends with the connection's keys.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::{ClientConfig, CommonState, Error, ServerConfig};
use weir_tls::{HEADER_BYTES, Records, handshake_step, record_bytes};

use crate::conn::{Conn, ConnError, full};

/// Size of the receive buffer for messages that do not fit into the first one, in bytes. Messages stay in the buffer
/// until they are complete, and rustls allows 64 KiB.
const RECEIVE_BYTES_MAX: usize = 72 << 10;

/// The rustls connection, by the role of this process. Its settings must allow the extraction of secrets.
pub(super) enum Session {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

impl Session {
    /// The session of a connection that was accepted.
    pub(super) fn server(settings: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(settings).map(Self::Server)
    }

    /// The session of a connection that this process has opened.
    pub(super) fn client(settings: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        UnbufferedClientConnection::new(settings, name).map(Self::Client)
    }

    /// The state of the handshake.
    pub(super) fn state(&self) -> &CommonState {
        match self {
            Self::Server(tls) => tls,
            Self::Client(tls) => tls,
        }
    }

    /// Makes the handshake, beginning with the pending bytes of `conn`. It receives one record at a time, so the records
    /// that follow the handshake stay in the socket, for whatever gets the keys.
    pub(super) async fn shake_hands(&mut self, conn: &mut Conn, within: Duration) -> Result<(), ConnError> {
        let (mut received, mut end) = conn.take_inbox();
        let mut tail = end;
        loop {
            // rustls overwrites complete records, so find the incomplete one first.
            let missing;
            (tail, missing) = incomplete_record(&received[end.saturating_sub(tail)..end]);
            let mut out = Vec::new();
            let used = self.run(&mut received[..end], &mut out);
            // After an error, the records tell the other end the reason.
            let sent = if out.is_empty() { Ok(()) } else { conn.send_bytes(&out).await };
            let used = used?;
            sent?;
            received.copy_within(used..end, 0);
            end -= used;
            if !self.state().is_handshaking() {
                return if end == 0 { Ok(()) } else { Err(Error::HandshakeNotComplete.into()) };
            }
            if end + missing > RECEIVE_BYTES_MAX {
                return Err(Error::PeerSentOversizedRecord.into());
            }
            if end + missing > received.len() {
                let mut larger = full(conn.handle.buffers().heap(RECEIVE_BYTES_MAX));
                larger[..end].copy_from_slice(&received[..end]);
                received = larger;
            }
            let n;
            (n, received) = conn.recv_plain(received, end, missing, within).await?;
            (tail, end) = (tail + n, end + n);
        }
    }

    /// Ends the session, and continues its connection with records in user space.
    pub(super) fn into_records(self) -> Result<Records, Error> {
        match self {
            Self::Server(tls) => {
                tls.dangerous_into_kernel_connection().and_then(|(keys, next)| Records::new(keys, next))
            }
            Self::Client(tls) => {
                tls.dangerous_into_kernel_connection().and_then(|(keys, next)| Records::new(keys, next))
            }
        }
    }

    /// Handles the complete records of `received`, and adds the answers to `out`. Returns the bytes that are used up.
    fn run(&mut self, received: &mut [u8], out: &mut Vec<u8>) -> Result<usize, Error> {
        let (mut used, mut failure) = (0, None);
        // After an error, rustls has its alert to send. Asked once more, it would process the invalid record again.
        while failure.is_none() || self.state().wants_write() {
            let (discard, goes_on) = match self {
                Self::Server(tls) => handshake_step(tls.process_tls_records(&mut received[used..]), out),
                Self::Client(tls) => handshake_step(tls.process_tls_records(&mut received[used..]), out),
            };
            used += discard;
            match goes_on {
                Ok(true) => {}
                Err(error) if failure.is_none() => failure = Some(error),
                _ => break,
            }
        }
        failure.map_or(Ok(used), Err)
    }
}

/// Skips complete records. Returns how many bytes of the next record have arrived, and the least number that is still
/// missing.
fn incomplete_record(mut records: &[u8]) -> (usize, usize) {
    loop {
        let whole = record_bytes(records).unwrap_or(HEADER_BYTES);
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
