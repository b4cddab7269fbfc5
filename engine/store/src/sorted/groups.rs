//! The rows of extents. A bucket that has had extents has a *group*: the number of those rows.

use std::collections::HashMap;

use weir_types::{Bucket, ObjectName};

use super::{Kind, NameIndex, key_from};

impl<F> NameIndex<F> {
    pub(crate) fn group_of(&self, bucket: &Bucket) -> Option<u32> {
        self.state.lock().groups.get(bucket).copied()
    }

    /// The buckets of all groups.
    pub(crate) fn groups(&self) -> HashMap<u32, Bucket> {
        self.state.lock().groups.iter().map(|(bucket, id)| (*id, bucket.clone())).collect()
    }

    /// Gives a bucket a new group. A manifest must say so before its first extent.
    pub(crate) fn add_group(&self, bucket: &Bucket) {
        let state = &mut *self.state.lock();
        if state.on {
            (state.next_bucket, state.changes) = (state.next_bucket + 1, state.changes + 1);
            state.groups.insert(bucket.clone(), state.next_bucket);
        }
    }

    /// Returns whether the bucket had a group.
    pub(crate) fn remove_group(&self, bucket: &Bucket) -> bool {
        self.state.lock().groups.remove(bucket).is_some()
    }

    /// Sets the encoded listing metadata of an extent; `None` removes its row.
    pub(crate) fn set_extent(&self, bucket: &Bucket, name: &ObjectName, facts: Option<&[u8]>) {
        self.state.lock().set((bucket, name), Kind::Extents, facts);
    }

    /// The key of an extent's row in the log.
    pub(crate) fn key_of_extent(&self, bucket: &Bucket, name: &ObjectName) -> Option<Vec<u8>> {
        Some(key_from(self.group_of(bucket)?.to_be_bytes(), name.as_str().as_bytes(), true))
    }
}
