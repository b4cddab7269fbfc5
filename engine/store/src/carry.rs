//! Copies an object's bytes from one mountpath to another.

use crate::sidecar::Sidecar;
use crate::writer::Body;
use crate::{Chunks, Disk, Durability, Expected, Object, Prepared, Record, StoreError, Volume, WriteOptions};

impl<D: Disk> Volume<D> {
    /// Copies an object of another mountpath to a work file of this one, for
    /// [`Change::Adopt`](crate::Change::Adopt). It checks every block, so a damaged object gives an error.
    /// The part sizes are copied too.
    pub async fn carry(&self, object: &Object<D>) -> Result<Prepared<D::File>, StoreError> {
        if object.record().partial().is_some() {
            return Ok(Prepared { durability: Durability::Durable, ..self.header(object.size()).await? });
        }
        let parts = object.parts().await?;
        if object.record().is_stub() {
            return self.stub(object.record(), parts).await;
        }
        let writer = if object.file().is_none() {
            // An object without a file of its own needs none here either.
            self.writer_with(object.bytes().await?, &[])?
        } else {
            let size_hint = Some(object.size());
            let options =
                WriteOptions { size_hint, durability: Durability::Durable, ..WriteOptions::default() };
            let mut writer = self.writer(&options).await?;
            for chunk in object.chunks(object.all()) {
                let piece = object.read(chunk).await?;
                writer.write(piece.buf).await.1?;
            }
            writer
        };
        let expected = Expected { size: Some(object.size()), checksums: Vec::new() };
        let mut prepared = writer.finish_parts(&expected, parts).await?;
        (prepared.checksums, prepared.durability) = (object.record().checksums.clone(), Durability::Durable);
        Ok(prepared)
    }

    /// Turns an object that was prepared on another mountpath into one on this mountpath.
    pub async fn take_over(&self, prepared: Prepared<D::File>) -> Result<Prepared<D::File>, StoreError> {
        match &prepared.body {
            // The content is only in memory, so it fits any mountpath.
            Body::Memory(_) => Ok(prepared),
            Body::File(_) => self.copy_of(&self.disk, &prepared).await,
        }
    }

    /// Copies an object that was prepared on another mountpath. It reads the work file through `disk`, piece
    /// by piece, and compares the checksum with the original's.
    pub async fn copy_of(
        &self,
        disk: &D,
        prepared: &Prepared<D::File>,
    ) -> Result<Prepared<D::File>, StoreError> {
        if prepared.is_header() {
            return self.header(prepared.size).await;
        }
        let file = match &prepared.body {
            Body::Memory(content) => return Ok(prepared.in_memory(content.clone())),
            Body::File(work) => work.file().clone(),
        };
        let (block_bytes, size) = (prepared.block_bytes, prepared.size);
        let options = WriteOptions {
            size_hint: Some(size),
            durability: prepared.durability,
            ..WriteOptions::default()
        };
        let parts = parts_of(disk, prepared).await?;
        if !prepared.spans.is_empty() {
            let (checksums, spans) = (prepared.checksums.clone(), prepared.spans.clone());
            return self.stub(&Record { size, checksums, spans, ..Record::default() }, parts).await;
        }
        let mut writer = self.writer(&options).await?;
        let all = weir_types::ByteRange { start: 0, len: size };
        for chunk in Chunks::new(size, block_bytes, all) {
            let buf = crate::object::read_full(disk, &file, chunk.offset, chunk.len).await?;
            writer.write(buf).await.1?;
        }
        let expected = Expected { size: Some(size), checksums: Vec::new() };
        let mut taken = writer.finish_parts(&expected, parts).await?;
        // The original was checked against the client's checksums, so the copy must have the same bytes.
        if taken.crc32c != prepared.crc32c {
            return Err(StoreError::Contended(
                "the work file changed while it was copied to another mountpath",
            ));
        }
        taken.checksums = prepared.checksums.clone();
        taken.multipart_etag = prepared.multipart_etag.clone();
        Ok(taken)
    }
}

pub(crate) async fn parts_of<D: Disk>(
    disk: &D,
    prepared: &Prepared<D::File>,
) -> Result<Vec<u64>, StoreError> {
    match &prepared.beside {
        Some(beside) if prepared.parts_beside => {
            let (file, path) = (beside.file().clone(), beside.path().clone());
            Sidecar::of_file(disk, file, path).await?.parts(disk).await
        }
        _ => {
            let runs = prepared.part_runs.iter();
            Ok(runs.flat_map(|(count, bytes)| std::iter::repeat_n(*bytes, *count as usize)).collect())
        }
    }
}
