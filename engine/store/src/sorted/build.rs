//! Builds the rows of a bucket from its files, in steps, while the bucket is in use.
//!
//! The walk may read a name before or after a change. The committer notes every change in the in-memory table, and the
//! walk's rows go to the oldest runs. In both cases the change therefore takes precedence.

use std::sync::Arc;

use futures_util::future::join_all;
use weir_types::Bucket;
use weir_types::limits::NAME_TABLE_BYTES_MAX;

use super::manifest::{run_path, sync_names};
use super::run::RunWriter;
use super::{NO_OBJECT, key_from, publish};
use crate::layout::BucketDirs;
use crate::list::Packed;
use crate::{Disk, DiskError, DiskErrorKind, DiskPath, EntryKind, Mountpath, StoreError, Volume};

/// Files that are opened in parallel in one step.
const FILES_AT_ONCE: usize = 16;
/// Memory of a found row in addition to its bytes.
const ROW_OVERHEAD_BYTES: usize = 64;

/// A directory that is being read.
struct Level<R> {
    path: DiskPath,
    /// The start of all names in this directory.
    prefix: Vec<u8>,
    reader: R,
}

/// The build of one bucket's rows.
pub(crate) struct Build<D: Disk> {
    volume: Volume<D>,
    bucket: Bucket,
    id: u32,
    /// The directory of escaped names.
    named: DiskPath,
    /// The open directories, each inside the previous one.
    open: Vec<Level<D::Dir>>,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    writing: Option<Writing<D>>,
}

struct Writing<D: Disk> {
    writer: RunWriter<D>,
    rows: std::vec::IntoIter<(Vec<u8>, Vec<u8>)>,
}

impl<D: Disk> Build<D> {
    /// Begins to build the rows of a bucket that needs it.
    pub(crate) async fn begin(volume: &Volume<D>) -> Result<Option<Self>, StoreError> {
        let Some((bucket, id)) = volume.mountpath.names.next_to_build() else { return Ok(None) };
        let dirs = BucketDirs::of(&bucket)?;
        let (volume, named, open) = (volume.clone(), dirs.named.clone(), Vec::new());
        let mut build = Self { volume, bucket, id, named, open, rows: Vec::new(), bytes: 0, writing: None };
        // The paths of escaped files do not show their names, so the walk reads those names from the records.
        build.enter(dirs.named.clone(), Vec::new()).await?;
        build.enter(dirs.objects.clone(), Vec::new()).await?;
        Ok(Some(build))
    }

    async fn enter(&mut self, path: DiskPath, prefix: Vec<u8>) -> Result<(), StoreError> {
        match self.volume.disk.open_dir(&path).await {
            Ok(reader) => self.open.push(Level { path, prefix, reader }),
            Err(e) if matches!(e.kind, DiskErrorKind::NotFound | DiskErrorKind::NotDirectory) => {}
            Err(e) => return Err(e.into()),
        }
        Ok(())
    }

    /// Whether all rows are in runs, or nobody needs them any more.
    pub(crate) fn is_done(&self) -> bool {
        let is_over = self.open.is_empty() && self.rows.is_empty() && self.writing.is_none();
        is_over || !self.volume.mountpath.names.is_current(&self.bucket, self.id)
    }

    /// Reads some files, or writes some rows.
    pub(crate) async fn step(&mut self) -> Result<(), StoreError> {
        if let Some(writing) = &mut self.writing {
            for (key, facts) in writing.rows.by_ref() {
                if writing.writer.push(&key, Some(&facts)) {
                    return Ok(writing.writer.write().await?);
                }
            }
            return self.end_run().await;
        }
        self.read_some().await?;
        if self.bytes > NAME_TABLE_BYTES_MAX || self.open.is_empty() {
            self.begin_run().await?;
        }
        Ok(())
    }

    async fn read_some(&mut self) -> Result<(), StoreError> {
        let mut files = Vec::new();
        while files.len() < FILES_AT_ONCE
            && let Some(level) = self.open.last_mut()
        {
            let Some(entry) = self.volume.disk.next_entry(&mut level.reader).await? else {
                self.open.pop();
                continue;
            };
            let (path, name) =
                (level.path.join(&entry.name)?, [&level.prefix, entry.name.as_slice()].concat());
            match entry.kind {
                EntryKind::Dir => self.enter(path, [&name, b"/".as_slice()].concat()).await?,
                EntryKind::File => files.push((path, name)),
                EntryKind::Other => {}
            }
        }
        let rows = join_all(files.iter().map(|(path, name)| self.volume.row(path, name))).await;
        for ((path, name), row) in files.iter().zip(rows) {
            let row = row?;
            let (name, facts) = match row.as_ref().and_then(Packed::row) {
                Some(row) => (row.name.as_bytes(), row.facts()),
                // The name of an escaped file is unknown without its record.
                None if path.is_within(&self.named) => continue,
                None => (name.as_slice(), NO_OBJECT),
            };
            let key = key_from(self.id.to_be_bytes(), name, true);
            self.bytes += key.len() + facts.len() + ROW_OVERHEAD_BYTES;
            self.rows.push((key, facts.to_vec()));
        }
        Ok(())
    }

    async fn begin_run(&mut self) -> Result<(), StoreError> {
        let mut rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        // A directory that changes while it is read may show a name twice. Keep one row, and prefer one with metadata.
        rows.sort_unstable_by(|a, b| b.cmp(a));
        rows.dedup_by(|a, b| a.0 == b.0);
        rows.reverse();
        let number = self.volume.mountpath.names.take_run_number();
        let filter = self.volume.mountpath.names.new_filter(rows.len() as u64, &[]);
        let writer = RunWriter::create(&self.volume.disk, &run_path(number), number, filter, true).await?;
        self.writing = Some(Writing { writer, rows: rows.into_iter() });
        Ok(())
    }

    async fn end_run(&mut self) -> Result<(), StoreError> {
        if let Some(Writing { writer, .. }) = self.writing.take() {
            let run = writer.end().await?;
            sync_names(&self.volume.disk).await?;
            self.volume.mountpath.names.add_oldest(run);
        }
        Ok(())
    }

    /// Marks the bucket's rows as complete, in a new manifest. An earlier process may have left names that are not
    /// durable yet, so this syncs the whole file system first.
    pub(crate) async fn end(self, disk: D, mountpath: Arc<Mountpath<D::File>>) -> Result<(), DiskError> {
        disk.sync_all().await?;
        if mountpath.names.complete(&self.bucket, self.id) {
            publish(&disk, &mountpath.names, mountpath.options().boot).await?;
            mountpath.index.forget(&self.bucket);
        }
        Ok(())
    }
}
