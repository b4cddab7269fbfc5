//! The state of one mountpath that its committer and all readers share.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use weir_types::limits::{JOURNAL_SEGMENT_BYTES, LIST_INDEX_BYTES_MAX};
use weir_types::{Bucket, ChecksumKind, ObjectName};

use crate::extents::Extents;
use crate::generation::{Generations, Slot, Verified};
use crate::list::Index;
use crate::sorted::NameIndex;
use crate::{
    Acknowledged, Attach, BootId, CommitId, Disk, DiskPath, Identity, Record, Space, StoreError, identity,
};

/// The lower bits of a sequence number, which count within an epoch.
const SEQUENCE_BITS: u32 = 40;
/// Commit IDs that a fenced mountpath may still use: far more than the changes that its committer has admitted.
const FENCED_IDS: u64 = 1 << 20;

/// The source of commit IDs. All mountpaths of a node share one, so a later change gets a greater ID on any disk.
#[derive(Debug)]
pub struct CommitClock {
    map_version: AtomicU64,
    sequence: AtomicU64,
}

impl Default for CommitClock {
    fn default() -> Self {
        Self { map_version: AtomicU64::new(1), sequence: AtomicU64::new(0) }
    }
}

impl CommitClock {
    /// Begins an epoch: every later ID has this epoch or a greater one. The epoch must already be durable.
    pub fn begin(&self, epoch: u64) {
        self.sequence.fetch_max(epoch << SEQUENCE_BITS, Ordering::Relaxed);
    }

    /// Sets the cluster map's version for future commits. A lower version is ignored.
    pub fn set_map_version(&self, version: u64) {
        self.map_version.fetch_max(version, Ordering::Relaxed);
    }

    /// A clock whose IDs lie between the earlier and the later ones of this clock.
    fn split_off(&self) -> Self {
        let sequence = self.sequence.fetch_add(FENCED_IDS, Ordering::Relaxed).into();
        Self { map_version: self.map_version.load(Ordering::Relaxed).into(), sequence }
    }

    fn next(&self) -> CommitId {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        assert_ne!(sequence & ((1 << SEQUENCE_BITS) - 1), 0, "2^40 commits in one epoch");
        CommitId { map_version: self.map_version.load(Ordering::Relaxed), sequence }
    }
}

/// Options that the node sets when it attaches a mountpath.
#[derive(Clone, Debug)]
pub struct MountpathOptions {
    /// ID of the host's current boot (`/proc/sys/kernel/random/boot_id`).
    pub boot: BootId,
    /// Number of work files to create in advance; 0 for none.
    pub ready_files: usize,
    /// Memory limit for this mountpath's listing indexes, in bytes.
    pub index_bytes_max: usize,
    /// Size of each of the journal's two segments, in bytes. With 0 there is no journal, and small changes go directly
    /// to their files, as large ones do.
    pub journal_bytes: u64,
    /// Whether the mountpath keeps an index of its names on the disk. It needs the journal.
    pub keeps_names: bool,
    /// The size of the segments that hold small cached objects, in bytes. A power of two. Small disks get half of it, or none.
    pub segment_bytes: usize,
    /// Memory limit for the index of those objects, in bytes. Further ones get files.
    pub extent_index_bytes_max: usize,
    /// Whether the open uploads of the previous process stay.
    pub keeps_uploads: bool,
    /// The source of commit IDs.
    pub clock: Arc<CommitClock>,
    /// The lowest epoch that this attachment may get.
    pub epoch_min: u64,
    /// The part of the file system that stays free for other programs, in percent. It counts neither as used nor as free.
    pub reserved_percent: u8,
    /// A limit on its own space, if the file system's is not meant.
    pub allowance: Option<Arc<crate::Allowance>>,
}

impl MountpathOptions {
    /// The defaults for a node with one mountpath.
    pub fn new(boot: BootId) -> Self {
        Self {
            boot,
            ready_files: 32,
            index_bytes_max: LIST_INDEX_BYTES_MAX,
            journal_bytes: JOURNAL_SEGMENT_BYTES,
            keeps_names: true,
            segment_bytes: crate::SEGMENT_BYTES_MAX,
            extent_index_bytes_max: usize::MAX,
            keeps_uploads: true,
            clock: Arc::default(),
            epoch_min: 0,
            reserved_percent: 0,
            allowance: None,
        }
    }

