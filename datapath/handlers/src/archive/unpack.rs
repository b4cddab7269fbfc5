//! Unpacks a part of an object on a thread of its own, because a shard must not compute for long.
//!
//! ```text
//! shard: reads the object -> [1 piece] -> thread: unpacks -> [1 piece] -> shard: sends to the client
//! ```
//!
//! The channels hold one piece each, so a slow client stops the thread, and the thread stops the reads.

use std::cell::RefCell;
use std::io::{self, Read};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use futures_channel::mpsc;
use futures_executor::block_on;
use futures_util::{SinkExt as _, StreamExt as _};
use weir_archive::{ArchiveError, Codec, unpacker};
use weir_shard::object::opened::Opened;
use weir_shard::object::partial;
use weir_shard::{Failure, Shard};
use weir_store::StoreError;
use weir_types::{ByteRange, Class, Error, limits};

use super::{MemberError, Slot};

/// Bytes that arrive in pieces from a shard, for a thread that may block.
pub(crate) struct Pieces {
    from: mpsc::Receiver<Vec<u8>>,
    piece: Vec<u8>,
    read: usize,
}

impl Pieces {
    pub(crate) fn new(from: mpsc::Receiver<Vec<u8>>) -> Self {
        Self { from, piece: Vec::new(), read: 0 }
    }
}

impl Read for Pieces {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.read == self.piece.len() {
            match block_on(self.from.next()) {
                Some(piece) => (self.piece, self.read) = (piece, 0),
                None => return Ok(0),
            }
        }
        let rest = self.piece.get(self.read..).unwrap_or_default();
        let n = rest.len().min(to.len());
        to[..n].copy_from_slice(&rest[..n]);
        self.read += n;
        Ok(n)
    }
}

/// Unpacked bytes as they come.
pub(crate) struct Unpacked {
    pieces: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// Why the object could not be read to its end.
    failed: Rc<RefCell<Option<StoreError>>>,
    /// Position of the next piece, in unpacked bytes.
    at: u64,
    /// Bytes before that position that the last reader has not used.
    rest: Vec<u8>,
    /// Bytes before this position are left out.
    from: u64,
}

impl Unpacked {
    /// Begins to unpack the range `packed` of an object. Leaves out the first `from` unpacked bytes.
    pub(super) fn begin(
        shard: &Rc<Shard>,
        slot: Slot,
        opened: Rc<Opened>,
        codec: Codec,
        packed: ByteRange,
        from: u64,
    ) -> Result<Self, Failure> {
        let (mut give, taken) = mpsc::channel(0);
        let (output, pieces) = mpsc::channel(0);
        slot.run("unpack", move || run(codec, Pieces::new(taken), output, from))?;
        let failed = Rc::new(RefCell::new(None));
        let (tell, metrics) = (failed.clone(), shard.metrics.clone());
        let feed = async move {
            let mut pieces = partial::Pieces::of(&opened, packed);
            loop {
                match pieces.next().await {
                    // The thread ends early if nobody wants more.
                    Ok(Some(piece)) if give.send(piece.bytes().to_vec()).await.is_ok() => {
                        metrics.unpacked.fetch_add(piece.bytes().len() as u64, Relaxed);
                    }
                    Ok(_) => return,
                    Err(error) => {
                        *tell.borrow_mut() = Some(error);
                        return;
                    }
                }
            }
        };
        shard.handle.spawn(feed).map_err(|_| Failure::Overloaded("too many tasks"))?;
        Ok(Self { pieces, failed, at: from, rest: Vec::new(), from })
    }

    /// The position of the next byte.
    pub(super) fn position(&self) -> u64 {
        self.at - self.rest.len() as u64
    }

    /// Leaves out the bytes before a later position.
    pub(super) fn skipping_to(self, from: u64) -> Self {
        Self { from, ..self }
    }

    /// Takes back the end of the last piece.
    pub(super) fn with_rest(self, rest: Vec<u8>) -> Self {
        Self { rest, ..self }
    }

    /// The next bytes, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, MemberError> {
        loop {
            let unwanted = usize::try_from(self.from.saturating_sub(self.position())).unwrap_or(usize::MAX);
            let mut piece = std::mem::take(&mut self.rest);
            if unwanted < piece.len() {
                piece.drain(..unwanted);
                return Ok(Some(piece));
            }
            let Some(next) = self.receive().await? else { return Ok(None) };
            self.rest = next;
        }
    }

    async fn receive(&mut self) -> Result<Option<Vec<u8>>, MemberError> {
        let piece = self.pieces.next().await;
        if let Some(error) = self.failed.borrow_mut().take() {
            return Err(error.into());
        }
        match piece {
            None => Ok(None),
            Some(Ok(piece)) => {
                self.at += piece.len() as u64;
                Ok(Some(piece))
            }
            Some(Err(error)) if error.kind() == io::ErrorKind::OutOfMemory => {
                let what = "its zstd window exceeds 128 MiB: compress it with --long=27 or less";
                Err(ArchiveError::Unsupported(what).into())
            }
            Some(Err(error)) if error.kind() == io::ErrorKind::ResourceBusy => {
                Err(Failure::Overloaded("too many archives with wide zstd windows are unpacked").into())
            }
            Some(Err(error)) => {
                tracing::debug!("an archive cannot be unpacked: {error}");
                let what = match error.kind() {
                    io::ErrorKind::UnexpectedEof => {
                        "its compressed bytes end early, in the piece that begins"
                    }
                    _ => "it cannot be unpacked or does not match its checksum, in the piece that begins",
                };
                Err(ArchiveError::Damaged { what, at: self.at }.into())
            }
        }
    }
}

fn run(codec: Codec, input: Pieces, mut output: mpsc::Sender<io::Result<Vec<u8>>>, mut unwanted: u64) {
    let mut reader = unpacker(codec, input);
    loop {
        let mut piece = vec![0; limits::IO_BUFFER_BYTES];
        let read = fill(&mut reader, &mut piece);
        let (ended, result) = match read {
            Ok(n) => {
                piece.truncate(n);
                let drop_now = usize::try_from(unwanted).unwrap_or(usize::MAX).min(n);
                unwanted -= drop_now as u64;
                piece.drain(..drop_now);
                (n < limits::IO_BUFFER_BYTES, Ok(piece))
            }
            Err(error) => (true, Err(error)),
        };
        let is_empty = result.as_ref().is_ok_and(Vec::is_empty);
        if output.is_closed() || (!is_empty && block_on(output.send(result)).is_err()) || ended {
            return;
        }
    }
}

/// Reads until the buffer is full or the input ends.
fn fill(reader: &mut dyn Read, buf: &mut [u8]) -> io::Result<usize> {
    let mut at = 0;
    while at < buf.len() {
        match reader.read(&mut buf[at..])? {
            0 => break,
            n => at += n,
        }
    }
    Ok(at)
}

/// Converts an error that comes after an answer's head was sent. Only the log can tell the cause.
pub(crate) fn failure(error: MemberError) -> Failure {
    match error {
        MemberError::Failure(failure) => failure,
        other => {
            tracing::warn!("a member cannot be read: {other}");
            Error::new(Class::Blocked, "the archive is damaged within a member").into()
        }
    }
}

pub(super) fn ended_early() -> Failure {
    Error::new(Class::Blocked, "the archive ended before a member did").into()
}
