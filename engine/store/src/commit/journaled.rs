//! Small changes: the committer makes them durable in the journal and visible in memory, and then answers. It
//! writes their own files later (write-back, [`super::writeback`]).
//!
//! | step | call | afterwards durable | dying here leaves |
//! |---|---|---|---|
//! | 1 | each change planned against the acknowledged state, else the disk | - | old state |
//! | 2 | one write to the journal for the group | - | old state, or the new one if the whole batch reached the disk |
//! | 3 | the journal synced, if one of the group is durable | the new state | new state, found in the journal |
//! | 4 | changes added to the acknowledged state: visible | | new state |
//! | 5 | answer | | new state |

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use weir_types::limits::{JOURNAL_ATTRS_BYTES_MAX, JOURNAL_OBJECT_BYTES_MAX};
use weir_types::{Bucket, ObjectName};

use super::journal_plan::{Group, Planned};
use super::writeback::FILED_AT_ONCE;
use super::{Bug, Committer};
use crate::generation::Slot;
use crate::journal::{AppendError, Appending, Entry, Kind, entry_bytes};
use crate::writer::Body;
use crate::{Attrs, Change, Disk, Durability, Etag, PendingWriteBack, Request, StoreError};

/// The most bytes that a record has in addition to the attributes that the client sent.
const RECORD_OWN_BYTES_MAX: usize = 512;
/// Memory that a name takes until write-back, in addition to its name, record and content. In bytes.
const UNFILED_OVERHEAD_BYTES: usize = 512;

impl<D: Disk> Committer<D> {
    /// Whether a change goes through the journal. A relaxed change does so only if the journal already has an entry for
    /// its name. That name's file may not be durable yet, and syncing it would take longer than a journal entry.
    pub(super) fn is_journaled(&self, change: &Change<D::File>) -> bool {
        let Some(journal) = &self.journal else { return false };
        let is_live = |bucket: &Bucket, name: &ObjectName| {
            journal.has_live() && journal.is_live(&(bucket.clone(), name.clone()))
        };
        match change {
            _ if matches!(change.key(), (bucket, Some(name)) if self.may_have_extent(bucket, name)) => false,
            Change::Put(put) if self.wants_extent(&put.bucket, &put.prepared, attrs_bytes(&put.attrs)) => {
                false
            }
            Change::Put(put) => {
                let in_memory = matches!(put.prepared.body, Body::Memory(_))
                    && !put.prepared.is_header()
                    && put.prepared.size <= JOURNAL_OBJECT_BYTES_MAX;
                let plain = put.flight.is_none() && put.upload.is_none();
                in_memory
                    && plain
                    && put.name.as_str().len() + attrs_bytes(&put.attrs) <= JOURNAL_ATTRS_BYTES_MAX
                    && (put.prepared.durability == Durability::Durable || is_live(&put.bucket, &put.name))
            }
            Change::Delete { bucket, name, durability, .. } => {
                *durability == Durability::Durable || is_live(bucket, name)
            }
            Change::Evict { bucket, name } => is_live(bucket, name),
            Change::Release { .. } => true,
            _ => false,
        }
    }

    /// Whether all changes of a batch go through the journal.
    pub(super) fn are_journaled(&self, batch: &[Request<D::File>]) -> bool {
        batch.iter().all(|request| self.is_journaled(&request.change))
    }

    /// Steps 2 and 3: returns the write of a group through the handle `disk`, with a sync if one of the changes is
    /// durable. `None` if there is nothing to write.
    pub(super) async fn begin_append(
        &mut self,
        disk: D,
        planned: &[Planned<D::File>],
    ) -> Result<Option<Appending<D::Buf>>, StoreError> {
        let skip_deletes = self.has_bug(Bug::NoTombstone);
        let entries: Vec<Entry<'_>> = planned
            .iter()
            .filter(|p| p.record.is_some() || !skip_deletes)
            .map(|p| Entry {
                kind: if p.record.is_some() { Kind::Put } else { Kind::Delete },
                durable: p.durable,
                commit: p.commit,
                bucket: &p.key.0,
                name: Some(&p.key.1),
                record: &p.encoded,
                content: p.content.as_deref().unwrap_or_default(),
            })
            .collect();
        if entries.is_empty() {
            return Ok(None);
        }
        self.mountpath().refuse_poisoned()?;
        let sync = planned.iter().any(|p| p.durable);
        self.mark_relaxed(planned.iter().filter(|p| !p.durable).map(|p| &p.key.0)).await;
        let Some(journal) = &mut self.journal else { return Ok(None) };
        match journal.begin_append(disk, &entries, sync).await {
            Ok(write) => Ok(Some(write)),
            Err(error) => self.note_append(Err(error)).map(|()| None),
        }
    }

    pub(super) async fn append_entries(
        &mut self,
        entries: &[Entry<'_>],
        sync: bool,
    ) -> Result<(), StoreError> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        let appended = journal.append(entries, sync).await;
        self.note_append(appended)
    }