    /// The part of a file system's space that the mountpath counts.
    pub fn own_part(&self, space: Space) -> Space {
        let space = space.without(self.reserved_percent);
        self.allowance.as_ref().map_or(space, |allowance| allowance.part_of(space))
    }
}

/// Counters of a mountpath since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Changes that became durable, or visible if relaxed.
    pub commits: u64,
    /// Batches in which the changes came.
    pub batches: u64,
    /// Blocks that did not match their checksum.
    pub corrupt_blocks: u64,
    /// Reads that failed with a disk error.
    pub read_errors: u64,
    /// Work files open or waiting to be named.
    pub work_files: usize,
    /// Bytes of the listing indexes, and of the index of extents.
    pub index_bytes: usize,
    /// Names that wait for write-back.
    pub pending_write_back: usize,
    /// Bytes of the objects that wait for write-back.
    pub pending_write_back_bytes: usize,
}

/// The state of one mountpath that its threads share. `F` is the type of an open file. A shard's disk and the
/// committer's disk can be different types with the same files.
pub struct Mountpath<F> {
    identity: Identity,
    /// The largest record that the file system can store, in bytes.
    record_bytes_max: usize,
    options: MountpathOptions,
    poison: OnceLock<String>,
    /// Whether the disk has an outdated index of names, which a shortage of descriptors keeps the committer from removing.
    pub(crate) has_stale_index: AtomicBool,
    fenced: OnceLock<CommitClock>,
    closed: AtomicBool,
    verified: Verified,
    acknowledged: Acknowledged,
    used: AtomicU64,
    free: AtomicU64,
    /// Used and free inodes.
    files: [AtomicU64; 2],
    /// Objects smaller than this, in bytes, go through the journal.
    small_below: AtomicU64,
    pub(crate) generations: Generations,
    pub(crate) flights: crate::flights::Flights<F>,
    pub(crate) index: Index,
    pub(crate) names: NameIndex<F>,
    /// Set once the mountpath has had an extent.
    pub(crate) extents: OnceLock<Arc<Extents<F>>>,
    pub(crate) ready: Mutex<VecDeque<(DiskPath, F)>>,
    pub(crate) abandoned: Mutex<Vec<DiskPath>>,
    pub(crate) work_count: AtomicU64,
    pub(crate) work_open: AtomicUsize,
    pub(crate) commits: AtomicU64,
    pub(crate) batches: AtomicU64,
    pub(crate) corrupt_blocks: AtomicU64,
    /// Memory of the indexes of tars that are being written, in bytes.
    pub(crate) growing_indexes: AtomicUsize,
    /// Number of committer ticks for which [`journal_lags`](Self::journal_lags) stays true.
    pub(crate) lag_ticks: AtomicUsize,
    pub(crate) read_errors: AtomicU64,
    pub(crate) has_rebuilt: AtomicBool,
}

impl<F: Clone + Send + Sync + 'static> Mountpath<F> {
    /// Attaches the mountpath on `disk`: checks its identity, or writes one if allowed, and begins a new
    /// epoch. Refuses a mountpath that is swapped, foreign, stale, or not empty without an identity.
    pub async fn attach<D: Disk<File = F>>(
        disk: &D,
        attach: &Attach,
        options: MountpathOptions,
    ) -> Result<Arc<Self>, StoreError> {
        let (identity, record_bytes_max) =
            identity::attach(disk, attach, options.epoch_min, options.keeps_names).await?;
        options.clock.begin(identity.epoch);
        let space = options.own_part(disk.space().await?);
        let mountpath = Self {
            index: Index::new(options.index_bytes_max),
            names: NameIndex::default(),
            extents: OnceLock::new(),
            identity,
            record_bytes_max,
            options,
            poison: OnceLock::new(),
            has_stale_index: AtomicBool::new(false),
            fenced: OnceLock::new(),
            closed: AtomicBool::new(false),
            verified: Verified::new(),
            acknowledged: Acknowledged::default(),
            used: AtomicU64::new(space.used),
            free: AtomicU64::new(space.free),
            files: [space.files, space.free_files].map(AtomicU64::new),
            small_below: AtomicU64::new(0),
            generations: Generations::new(),
            flights: Default::default(),
            ready: Mutex::new(VecDeque::new()),
            abandoned: Mutex::new(Vec::new()),
            work_count: AtomicU64::new(0),
            work_open: AtomicUsize::new(0),
            commits: AtomicU64::new(0),
            batches: AtomicU64::new(0),
            corrupt_blocks: AtomicU64::new(0),
            growing_indexes: AtomicUsize::new(0),
            lag_ticks: AtomicUsize::new(0),
            read_errors: AtomicU64::new(0),
            has_rebuilt: AtomicBool::new(false),
        };
        Ok(Arc::new(mountpath))
    }
}

