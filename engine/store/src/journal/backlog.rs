//! Names that wait for write-back: their latest acknowledged state is not in their files yet. They keep the
//! order of their first waiting change.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use weir_types::limits::JOURNAL_UNFILED_BYTES_MAX;
use weir_types::{Bucket, ObjectName};

use crate::{CommitId, DiskPath};

/// A name with its bucket.
pub(crate) type Key = (Bucket, ObjectName);

/// The files that the disk has for a name that waits for write-back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum OnDisk {
    /// The name has no file, under either its plain or its escaped path.
    Absent,
    /// A file at this path, perhaps with files beside it.
    At {
        /// The file.
        path: DiskPath,
        /// Its files in `%ck`, which are removed with it.
        beside: Vec<DiskPath>,
    },
    /// The disk has not been checked for the name yet. The change comes from the previous process's journal, or the
    /// name was written back while the change was on its way.
    Unknown {
        /// The commit ID of the waiting change. Write-back keeps a file with a greater ID. `None`: any file is older.
        commit: Option<CommitId>,
        /// Whether a file with the same commit has all its bytes, though they may not be durable.
        is_complete: bool,
    },
}

struct Waiting {
    /// Its place in the queue.
    place: u64,
    on_disk: OnDisk,
    /// Bytes of memory that the name's state takes.
    bytes: usize,
}

/// The queue of names that wait for write-back. The first waiting change of a name sets its position; later
/// changes keep it.
#[derive(Default)]
pub(crate) struct Backlog {
    names: HashMap<Arc<Key>, Waiting>,
    /// The queue, ordered by position. An entry is stale unless its name still has that position.
    line: VecDeque<(u64, Arc<Key>)>,
    /// Names that did not fit on the disk. They have waited longer than all names in the queue.
    stuck: Vec<(u64, Arc<Key>)>,
    /// The position after the last name that did not fit on the disk.
    stuck_until: u64,
    entered: u64,
    bytes: usize,
    /// Memory that the previous process's changes took at startup. If this amount exceeds the usual limit, it replaces
    /// that limit until write-back has brought memory use down to the usual limit.
    bytes_at_start: usize,
}

impl Backlog {
    /// Notes a change. `on_disk` counts only for the name's first waiting change.
    pub(crate) fn enter(&mut self, key: &Arc<Key>, on_disk: OnDisk, bytes: usize) {
        self.bytes += bytes;
        match self.names.get_mut(key) {
            Some(waiting) => {
                self.bytes -= std::mem::replace(&mut waiting.bytes, bytes);
                if let OnDisk::Unknown { commit, .. } = &mut waiting.on_disk {
                    *commit = None;
                }
            }
            None => {
                self.names.insert(key.clone(), Waiting { place: self.entered, on_disk, bytes });
                self.line.push_back((self.entered, key.clone()));
                self.entered += 1;
            }
        }
    }

    /// Whether no name waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether the waiting names take too much memory.
    pub(crate) fn is_crowded(&mut self) -> bool {
        if self.bytes <= JOURNAL_UNFILED_BYTES_MAX {
            self.bytes_at_start = 0;
        }
        self.bytes > JOURNAL_UNFILED_BYTES_MAX.max(self.bytes_at_start)
    }

