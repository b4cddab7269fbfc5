//! A simulated target's objects. They survive the death of its process, because each change is durable at
//! once.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_cluster::{ClusterView, Node, hrw};
use weir_store::CommitId;
use weir_types::limits::SLICED_BYTES_MIN;
use weir_types::{Bucket, ObjectName, Scheme};

use crate::trace;

/// An object name with its bucket.
pub(super) type Key = (Bucket, ObjectName);

/// A stored object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Object {
    pub(super) commit: CommitId,
    pub(super) write: u64,
    pub(super) written_ns: u64,
    pub(super) form: Form,
}

/// How much of an object's bytes a file has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Form {
    Whole,
    /// None: they are in slices of this scheme.
    Stub(Scheme),
    /// The slice with this number.
    Slice(usize),
}

impl Object {
    pub(super) fn new(commit: CommitId, write: u64) -> Self {
        Self { commit, write, written_ns: weir_agreement::runtime::now_ns(), form: Form::Whole }
    }

    /// Three of four objects are large enough for slices.
    pub(super) fn size(self) -> u64 {
        if self.write.is_multiple_of(4) { 1 } else { SLICED_BYTES_MIN }
    }
}

/// A target's disks. They outlive its processes.
#[derive(Clone, Default)]
pub(super) struct Disks(Arc<Mutex<OnDisk>>);

#[derive(Default)]
struct OnDisk {
    objects: BTreeMap<Key, Object>,
    lives: u64,
    are_known: bool,
    changes: u64,
}

impl Disks {
    pub(super) fn begin_life(&self) -> u64 {
        let mut disk = self.0.lock();
        disk.lives += 1;
        disk.lives
    }

    /// Whether the cluster has not been told yet that these disks are new.
    pub(super) fn are_new(&self) -> bool {
        !self.0.lock().are_known
    }

    pub(super) fn note_known(&self) {
        self.0.lock().are_known = true;
    }

    pub(super) fn object(&self, key: &Key) -> Option<Object> {
        self.0.lock().objects.get(key).copied()
    }

    /// All objects, in order.
    pub(super) fn all(&self) -> Vec<(Key, Object)> {
        self.0.lock().objects.iter().map(|(key, object)| (key.clone(), *object)).collect()
    }

    pub(super) fn remove_bucket(&self, bucket: &Bucket) {
        self.0.lock().objects.retain(|(of, _), _| of != bucket);
    }

    pub(super) fn put(&self, key: &Key, object: Object) {
        trace(format_args!(
            "stores {}: write {}, {:?}, commit {}",
            key.1, object.write, object.form, object.commit
        ));
        let mut disk = self.0.lock();
        disk.objects.insert(key.clone(), object);
        disk.changes += 1;
    }

    pub(super) fn remove(&self, key: &Key) {
        trace(format_args!("removes {}", key.1));
        let mut disk = self.0.lock();
        disk.objects.remove(key);
        disk.changes += 1;
    }

    /// Number of objects that were stored or removed so far.
    pub(super) fn changes(&self) -> u64 {
        self.0.lock().changes
    }
}

pub(super) fn digest((bucket, name): &Key) -> u64 {
    hrw::object_digest(bucket, name.as_str())
}

/// The target that owns the name.
pub(super) fn owner<'v>(view: &'v ClusterView, key: &Key) -> Option<&'v Node> {
    view.owner_of(&key.0, digest(key))
}

pub(super) fn is_own(view: &ClusterView, (bucket, name): &Key) -> bool {
    view.is_own(bucket, name.as_str())
}
