//! The locks of `flock` and `fcntl` within one mount. The kernel would keep them by inode, but each version of a file has its own.
//!
//! As in NFS, an `flock` is a lock on all bytes whose owner is the open file.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use weir_types::ByteLock;

/// A program's lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FileLock {
    /// The process or the open file, as the kernel names it. The locks of one owner never conflict.
    pub owner: u64,
    /// For `F_GETLK`. 0 if it is unknown.
    pub process: u32,
    /// Its range and kind.
    pub bytes: ByteLock,
}

/// Locks on one file, each with the handle that has taken it.
pub(crate) type Held = Vec<(u64, FileLock)>;

/// Takes a range out of an owner's locks.
pub(crate) fn without(held: &Held, FileLock { owner, bytes: gap, .. }: FileLock) -> Held {
    let rests = |&(handle, lock): &(u64, FileLock)| {
        let parts = match lock.bytes {
            bytes if lock.owner != owner || !bytes.overlaps(&gap) => [Some(bytes), None],
            bytes => [
                (bytes.first < gap.first).then(|| ByteLock { last: gap.first - 1, ..bytes }),
                (bytes.last > gap.last).then(|| ByteLock { first: gap.last + 1, ..bytes }),
            ],
        };
        parts.into_iter().flatten().map(move |bytes| (handle, FileLock { bytes, ..lock }))
    };
    held.iter().flat_map(rests).collect()
}

/// The fewest ranges that exclude other mounts as these locks do.
pub(crate) fn merged(held: &Held) -> Vec<ByteLock> {
    let mut all = Vec::from_iter(held.iter().map(|(_, lock)| lock.bytes));
    all.sort_unstable_by_key(|bytes| (bytes.is_exclusive, bytes.first));
    all.dedup_by(|next, last| {
        let joins = next.is_exclusive == last.is_exclusive && next.first <= last.last.saturating_add(1);
        last.last = last.last.max(if joins { next.last } else { 0 });
        joins
    });
    all
}

/// The locks of all handles.
#[derive(Default, Debug)]
pub(crate) struct Locks {
    pub(crate) by_handle: BTreeMap<u64, Vec<FileLock>>,
    /// Those handles, by the paths of their inodes.
    pub(crate) by_path: HashMap<Box<str>, BTreeSet<u64>>,
}

impl Locks {
    /// Removes the locks of a handle whose inode has this path.
    pub(crate) fn take(&mut self, handle: u64, path: &str) -> Option<Vec<FileLock>> {
        let locks = self.by_handle.remove(&handle)?;
        if self.by_path.get_mut(path).is_some_and(|handles| handles.remove(&handle) && handles.is_empty()) {
            self.by_path.remove(path);
        }
        Some(locks)
    }

    pub(crate) fn insert(&mut self, handle: u64, path: &str, locks: Vec<FileLock>) {
        if !locks.is_empty() {
            self.by_path.entry(path.into()).or_default().insert(handle);
            self.by_handle.insert(handle, locks);
        }
    }

    pub(crate) fn handles(&self, path: &str) -> impl Iterator<Item = u64> {
        self.by_path.get(path).into_iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(owner: u64, text: &str) -> FileLock {
        FileLock { owner, process: 0, bytes: ByteLock::parse(text).unwrap() }
    }

    #[test]
    fn an_unlock_splits_only_the_ranges_of_its_owner() {
        let held = vec![(1, lock(1, "w0-9")), (1, lock(1, "r10-19")), (2, lock(2, "r15-29"))];
        for (gap, expected) in [
            ("r30-39", "r10-29 w0-9"),
            ("r3-4", "r10-29 w0-2 w5-9"),
            ("r5-12", "r13-29 w0-4"),
            ("r0-99", "r15-29"),
        ] {
            let ranges = merged(&without(&held, lock(1, gap)));
            assert_eq!(Vec::from_iter(ranges.iter().map(ByteLock::to_string)).join(" "), expected);
        }
    }
}
