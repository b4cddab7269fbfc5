//! Acknowledged changes that wait for write-back: readers see them in memory before their files exist.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;
use weir_types::{Bucket, ObjectName};

use crate::Record;
use crate::generation::{Slot, SlotTable};

/// An acknowledged change that is in the journal, but not yet in its own file.
#[derive(Clone, Debug)]
pub enum PendingWriteBack {
    /// The object is removed, even if the disk still has its file.
    Deleted,
    /// The object has this state, even if the disk has another.
    Put {
        /// Its metadata.
        record: Arc<Record>,
        /// Its bytes.
        content: Arc<[u8]>,
    },
}

impl PendingWriteBack {
    /// The record that a listing shows. `None`: the name is removed.
    pub(crate) fn listed(&self) -> Option<&Record> {
        match self {
            Self::Deleted => None,
            Self::Put { record, .. } => Some(record),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Deleted => 0,
            Self::Put { content, .. } => content.len(),
        }
    }
}

type Names = BTreeMap<ObjectName, PendingWriteBack>;

/// The acknowledged changes that wait for write-back. Every open and every listing looks here before the
/// disk. An open takes the lock only if a name of its slot waits.
#[derive(Default)]
pub struct Acknowledged {
    count: AtomicUsize,
    bytes: AtomicUsize,
    /// The number of waiting names in each slot.
    slots: SlotTable,
    buckets: RwLock<BTreeMap<Bucket, Names>>,
}

impl Acknowledged {
    /// The state of a name, if it waits for write-back.
    pub fn find(&self, bucket: &Bucket, name: &ObjectName) -> Option<PendingWriteBack> {
        if self.is_empty() || self.slots.load(Slot::of(bucket, name)) == 0 {
            return None;
        }
        self.buckets.read().get(bucket)?.get(name).cloned()
    }

    /// The number of waiting names.
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Bytes of the waiting objects.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether no name waits for write-back.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buckets of the waiting names.
    pub(crate) fn buckets(&self) -> Vec<Bucket> {
        self.buckets.read().keys().cloned().collect()
    }

    /// All waiting names of a bucket, sorted by their bytes.
    pub fn of_bucket(&self, bucket: &Bucket) -> Vec<(ObjectName, PendingWriteBack)> {
        if self.count.load(Ordering::Acquire) == 0 {
            return Vec::new();
        }
        let buckets = self.buckets.read();
        buckets.get(bucket).into_iter().flatten().map(|(n, u)| (n.clone(), u.clone())).collect()
    }

    /// Calls `visit` for each name of a bucket that waits for write-back, in byte order from `first` on, until `visit`
    /// breaks. A lock is held meanwhile, which blocks the committer.
    pub(crate) fn visit_from(
        &self,
        bucket: &Bucket,
        first: &str,
        mut visit: impl FnMut(&ObjectName, &PendingWriteBack) -> ControlFlow<()>,
    ) {
        if self.is_empty() {
            return;
        }
        if let Some(names) = self.buckets.read().get(bucket) {
            let mut names = names.range::<str, _>((Bound::Included(first), Bound::Unbounded));
            let _ = names.try_for_each(|(name, state)| visit(name, state));
        }
    }

    /// Adds a change that is about to be acknowledged.
    pub fn insert(&self, bucket: &Bucket, name: &ObjectName, what: PendingWriteBack) {
        let mut buckets = self.buckets.write();
        self.bytes.fetch_add(what.bytes(), Ordering::Relaxed);
        let names = match buckets.get_mut(bucket) {
            Some(names) => names,
            None => buckets.entry(bucket.clone()).or_default(),
        };
        let old = match names.get_mut(name) {
            Some(state) => Some(std::mem::replace(state, what)),
            None => names.insert(name.clone(), what),
        };
        match old {
            Some(old) => drop(self.bytes.fetch_sub(old.bytes(), Ordering::Relaxed)),
            None => {
                self.slots.entry(Slot::of(bucket, name)).fetch_add(1, Ordering::Release);
                self.count.fetch_add(1, Ordering::Release);
            }
        }
    }

    /// Forgets all names of a removed bucket.
    pub(crate) fn remove_bucket(&self, bucket: &Bucket) {
        if let Some(names) = self.buckets.write().remove(bucket) {
            names.keys().for_each(|name| self.uncount(bucket, name));
            self.bytes.fetch_sub(names.values().map(PendingWriteBack::bytes).sum(), Ordering::Relaxed);
        }
    }

    /// Forgets a name once its file is in place.
    pub fn remove(&self, bucket: &Bucket, name: &ObjectName) {
        let mut buckets = self.buckets.write();
        let Some(names) = buckets.get_mut(bucket) else { return };
        if let Some(filed) = names.remove(name) {
            self.uncount(bucket, name);
            self.bytes.fetch_sub(filed.bytes(), Ordering::Relaxed);
        }
        if names.is_empty() {
            buckets.remove(bucket);
        }
    }

    fn uncount(&self, bucket: &Bucket, name: &ObjectName) {
        self.slots.entry(Slot::of(bucket, name)).fetch_sub(1, Ordering::Release);
        self.count.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn names_and_their_bytes_are_counted() {
        let bucket = |name: &str| Bucket::global(Provider::Ais, BucketName::new(name).unwrap());
        let name = |name: &str| ObjectName::new(name).unwrap();
        let put =
            |bytes: usize| PendingWriteBack::Put { record: Arc::default(), content: vec![0; bytes].into() };
        let all = Acknowledged::default();
        let check = |names: usize, bytes: usize| assert_eq!((all.len(), all.bytes()), (names, bytes));
        all.insert(&bucket("a"), &name("x"), put(100));
        all.insert(&bucket("a"), &name("y"), put(10));
        all.insert(&bucket("b"), &name("x"), put(1));
        check(3, 111);
        all.insert(&bucket("a"), &name("x"), put(50));
        check(3, 61);
        all.insert(&bucket("a"), &name("x"), PendingWriteBack::Deleted);
        check(3, 11);
        all.remove(&bucket("b"), &name("x"));
        all.remove(&bucket("b"), &name("x"));
        check(2, 10);
        assert!(all.find(&bucket("a"), &name("y")).is_some());
        // The committer's lock does not stop the reader of another name.
        let changing = all.buckets.write();
        assert!(all.find(&bucket("b"), &name("x")).is_none());
        drop(changing);
        all.remove_bucket(&bucket("a"));
        check(0, 0);
    }
}
