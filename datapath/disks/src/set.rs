//! The disks of a node, and which of them a name belongs to. All threads read one published disk set.
//!
//! The set changes for all threads at the same moment. A name belongs to one disk of the set, and only that
//! disk accepts changes of the name.
//!
//! A set is settled when the resilver is done. Until then a name may still be on another disk, but never in a
//! newer version. So a change first moves the name ([`crate::relocate`]), and a reader that does not find the
//! name asks the other disks.
//!
//! A disk that is out of service stays listed as one that may hold names, until the operator gives it up.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::{ArcSwap, Guard};
use weir_cluster::hrw;
use weir_store::Mountpath;

use crate::admission::Admission;
use crate::committer::CommitPort;
use crate::faults::DiskWatch;
use crate::room::Room;
use crate::root::RootId;
use crate::uring::RingFile;

/// Identifies one attachment of a mountpath. It is unique in this process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DiskId(u64);

impl DiskId {
    /// A new one.
    pub fn next() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self(LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// For hashes.
    pub fn number(self) -> u64 {
        self.0
    }
}

/// One mountpath as the threads of a node share it.
#[derive(Clone)]
pub struct Disk {
    /// Identifies this attachment.
    pub id: DiskId,
    /// Its directory.
    pub path: Arc<PathBuf>,
    /// The directory that its committer has locked.
    pub root: RootId,
    /// Placement digest of its path.
    pub digest: u64,
    /// The store's shared state.
    pub mountpath: Arc<Mountpath<RingFile>>,
    /// Whether its file system refuses O_DIRECT.
    pub buffered_only: Arc<AtomicBool>,
    /// Sends changes to its committer.
    pub commits: CommitPort,
    /// The state of eviction.
    pub room: Arc<Room>,
    /// Whether it is stalled or full.
    pub watch: Arc<DiskWatch>,
    /// Its committer's checks.
    pub admission: Admission,
    /// Its role in the disk set.
    pub duty: Duty,
}

/// The role of a disk that is in service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Duty {
    /// Names belong to it.
    Serving,
    /// No names belong to it any more: the resilver moves its objects away.
    Leaving,
    /// Back from being out of service; no names belong to it yet. Its objects are removed if another disk has the same
    /// or a newer version.
    Returning,
}

impl Disk {
    fn serves(&self) -> bool {
        self.duty == Duty::Serving
    }
}

/// A disk that is out of service. It may hold names that no other disk has.
#[derive(Clone, Debug)]
pub struct Away {
    /// Its directory.
    pub path: Arc<PathBuf>,
    /// Placement digest of its path.
    pub digest: u64,
    /// Why it is out of service.
    pub why: String,
    /// Whether it went away while names were being moved. Then any name may be on it.
    pub any: bool,
}

/// The disks of a node at one time.
#[derive(Clone, Default)]
pub struct DiskSet {
    /// Grows with every change.
    pub version: u64,
    /// Disks in service.
    pub disks: Vec<Disk>,
    /// Disks out of service.
    pub away: Vec<Away>,
    /// Whether every name is on the disk that it belongs to.
    pub settled: bool,
    /// The serving disks of the set that will replace this one. `Some` only while the changes in progress finish,
    /// before that set is published.
    next: Option<Vec<(u64, DiskId)>>,
}

impl DiskSet {
    /// Creates a set that is not being replaced by another.
    pub fn new(version: u64, disks: Vec<Disk>, away: Vec<Away>, settled: bool) -> Self {
        Self { version, disks, away, settled, next: None }
    }

    /// Index of the disk that a name belongs to. `None` if no disk is serving.
    pub fn placed(&self, object: u64) -> Option<usize> {
        let here = self.disks.iter().enumerate().filter(|(_, disk)| disk.serves());
        hrw::pick(here.map(|(at, disk)| (disk.digest, at)), object)
    }

    /// For a name that was not found on the disks in service: the out-of-service disk that may hold it, if any.
    pub fn away_of(&self, object: u64) -> Option<&Away> {
        if self.away.is_empty() {
            return None;
        }
        let here = self.disks.iter().filter(|disk| disk.serves()).map(|disk| (disk.digest, None));
        let away = self.away.iter().map(|away| (away.digest, Some(away)));
        hrw::pick(here.chain(away), object).flatten().or_else(|| self.away.iter().find(|away| away.any))
    }

    /// Indexes of the other disks that may hold a name of disk `at`.
    pub fn others(&self, at: usize) -> impl Iterator<Item = usize> + use<> {
        let count = if self.settled { 0 } else { self.disks.len() };
        (0..count).filter(move |other| *other != at)
    }

