//! Passes on the body of an answer whose length is known.

use std::pin::pin;
use std::time::Duration;

use weir_conn::{Conn, ConnError, HELD_BYTES_MAX, Pipe, spare};
use weir_types::limits;
use weir_types::meter::{self, Cause};

use super::{PIECE_BYTES, Progress, failed};
use crate::fail::Failure;
use crate::object::place::There;
use crate::object::prefix_sum::PrefixSum;

const WITHIN: Duration = Duration::from_secs(limits::STALL_SECONDS_MAX);

/// Passes on `left` bytes from `peer` as they arrive, inside the kernel if they are verified and both connections allow that.
pub(super) async fn pass(
    client: &Conn,
    peer: &Conn,
    pipe: &Pipe,
    there: &There,
    mut left: u64,
    progress: &Progress,
) -> Result<(), Failure> {
    while progress.unverified.is_none()
        && let Some(spliced) = from_peer(there, pin!(peer.splice(client, pipe, left, WITHIN))).await?
    {
        left -= spliced.bytes as u64;
        progress.add(spliced.bytes as u64);
        client.send_spliced(spliced).await?;
    }
    if left == 0 { Ok(()) } else { copy(client, peer, there, left, progress).await }
}

async fn from_peer<T>(
    there: &There,
    receive: impl Future<Output = Result<T, ConnError>> + Unpin,
) -> Result<T, Failure> {
    meter::waiting(Cause::Peer, there.owner.as_str(), receive)
        .await
        .map_err(|error| failed(there, error.into()))
}

/// Drops the bytes that the client has from a second read of an unverified body. Fails if they differ.
pub(super) async fn skip(peer: &mut Conn, there: &There, progress: &Progress) -> Result<(), Failure> {
    let Some(sent) = &progress.unverified else { return Ok(()) };
    let (mut left, second) = (progress.sent.get(), PrefixSum::default());
    while left > 0 {
        if peer.pending().is_empty() {
            peer.more(WITHIN, PIECE_BYTES).await.map_err(|error| failed(there, error.into()))?;
        }
        let bytes = left.min(peer.pending().len() as u64);
        second.update(peer.pending().get(..bytes as usize).unwrap_or_default());
        peer.consume(bytes as usize);
        left -= bytes;
    }
    Ok(sent.verify(&second)?)
}

/// Receives only the bytes that the client's socket takes at once, so a slow reader holds no buffer. A slow peer gets a small one.
async fn copy(
    client: &Conn,
    peer: &Conn,
    there: &There,
    mut left: u64,
    progress: &Progress,
) -> Result<(), Failure> {
    let mut usual = PIECE_BYTES;
    while left > 0 {
        let want = client.wait_for_room(left.min(usual as u64) as usize).await?;
        // With room for the frames of TLS, the last record arrives together with the others.
        let buf = spare::take(weir_tls::sealed_bytes_max(want));
        let (len, buf) = from_peer(there, pin!(peer.recv(buf, 0, want, WITHIN))).await?;
        (left, usual) = (left - len as u64, (8 * len).clamp(HELD_BYTES_MAX, PIECE_BYTES));
        progress.add_bytes(buf.get(..len).unwrap_or_default());
        spare::give_back(client.send(buf, 0..len).await?);
    }
    Ok(())
}
