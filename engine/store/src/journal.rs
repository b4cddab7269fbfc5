//! The journal of one mountpath: two segments that take turns, and the names that wait for write-back.
//!
//! A small change is durable in the journal long before its own file is. A segment is reused only after every
//! change in it was written back and the whole file system was synced. Until then, recovery finds the change
//! in the journal after a crash. The journal knows nothing of names on the disk: the committer decides what
//! to append and how to write it back.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use weir_types::limits::{COMMIT_BATCH_MAX, JOURNAL_BATCH_BYTES_MAX, JOURNAL_SEGMENT_NAMES_MAX};

use crate::{BootId, Buffer, CommitId, Disk, DiskError, DiskErrorKind, DiskPath};

mod backlog;
mod earlier;
pub(crate) mod format;
mod resume;
mod segment;

pub(crate) use backlog::{Backlog, Key, OnDisk};
pub(crate) use earlier::{Earlier, read_earlier};
use format::{BLOCK_BYTES, Place};
pub(crate) use format::{Entry, Found, Kind, entry_bytes};
pub(crate) use segment::{AppendError, path};
use segment::{fill, sync_files, write_header};

/// After this many ticks without an entry, the journal switches away from the segment in use. That segment's files then
/// become durable, and the segment can be emptied.
const QUIET_TICKS: u32 = 4;
/// The lower bits of a segment's use number. They count how often segments were emptied within an epoch.
const USE_BITS: u32 = 24;

/// Injected bugs, for the crash tests.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Bugs {
    /// The journal is not synced before the answer.
    pub(crate) not_synced: bool,
    /// A segment is reused before its files are synced.
    pub(crate) reused_early: bool,
    /// A batch's checksum is not checked.
    pub(crate) torn_accepted: bool,
    /// Recovery accepts old batches that were written before their segment was reused.
    pub(crate) stale_accepted: bool,
    /// Stale batches beyond the end of a segment are not erased.
    pub(crate) left_behind: bool,
}

struct Segment<F> {
    file: F,
    bytes: u64,
    /// The use number. A segment gets a new, greater one each time it is emptied.
    number: u64,
    /// Names with valid entries in this segment. The value is the commit ID of the object in the name's last entry, or
    /// `None` if that entry is a removal.
    names: HashMap<Arc<Key>, Option<CommitId>>,
    /// The number of `Void` entries in this segment. Each only records the name of a change that bypassed the journal.
    mentions: usize,
}

/// The state of the segment that is not in use.
enum Other {
    /// Empty.
    Free,
    /// The segment waits until all names before the backlog position `until` are written back.
    Full { until: u64 },
    /// The file system is being synced; after that, the segment's header is rewritten, which empties it.
    Emptying(LocalBoxFuture<'static, Result<(), DiskError>>),
}

/// The write of one batch. It returns its buffer.
pub(crate) type Appending<B> = LocalBoxFuture<'static, (B, Result<(), AppendError>)>;

/// The batch that is being written.
#[derive(Clone, Copy)]
struct Writing {
    bytes: u64,
    is_synced: bool,
}

/// The journal of one mountpath. Only the mountpath's committer uses it.
pub(crate) struct Journal<D: Disk> {
    disk: D,
    boot: BootId,
    segments: [Segment<D::File>; 2],
    /// Which segment is in use.
    active: usize,
    /// The offset of the next batch in bytes. `batch` is that batch's number.
    at: u64,
    batch: u32,
    other: Other,
    /// The number that a segment gets when it is next reused.
    uses: u64,
    buf: Option<D::Buf>,
    writing: Option<Writing>,
    /// Names that wait for write-back.
    pub(crate) backlog: Backlog,
    /// Names before this position in the backlog are due for write-back. At the next tick, `next_due` replaces it.
    due: u64,
    next_due: u64,
    quiet: u32,
    appended: bool,
    /// Whether the segment in use has batches that were not synced.
    unsynced: bool,
    bugs: Bugs,
}

impl<D: Disk> Journal<D> {
    /// Empties the segments of the previous process, the older first, and creates missing ones. Both have
    /// `bytes` afterwards. Call this only after all of their entries are written back and synced.
    pub(crate) async fn begin(
        disk: D,
        earlier: Earlier<D::File>,
        bytes: u64,
        epoch: u64,
        boot: BootId,
        bugs: Bugs,
    ) -> Result<Self, DiskError> {
        let mut uses = epoch << USE_BITS;
        let mut segments: [Option<Segment<D::File>>; 2] = [None, None];
        let missing = (0..2).filter(|which| !earlier.files.iter().any(|left| left.which == *which));
        let missing: Vec<_> = missing.map(|which| (which, None)).collect();
        let present = earlier.files.into_iter().map(|left| (left.which, Some((left.file, left.bytes))));
        for (which, present) in present.chain(missing) {
            let file = match present {
                Some((file, size)) if size == bytes => file,
                Some((file, _)) => {
                    disk.truncate(&file, 0).await?;
                    fill(&disk, &file, bytes).await?;
                    file
                }
                None => {
                    let path = path(which)?;
                    let file = disk.create(&path, true).await?;
                    fill(&disk, &file, bytes).await?;
                    disk.sync_dir(&path.parent().unwrap_or_default()).await?;
                    file
                }
            };
            write_header(&disk, &file, uses, boot).await?;
            if let Some(slot) = segments.get_mut(which) {
                *slot = Some(Segment { file, bytes, number: uses, names: HashMap::new(), mentions: 0 });
            }
            uses += 1;
        }
        let refused = || DiskError::at("journal", &DiskPath::root(), DiskErrorKind::Refused);
        let [Some(first), Some(second)] = segments else { return Err(refused()) };
        Ok(Self::with(disk, [first, second], uses, boot, bugs))
    }

