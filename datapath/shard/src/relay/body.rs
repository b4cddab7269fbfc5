//! Sends the body of a relayed request to the node that answers the request.

use std::fmt::Write as _;

use futures_util::future::join;
use weir_conn::{Conn, Pipe, full, spare};
use weir_ring::Buf;

use super::head::Carried;
use super::{AT_ONCE_BYTES_MAX, PIECE_BYTES};
use crate::fail::Failure;
use crate::http::body::{Body, BodyError};

/// How the sending of a body ended.
pub(super) enum Outcome {
    /// The whole body was sent.
    Sent,
    /// The peer stopped receiving. It may have sent an answer that says why.
    Refused,
}

/// Sends the body to `peer`. If the client's body ends early or fails its checks, the body to the peer is not
/// completed. So the peer stores nothing of it.
pub(super) async fn send(
    conn: &mut Conn,
    body: &mut Body,
    peer: &Conn,
    pipe: &Pipe,
    carried: Carried,
) -> Result<Outcome, Failure> {
    match carried {
        Carried::Nothing => Ok(Outcome::Sent),
        Carried::Bytes(n) if n > AT_ONCE_BYTES_MAX && conn.can_splice_to(peer) => {
            splice(conn, body, peer, pipe, carried).await
        }
        _ => copy(conn, body, peer, carried).await,
    }
}

/// Sends a body that needs no decoding inside the kernel.
async fn splice(
    conn: &mut Conn,
    body: &mut Body,
    peer: &Conn,
    pipe: &Pipe,
    carried: Carried,
) -> Result<Outcome, Failure> {
    // The first piece has the bytes that came with the head. Reading it also tells a waiting client to go on.
    let first = full(Buf::heap(conn.pending().len()));
    let (first, n) = body.fill(conn, first, 0).await?;
    if peer.send(first, 0..n).await.is_err() {
        return Ok(Outcome::Refused);
    }
    while let Some(spliced) = body.splice(conn, peer, pipe).await? {
        if peer.send_spliced(spliced).await.is_err() {
            return Ok(Outcome::Refused);
        }
    }
    if body.at_end() { Ok(Outcome::Sent) } else { copy(conn, body, peer, carried).await }
}

/// Receives each piece while the one before is sent.
async fn copy(conn: &mut Conn, body: &mut Body, peer: &Conn, carried: Carried) -> Result<Outcome, Failure> {
    let most = body.announced().map_or(PIECE_BYTES, |n| usize::try_from(n).unwrap_or(usize::MAX));
    let buffer = || spare::take(most.min(PIECE_BYTES));
    let (mut next, mut other) = (Some(body.fill(conn, buffer(), 0).await?), None);
    // The framing between two pieces: the end of one chunk and the beginning of the next.
    let mut between = String::new();
    while let Some((buf, n)) = next.filter(|(_, n)| *n > 0) {
        open_chunk(&mut between, carried, n);
        let send = async {
            if !between.is_empty() {
                peer.send_head(between.as_bytes()).await?;
            }
            peer.send(buf, 0..n).await
        };
        let receive = async {
            match body.at_end() {
                true => Ok(None),
                false => body.fill(conn, other.take().unwrap_or_else(buffer), 0).await.map(Some),
            }
        };
        // Both run to their end: a receive that is given up would lose bytes of the client's connection.
        let (sent, received) = join(send, receive).await;
        next = received?;
        let Ok(sent) = sent else { return Ok(Outcome::Refused) };
        other.replace(sent).into_iter().for_each(spare::give_back);
        between.clear();
        close_chunk(&mut between, carried);
    }
    other.into_iter().for_each(spare::give_back);
    let trailers = body.aws_trailers().map_err(BodyError::S3)?;
    end(&mut between, carried, trailers.iter());
    match peer.send_bytes(between.as_bytes()).await {
        Ok(()) => Ok(Outcome::Sent),
        Err(_) => Ok(Outcome::Refused),
    }
}

