//! Sends a body whose flexible checksum is known only at its end: in unsigned S3 chunks, with the checksum as a trailer.

use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::{SinkExt, StreamExt};
use weir_types::checksum::{self, Hasher};
use weir_types::{Checksum, ChecksumKind};

use crate::s3::change::Ask;
use crate::s3::checksums;

/// Bytes of each chunk but the last. S3 demands at least 8 KiB, and MinIO at most 16 MiB.
const CHUNK_BYTES: u64 = 1 << 20;

/// Announces the framing of a body of `bytes`.
pub(super) fn announce(ask: &mut Ask<'_>, name: &str, bytes: u64) {
    ask.hash = "STREAMING-UNSIGNED-PAYLOAD-TRAILER".into();
    ask.header("content-encoding", "aws-chunked");
    ask.header("x-amz-decoded-content-length", bytes.to_string());
    ask.header("x-amz-trailer", name);
}

/// The framed body, and its length in bytes. It breaks off if `pieces` ends early.
pub(super) fn framed(
    pieces: mpsc::Receiver<Bytes>,
    kind: ChecksumKind,
    bytes: u64,
) -> (mpsc::Receiver<Bytes>, u64) {
    let (out, framed) = mpsc::channel(super::CHUNKS);
    // The task ends as soon as either of its channels does.
    tokio::spawn(frame(pieces, out, kind, bytes));
    let chunk = |len: u64| if len == 0 { 0 } else { chunk_head(len).len() as u64 + len + 2 };
    let chunks = bytes / CHUNK_BYTES * chunk(CHUNK_BYTES) + chunk(bytes % CHUNK_BYTES);
    (framed, chunks + end(&checksum::of(kind, b"")).len() as u64)
}

async fn frame(
    mut pieces: mpsc::Receiver<Bytes>,
    mut out: mpsc::Sender<Bytes>,
    kind: ChecksumKind,
    mut left: u64,
) -> Option<()> {
    let (mut hasher, mut piece) = (Hasher::new(kind), Bytes::new());
    while left > 0 {
        let mut missing = left.min(CHUNK_BYTES);
        left -= missing;
        out.send(chunk_head(missing).into()).await.ok()?;
        while missing > 0 {
            while piece.is_empty() {
                piece = pieces.next().await?;
            }
            let data = piece.split_to(piece.len().min(missing as usize));
            missing -= data.len() as u64;
            hasher.update(&data);
            out.send(data).await.ok()?;
        }
        out.send(Bytes::from_static(b"\r\n")).await.ok()?;
    }
    out.send(end(&hasher.finish()).into()).await.ok()
}

fn chunk_head(len: u64) -> String {
    format!("{len:x}\r\n")
}

fn end(sum: &Checksum) -> String {
    let (name, value) = checksums::field(sum).unwrap_or_default();
    format!("0\r\n{name}:{value}\r\n\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The framed body of these pieces, and its announced length.
    fn sent(pieces: &[usize], bytes: usize) -> (Vec<u8>, u64) {
        let (mut sink, source) = mpsc::channel(pieces.len());
        pieces.iter().for_each(|len| sink.try_send(vec![b'a'; *len].into()).unwrap());
        drop(sink);
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let (body, len) = framed(source, ChecksumKind::Crc32, bytes as u64);
            (body.collect::<Vec<_>>().await.concat(), len)
        })
    }

    #[test]
    fn a_framed_body_has_its_announced_length_only_if_it_is_complete() {
        assert_eq!(sent(&[1, 2], 3).0, b"3\r\naaa\r\n0\r\nx-amz-checksum-crc32:8AdzLQ==\r\n\r\n");
        let chunk = CHUNK_BYTES as usize;
        for pieces in [&[][..], &[0, 1], &[chunk], &[chunk - 1, 2], &[2 * chunk + 17]] {
            let bytes = pieces.iter().sum();
            let (body, len) = sent(pieces, bytes);
            assert_eq!(body.len() as u64, len, "{pieces:?}");
            assert!(!sent(pieces, bytes + 1).0.ends_with(b"\r\n\r\n"), "{pieces:?}");
        }
    }
}
