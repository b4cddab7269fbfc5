//! Makes the TLS handshake of a new connection, and answers clients that speak plain HTTP instead.

use std::time::Duration;

use weir_conn::{Conn, ConnError, Handshakes, Spoken};
use weir_http::Method;
use weir_types::limits;

use crate::http::answer::Answer;
use crate::shard::Shard;

/// Makes the handshake, after which `conn` is encrypted. Returns `false` if the connection has ended instead.
pub(super) async fn accept(shard: &Shard, handshakes: &Handshakes, conn: &mut Conn) -> bool {
    let within = Duration::from_secs(limits::HANDSHAKE_SECONDS_MAX);
    let handle = conn.handle.clone();
    match handle.timeout(within, handshakes.shake_hands(conn, within)).await {
        Ok(Ok(Spoken::Tls)) => true,
        Ok(Ok(Spoken::Http)) => {
            answer_plain(shard, conn).await;
            false
        }
        Ok(Err(error)) => {
            tracing::debug!(shard = shard.index, "TLS handshake: {error}");
            if matches!(error, ConnError::Tls(_)) {
                // The client may already be sending its request. After a reset, it could not read the TLS alert.
                conn.close_after_answer().await;
            }
            false
        }
        Err(_) => {
            tracing::debug!(shard = shard.index, "TLS handshake: not finished after {within:?}");
            false
        }
    }
}

/// Answers a client that speaks plain HTTP with a plain error, because it would not understand a TLS alert.
async fn answer_plain(shard: &Shard, conn: &mut Conn) {
    const WHY: &str = "this address speaks HTTPS: begin its URL with https://\n";
    let answer = Answer::new(400).body("text/plain; charset=utf-8", WHY);
    if answer.send(conn, Method::Get, &shard.date(), false).await.is_ok() {
        conn.close_after_answer().await;
    }
}
