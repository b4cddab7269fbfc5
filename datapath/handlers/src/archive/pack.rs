//! Compresses a tar on a separate thread, while the shard produces the tar.

use std::io::{self, BufWriter, Write};

use futures_channel::mpsc;
use futures_executor::block_on;
use futures_util::future::{Either, select};
use futures_util::{SinkExt as _, StreamExt as _};
use weir_archive::{Codec, Packer};
use weir_shard::Failure;
use weir_store::StoreError;

use super::Slot;
use super::unpack::Pieces;

/// Packed bytes that the thread gathers before it passes them on.
const GATHER_BYTES: usize = 64 << 10;

/// A thread that packs.
pub(crate) struct Packing {
    input: mpsc::Sender<Vec<u8>>,
    /// Packed pieces. An empty one says that everything was packed.
    output: mpsc::Receiver<Vec<u8>>,
}

impl Packing {
    pub(crate) fn begin(codec: Codec) -> Result<Self, Failure> {
        let (input, taken) = mpsc::channel(0);
        let (give, output) = mpsc::channel(0);
        Slot::of_stream()?.run("pack", move || {
            let output = BufWriter::with_capacity(GATHER_BYTES, ToShard(give));
            let Some(mut packer) = Packer::new(codec, output) else { return };
            // If the shard has dropped its receiver, nobody needs to learn of an error.
            let packed = io::copy(&mut Pieces::new(taken), &mut packer).and_then(|_| packer.finish());
            if let Some(ToShard(mut give)) = packed.ok().and_then(|output| output.into_inner().ok()) {
                let _ = block_on(give.send(Vec::new()));
            }
        })?;
        Ok(Self { input, output })
    }

    /// Passes on bytes of the tar. Meanwhile calls `each` with packed bytes.
    pub(crate) async fn push(
        &mut self,
        bytes: &[u8],
        mut each: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if bytes.is_empty() {
            return Ok(());
        }
        let mut sending = self.input.send(bytes.to_vec());
        loop {
            match select(&mut sending, self.output.next()).await {
                Either::Left((sent, _)) => return sent.map_err(|_| ended_early()),
                Either::Right((Some(packed), _)) => each(&packed).await?,
                Either::Right((None, _)) => return Err(ended_early()),
            }
        }
    }

    /// Ends the stream, and calls `each` with the rest of the packed bytes.
    pub(crate) async fn finish(
        self,
        mut each: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Self { input, mut output } = self;
        drop(input);
        loop {
            match output.next().await {
                Some(packed) if packed.is_empty() => return Ok(()),
                Some(packed) => each(&packed).await?,
                None => return Err(ended_early()),
            }
        }
    }
}

fn ended_early() -> Failure {
    StoreError::GivenUp("the thread that packs an archive ended early").into()
}

/// Passes packed bytes to the shard.
struct ToShard(mpsc::Sender<Vec<u8>>);

impl Write for ToShard {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        block_on(self.0.send(bytes.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
