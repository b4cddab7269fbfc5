//! Opens the journal at startup. Usually the committer takes it over as it is: the changes in it are visible at
//! once, and wait for write-back as they did before. If the journal has to change its size or to end, the committer
//! first writes all changes back.

use std::collections::HashMap;
use std::sync::Arc;

use weir_types::limits::JOURNAL_OBJECT_BYTES_MAX;

use super::journaled::waiting_bytes;
use super::open_names::Mentioned;
use super::{Committer, dirs};
use crate::journal::{self, Earlier, Found, Journal, Key, Kind, OnDisk};
use crate::layout::BucketDirs;
use crate::{CommitId, Disk, DiskErrorKind, PendingWriteBack, Record, RecordError, StoreError};

/// On a small mountpath, a segment is at most this fraction of its space (1/64), in whole MiB.
const SEGMENT_OF_SPACE: u64 = 64;
/// On a small mountpath, the segment size is rounded down to a multiple of this, in bytes. If the result is 0, the
/// mountpath has no journal.
const SEGMENT_STEP_BYTES: u64 = 1 << 20;
/// The largest object that goes through the journal is this fraction of a segment (1/4).
const OBJECT_OF_SEGMENT: u64 = 4;

impl<D: Disk> Committer<D> {
    /// Opens the journal. Returns the number of names whose last change was in it.
    pub(crate) async fn open_journal(&mut self) -> Result<usize, StoreError> {
        let boot = self.mountpath().options().boot;
        let earlier = journal::read_earlier(&self.volume.disk, boot, self.journal_bugs()).await?;
        let bytes = self.segment_bytes();
        if bytes > 0 && earlier.is_usable(bytes) {
            return self.continue_journal(earlier).await;
        }
        let may_stay = earlier.is_usable(earlier.segment_bytes());
        match self.replace_journal(earlier, bytes).await {
            // The disk has no room for the files of the journal's changes, so the journal keeps its size.
            Err(StoreError::NoSpace(_)) if may_stay => {
                let earlier = journal::read_earlier(&self.volume.disk, boot, self.journal_bugs()).await?;
                self.continue_journal(earlier).await
            }
            replaced => replaced,
        }
    }

    /// Takes the journal of the previous process over.
    async fn continue_journal(&mut self, mut earlier: Earlier<D::File>) -> Result<usize, StoreError> {
        self.end_last_round(earlier.last_batch()).await?;
        let (disk, mountpath) = (self.volume.disk.clone(), self.mountpath().clone());
        let (epoch, boot) = (mountpath.identity().epoch, mountpath.options().boot);
        let (bytes, bugs) = (earlier.segment_bytes(), self.journal_bugs());
        let mut journal = Journal::resume(disk, &mut earlier, epoch, boot, bugs).await?;
        let mut mentioned = Mentioned::by(&earlier.entries);
        let names = latest(earlier.entries);
        let (all, mut in_full) = (names.len(), 0);
        for Last { key, commit, same_boot: is_complete, segment, record_bytes, state } in names {
            let (state, commit) = (state?, Some(commit));
            in_full += usize::from(journal.is_full(segment));
            // The name gets its row when it is written back. Until then, listings find it among the acknowledged
            // changes.
            mentioned.pass_over(&key);
            let content = if let PendingWriteBack::Put { content, .. } = &state { content.len() } else { 0 };
            let bytes = waiting_bytes(&key.1, record_bytes + content);
            mountpath.acknowledged().insert(&key.0, &key.1, state);
            journal.backlog.enter(&Arc::new(key), OnDisk::Unknown { commit, is_complete }, bytes);
        }
        journal.begin_write_back(in_full);
        if mountpath.options().keeps_names {
            self.open_names(mentioned, false).await?;
        } else {
            self.drop_names().await?;
        }
        self.use_journal(journal, bytes);
        Ok(all)
    }

    /// Syncs the changes of the previous process's last round, which that process may not have finished. They must be
    /// durable, because readers are about to see them.
    async fn end_last_round(&mut self, entries: &[Found]) -> Result<(), StoreError> {
        for Found { kind, bucket, name, .. } in entries {
            match (kind, name) {
                (Kind::Void, Some(name)) => self.make_durable(&(bucket.clone(), name.clone())).await?,
                (Kind::Destroy, _) => {
                    let mut above = dirs::ToSync::default();
                    BucketDirs::of(bucket)?
                        .bucket
                        .parent()
                        .into_iter()
                        .for_each(|dir| above.add_if_there(dir));
                    self.sync_dirs(above).await?;
                }
                // Puts and deletes need no sync: the journal holds them.
                _ => {}
            }
        }
        Ok(())
    }

