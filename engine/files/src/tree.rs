//! The inodes and handles that the kernel knows.
//!
//! Each version of an object has an inode of its own, so no cached page is ever wrong. An inode loses its name when the
//! name gets another meaning, and stays until the kernel forgets it. Only empty directories move, so an inode can keep its
//! whole path.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::log::Changed;
use crate::{Draft, Entry, Page, Reader, Version, path};

/// The inode of the mount's top directory.
pub const ROOT: u64 = 1;

/// A file or a directory.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Inode {
    path: Box<str>,
    is_named: bool,
    /// Whether a call in this mount has taken its name, so that nobody expects its changes to be stored.
    pub is_removed: bool,
    /// The answers about it that the kernel has not given back.
    lookups: u64,
    /// `st_ino`. A stored file gets the same number each time.
    pub number: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether this directory exists even without an object below it.
    pub is_made: bool,
    /// The object of a file. `None` until a new content is stored.
    pub stored: Option<Version>,
    /// The tag that the first read has shown. An origin may list another one.
    pub read_tag: Option<u64>,
    /// The kernel's ID of the local file that has the object.
    pub backing: Option<i32>,
    /// Set from an open for writing until the last handle ends.
    pub draft: Option<Box<Draft>>,
    /// The state that follows from the handles, or only saves work.
    #[serde(skip)]
    pub using: Use,
}

/// How an inode is used.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Use {
    /// Its handles.
    pub handles: u32,
    /// Those that may write.
    pub writers: u32,
    /// Those that the kernel reads by itself. Either all handles are such, or none.
    pub passed: u32,
    /// Grows with each change of its path or content.
    pub epoch: u32,
    /// Until this time, an open needs no request if the host has the bytes.
    pub trusted_until_ns: u64,
    /// Whether the page cache may have pages of an earlier content.
    pub has_old_pages: bool,
    /// Whether a handle has brought all bytes into the page cache.
    pub has_all_pages: bool,
    /// Whether the next open should use the page cache.
    pub wants_pages: bool,
}

impl Inode {
    /// Its path. An inode without a name keeps its last one.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether its path still leads to it.
    pub fn is_named(&self) -> bool {
        self.is_named
    }

    /// Takes its name away. Open files stay readable for as long as their bytes exist.
    pub fn unname(&mut self) {
        self.is_named = false;
    }

    /// The version that reads must deliver.
    pub fn readable(&self) -> Option<Version> {
        self.stored.map(|stored| Version { tag: self.read_tag.unwrap_or(stored.tag), ..stored })
    }

    /// The draft, if the staging file has the content.
    pub fn staged(&self) -> Option<&Draft> {
        self.draft.as_deref().filter(|draft| draft.is_staged)
    }

    /// Gives it another content.
    pub fn replace(&mut self, version: Option<Version>) {
        (self.stored, self.read_tag, self.backing) = (version, version.map(|version| version.tag), None);
        let using = &mut self.using;
        (using.has_old_pages, using.has_all_pages, using.trusted_until_ns) = (true, false, 0);
        using.epoch = using.epoch.wrapping_add(1);
    }

    /// Whether the mount decides about its name, whatever the bucket has.
    fn is_own(&self) -> bool {
        self.is_named
            && (self.is_made || self.staged().is_some_and(|draft| draft.is_changed || self.using.writers > 0))
    }

    fn is(&self, entry: Entry) -> bool {
        match entry {
            Entry::Dir => self.is_dir,
            Entry::File(version) => {
                [self.stored, self.readable()].iter().flatten().any(|own| own.is_same(&version))
            }
        }
    }
}

/// An open file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Handle {
    /// Its inode.
    pub node: u64,
    /// The process that has opened it for writing, or 0 if that is unknown. `None` for a reader.
    pub writer: Option<u32>,
    /// Whether the kernel reads the inode's backing file.
    pub is_passed: bool,
}

/// A resource that no inode needs any more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Freed {
    /// A backing file, by its ID.
    Backing(i32),
    /// The staging file of this inode.
    Staging(u64),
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
    own: BTreeMap<(Box<str>, Box<str>), u64>,
    freed: Vec<Freed>,
}

