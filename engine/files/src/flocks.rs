//! `flock` within one mount. The kernel would keep locks by inode, but each version of a file has its own.

use std::collections::HashMap;

use crate::tree::Changed;
use crate::{Expect, Tree, path};

/// The version of each lease that extends a lock to other hosts, and since when this mount knows it.
pub(crate) struct Leases {
    /// By handle, with the key.
    pub(crate) held: HashMap<u64, (String, Expect, u64)>,
    /// Those of other hosts, by key.
    pub(crate) seen: HashMap<String, (Expect, u64)>,
}

impl Tree {
    /// The leases of an earlier worker. Their first renewal finds their versions.
    pub(crate) fn leases(&self) -> Leases {
        let exclusive = self.flocks.iter().filter(|(_, is_exclusive)| **is_exclusive);
        let held = exclusive.filter_map(|(handle, _)| {
            Some((*handle, (self.key_of_lease(*handle)?, Expect::Etag("unknown".into()), 0)))
        });
        Leases { held: held.collect(), seen: HashMap::new() }
    }

    pub(crate) fn key_of_lease(&self, handle: u64) -> Option<String> {
        let path = self.get(self.handle(handle)?.node)?.path();
        path::is_lock_file(path).then(|| format!("{path}.lease"))
    }

    /// Replaces a handle's lock by an exclusive one, a shared one or none. Returns `false` if another handle is in the
    /// way. As in Linux, the handle then has no lock.
    pub fn flock(&mut self, handle: u64, is_exclusive: Option<bool>) -> bool {
        if self.flocks.remove(&handle).is_some() {
            self.changed.push(Changed::Flock(handle));
        }
        let file = |handle: u64| {
            let node = self.handle(handle)?.node;
            self.get(node).map(|inode| (inode.path(), inode.is_removed.then_some(node)))
        };
        let Some((is_exclusive, own)) = is_exclusive.zip(file(handle)) else { return true };
        if self.flocks.iter().any(|(other, theirs)| (is_exclusive || *theirs) && file(*other) == Some(own)) {
            return false;
        }
        self.flocks.insert(handle, is_exclusive);
        self.changed.push(Changed::Flock(handle));
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::{Entry, Handle, Tree, Version};

    #[test]
    fn a_lock_covers_all_versions_of_a_file_until_it_is_deleted() {
        let mut tree = Tree::default();
        let open = |tree: &mut Tree, path, id| {
            let node = tree.enter(path, Some(Entry::File(Version::of_cluster(1, id)))).unwrap();
            tree.open(id, Handle { node, writer: None, is_passed: false });
        };
        (1..=2).for_each(|id| open(&mut tree, "a", id));
        assert!(tree.flock(1, Some(false)) && tree.flock(2, Some(false)) && !tree.flock(2, Some(true)));
        tree.rename("a", "b");
        let mut tree = Tree::restore(&Vec::from_iter(tree.snapshot().flatten())).unwrap();
        assert!(!tree.flock(2, Some(true)));
        tree.close(1);
        assert!(tree.flock(2, Some(true)));
        tree.remove("b");
        open(&mut tree, "b", 3);
        assert!(tree.flock(3, Some(true)));
    }
}