impl<F> Mountpath<F> {
    /// The mountpath's identity, with the current epoch.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The options with which it was attached.
    pub fn options(&self) -> &MountpathOptions {
        &self.options
    }

    /// The largest metadata record that the file system can store, in bytes. It is less than
    /// [`RECORD_BYTES_MAX`](crate::RECORD_BYTES_MAX) on ext4 with blocks of 1 or 2 KiB, which earlier
    /// versions accepted.
    pub fn record_bytes_max(&self) -> usize {
        self.record_bytes_max
    }

    /// Encodes a record, or returns an error if it is too large for this mountpath.
    pub(crate) fn encode(&self, record: &Record) -> Result<Vec<u8>, StoreError> {
        let bytes = record.encode();
        if bytes.len() > self.record_bytes_max {
            return Err(StoreError::RecordTooLarge { got: bytes.len(), max: self.record_bytes_max });
        }
        Ok(bytes)
    }

    /// The acknowledged changes that wait for write-back.
    pub fn acknowledged(&self) -> &Acknowledged {
        &self.acknowledged
    }

    /// Sets the cluster map's version for future commits. A lower version is ignored.
    pub fn set_map_version(&self, version: u64) {
        self.options.clock.set_map_version(version);
    }

    /// The version of the newest cluster map that the node's committers have seen.
    pub(crate) fn map_version(&self) -> u64 {
        self.options.clock.map_version.load(Ordering::Relaxed)
    }

    /// Whether an object of this size goes through the journal.
    pub(crate) fn is_small(&self, bytes: u64) -> bool {
        bytes < self.small_below.load(Ordering::Relaxed)
    }

    /// Whether changes have lately had to wait until a segment of the journal was emptied.
    pub(crate) fn journal_lags(&self) -> bool {
        self.lag_ticks.load(Ordering::Relaxed) > 0
    }

    /// Sets the size up to which objects go through the journal, in bytes. `None`: no object does.
    pub(crate) fn set_small(&self, bytes_max: Option<u64>) {
        self.small_below.store(bytes_max.map_or(0, |max| max + 1), Ordering::Relaxed);
    }

    /// The reason why the mountpath refuses changes, if it does.
    pub fn poisoned(&self) -> Option<&str> {
        self.poison.get().map(String::as_str)
    }

    /// Whether the committer must not change the disk: for good, or until it has removed a stale index.
    pub(crate) fn is_halted(&self) -> bool {
        self.poisoned().is_some() || self.has_stale_index.load(Ordering::Relaxed)
    }

