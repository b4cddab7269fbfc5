//! The inodes and handles that the kernel knows.
//!
//! Each version of an object has an inode of its own, so no cached page is ever wrong. An inode loses its name when the
//! name gets another meaning, and stays until the kernel forgets it. It keeps its whole path, so only the rename of a directory
//! visits all inodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::locks::{Held, Locks};
use crate::{
    DirStamp, Draft, Entry, FileLock, Handle, Inode, Page, Reader, SECOND_NS, Stored, Use, Version, path,
};

/// The inode of the mount's top directory.
pub const ROOT: u64 = 1;

/// A resource that no inode needs any more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Freed {
    /// A backing file, by its ID.
    Backing(i32),
    /// A staging file, by its ID.
    Staging(u64),
}

/// A part of the tree that the log lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Changed {
    Inode(u64),
    Handle(u64),
    Reader(u64),
    Position(u64),
    Locks(u64),
    LastFilled,
    Notes,
}

/// A directory and a name, so that the names of one directory are neighbours.
type Key = (Box<str>, Box<str>);

fn key(path: &str) -> Key {
    let (dir, name) = path::split(path);
    (dir.into(), name.into())
}

/// All inodes and handles.
#[derive(Debug)]
pub struct Tree {
    pub(crate) inodes: BTreeMap<u64, Inode>,
    pub(crate) handles: HashMap<u64, Handle>,
    /// The open directories, by their handles.
    pub(crate) readers: HashMap<u64, Reader>,
    pub(crate) next_node: u64,
    pub(crate) changed: Vec<Changed>,
    /// The caller's own facts, which the log keeps with the tree.
    pub(crate) notes: Vec<u8>,
    named: HashMap<Box<str>, u64>,
    /// The own names by their directory.
    own: BTreeMap<Key, u64>,
    /// The inodes that have a draft.
    drafts: BTreeSet<u64>,
    /// The named directories.
    dirs: BTreeMap<Box<str>, u64>,
    stale_dirs: BTreeSet<u64>,
    pub(crate) locks: Locks,
    /// The last listing that has shown a key of the mounted prefix, unless this mount may have emptied it since.
    pub(crate) last_filled: Option<DirStamp>,
    freed: Vec<Freed>,
}

impl Default for Tree {
    fn default() -> Self {
        let (inodes, handles, readers, changed, notes, locks, last_filled, freed) = Default::default();
        let (named, own, drafts, dirs, stale_dirs) = Default::default();
        let mut tree = Self {
            inodes,
            handles,
            readers,
            next_node: ROOT,
            changed,
            notes,
            named,
            own,
            drafts,
            dirs,
            stale_dirs,
            locks,
            last_filled,
            freed,
        };
        tree.add("", Entry::Dir);
        tree
    }
}

impl Tree {
    /// The number of inodes.
    pub fn count(&self) -> usize {
        self.inodes.len()
    }

    /// An inode.
    pub fn get(&self, node: u64) -> Option<&Inode> {
        self.inodes.get(&node)
    }

    /// The inodes from this number on.
    pub fn from(&self, node: u64) -> impl Iterator<Item = (u64, &Inode)> {
        self.inodes.range(node..).map(|(node, inode)| (*node, inode))
    }

    /// The inode that has this path.
    pub fn named(&self, path: &str) -> Option<u64> {
        self.named.get(path).copied()
    }

    /// The same, if the path is a made directory or a file that is being written.
    pub fn own(&self, path: &str) -> Option<u64> {
        self.named(path).filter(|node| self.inodes[node].is_own())
    }

    /// The number of all such paths.
    pub fn own_count(&self) -> usize {
        self.own.len()
    }