    /// Whether changes of a name must wait, because it belongs to another disk in the next set.
    pub fn is_about_to_move(&self, object: u64) -> bool {
        let Some(next) = &self.next else { return false };
        let now = self.placed(object).and_then(|at| self.disks.get(at)).map(|disk| disk.id);
        hrw::pick(next.iter().copied(), object) != now
    }

    /// Indexes of all disks that may hold a name. The disks that it belongs to come first, in the order of
    /// its copies.
    pub fn ranked(&self, object: u64) -> Vec<usize> {
        let here = self.disks.iter().enumerate().filter(|(_, disk)| disk.serves());
        let mut all = hrw::pick_many(here.map(|(at, disk)| (disk.digest, at)), object, usize::MAX);
        all.extend(self.disks.iter().enumerate().filter(|(_, disk)| !disk.serves()).map(|(at, _)| at));
        all
    }

    /// The number of disks that own names.
    pub fn serving(&self) -> usize {
        self.disks.iter().filter(|disk| disk.serves()).count()
    }

    /// Whether changes of a name with this many copies must wait, because some copy belongs to another disk
    /// in the next set.
    pub fn are_about_to_move(&self, object: u64, copies: usize) -> bool {
        let Some(next) = &self.next else { return false };
        let now = self.disks.iter().filter(|disk| disk.serves()).map(|disk| (disk.digest, disk.id));
        hrw::pick_many(now, object, copies) != hrw::pick_many(next.iter().copied(), object, copies)
    }

    /// The disk out of service that may hold one of the copies of a name.
    pub fn away_of_copies(&self, object: u64, copies: usize) -> Option<&Away> {
        if self.away.is_empty() {
            return None;
        }
        let here = self.disks.iter().filter(|disk| disk.serves()).map(|disk| (disk.digest, None));
        let away = self.away.iter().map(|away| (away.digest, Some(away)));
        let holders = hrw::pick_many(here.chain(away), object, copies);
        holders.into_iter().flatten().next().or_else(|| self.away.iter().find(|away| away.any))
    }

    /// Whether the disk accepts changes of the name under this set.
    pub fn takes(&self, disk: DiskId, object: u64) -> bool {
        let placed = self.placed(object).and_then(|at| self.disks.get(at));
        placed.is_some_and(|placed| placed.id == disk) && !self.is_about_to_move(object)
    }

    /// Returns the interim set to publish before `next` replaces this one. In the interim set, names that will belong
    /// to another disk accept no changes.
    pub fn closing(&self, next: &Self) -> Self {
        let to = next.disks.iter().filter(|disk| disk.serves()).map(|disk| (disk.digest, disk.id));
        Self { next: Some(to.collect()), version: self.version + 1, ..self.clone() }
    }

    /// A stalled disk, if there is any.
    pub fn stalled(&self) -> Option<&Disk> {
        self.disks.iter().find(|disk| disk.watch.is_stalled())
    }

    /// The disks that should have the copies of a name, in their order.
    pub fn holders(&self, object: u64, copies: usize) -> impl Iterator<Item = &Disk> {
        self.ranked(object).into_iter().take(copies).filter_map(|at| self.disks.get(at))
    }

    /// Whether a disk is in service.
    pub fn has(&self, disk: DiskId) -> bool {
        self.disks.iter().any(|known| known.id == disk)
    }

    /// A disk by its directory.
    pub fn find(&self, path: &std::path::Path) -> Option<&Disk> {
        self.disks.iter().find(|disk| **disk.path == *path)
    }
}

/// Publishes the disk set to all threads. Clones share it.
#[derive(Clone, Default)]
pub struct Disks(Arc<Published>);

#[derive(Default)]
struct Published {
    set: ArcSwap<DiskSet>,
    close_by: OnceLock<Instant>,
}

impl Disks {
    /// The current set, for brief use.
    pub fn load(&self) -> Guard<Arc<DiskSet>> {
        self.0.set.load()
    }

    /// The current set, for a caller that keeps it.
    pub fn now(&self) -> Arc<DiskSet> {
        self.0.set.load_full()
    }

    /// Publishes a set. Only the disk thread calls this.
    pub fn publish(&self, set: DiskSet) {
        self.0.set.store(Arc::new(set));
    }

    /// Tells the committers that the node is shutting down and must close its disks by `end`. Changes that
    /// are not written back by then stay in the journal. Only the first call counts.
    pub fn close_by(&self, end: Instant) {
        let _ = self.0.close_by.set(end);
    }

    /// When the disks must be closed, if the node is shutting down.
    pub fn closes_by(&self) -> Option<Instant> {
        self.0.close_by.get().copied()
    }
}