    /// A journal over two empty segments.
    fn with(disk: D, segments: [Segment<D::File>; 2], uses: u64, boot: BootId, bugs: Bugs) -> Self {
        // The segment with the lower number takes entries first.
        let [first, second] = &segments;
        let active = usize::from(second.number < first.number);
        Self {
            disk,
            boot,
            segments,
            active,
            at: BLOCK_BYTES as u64,
            batch: 0,
            other: Other::Free,
            uses,
            buf: None,
            writing: None,
            backlog: Backlog::default(),
            due: 0,
            next_due: 0,
            quiet: 0,
            appended: false,
            unsynced: false,
            bugs,
        }
    }

    /// Injects bugs.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn inject(&mut self, bugs: Bugs) {
        self.bugs = bugs;
    }

    fn segment(&mut self) -> &mut Segment<D::File> {
        let [first, second] = &mut self.segments;
        if self.active == 0 { first } else { second }
    }

    fn idle_segment(&mut self) -> &mut Segment<D::File> {
        let [first, second] = &mut self.segments;
        if self.active == 0 { second } else { first }
    }

    /// The most bytes of entries that one batch can have, as [`entry_bytes`] counts them.
    pub(crate) fn batch_max(&self) -> usize {
        let segment = self.segments.iter().map(|s| s.bytes).min().unwrap_or(0);
        let most = usize::try_from(segment).unwrap_or(usize::MAX).saturating_sub(BLOCK_BYTES);
        JOURNAL_BATCH_BYTES_MAX.min(most).saturating_sub(BLOCK_BYTES)
    }

    /// Whether a batch with `entries` bytes of entries fits into the segment in use, after the batch that is being
    /// written.
    pub(crate) fn has_room(&mut self, entries: usize) -> bool {
        let at = self.at + self.writing.map_or(0, |writing| writing.bytes);
        let names = COMMIT_BATCH_MAX * (1 + usize::from(self.writing.is_some()));
        let segment = self.segment();
        at + format::batch_bytes(entries) as u64 <= segment.bytes
            && segment.names.len() + segment.mentions + names <= JOURNAL_SEGMENT_NAMES_MAX
    }

