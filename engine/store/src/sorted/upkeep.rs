//! Writes the table in memory to a run, and merges runs.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::manifest::{run_path, sync_names};
use super::merge::Merge;
use super::publish;
use super::run::{ReadError, Run, RunWriter};
use crate::{Disk, DiskError, Mountpath};

/// Rows that one step of a merge reads at most. That takes about a millisecond.
const ROWS_AT_ONCE: usize = 4096;

/// Lets the committer do other work once.
#[derive(Default)]
struct Pause(bool);

impl Future for Pause {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.0, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Makes all present changes durable in runs.
pub(crate) async fn flush<D: Disk>(disk: D, mountpath: Arc<Mountpath<D::File>>) -> Result<(), DiskError> {
    let index = &mountpath.names;
    let (table, changes) = index.freeze();
    let mut run = None;
    if !table.rows.is_empty() {
        let number = index.take_run_number();
        let filter = index.new_filter(table.rows.len() as u64, &[]);
        let mut writer = RunWriter::create(&disk, &run_path(number), number, filter, false).await?;
        for (key, row) in &table.rows {
            if writer.push(key, row.as_deref()) {
                writer.write().await?;
                Pause::default().await;
            }
        }
        run = Some(writer.end().await?);
        sync_names(&disk).await?;
    }
    index.thaw(run);
    publish(&disk, index, mountpath.options().boot).await?;
    index.note_flushed(changes);
    Ok(())
}

/// A merge of runs, in steps.
pub(crate) struct Merging<D: Disk> {
    merge: Merge<D>,
    writer: RunWriter<D>,
    runs: Vec<Arc<Run<D::File>>>,
    used: HashSet<u32>,
    /// The buckets for which the merge must keep the rows of removed names, because an older run may have the name.
    /// `None`: it must keep them for all buckets.
    keep_removed: Option<HashSet<u32>>,
}

impl<D: Disk> Merging<D> {
    /// Begins a merge if there are too many runs.
    pub(crate) async fn begin(disk: &D, mountpath: &Mountpath<D::File>) -> Result<Option<Self>, ReadError> {
        let index = &mountpath.names;
        let Some(chosen) = index.choose_merge(mountpath.space().free) else { return Ok(None) };
        let mut merge = Merge::new(disk, Vec::new(), &chosen.runs);
        merge.seek(b"").await?;
        let number = index.take_run_number();
        // Bypass the page cache: a merge may write gigabytes, and a later sync would have to wait for them.
        let filter = index.new_filter(chosen.runs.iter().map(|run| run.rows).sum(), &chosen.runs);
        let writer = RunWriter::create(disk, &run_path(number), number, filter, true).await?;
        let keep_removed = chosen.has_oldest.then_some(chosen.incomplete);
        Ok(Some(Self { merge, writer, runs: chosen.runs, used: chosen.used, keep_removed }))
    }

    /// Merges some rows. Returns whether these were the last ones.
    pub(crate) async fn step(&mut self) -> Result<bool, ReadError> {
        for _ in 0..ROWS_AT_ONCE {
            let Some((key, row)) = self.merge.row() else { return Ok(true) };
            let id = key.first_chunk().map_or(0, |id| u32::from_be_bytes(*id));
            let keeps = |removed: &HashSet<u32>| removed.contains(&id);
            let wanted = row.is_some() || self.keep_removed.as_ref().is_none_or(keeps);
            let is_full = self.used.contains(&id) && wanted && self.writer.push(key, row);
            self.merge.advance().await?;
            if is_full {
                self.writer.write().await?;
                break;
            }
        }
        Ok(false)
    }

    /// Makes the merged run durable, and puts it in the index in place of the runs that were merged.
    pub(crate) async fn end(self, disk: D, mountpath: Arc<Mountpath<D::File>>) -> Result<(), DiskError> {
        let run = self.writer.end().await?;
        sync_names(&disk).await?;
        mountpath.names.replace(&self.runs, run);
        publish(&disk, &mountpath.names, mountpath.options().boot).await
    }
}
