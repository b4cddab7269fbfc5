//! Writes the archive of a batch to the client, while its items come.

use weir_archive::tar::{self, Dialect, END_BYTES};
use weir_archive::{Format, contained, zip};
use weir_disks::committer::now_ns;
use weir_shard::Failure;

use super::item::Found;
use super::out::Out;
use super::sources::Sources;
use crate::archive::Packing;

/// An archive that is being written.
pub(super) struct ArchiveOut<'c> {
    out: Out<'c>,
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
    pub(super) fn begin(out: Out<'c>, format: Format) -> Result<Self, Failure> {
        let form = match (format, format.codec()) {
            (Format::Zip, _) => Form::Zip(Box::default()),
            (_, Some(codec)) => Form::Packed(Packing::begin(codec)?),
            (_, None) => Form::Tar,
        };
        Ok(Self { out, form, header: Vec::new(), now_s: now_ns() / 1_000_000_000 })
    }

    /// See [`Out::wait`]. An archive has no heartbeats.
    pub(super) async fn wait<T>(&mut self, item: impl Future<Output = T>) -> Result<T, Failure> {
        self.out.wait(item, &[]).await
    }

    /// Adds an item. If the content is still arriving from another node, reads it from `sources` as item `number`.
    pub(super) async fn member(
        &mut self,
        name: &str,
        found: Found,
        (sources, number): (&mut Sources<'_>, usize),
    ) -> Result<(), Failure> {
        let size = found.size();
        self.begin_member(name, size).await?;
        match self.form {
            Form::Tar => sources.send(number, found, &mut self.out).await?,
            _ => Box::pin(sources.pass_on(number, found, async |bytes| self.content(bytes).await)).await?,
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
    pub(super) async fn finish(mut self) -> Result<Out<'c>, Failure> {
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
