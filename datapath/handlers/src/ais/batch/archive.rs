//! Writes the archive of a batch to the client, while its items come.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use weir_archive::tar::{self, Dialect, END_BYTES};
use weir_archive::{Format, contained, zip};
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_http::{CHUNK_END, LAST_CHUNK, write_chunk_head};
use weir_shard::{Failure, Shard};

use super::item::Found;
use super::sources::Sources;
use crate::archive::Packing;

/// Bytes that are sent together, as one chunk.
const GATHER_BYTES: usize = 64 << 10;

/// A body of unknown length.
pub(super) struct Chunks<'c> {
    conn: &'c Conn,
    /// Bytes to send before the next chunk: the head of the answer, or the end of the previous chunk.
    before: Vec<u8>,
    gathered: Vec<u8>,
    /// Whether the body is chunked. If not, closing the connection ends the body.
    chunked: bool,
    /// The shard's counter of sent bytes.
    sent: &'c AtomicU64,
}

impl<'c> Chunks<'c> {
    pub(super) fn new(conn: &'c Conn, head: Vec<u8>, chunked: bool, sent: &'c AtomicU64) -> Self {
        Self { conn, before: head, gathered: Vec::with_capacity(GATHER_BYTES), chunked, sent }
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if self.gathered.len() + bytes.len() >= GATHER_BYTES {
            return self.send_with(bytes).await;
        }
        self.gathered.extend_from_slice(bytes);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.send_with(&[]).await
    }

    /// Sends the gathered bytes and then `bytes`, as one chunk. Only the shorter of the two is copied.
    async fn send_with(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let len = (self.gathered.len() + bytes.len()) as u64;
        if len > 0 {
            self.begin_chunk(len);
        }
        let body = if bytes.len() > self.gathered.len() {
            self.before.extend_from_slice(&self.gathered);
            bytes
        } else {
            self.gathered.extend_from_slice(bytes);
            &self.gathered
        };
        if !self.before.is_empty() || len > 0 {
            self.conn.send_two(&self.before, body).await?;
        }
        self.sent.fetch_add(len, Ordering::Relaxed);
        self.before.clear();
        self.gathered.clear();
        if len > 0 {
            self.end_chunk();
        }
        Ok(())
    }

    fn begin_chunk(&mut self, bytes: u64) {
        if self.chunked {
            write_chunk_head(&mut self.before, usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }

    fn end_chunk(&mut self) {
        if self.chunked {
            self.before.extend_from_slice(CHUNK_END);
        }
    }

    /// Sends all buffered bytes, then the head of a chunk. The caller sends the bytes of that chunk.
    async fn begin_raw(&mut self, bytes: u64) -> Result<&'c Conn, Failure> {
        self.flush().await?;
        self.begin_chunk(bytes);
        if !self.before.is_empty() {
            self.conn.send_head(&self.before).await?;
            self.before.clear();
        }
        self.end_chunk();
        Ok(self.conn)
    }

    /// Ends the body. Without this call, the client sees that it is incomplete.
    pub(super) async fn finish(mut self) -> Result<(), Failure> {
        self.flush().await?;
        if self.chunked {
            self.before.extend_from_slice(LAST_CHUNK);
        }
        self.flush().await
    }
}

/// An archive that is being written.
pub(super) struct ArchiveOut<'c> {
    out: Chunks<'c>,
    form: Form,
    header: Vec<u8>,
    now_s: u64,
}

enum Form {
    Tar,
    Zip(Box<zip::Writer>),
    /// A tar that a thread packs.
    Packed(Packing),
}

impl<'c> ArchiveOut<'c> {
    pub(super) fn begin(out: Chunks<'c>, format: Format) -> Result<Self, Failure> {
        let form = match (format, format.codec()) {
            (Format::Zip, _) => Form::Zip(Box::default()),
            (_, Some(codec)) => Form::Packed(Packing::begin(codec)?),
            (_, None) => Form::Tar,
        };
        Ok(Self { out, form, header: Vec::new(), now_s: now_ns() / 1_000_000_000 })
    }

    /// Waits for `awaited`. If it is not ready at once, first sends all buffered bytes to the client.
    pub(super) async fn flush_while<T>(&mut self, awaited: impl Future<Output = T>) -> Result<T, Failure> {
        let mut awaited = std::pin::pin!(awaited);
        match awaited.as_mut().now_or_never() {
            Some(ready) => Ok(ready),
            None => {
                self.out.flush().await?;
                Ok(awaited.await)
            }
        }
    }

    /// Adds an item. If the content is still arriving from another node, reads it from `sources` as item `number`.
    pub(super) async fn member(
        &mut self,
        shard: &Rc<Shard>,
        name: &str,
        found: Found,
        (sources, number): (&mut Sources<'_>, usize),
    ) -> Result<(), Failure> {
        let size = found.size();
        self.begin_member(name, size).await?;
        match found {
            Found::Part(part) if matches!(self.form, Form::Tar) => {
                let (part, place) = *part;
                let conn = self.out.begin_raw(size).await?;
                part.send_rest(shard, conn, &place).await?;
            }
            found => sources.pass_on(number, found, async |bytes| self.content(bytes).await).await?,
        }
        self.end_member(size).await
    }

    /// Adds an empty file for an item that cannot be read.
    pub(super) async fn missing(&mut self, name: &str) -> Result<(), Failure> {
        self.begin_member(name, 0).await?;
        self.end_member(0).await
    }

    async fn begin_member(&mut self, name: &str, size: u64) -> Result<(), Failure> {
        let name = &contained(name);
        let mut header = std::mem::take(&mut self.header);
        header.clear();
        match &mut self.form {
            Form::Zip(zip) => zip.begin(&mut header, name, size),
            _ => tar::header(&mut header, name, size, self.now_s, Dialect::Pax),
        }
        self.plain(&header).await?;
        self.header = header;
        Ok(())
    }

    async fn end_member(&mut self, size: u64) -> Result<(), Failure> {
        let mut end = std::mem::take(&mut self.header);
        end.clear();
        match &mut self.form {
            Form::Zip(zip) => zip.end(&mut end),
            _ => end.resize(tar::padding(size) as usize, 0),
        }
        self.plain(&end).await?;
        self.header = end;
        Ok(())
    }

    async fn content(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if let Form::Zip(zip) = &mut self.form {
            zip.content(bytes);
        }
        self.plain(bytes).await
    }

    async fn plain(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let out = &mut self.out;
        match &mut self.form {
            Form::Packed(packing) => packing.push(bytes, async |packed| out.write(packed).await).await,
            _ => out.write(bytes).await,
        }
    }

    /// Writes the end of the archive.
    pub(super) async fn finish(mut self) -> Result<Chunks<'c>, Failure> {
        let mut end = Vec::new();
        match &mut self.form {
            Form::Zip(zip) => std::mem::take(&mut **zip).finish(&mut end),
            _ => end.resize(END_BYTES, 0),
        }
        self.plain(&end).await?;
        let out = &mut self.out;
        if let Form::Packed(packing) = self.form {
            packing.finish(async |packed| out.write(packed).await).await?;
        }
        Ok(self.out)
    }
}