    fn use_journal(&mut self, journal: Journal<D>, bytes: u64) {
        self.mountpath().set_small(Some(JOURNAL_OBJECT_BYTES_MAX.min(bytes / OBJECT_OF_SEGMENT)));
        self.journal = Some(journal);
    }

    /// Writes back the changes that the previous process acknowledged, syncs them, and starts with an empty
    /// journal, or without one. A crash on the way leaves the journal as it was, and writing a change back twice
    /// does no harm.
    async fn replace_journal(
        &mut self,
        mut earlier: Earlier<D::File>,
        bytes: u64,
    ) -> Result<usize, StoreError> {
        let disk = self.volume.disk.clone();
        let bugs = self.journal_bugs();
        let boot = self.mountpath().options().boot;
        let entries = std::mem::take(&mut earlier.entries);
        let mentioned = Mentioned::by(&entries);
        let names = latest(entries);
        let refiled = names.len();
        for Last { key, commit, same_boot, state, .. } in names {
            let state = state?;
            self.file_located(&key, &state, commit, same_boot).await?;
            // At this point, a bucket has an in-memory index only if this write-back created the bucket's directory.
            self.mountpath().index.set(&key.0, &key.1, state.listed());
        }
        let epoch = self.mountpath().identity().epoch;
        if !mentioned.is_empty() {
            earlier.sync_files(&disk, epoch).await?;
        }
        // The index cannot be kept without a journal. Before the journal is emptied, the index must have all its names.
        if bytes > 0 && self.mountpath().options().keeps_names {
            self.open_names(mentioned, true).await?;
        } else {
            self.drop_names().await?;
        }
        if bytes == 0 {
            earlier.remove(&disk).await?;
            return Ok(refiled);
        }
        match Journal::begin(disk.clone(), earlier, bytes, epoch, boot, bugs).await {
            Ok(journal) => self.use_journal(journal, bytes),
            // A full disk has no journal: the committer writes every change directly to its file, as for large objects.
            Err(e) if e.kind == DiskErrorKind::NoSpace => {
                self.drop_names().await?;
                journal::read_earlier(&disk, boot, bugs).await?.remove(&disk).await?;
            }
            Err(e) => return Err(e.into()),
        }
        Ok(refiled)
    }

    fn segment_bytes(&self) -> u64 {
        let wanted = self.mountpath().options().journal_bytes;
        let share = self.mountpath().space().total() / SEGMENT_OF_SPACE;
        if wanted <= share { wanted } else { share - share % SEGMENT_STEP_BYTES }
    }
}

/// The last entry of a name, and the state that it gives the name.
struct Last {
    key: Key,
    commit: CommitId,
    same_boot: bool,
    /// The segment that has the entry.
    segment: usize,
    record_bytes: usize,
    state: Result<PendingWriteBack, StoreError>,
}

/// The last state of each name, in the order of the journal entries that set these states.
fn latest(entries: Vec<Found>) -> Vec<Last> {
    let mut last: Vec<Option<Last>> = Vec::new();
    let mut places: HashMap<Arc<Key>, usize> = HashMap::new();
    for entry in entries {
        let Found { kind, commit, bucket, name, record, content, same_boot, segment } = entry;
        let record_bytes = record.len();
        let state = match kind {
            Kind::Put => decoded(&record, content),
            Kind::Delete | Kind::Void => Ok(PendingWriteBack::Deleted),
            Kind::Destroy => {
                // A crash may have left half-written files of these names. Remove them, even if the bucket's
                // directory still exists.
                for last in last.iter_mut().flatten().filter(|last| last.key.0 == bucket) {
                    (last.commit, last.state) = (commit, Ok(PendingWriteBack::Deleted));
                }
                continue;
            }
        };
        let Some(name) = name else { continue };
        let key = (bucket, name);
        let place = last.len();
        if let Some(old) = places.insert(Arc::new(key.clone()), place).and_then(|old| last.get_mut(old)) {
            *old = None;
        }
        let entry = Last { key, commit, same_boot, segment, record_bytes, state };
        last.push((kind != Kind::Void).then_some(entry));
    }
    last.into_iter().flatten().collect()
}

fn decoded(record: &[u8], content: Vec<u8>) -> Result<PendingWriteBack, StoreError> {
    let wrong = |error: RecordError| StoreError::Record { path: "an entry of the journal".into(), error };
    let record = Record::decode(record).map_err(wrong)?;
    Ok(PendingWriteBack::Put { record: Arc::new(record), content: content.into() })
}