impl Default for Tree {
    fn default() -> Self {
        let (inodes, handles, readers, changed, notes, named, own, freed) = Default::default();
        let mut tree = Self { inodes, handles, readers, next_node: ROOT, changed, notes, named, own, freed };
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

    /// The `st_ino` that a path has with this meaning.
    pub fn number(path: &str, entry: Entry) -> u64 {
        let seed = if let Entry::File(version) = entry {
            version.tag ^ version.modified_ns.rotate_left(17)
        } else {
            0
        };
        // Some programs take the number for a signed one, and 0 for a deleted entry.
        xxh3_64_with_seed(path.as_bytes(), seed) >> 2 | 1 << 32
    }

    /// The state of an inode that the log leaves out.
    pub fn using(&mut self, node: u64) -> Option<&mut Use> {
        self.inodes.get_mut(&node).map(|inode| &mut inode.using)
    }

    /// Notes the size of a staging file, and the time of its change. The log leaves both out.
    pub fn note_size(&mut self, node: u64, size: u64, modified_ns: u64) {
        if let Some(draft) = self.inodes.get_mut(&node).and_then(|inode| inode.draft.as_mut()) {
            (draft.size, draft.modified_ns) = (size, modified_ns);
        }
    }

    /// Changes an inode, and removes it if nothing needs it afterwards.
    pub fn edit<T>(&mut self, node: u64, change: impl FnOnce(&mut Inode) -> T) -> Option<T> {
        let inode = self.inodes.get_mut(&node)?;
        let (was_named, was_own, backing) = (inode.is_named, inode.is_own(), inode.backing);
        let outcome = change(inode);
        if inode.using.handles == 0 && inode.draft.take().is_some() {
            self.freed.push(Freed::Staging(node));
            inode.is_named &= inode.stored.is_some();
        }
        let is_needed = inode.lookups > 0 || inode.using.handles > 0 || inode.is_own() || node == ROOT;
        if !is_needed {
            (inode.is_named, inode.backing) = (false, None);
        }
        self.freed.extend(backing.filter(|_| inode.backing != backing).map(Freed::Backing));
        if was_named && !inode.is_named {
            self.named.remove(&inode.path);
        }
        match (was_own, inode.is_own()) {
            (false, true) => drop(self.own.insert(own_key(&inode.path), node)),
            (true, false) => drop(self.own.remove(&own_key(&inode.path))),
            _ => {}
        }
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
        if let Some(node) = self.named(path) {
            self.edit(node, |inode| (inode.is_named, inode.is_removed) = (false, true));
        }
    }

    fn add(&mut self, path: &str, entry: Entry) -> u64 {
        self.unname(path);
        let node = self.next_node;
        self.next_node += 1;
        let stored = if let Entry::File(version) = entry { Some(version) } else { None };
        let (number, is_dir) = (Self::number(path, entry), stored.is_none());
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
        }
        if inode.is_own() {
            self.own.insert(own_key(&inode.path), node);
        }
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

    /// Says whether the directories above a path must exist without objects.
    pub fn set_made_above(&mut self, path: &str, is_made: bool) {
        for dir in path::ancestors(path) {
            if let Some(node) = self.named(dir).filter(|node| self.inodes[node].is_made != is_made) {
                self.edit(node, |inode| inode.is_made = is_made && inode.is_dir);
            }
        }
    }

    /// Gives an inode another path. The inode that had that path loses it.
    pub fn rename(&mut self, node: u64, to: &str) {
        self.remove(to);
        let Some(mut inode) = self.inodes.remove(&node) else { return };
        if inode.is_named {
            self.named.remove(&inode.path);
            self.own.remove(&own_key(&inode.path));
        }
        (inode.path, inode.using.epoch) = (to.into(), inode.using.epoch.wrapping_add(1));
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
        if let Some(handle) = self.handles.remove(&id) {
            self.changed.push(Changed::Handle(id));
            self.count_handle(handle, -1);
        }
    }

    fn count_handle(&mut self, handle: Handle, step: i32) {
        match self.inodes.get_mut(&handle.node) {
            // Most opens change nothing that the log keeps of the inode.
            Some(inode) if inode.draft.is_none() && inode.lookups > 0 => inode.using.count(handle, step),
            _ => drop(self.edit(handle.node, |inode| inode.using.count(handle, step))),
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

    /// The resources that the caller must release, after it has written the log.
    pub fn take_freed(&mut self) -> Vec<Freed> {
        std::mem::take(&mut self.freed)
    }
}

impl Use {
    pub(crate) fn count(&mut self, handle: Handle, step: i32) {
        self.handles = self.handles.saturating_add_signed(step);
        self.writers = self.writers.saturating_add_signed(step * i32::from(handle.writer.is_some()));
        self.passed = self.passed.saturating_add_signed(step * i32::from(handle.is_passed));
    }
}

fn own_key(path: &str) -> (Box<str>, Box<str>) {
    let (dir, name) = path::split(path);
    (dir.into(), name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(tag: u64) -> Option<Entry> {
        Some(Entry::File(Version::of_cluster(1, tag)))
    }

    fn changed() -> Draft {
        let mut draft = Draft::default();
        (draft.is_staged, draft.is_changed) = (true, true);
        draft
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
        tree.rename(node, "d/final");
        assert_eq!((tree.enter("d/tmp", None), tree.enter("d/final", file(1))), (None, Some(node)));
        assert!(tree.own_in("d").eq([("final", false)]));
        tree.close(7);
        assert_eq!((tree.named("d/final"), tree.own_count()), (None, 0));
        assert_eq!(tree.take_freed(), [Freed::Staging(node)]);
    }

    #[test]
    fn a_made_directory_outlasts_the_kernel_s_memory() {
        let mut tree = Tree::default();
        let node = tree.enter("d", Some(Entry::Dir)).unwrap();
        tree.set_made_above("d/x", true);
        tree.forget(node, 1);
        assert_eq!(tree.enter("d", None), Some(node));
        tree.set_made_above("d/x", false);
        assert_eq!(tree.enter("d", None), None);
    }
}
