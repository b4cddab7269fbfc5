//! The bytes of a prepared object, for a reader on another thread.

use std::sync::Arc;

use weir_types::ByteRange;

use crate::carry::parts_of;
use crate::object::read_full;
use crate::writer::Body;
use crate::{Buffer as _, Chunk, Chunks, Disk, Prepared, StoreError, Volume};

/// The bytes of an object that waits for its name. They stay readable after the object was committed or dropped.
#[derive(Clone)]
pub struct Content<F> {
    source: Source<F>,
    block_bytes: u32,
    size: u64,
}

#[derive(Clone)]
pub(crate) enum Source<F> {
    File(F),
    Memory(Arc<[u8]>),
}

impl<F> Source<F> {
    /// Reads `len` bytes, or up to the end.
    pub(crate) async fn read<D: Disk<File = F>>(
        &self,
        disk: &D,
        offset: u64,
        len: usize,
    ) -> Result<D::Buf, StoreError> {
        match self {
            Self::File(file) => Ok(read_full(disk, file, offset, len).await?),
            Self::Memory(content) => {
                let start = usize::try_from(offset).unwrap_or(usize::MAX);
                let bytes = content.get(start..).and_then(|b| b.get(..len)).unwrap_or_default();
                let mut buf = disk.buffer(bytes.len()).await?;
                buf.set_len(bytes.len());
                buf.copy_from_slice(bytes);
                Ok(buf)
            }
        }
    }
}

impl<F: Clone + Send + Sync + 'static> Prepared<F> {
    /// Its bytes.
    pub fn bytes(&self) -> Content<F> {
        let source = match &self.body {
            Body::File(work) => Source::File(work.file().clone()),
            Body::Memory(content) => Source::Memory(content.clone()),
        };
        Content { source, block_bytes: self.block_bytes, size: self.size }
    }
}

impl<F: Clone + Send + Sync + 'static> Content<F> {
    /// The bytes, if they are in memory.
    pub fn in_memory(&self) -> Option<&Arc<[u8]>> {
        match &self.source {
            Source::File(_) => None,
            Source::Memory(content) => Some(content),
        }
    }

    /// The reads that cover all bytes, in order.
    pub fn chunks(&self) -> Chunks {
        Chunks::new(self.size, self.block_bytes, ByteRange { start: 0, len: self.size })
    }

    /// Reads a chunk without checking it. The receiver must verify the checksum of the whole content.
    pub async fn read<D: Disk<File = F>>(&self, disk: &D, chunk: Chunk) -> Result<D::Buf, StoreError> {
        let buf = self.source.read(disk, chunk.offset, chunk.len).await?;
        match buf.len() == chunk.len {
            true => Ok(buf),
            false => Err(StoreError::Contended("the work file changed while it was sent to another target")),
        }
    }
}

impl<D: Disk> Volume<D> {
    /// Sizes of the multipart parts that made a prepared object. Empty if it has no parts.
    pub async fn part_sizes(&self, prepared: &Prepared<D::File>) -> Result<Vec<u64>, StoreError> {
        parts_of(&self.disk, prepared).await
    }
}
