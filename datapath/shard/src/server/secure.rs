//! Makes the TLS handshake of a new connection, and refuses connections that are not as secure as they must be.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use weir_auth::{PEER_HEADER, PeerDenied, sender_of};
use weir_conn::{Conn, ConnError, Spoken};
use weir_http::{Head, Method};
use weir_types::limits;

use crate::http::answer::Answer;
use crate::shard::{Shard, Side};

/// Makes the TLS handshake. Only a peer may continue without TLS. Returns `false` if the connection has ended instead.
pub(super) async fn accept(shard: &Shard, side: Side, conn: &mut Conn) -> bool {
    let within = Duration::from_secs(limits::HANDSHAKE_SECONDS_MAX);
    let handshake = async {
        match (side, &shard.handshakes) {
            (Side::Public, Some(handshakes)) => {
                Ok(handshakes.shake_hands(conn, within).await? == Spoken::Tls)
            }
            _ => shard.links.conns.accept(conn, within).await.map(|()| true),
        }
    };
    match shard.handle.timeout(within, handshake).await.unwrap_or(Err(ConnError::Stalled(within))) {
        Ok(true) => {
            shard.metrics.encrypted.fetch_add(conn.is_encrypted().into(), Relaxed);
            shard.metrics.offloaded.fetch_add(conn.is_offloaded().into(), Relaxed);
            return true;
        }
        // The client would not understand a TLS alert.
        Ok(false) => {
            refuse(shard, conn, 400, "this address speaks HTTPS: begin its URL with https://".into()).await
        }
        Err(error) => {
            tracing::debug!(shard = shard.index, "TLS handshake: {error}");
            if matches!(error, ConnError::Tls(_)) {
                // The client may already be sending its request. After a reset, it could not read the TLS alert.
                conn.close_after_answer().await;
            }
        }
    }
    false
}

/// Checks that a request between nodes came over a connection of the node that it names as its sender.
pub(super) fn check_sender(shard: &Shard, conn: &Conn, head: &Head<'_>) -> Result<(), PeerDenied> {
    shard.links.conns.check(conn, sender_of(head.header(PEER_HEADER).unwrap_or_default()))
}

/// Answers with a line of text, and ends the connection.
pub(super) async fn refuse(shard: &Shard, conn: &mut Conn, status: u16, why: String) {
    let answer = Answer::new(status).body("text/plain; charset=utf-8", why + "\n");
    if answer.send(conn, Method::Get, &shard.date(), false).await.is_ok() {
        conn.close_after_answer().await;
    }
}
