//! Passes on the body of an answer whose length is known.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join;
use weir_conn::{Conn, ConnError, Pipe, spare};
use weir_ring::Buf;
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

/// Receives each piece while the one before is sent.
async fn copy(
    client: &Conn,
    peer: &Conn,
    there: &There,
    mut left: u64,
    progress: &Progress,
) -> Result<(), Failure> {
    let receive = async |buf: Option<Buf>, left: u64| {
        let want = PIECE_BYTES.min(usize::try_from(left).unwrap_or(usize::MAX));
        // With room for the frames of TLS, the last record arrives together with the others.
        let buf = buf.unwrap_or_else(|| spare::take(weir_tls::sealed_bytes_max(want)));
        from_peer(there, pin!(peer.recv(buf, 0, want, WITHIN))).await
    };
    let send = async |(n, buf): (usize, Buf)| client.send(buf, 0..n).await.map_err(Failure::from);
    let (mut piece, mut other) = (receive(None, left).await?, None);
    loop {
        left -= piece.0 as u64;
        progress.add_bytes(piece.1.get(..piece.0).unwrap_or_default());
        if left == 0 {
            other.into_iter().for_each(spare::give_back);
            return send(piece).await.map(spare::give_back);
        }
        // A failure of the peer must not cancel the send, because the body may be resumed after this piece.
        let (sent, next) = try_join(send(piece), async { Ok(receive(other, left).await) }).await?;
        (piece, other) = (next?, Some(sent));
    }
}