    pub(super) fn note_append(&self, appended: Result<(), AppendError>) -> Result<(), StoreError> {
        let error = match appended {
            Ok(()) => return Ok(()),
            // Not `NoSpace`, because that error promises that nothing of the change is kept.
            Err(AppendError::Write(error)) => StoreError::Disk(error),
            Err(AppendError::Sync(error)) => {
                // The batch is written, but may not be durable. Poison the disk, so that no later successful
                // sync hides this failure.
                let error = StoreError::Disk(error);
                self.mountpath().poison(&error);
                error
            }
        };
        self.poison_if_io(&error);
        Err(error)
    }

    /// Steps 4 and 5: makes the changes visible, then answers.
    pub(super) fn publish(&mut self, Group { planned, refused, .. }: Group<D::File>) {
        self.close_lost_extents();
        let mountpath = self.mountpath().clone();
        let slots: HashSet<Slot> = planned.iter().map(|p| p.slot).collect();
        let late = self.has_bug(Bug::BumpAfterRename);
        if !late {
            slots.iter().for_each(|slot| mountpath.generations.begin(*slot));
        }
        mountpath.commits.fetch_add(planned.len() as u64, Ordering::Relaxed);
        let mut answers = Vec::with_capacity(planned.len());
        for p in planned {
            let (bucket, name) = (&p.key.0, &p.key.1);
            let content = p.content.as_ref().map_or(0, |c| c.len());
            let bytes = waiting_bytes(name, p.encoded.len() + content);
            let made = p.record.as_ref().map(|record| record.commit);
            let state = match (p.record, p.content) {
                (Some(record), Some(content)) => PendingWriteBack::Put { record, content },
                _ => PendingWriteBack::Deleted,
            };
            // Listings find the name among the acknowledged changes until write-back, and in the index after that.
            mountpath.acknowledged().insert(bucket, name, state);
            if let Some(journal) = &mut self.journal {
                journal.backlog.enter(&p.key, p.on_disk, bytes);
                journal.note_live(&p.key, made);
            }
            answers.push((p.reply, p.outcome));
        }
        if late {
            slots.iter().for_each(|slot| mountpath.generations.begin(*slot));
        }
        slots.iter().for_each(|slot| mountpath.generations.end(*slot));
        let _wakes = self.volume.disk.hold_wakes();
        for (reply, outcome) in answers {
            if let (Some(reply), Some(outcome)) = (reply, outcome) {
                reply(outcome);
            }
        }
        // Report refusals only now: the reason may be an earlier change of this group.
        refused.into_iter().for_each(|(reply, error)| reply(Err(error)));
    }

    /// Makes room in the journal for entries of `bytes`, and in memory for one more group. Writes names back
    /// until there is room.
    pub(super) async fn make_room(&mut self, bytes: usize) -> Result<(), StoreError> {
        loop {
            self.mountpath().refuse_poisoned()?;
            let Some(journal) = &mut self.journal else { return Ok(()) };
            let crowded = journal.backlog.is_crowded();
            if !crowded && (journal.has_room(bytes) || journal.switch()) {
                return Ok(());
            }
            if self.write_back_some(FILED_AT_ONCE).await {
                continue;
            }
            self.has_waited = true;
            self.flush_for_emptying().await;
            let Some(journal) = &mut self.journal else { return Ok(()) };
            let ended = journal.end_emptying().await;
            if !self.note_emptied(ended)? && self.is_stuck().await {
                return Err(self.why_stuck());
            }
        }
    }
}

/// Memory that a name takes until write-back. `more` is the length of its record and content.
pub(super) fn waiting_bytes(name: &ObjectName, more: usize) -> usize {
    UNFILED_OVERHEAD_BYTES + name.as_str().len() + more
}

/// The most bytes that a change can take in a batch.
pub(super) fn bytes_of<F>(change: &Change<F>) -> usize {
    let (bucket, name) = change.key();
    let name = name.map_or(0, |n| n.as_str().len());
    match change {
        Change::Put(put) => {
            let record = RECORD_OWN_BYTES_MAX + attrs_bytes(&put.attrs);
            entry_bytes(bucket, name, record, usize::try_from(put.prepared.size).unwrap_or(usize::MAX))
        }
        _ => entry_bytes(bucket, name, 0, 0),
    }
}

/// Bytes of the attributes that a client sent with its object.
pub(super) fn attrs_bytes(attrs: &Attrs) -> usize {
    let c = &attrs.content;
    let texts =
        [&c.content_type, &c.encoding, &c.disposition, &c.language, &c.cache_control, &c.expires].into_iter();
    let remote = attrs
        .remote
        .as_ref()
        .map_or(0, |r| [&r.etag, &r.version].into_iter().flatten().map(String::len).sum());
    let etag = match &attrs.etag {
        Some(Etag::Text(text)) => text.len(),
        _ => 0,
    };
    texts.flatten().map(String::len).sum::<usize>() + attrs.custom.bytes() + remote + etag
}