    /// Appends entries as one batch, which must fit into the segment. With `sync`, the batch is durable when
    /// this returns.
    pub(crate) async fn append(&mut self, entries: &[Entry<'_>], sync: bool) -> Result<(), AppendError> {
        let written = self.begin_append(self.disk.clone(), entries, sync).await?.await;
        self.end_append(written)
    }

    /// The first half of [`append`](Self::append): returns the write, which goes through the handle `disk`. Pass its
    /// result to [`end_append`](Self::end_append) before the next append or switch.
    pub(crate) async fn begin_append(
        &mut self,
        disk: D,
        entries: &[Entry<'_>],
        sync: bool,
    ) -> Result<Appending<D::Buf>, AppendError> {
        assert!(self.writing.is_none(), "two batches are written at once");
        let length = format::batch_bytes(entries.iter().map(Entry::bytes).sum());
        assert!(length as u64 + self.at <= self.segment().bytes, "a batch past its segment's end");
        assert!(
            self.at.is_multiple_of(BLOCK_BYTES as u64),
            "a batch at {}, where recovery does not look",
            self.at
        );
        let mut buf = match self.buf.take() {
            Some(buf) if buf.capacity() >= length => buf,
            _ => {
                let bytes = length.next_power_of_two().min(JOURNAL_BATCH_BYTES_MAX).max(length);
                self.disk.buffer(bytes).await.map_err(AppendError::Write)?
            }
        };
        buf.set_len(length);
        let place = Place { segment: self.segment().number, number: self.batch };
        format::encode(place, entries, &mut buf);
        let file = self.segment().file.clone();
        let sync = sync && !self.bugs.not_synced;
        let (at, unsynced) = (self.at, self.unsynced);
        self.writing = Some(Writing { bytes: length as u64, is_synced: sync });
        Ok(Box::pin(async move {
            let (buf, written) = match sync && !unsynced {
                true => disk.write_through(&file, at, buf).await,
                false => disk.write(&file, at, buf).await,
            };
            let done = match written {
                // Sync the earlier batches too: recovery stops at the first missing batch.
                Ok(()) if sync && unsynced => disk.sync_data(&file).await.map_err(AppendError::Sync),
                written => written.map_err(AppendError::Write),
            };
            (buf, done)
        }))
    }

    /// Notes the result of a batch's write.
    pub(crate) fn end_append(
        &mut self,
        (buf, done): (D::Buf, Result<(), AppendError>),
    ) -> Result<(), AppendError> {
        let writing = self.writing.take().expect("an append ends after it began");
        self.buf = Some(buf);
        done?;
        self.unsynced = !writing.is_synced;
        self.at += writing.bytes;
        self.batch += 1;
        self.appended = true;
        Ok(())
    }

    /// Appends entries like [`append`](Self::append), but does not block the thread: other syncs that were
    /// started before run at the same time.
    pub(crate) async fn append_beside(
        &mut self,
        entries: &[Entry<'_>],
        sync: bool,
    ) -> Result<(), AppendError> {
        self.unsynced |= sync;
        self.segment().mentions += entries.len();
        self.append(entries, sync).await
    }

    /// Notes that a name has an entry in the segment in use. `made` is the commit ID of the entry's object, or `None`
    /// for a removal.
    pub(crate) fn note_live(&mut self, key: &Arc<Key>, made: Option<CommitId>) {
        let names = &mut self.segment().names;
        match names.get_mut(key) {
            Some(last) => *last = made,
            None => drop(names.insert(key.clone(), made)),
        }
    }

    /// The commit ID of the object that recovery would write back for this name after a crash, whatever the disk holds.
    pub(crate) fn revived(&self, key: &Key) -> Option<CommitId> {
        let [first, second] = &self.segments;
        let (newer, older) = if self.active == 0 { (first, second) } else { (second, first) };
        newer.names.get(key).or_else(|| older.names.get(key)).copied().flatten()
    }

    /// Whether recovery would find an entry of this name after a crash. If so, its file may not be durable.
    pub(crate) fn is_live(&self, key: &Key) -> bool {
        self.segments.iter().any(|s| s.names.contains_key(key))
    }

    /// Whether recovery would find any entries after a crash.
    pub(crate) fn has_live(&self) -> bool {
        self.segments.iter().any(|s| !s.names.is_empty())
    }

    /// Notes that the entries of the name are void.
    pub(crate) fn note_void(&mut self, key: &Key) {
        for segment in &mut self.segments {
            segment.names.remove(key);
        }
    }

    /// Switches to the other segment if that one is empty. The previous segment is emptied once all its names are
    /// written back.
    pub(crate) fn switch(&mut self) -> bool {
        if !matches!(self.other, Other::Free) {
            return false;
        }
        assert!(self.writing.is_none(), "the segment changes while a batch is written");
        let (number, next) = (self.segment().number, self.idle_segment().number);
        // Recovery reads the segments in the order of their numbers.
        assert!(number < next, "use {next} of a segment after use {number}");
        assert!(self.idle_segment().names.is_empty(), "a segment is used again whose changes still count");
        self.active ^= 1;
        self.at = BLOCK_BYTES as u64;
        self.batch = 0;
        self.unsynced = false;
        self.quiet = 0;
        self.other = Other::Full { until: self.backlog.mark() };
        true
    }

    /// The backlog position up to which names must be written back, because they are due or the other segment is full.
    pub(crate) fn due(&self) -> u64 {
        match self.other {
            Other::Full { until } => until.max(self.due),
            _ => self.due,
        }
    }

    /// Whether the other segment waits for write-back.
    pub(crate) fn is_pressed(&self) -> bool {
        matches!(self.other, Other::Full { until } if !self.backlog.is_past(until))
    }

    /// Whether names are due for write-back.
    pub(crate) fn is_late(&self) -> bool {
        !self.backlog.is_past(self.due())
    }

    /// Whether the other segment is full, and all its changes are written back.
    pub(crate) fn is_written_back(&self) -> bool {
        matches!(self.other, Other::Full { until } if self.backlog.is_past(until))
    }

    /// Begins to empty the other segment if all its changes are written back.
    pub(crate) fn begin_emptying(&mut self) {
        if !self.is_written_back() {
            return;
        }
        let (disk, boot) = (self.disk.clone(), self.boot);
        let (number, early) = (self.uses, self.bugs.reused_early);
        self.uses += 1;
        let segment = self.idle_segment();
        segment.number = number;
        let file = segment.file.clone();
        self.other = Other::Emptying(Box::pin(async move {
            if !early {
                sync_files(&disk, &file, number).await?;
            }
            write_header(&disk, &file, number, boot).await
        }));
    }

    /// Polls the emptying of the other segment once, if it runs. Returns `true` when the segment became
    /// empty.
    pub(crate) async fn poll_emptying(&mut self) -> Result<bool, DiskError> {
        let other = &mut self.other;
        let done = std::future::poll_fn(|cx| {
            std::task::Poll::Ready(match other {
                Other::Emptying(future) => match future.as_mut().poll(cx) {
                    std::task::Poll::Ready(done) => Some(done),
                    std::task::Poll::Pending => None,
                },
                _ => None,
            })
        })
        .await;
        self.emptied(done)
    }

    /// Waits until the other segment is empty, if its emptying runs.
    pub(crate) async fn end_emptying(&mut self) -> Result<bool, DiskError> {
        let done = match &mut self.other {
            Other::Emptying(future) => Some(future.await),
            _ => None,
        };
        self.emptied(done)
    }

    fn emptied(&mut self, done: Option<Result<(), DiskError>>) -> Result<bool, DiskError> {
        let Some(done) = done else { return Ok(false) };
        // After a failed sync the mountpath accepts no more changes. After any other failure, the emptying is
        // retried.
        self.other = Other::Full { until: 0 };
        done?;
        self.other = Other::Free;
        self.idle_segment().names.clear();
        self.idle_segment().mentions = 0;
        Ok(true)
    }

    /// Handles a tick. Names that already waited at the last tick become due, and names that did not fit on the disk
    /// are retried. After [`QUIET_TICKS`] ticks without an entry, the journal switches segments.
    pub(crate) fn tick(&mut self) {
        self.due = self.next_due;
        self.next_due = self.backlog.mark();
        self.backlog.retry();
        self.quiet = if std::mem::take(&mut self.appended) { 0 } else { self.quiet + 1 };
        if self.quiet >= QUIET_TICKS && self.at > BLOCK_BYTES as u64 && self.backlog.is_empty() {
            self.switch();
        }
    }

    /// Whether no name waits and both segments are empty.
    pub(crate) fn is_settled(&self) -> bool {
        self.backlog.is_empty() && self.at == BLOCK_BYTES as u64 && matches!(self.other, Other::Free)
    }

    /// Syncs the files and empties both segments, the older first. Call this only after all changes are
    /// written back.
    pub(crate) async fn close(&mut self) -> Result<(), DiskError> {
        assert!(self.backlog.is_empty(), "a journal is emptied while changes wait for their files");
        self.end_emptying().await?;
        let number = self.uses;
        self.uses += 2;
        let (older, newer) = (self.idle_segment().file.clone(), self.segment().file.clone());
        sync_files(&self.disk, &older, number).await?;
        write_header(&self.disk, &older, number, self.boot).await?;
        write_header(&self.disk, &newer, number + 1, self.boot).await?;
        self.idle_segment().number = number;
        self.segment().number = number + 1;
        for segment in &mut self.segments {
            segment.names.clear();
            segment.mentions = 0;
        }
        self.unsynced = false;
        (self.at, self.batch, self.other) = (BLOCK_BYTES as u64, 0, Other::Free);
        // The segment with the lower number takes entries first.
        self.active ^= 1;
        Ok(())
    }
}