    /// Such names in a directory, and whether each is a directory.
    pub fn own_in<'t>(&'t self, dir: &'t str) -> impl Iterator<Item = (&'t str, bool)> {
        let within =
            self.own.range((dir.into(), Box::default())..).take_while(move |((of, _), _)| **of == *dir);
        within.map(|((_, name), node)| (&**name, self.inodes[node].is_dir))
    }

    /// Whether there is such a name at any depth below a directory.
    pub(crate) fn has_own_below(&self, dir: &str) -> bool {
        let first = |from: &str| self.own.range((from.into(), Box::default())..).next();
        [first(dir), first(&path::marker(dir))]
            .into_iter()
            .flatten()
            .any(|((of, _), _)| path::is_within(of, dir))
    }

    pub(crate) fn drafts(&self) -> impl Iterator<Item = (u64, &Inode, &Draft)> {
        self.drafts
            .iter()
            .filter_map(|node| Some((*node, self.get(*node)?, self.get(*node)?.draft.as_deref()?)))
    }

    /// The directories that have lost their paths through other clients, and that the kernel still knows.
    pub(crate) fn stale_dirs(&self) -> impl Iterator<Item = &Inode> {
        self.stale_dirs.iter().map(|node| &self.inodes[node])
    }

    /// The files at or below a path that are open or in the backlog, also those of earlier versions, with their paths.
    pub(crate) fn in_use_within(&self, path: &str) -> BTreeMap<u64, String> {
        let nodes = self.handles.values().map(|handle| handle.node).chain(self.drafts.iter().copied());
        let within =
            |inode: &&Inode| !inode.is_dir && !inode.is_removed && path::is_within(&inode.path, path);
        nodes.filter_map(|node| Some((node, self.get(node).filter(within)?.path().to_owned()))).collect()
    }

    /// The named directories at and below a path that is not the root.
    pub(crate) fn dirs_within(&self, dir: &str) -> Vec<u64> {
        let marker = path::marker(dir);
        let below = self.dirs.range(Box::<str>::from(&*marker)..);
        let below = below.take_while(|(path, _)| path.starts_with(&marker)).map(|(_, node)| node);
        self.dirs.get(dir).into_iter().chain(below).copied().collect()
    }

    /// The `st_ino` that a path has with this meaning.
    pub fn number(path: &str, entry: Entry) -> u64 {
        // An origin's listing and its HEAD agree only on the second.
        let seed = if let Entry::File(version) = entry {
            version.tag ^ (version.modified_ns / SECOND_NS).rotate_left(17)
        } else {
            0
        };
        // Some programs take the number for a signed one, and 0 for a deleted entry.
        xxh3_64_with_seed(path.as_bytes(), seed) >> 2 | 1 << 32
    }

    /// The `st_ino` that a lookup gives a path with this meaning. An inode keeps its number when it is renamed or written.
    pub(crate) fn present_number(&self, path: &str, entry: Option<Entry>) -> u64 {
        let known = self.named(path).map(|node| &self.inodes[&node]);
        let known = known.filter(|inode| inode.is_own() || entry.is_none_or(|entry| inode.is(entry)));
        known.map_or_else(|| Self::number(path, entry.unwrap_or(Entry::Dir)), |inode| inode.number)
    }

    /// The state of an inode that the log leaves out.
    pub fn using(&mut self, node: u64) -> Option<&mut Use> {
        self.inodes.get_mut(&node).map(|inode| &mut inode.using)
    }

    /// A draft, to change those of its fields that the log leaves out.
    pub(crate) fn unlogged_draft(&mut self, node: u64) -> Option<&mut Draft> {
        self.inodes.get_mut(&node)?.draft.as_deref_mut()
    }

    /// Changes an inode, and removes it if nothing needs it afterwards.
    pub fn edit<T>(&mut self, node: u64, change: impl FnOnce(&mut Inode) -> T) -> Option<T> {
        let inode = self.inodes.get_mut(&node)?;
        let (was_named, was_own, backing) = (inode.is_named, inode.is_own(), inode.backing);
        let staging = |inode: &Inode| inode.draft.as_ref().map(|draft| draft.file);
        let (file, outcome) = (staging(inode), change(inode));
        if !inode.is_in_use() && inode.draft.take().is_some() {
            inode.is_named &= inode.stored.is_some();
        }
        if staging(inode) != file {
            self.freed.extend(file.map(Freed::Staging));
            self.drafts.remove(&node);
            self.drafts.extend(staging(inode).map(|_| node));
        }
        let is_needed = inode.lookups > 0 || inode.is_in_use() || inode.is_own() || node == ROOT;
        if !is_needed {
            (inode.is_named, inode.backing) = (false, None);
        }
        self.freed.extend(backing.filter(|_| inode.backing != backing).map(Freed::Backing));
        if was_named && !inode.is_named {
            self.named.remove(&inode.path);
            self.dirs.remove(&inode.path);
        }
        if is_needed && inode.is_stale_dir() {
            self.stale_dirs.insert(node);
        } else if inode.is_dir {
            self.stale_dirs.remove(&node);
        }
        match (was_own, inode.is_own()) {
            (false, true) => drop(self.own.insert(key(&inode.path), node)),
            (true, false) => drop(self.own.remove(&key(&inode.path))),
            _ => {}
        }
        inode.verify();
        if !is_needed {
            self.inodes.remove(&node);
        }
        self.changed.push(Changed::Inode(node));
        Some(outcome)
    }

    /// Takes a path away from its inode.
    pub fn unname(&mut self, path: &str) {
        if let Some(node) = self.named(path) {
            self.edit(node, Inode::unname);
        }
    }

    /// The same for an `unlink`, or a `rename` over it.
    pub fn remove(&mut self, path: &str) {
        let open = self.in_use_within(path).into_iter().filter(|(_, of)| of == path).map(|(node, _)| node);
        for node in open.chain(self.named(path)) {
            self.edit(node, |inode| (inode.is_named, inode.is_removed) = (false, true));
        }
    }

    fn add(&mut self, path: &str, entry: Entry) -> u64 {
        self.unname(path);
        let node = self.next_node;
        self.next_node += 1;
        let stored = if let Entry::File(version) = entry { Some(version) } else { None };
        let (mut number, is_dir) = (Self::number(path, entry), stored.is_none());
        // A `close` finds the other descriptors of its file by this number.
        if self.drafts().any(|(_, other, _)| other.number == number) {
            number ^= node;
        }
        let inode = Inode {
            path: path.into(),
            is_named: true,
            lookups: 1,
            number,
            is_dir,
            stored,
            ..Inode::default()
        };
        self.index(node, inode);
        self.changed.push(Changed::Inode(node));
        node
    }

    pub(crate) fn index(&mut self, node: u64, inode: Inode) {
        if inode.is_named {
            self.named.insert(inode.path.clone(), node);
            self.dirs.extend(inode.is_dir.then(|| (inode.path.clone(), node)));
        }
        if inode.is_own() {
            self.own.insert(key(&inode.path), node);
        }
        self.drafts.extend(inode.draft.as_ref().map(|_| node));
        self.stale_dirs.extend(inode.is_stale_dir().then_some(node));
        self.inodes.insert(node, inode);
    }

    /// Counts an answer to the kernel about a path. `entry` is its meaning in the bucket. Returns its inode.
    pub fn enter(&mut self, path: &str, entry: Option<Entry>) -> Option<u64> {
        let fits = |inode: &Inode| inode.is_own() || entry.is_some_and(|entry| inode.is(entry));
        match (self.named(path).filter(|node| fits(&self.inodes[node])), entry) {
            (Some(node), _) => self.edit(node, |inode| inode.lookups += 1).map(|()| node),
            (None, Some(entry)) => Some(self.add(path, entry)),
            (None, None) => {
                self.unname(path);
                None
            }
        }
    }

    /// Takes back answers that the kernel has forgotten.
    pub fn forget(&mut self, node: u64, lookups: u64) {
        self.edit(node, |inode| inode.lookups = inode.lookups.saturating_sub(lookups));
    }

    /// Makes a file without an object, opens it for writing, and counts the answer about it.
    pub fn create(&mut self, path: &str, (handle, opener): (u64, u32), draft: Draft) -> u64 {
        let node = self.add(path, Entry::File(Version::of_cluster(0, draft.modified_ns ^ self.next_node)));
        self.open(handle, Handle { node, writer: Some(opener), is_passed: false });
        self.edit(node, |inode| (inode.stored, inode.draft) = (None, Some(Box::new(draft))));
        node
    }

    /// Adds a file of the backlog that the kernel does not know.
    pub(crate) fn recover(&mut self, path: &str, base: Option<&Stored>, draft: Draft) {
        let node = self.add(path, Entry::File(Version::of_cluster(0, draft.file)));
        self.edit(node, |inode| {
            inode.replace(base);
            (inode.lookups, inode.draft) = (0, Some(Box::new(draft)));
        });
    }

    /// Gives an inode its path back, unless another file is being written there.
    pub(crate) fn reclaim_name(&mut self, node: u64) {
        let path = self
            .get(node)
            .filter(|inode| !inode.is_named && !inode.is_removed)
            .map(|inode| inode.path.clone());
        if let Some(path) = path.filter(|path| self.own(path).is_none()) {
            self.set_path(node, &path, true);
        }
    }

    /// Moves the inodes at and below a path. Those that had the new paths lose them.
    pub fn rename(&mut self, from: &str, to: &str) {
        self.remove(to);
        let mut moved = self.in_use_within(from);
        match self.named(from) {
            Some(node) if !self.inodes[&node].is_dir => moved.extend([(node, from.to_owned())]),
            _ => moved.extend(
                self.named
                    .iter()
                    .filter(|(path, _)| path::is_within(path, from))
                    .map(|(path, node)| (*node, path.to_string())),
            ),
        }
        for (node, path) in moved {
            self.set_path(node, &[to, &path[from.len()..]].concat(), self.named(&path) == Some(node));
            // Earlier renames of the new path do not concern it.
            self.edit(node, |inode| {
                inode.draft.iter_mut().for_each(|draft| draft.opened = None);
                inode.stamp = None;
            });
        }
    }

    pub(crate) fn set_path(&mut self, node: u64, to: &str, is_named: bool) {
        let Some(mut inode) = self.inodes.remove(&node) else { return };
        if inode.is_named {
            self.named.remove(&inode.path);
            self.dirs.remove(&inode.path);
            self.own.remove(&key(&inode.path));
        }
        if is_named {
            self.unname(to);
        }
        for handle in
            Vec::from_iter(self.locks.handles(&inode.path).filter(|id| self.handles[id].node == node))
        {
            let locks = self.locks.take(handle, &inode.path).unwrap_or_default();
            self.locks.insert(handle, to, locks);
        }
        (inode.path, inode.is_named) = (to.into(), is_named);
        (inode.using.epoch, inode.using.keys) = (inode.using.epoch.wrapping_add(1), 0);
        inode.using.dir = 0;
        self.index(node, inode);
        self.changed.push(Changed::Inode(node));
    }

    /// An open file.
    pub fn handle(&self, id: u64) -> Option<Handle> {
        self.handles.get(&id).copied()
    }

    /// Adds a handle. A repeated request adds none.
    pub fn open(&mut self, id: u64, handle: Handle) {
        self.changed.push(Changed::Handle(id));
        if self.handles.insert(id, handle).is_none() {
            self.count_handle(handle, 1);
        }
    }

    /// Removes a handle. The draft of its inode ends with the last one.
    pub fn close(&mut self, id: u64) {
        self.set_locks(id, Vec::new());
        if let Some(handle) = self.handles.remove(&id) {
            self.changed.push(Changed::Handle(id));
            self.count_handle(handle, -1);
        }
    }

    fn count_handle(&mut self, handle: Handle, step: i32) {
        match self.inodes.get_mut(&handle.node) {
            // Most opens change nothing that the log keeps of the inode.
            Some(inode) if inode.draft.is_none() && inode.lookups > 0 => {
                inode.using.count(handle, step);
                inode.verify();
            }
            _ => drop(self.edit(handle.node, |inode| inode.using.count(handle, step))),
        }
    }

    /// The file of a handle, as locks know it: its path, and its inode if it was deleted.
    pub(crate) fn locked_file(&self, handle: u64) -> Option<(String, Option<u64>)> {
        let node = self.handle(handle)?.node;
        self.get(node).map(|inode| (inode.path().to_owned(), inode.is_removed.then_some(node)))
    }

    /// The locks on all versions of such a file.
    pub(crate) fn locks_on(&self, path: &str, deleted: Option<u64>) -> Held {
        let is_meant = |node: u64| self.inodes[&node].is_removed.then_some(node) == deleted;
        let handles = self.locks.handles(path).filter(|id| is_meant(self.handles[id].node));
        handles.flat_map(|id| self.locks.by_handle[&id].iter().map(move |lock| (id, *lock))).collect()
    }

    /// Replaces the locks of an open handle.
    pub(crate) fn set_locks(&mut self, id: u64, locks: Vec<FileLock>) {
        let Some(inode) = self.handles.get(&id).and_then(|handle| self.inodes.get(&handle.node)) else {
            return;
        };
        if self.locks.take(id, &inode.path).is_some() || !locks.is_empty() {
            self.locks.insert(id, &inode.path, locks);
            self.changed.push(Changed::Locks(id));
        }
    }

    /// The position in an open directory.
    pub fn reader(&mut self, id: u64) -> Option<&mut Reader> {
        self.readers.get_mut(&id)
    }

    /// Begins or ends the reading of a directory.
    pub fn set_reader(&mut self, id: u64, reader: Option<Reader>) {
        if self.readers.remove(&id).is_some() || reader.is_some() {
            self.readers.extend(reader.map(|reader| (id, reader)));
            self.changed.push(Changed::Reader(id));
        }
    }

    /// Gives a reader the page that it has asked for.
    pub fn add_page(&mut self, id: u64, page: &Page) {
        if let Some(reader) = self.readers.get_mut(&id) {
            reader.add(page);
            self.changed.push(Changed::Position(id));
        }
    }

    pub(crate) fn set_last_filled(&mut self, stamp: Option<DirStamp>) {
        if std::mem::replace(&mut self.last_filled, stamp) != stamp {
            self.changed.push(Changed::LastFilled);
        }
    }

    /// Panics unless the indexes and the counts agree with the inodes and handles. It visits all of them.
    #[cfg(test)]
    pub(crate) fn verify(&self) {
        let nodes = |is_meant: fn(&Inode) -> bool| {
            BTreeSet::from_iter(self.from(0).filter(|(_, inode)| is_meant(inode)).map(|(node, _)| node))
        };
        assert_eq!(nodes(Inode::is_named), self.named.values().copied().collect());
        assert_eq!(nodes(Inode::is_own), self.own.values().copied().collect());
        assert_eq!(nodes(|dir| dir.is_dir && dir.is_named), self.dirs.values().copied().collect());
        assert_eq!(nodes(Inode::is_stale_dir), self.stale_dirs);
        assert_eq!(nodes(|inode| inode.draft.is_some()), self.drafts);
        assert!(self.named.iter().all(|(path, node)| self.inodes[node].path == *path));
        let lockers =
            self.locks.by_path.iter().flat_map(|(path, ids)| ids.iter().map(move |id| (*id, &**path)));
        let holders = self.locks.by_handle.keys().map(|id| (*id, self.inodes[&self.handles[id].node].path()));
        assert_eq!(BTreeMap::from_iter(lockers), BTreeMap::from_iter(holders));
        for (node, inode) in self.from(0) {
            let handles = self.handles.values().filter(|handle| handle.node == node).count();
            assert_eq!(inode.using.handles as usize, handles, "{inode:?}");
            inode.verify();
        }
    }

    /// The resources that the caller must release, after it has written the log.
    pub fn take_freed(&mut self) -> Vec<Freed> {
        std::mem::take(&mut self.freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(tag: u64) -> Option<Entry> {
        Some(Entry::File(Version::of_cluster(1, tag)))
    }

    fn changed() -> Draft {
        Draft { file: 9, is_whole: true, is_changed: true, ..Draft::default() }
    }

    #[test]
    fn each_version_has_its_own_inode_until_the_kernel_forgets_it() {
        let mut tree = Tree::default();
        let old = tree.enter("a", file(1)).unwrap();
        assert_eq!(tree.enter("a", file(1)), Some(old));
        tree.open(7, Handle { node: old, writer: None, is_passed: true });
        tree.edit(old, |inode| inode.backing = Some(3));
        assert_ne!(tree.enter("a", file(2)), Some(old));
        tree.forget(old, 2);
        assert_eq!((tree.get(old).unwrap().is_named(), tree.take_freed()), (false, vec![]));
        tree.close(7);
        assert_eq!((tree.take_freed(), tree.get(old)), (vec![Freed::Backing(3)], None));
    }

    #[test]
    fn a_file_that_is_being_written_keeps_its_name_and_loses_it_unless_it_is_stored() {
        let mut tree = Tree::default();
        let node = tree.create("d/tmp", (7, 1), changed());
        tree.rename("d/tmp", "d/final");
        assert_eq!((tree.enter("d/tmp", None), tree.enter("d/final", file(1))), (None, Some(node)));
        assert!(tree.own_in("d").eq([("final", false)]));
        tree.close(7);
        assert_eq!((tree.named("d/final"), tree.own_count()), (None, 0));
        assert_eq!(tree.take_freed(), [Freed::Staging(9)]);
    }

    #[test]
    fn a_lock_covers_all_versions_of_a_file_until_it_is_deleted() {
        let mut tree = Tree::default();
        let nodes = [1, 2].map(|id| {
            let node = tree.enter("a", Some(Entry::File(Version::of_cluster(1, id)))).unwrap();
            tree.open(id, Handle { node, writer: None, is_passed: false });
            tree.set_locks(
                id,
                vec![FileLock { owner: id, process: 0, bytes: weir_types::ByteLock::whole(false) }],
            );
            node
        });
        tree.rename("a", "b");
        let mut tree = Tree::restore(&Vec::from_iter(tree.snapshot().flatten())).unwrap();
        assert_eq!(["a", "b"].map(|path| tree.locks_on(path, None).len()), [0, 2]);
        tree.close(1);
        tree.remove("b");
        assert_eq!([None, Some(nodes[1])].map(|deleted| tree.locks_on("b", deleted).len()), [0, 1]);
    }

    #[test]
    fn a_made_directory_outlasts_the_kernel_s_memory() {
        let mut tree = Tree::default();
        let node = tree.enter("d", Some(Entry::Dir)).unwrap();
        tree.edit(node, |dir| dir.is_made = true);
        tree.forget(node, 1);
        assert_eq!(tree.enter("d", None), Some(node));
        tree.edit(node, |dir| dir.is_made = false);
        assert_eq!(tree.enter("d", None), None);
    }
}