    /// Whether the waiting names take more than half of their memory.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes > JOURNAL_UNFILED_BYTES_MAX / 2
    }

    /// Raises the memory limit to the present use. See `bytes_at_start`.
    pub(super) fn allow_present(&mut self) {
        self.bytes_at_start = self.bytes;
    }

    /// The number of names in the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.line.len()
    }

    /// Takes the name that has waited longest, with its files on the disk. The name counts as waiting until
    /// [`leave`](Self::leave).
    pub(crate) fn next(&mut self) -> Option<(Arc<Key>, OnDisk)> {
        while let Some((place, key)) = self.line.pop_front() {
            if let Some(waiting) = self.names.get(&key).filter(|waiting| waiting.place == place) {
                return Some((key, waiting.on_disk.clone()));
            }
        }
        None
    }

    /// The files on the disk of a waiting name; `None` if the name does not wait.
    pub(crate) fn on_disk(&self, key: &Key) -> Option<OnDisk> {
        self.names.get(key).map(|w| w.on_disk.clone())
    }

    /// Notes that the name no longer waits: it was written back, or its state is no longer needed.
    pub(crate) fn leave(&mut self, key: &Key) {
        if let Some(waiting) = self.names.remove(key) {
            self.bytes -= waiting.bytes;
        }
    }

    /// The names of a bucket no longer wait.
    pub(crate) fn leave_bucket(&mut self, bucket: &Bucket) {
        let bytes = &mut self.bytes;
        self.names.retain(|key, waiting| {
            let stays = key.0 != *bucket;
            if !stays {
                *bytes -= waiting.bytes;
            }
            stays
        });
    }

    /// Notes that the name from [`next`](Self::next) did not fit on the disk.
    pub(crate) fn stick(&mut self, key: Arc<Key>) {
        if let Some(waiting) = self.names.get(&key) {
            self.stuck_until = self.stuck_until.max(waiting.place + 1);
            self.stuck.push((waiting.place, key));
        }
    }

    /// Whether some names did not fit on the disk.
    pub(crate) fn is_stuck(&self) -> bool {
        !self.stuck.is_empty()
    }

    /// Like [`is_stuck`](Self::is_stuck), but also true while those names wait for their retry.
    pub(crate) fn was_stuck(&self) -> bool {
        !self.is_past(self.stuck_until)
    }

    /// Returns the names that did not fit on the disk to the front of the queue.
    pub(crate) fn retry(&mut self) {
        for entry in self.stuck.drain(..).rev() {
            self.line.push_front(entry);
        }
    }

    /// The current end of the queue. All names that wait at this moment are before this position.
    pub(crate) fn mark(&self) -> u64 {
        self.entered
    }

    /// Whether all names before the mark are written back.
    pub(crate) fn is_past(&self, mark: u64) -> bool {
        self.stuck.first().or(self.line.front()).is_none_or(|(place, _)| *place >= mark)
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    fn key(name: &str) -> Arc<Key> {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        Arc::new((bucket, ObjectName::new(name).unwrap()))
    }

    #[test]
    fn names_leave_in_the_order_of_their_first_change() {
        let mut b = Backlog::default();
        let (one, two) = (key("one"), key("two"));
        b.enter(&one, OnDisk::Absent, 10);
        b.enter(&two, OnDisk::Absent, 5);
        b.enter(&one, OnDisk::At { path: DiskPath::root(), beside: Vec::new() }, 7);
        assert_eq!((b.bytes, b.mark()), (12, 2));
        let mark = b.mark();
        assert_eq!(b.next(), Some((one.clone(), OnDisk::Absent)));
        b.leave(&one);
        assert!(!b.is_past(mark));
        assert_eq!(b.next(), Some((two.clone(), OnDisk::Absent)));
        b.stick(two.clone());
        assert!(!b.is_past(mark) && b.is_stuck() && b.on_disk(&two).is_some());
        b.retry();
        assert!(!b.is_past(mark));
        assert_eq!(b.next().unwrap().0, two);
        b.leave(&two);
        assert!(b.is_past(mark) && b.is_empty() && b.bytes == 0);
        assert_eq!(b.next(), None);
    }

    #[test]
    fn names_of_an_earlier_process_may_take_their_memory() {
        let mut b = Backlog::default();
        b.enter(&key("one"), OnDisk::Unknown { commit: None, is_complete: false }, JOURNAL_UNFILED_BYTES_MAX);
        b.enter(&key("two"), OnDisk::Absent, 100);
        assert!(b.is_crowded());
        b.allow_present();
        assert!(!b.is_crowded());
        b.enter(&key("three"), OnDisk::Absent, 1);
        assert!(b.is_crowded());
        b.leave(&key("two"));
        b.leave(&key("three"));
        assert!(!b.is_crowded());
        b.enter(&key("three"), OnDisk::Absent, 1);
        assert!(b.is_crowded(), "the bound is the usual one again");
    }

    #[test]
    fn a_name_that_left_early_is_passed_over() {
        let mut b = Backlog::default();
        let (one, two) = (key("one"), key("two"));
        b.enter(&one, OnDisk::Absent, 1);
        b.enter(&two, OnDisk::Absent, 1);
        b.leave(&one);
        b.enter(&one, OnDisk::Absent, 1);
        assert_eq!(b.next().unwrap().0, two);
        b.leave(&two);
        assert_eq!(b.next().unwrap().0, one);
        b.leave_bucket(&one.0);
        assert_eq!(b.next(), None);
        assert!(b.is_past(b.mark()) && b.is_empty());
    }

    #[test]
    fn a_mark_waits_for_a_name_that_did_not_fit() {
        let mut b = Backlog::default();
        let (old, new) = (key("old"), key("new"));
        b.enter(&old, OnDisk::Absent, 1);
        let mark = b.mark();
        b.enter(&new, OnDisk::Absent, 1);
        assert_eq!(b.next().unwrap().0, old);
        b.stick(old.clone());
        assert_eq!(b.next().unwrap().0, new);
        b.leave(&new);
        assert!(!b.is_past(mark));
        b.retry();
        assert!(!b.is_past(mark), "the name waits again");
        assert_eq!(b.next().unwrap().0, old);
        b.leave(&old);
        assert!(b.is_past(mark) && b.is_past(b.mark()));
    }
}
