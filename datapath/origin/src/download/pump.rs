//! Delivers the body of a GET from the origin to the reader's channel. Every byte sent is correct: a broken
//! stream is resumed at the byte where it broke, from the same version of the object, or it ends with an
//! error.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use futures_util::SinkExt;
use tokio::sync::OwnedSemaphorePermit;
use weir_types::checksum::Hasher;
use weir_types::limits::ORIGIN_CHUNK_BYTES_MAX;

use super::Piece;
use super::ahead::Source;
use super::version::Version;
use crate::OriginError;
use crate::rest::Body;

/// One stream.
pub(super) struct Pump {
    pub(super) version: Arc<Version>,
    /// Bytes of the requested range that were sent to the channel.
    pub(super) sent: u64,
    /// Set if the origin gave a checksum and the whole object is read.
    pub(super) hasher: Option<Hasher>,
    pub(super) sender: mpsc::Sender<Piece>,
    /// The stream's request and memory.
    pub(super) permits: [OwnedSemaphorePermit; 2],
}

/// The reason why a stream ends before its last byte.
enum End {
    /// The reader has gone.
    Unread,
    /// The reader gets this error.
    Error(OriginError),
}

impl Pump {
    /// Runs until the last byte is sent, an error occurs, or the reader goes away.
    pub(super) async fn run(mut self, body: Body, mut gone: oneshot::Receiver<()>) {
        let end = tokio::select! {
            end = self.deliver(body) => end,
            _ = &mut gone => return,
        };
        if let Err(End::Error(error)) = end {
            self.version.shared.counters.failures.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%error, "origin stream");
            // If the reader has gone, nobody needs the error.
            drop(self.sender.send(Err(error)).await);
        }
        let Self { sender, permits: [request, memory], .. } = self;
        drop((sender, request));
        if memory.num_permits() > 0 {
            // The last chunks stay in the channel until the reader takes them.
            let _ = gone.await;
        }
    }

    async fn deliver(&mut self, mut body: Body) -> Result<(), End> {
        let version = self.version.clone();
        if version.range.len == 0 {
            let end = body.end(version.shared.config.stall_max).await;
            return end.map_err(|why| End::Error(version.broken(version.range.start, why)));
        }
        let mut source = Source::new(version.clone(), body);
        while self.sent < version.range.len {
            let bytes = source.next().await.map_err(End::Error)?;
            let begun = Instant::now();
            self.send(bytes).await?;
            source.taken_after(begun.elapsed());
        }
        self.verify().map_err(End::Error)
    }

    /// Sends bytes to the channel, in pieces that fit an I/O buffer. Waits while the channel is full.
    async fn send(&mut self, mut bytes: Bytes) -> Result<(), End> {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&bytes);
        }
        self.version.shared.counters.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(ORIGIN_CHUNK_BYTES_MAX));
            let len = piece.len() as u64;
            let last = self.sent + len == self.version.range.len;
            // The last piece is sent only after the checksum matched. So a reader that got all bytes got the
            // right ones.
            if last {
                self.verify().map_err(End::Error)?;
            }
            self.sender.send(Ok(piece)).await.map_err(|_| End::Unread)?;
            self.sent += len;
        }
        Ok(())
    }

    /// Compares the computed checksum with the origin's. Called once, when all bytes have been hashed.
    fn verify(&mut self) -> Result<(), OriginError> {
        let (Some(hasher), Some(expected)) = (self.hasher.take(), &self.version.facts.checksum) else {
            return Ok(());
        };
        let got = hasher.finish();
        if got == *expected {
            return Ok(());
        }
        let (kind, place) = (expected.kind.as_str(), self.version.place());
        Err(OriginError::Checksum { place, kind, got: got.hex(), expected: expected.hex() })
    }
}