/// Writes the framing before a piece of `n` bytes.
fn open_chunk(out: &mut String, carried: Carried, n: usize) {
    // Writing to a String cannot fail.
    let _ = match carried {
        Carried::Nothing | Carried::Bytes(_) => Ok(()),
        Carried::Chunks => write!(out, "{n:x}\r\n"),
        Carried::AwsChunks => {
            let inner = format!("{n:x}\r\n");
            write!(out, "{:x}\r\n{inner}", inner.len() + n + 2)
        }
    };
}

/// Writes the framing after a piece.
fn close_chunk(out: &mut String, carried: Carried) {
    out.push_str(match carried {
        Carried::Nothing | Carried::Bytes(_) => "",
        Carried::Chunks => "\r\n",
        Carried::AwsChunks => "\r\n\r\n",
    });
}

/// Writes the framing after the last piece. Signatures were checked here and are dropped; the other trailers
/// are passed on.
fn end<'t>(out: &mut String, carried: Carried, trailers: impl Iterator<Item = (&'t str, &'t str)>) {
    match carried {
        Carried::Nothing | Carried::Bytes(_) => {}
        Carried::Chunks => out.push_str("0\r\n\r\n"),
        Carried::AwsChunks => {
            let mut inner = String::from("0\r\n");
            for (name, value) in trailers.filter(|(name, _)| *name != "x-amz-trailer-signature") {
                let _ = write!(inner, "{name}:{value}\r\n");
            }
            inner.push_str("\r\n");
            let _ = write!(out, "{:x}\r\n{inner}\r\n0\r\n\r\n", inner.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_http::ChunkDecoder;
    use weir_s3::body::Framing;
    use weir_s3::chunked::{ChunkedBody, Unverified};

    use super::*;

    fn carried(pieces: &[&str], carried: Carried, trailers: &[(&str, &str)]) -> String {
        let mut out = String::new();
        for piece in pieces {
            open_chunk(&mut out, carried, piece.len());
            out.push_str(piece);
            close_chunk(&mut out, carried);
        }
        end(&mut out, carried, trailers.iter().copied());
        out
    }

    #[test]
    fn framings() {
        assert_eq!(carried(&["hello", "!"], Carried::Bytes(6), &[]), "hello!");
        assert_eq!(carried(&["hello", "!"], Carried::Chunks, &[]), "5\r\nhello\r\n1\r\n!\r\n0\r\n\r\n");
        assert_eq!(carried(&[], Carried::Chunks, &[]), "0\r\n\r\n");
    }

    #[test]
    fn chunks_of_s3_are_read_back_with_their_trailers() {
        let sent = [("x-amz-checksum-crc32", "AAAA"), ("x-amz-trailer-signature", "secret")];
        for pieces in [&["hello", "world"][..], &[]] {
            let text = carried(pieces, Carried::AwsChunks, &sent);
            let framing =
                Framing::AwsChunked { decoded: 5 * pieces.len() as u64, signed: false, trailer: true };
            let (mut outer, mut inner) = (ChunkDecoder::default(), ChunkedBody::new(framing).unwrap());
            let (mut rest, mut got) = (text.as_bytes(), Vec::new());
            loop {
                let step = outer.decode(rest).unwrap();
                let mut data = step.data;
                let (framing, ended, taken) = (step.framing, step.end, data.len());
                while !data.is_empty() {
                    let step = inner.step(data, &mut Unverified).unwrap();
                    got.extend_from_slice(&data[step.data]);
                    data = &data[step.used..];
                }
                outer.took(taken);
                rest = &rest[framing + taken..];
                if ended {
                    break;
                }
            }
            assert!(rest.is_empty());
            assert_eq!(got, pieces.concat().as_bytes());
            let trailers = inner.finish().unwrap();
            assert_eq!(trailers.iter().collect::<Vec<_>>(), [("x-amz-checksum-crc32", "AAAA")]);
        }
    }
}