    /// Makes all running reads and writes fail, because the mountpath leaves the node.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn refuse_closed(&self) -> Result<(), StoreError> {
        match self.closed.load(Ordering::Relaxed) {
            true => Err(StoreError::Unavailable("the mountpath is being detached")),
            false => Ok(()),
        }
    }

    /// The file system's space when it was last checked.
    pub fn space(&self) -> Space {
        let [files, free_files] = self.files.each_ref().map(|count| count.load(Ordering::Relaxed));
        Space {
            used: self.used.load(Ordering::Relaxed),
            free: self.free.load(Ordering::Relaxed),
            files,
            free_files,
        }
    }

    /// Counts a failed read, unless the disk is not its cause.
    pub(crate) fn read_error(&self, error: crate::DiskError) -> StoreError {
        let error = StoreError::from(error);
        self.read_errors.fetch_add(u64::from(!error.is_stall() && !error.is_shortage()), Ordering::Relaxed);
        error
    }

    /// The generation of a slot, for caches of open objects. Read it **before** opening an object. The open
    /// object may be reused only while the generation stays the same. `None`: a change is becoming visible,
    /// so do not cache.
    pub fn generation(&self, slot: Slot) -> Option<u64> {
        self.generations.load(slot)
    }

    /// Whether the committer has begun to build the index of a bucket since the last call. Such a build drops the
    /// names whose files are missing.
    pub fn take_rebuilt(&self) -> bool {
        self.has_rebuilt.swap(false, Ordering::Relaxed)
    }

    /// The counters since the start.
    pub fn stats(&self) -> Stats {
        Stats {
            commits: self.commits.load(Ordering::Relaxed),
            batches: self.batches.load(Ordering::Relaxed),
            corrupt_blocks: self.corrupt_blocks.load(Ordering::Relaxed),
            read_errors: self.read_errors.load(Ordering::Relaxed),
            work_files: self.work_open.load(Ordering::Relaxed),
            index_bytes: self.index.bytes()
                + self.names.bytes()
                + self.extents.get().map_or(0, |all| all.index_bytes()),
            pending_write_back: self.acknowledged.len(),
            pending_write_back_bytes: self.acknowledged.bytes(),
        }
    }

    /// Stores a new figure of the file system's space.
    pub fn note_space(&self, space: Space) {
        let space = self.options.own_part(space);
        self.used.store(space.used, Ordering::Relaxed);
        self.free.store(space.free, Ordering::Relaxed);
        self.files[0].store(space.files, Ordering::Relaxed);
        self.files[1].store(space.free_files, Ordering::Relaxed);
    }

    pub(crate) fn poison(&self, why: &StoreError) {
        self.fail(why.to_string());
    }

    /// Makes the mountpath refuse all changes until the next start. Only the first reason is kept.
    pub fn fail(&self, why: String) {
        let _ = self.poison.set(why);
    }

    /// Passes on the result of a write. After an I/O error the mountpath accepts no more changes.
    pub(crate) fn written<T>(&self, done: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &done
            && error.is_io()
        {
            self.poison(error);
        }
        done
    }

    pub(crate) fn refuse_poisoned(&self) -> Result<(), StoreError> {
        match self.poisoned() {
            Some(why) => Err(StoreError::Poisoned(why.to_owned())),
            None if self.is_halted() => Err(StoreError::Shortage(crate::error::NO_RESOURCES)),
            None => Ok(()),
        }
    }

    /// The next commit ID. It is greater than every earlier one, even after a restart, because the epoch is
    /// durable before its first use.
    pub fn next_commit(&self) -> CommitId {
        self.fenced.get().unwrap_or(&self.options.clock).next()
    }

    /// Makes the changes that still hang on this mountpath older than all later ones on other disks. Call this before
    /// its names go to those disks.
    pub fn fence(&self) {
        self.fenced.get_or_init(|| self.options.clock.split_off());
    }

    /// The ID of an upload that begins with this commit. Other nodes use the same sequence numbers, so the ID
    /// starts with a digest of this node's ID. The upload keeps its ID wherever it moves.
    pub(crate) fn upload_id(&self, commit: CommitId, is_replicated: bool) -> String {
        let digest = weir_types::checksum::of(ChecksumKind::XxHash2, self.identity.node.as_bytes()).value;
        let node = digest.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        let mark = if is_replicated { crate::multipart::REPLICATED } else { 0 };
        CommitId { map_version: node, sequence: commit.sequence | mark }.to_string()
    }

    /// Notes a name's new record for listings, or that the name was removed.
    pub(crate) fn set_row(&self, bucket: &Bucket, name: &ObjectName, record: Option<&Record>) {
        self.names.set(bucket, name, record);
        self.index.set(bucket, name, record);
    }

    /// Notes the new directory of a bucket that has no object yet.
    pub(crate) fn begin_bucket(&self, bucket: &Bucket) {
        if self.names.is_on() { self.names.begin(bucket) } else { self.index.begin(bucket) }
    }

    /// Removes a name from the index, because the disk does not have it. Something other than Weir removed
    /// the file. Returns whether the index on the disk may still have the name.
    pub(crate) fn note_absent(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        let may_be_listed = !self.names.lacks(bucket, name);
        if may_be_listed {
            self.set_row(bucket, name, None);
        }
        may_be_listed && self.names.is_on()
    }

    pub(crate) fn is_verified(&self, commit: CommitId) -> bool {
        self.verified.contains(commit)
    }

    pub(crate) fn note_verified(&self, commit: CommitId) {
        self.verified.insert(commit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_commit_of_a_fenced_disk_is_older_than_those_after_the_fence() {
        let clock = CommitClock::default();
        let (before, fenced, after) = (clock.next(), clock.split_off(), clock.next());
        clock.set_map_version(9);
        let late = fenced.next();
        assert!(before < late && late < after);
    }
}
