//! The records from which a new process gets the tree of a process that has died.
//!
//! A log is a sequence of batches. Each has its length (4 bytes), its XXH3 (8 bytes) and records in postcard. A record has
//! the whole state of one inode or handle, or the position in a directory. A batch that is cut off counts as not written. A running mount passes its log to a
//! newer program, so a change of the records needs a new variant.

mod released;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::holders::{OpenDir, Scope};
use crate::reader::Position;
use crate::shown::{Key, Shown};
use crate::{DirStamp, Handle, Inode, Reader, Tree};

const HEAD_BYTES: usize = 12;
/// Records in one batch of a snapshot.
const SNAPSHOT_RECORDS: usize = 1024;

/// A log that this program cannot read.
#[derive(Debug, thiserror::Error)]
#[error("the saved state of the mount has a record that this version does not know")]
pub struct LogError;

/// A part of the tree that the log lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Changed {
    Inode(u64),
    Handle(u64),
    Reader(u64),
    Position(u64),
    Flock(u64),
    Shown(Key),
    OpenDir(u64),
    WorkingDir(Scope),
    LastFilled,
    Notes,
}

#[derive(Serialize, Deserialize)]
enum Record<'t> {
    OldInode(u64, Option<released::OldInode>),
    Handle(u64, Option<Handle>),
    /// The next inode's number, and the caller's notes.
    Notes(u64, Cow<'t, [u8]>),
    Reader(u64, Option<Cow<'t, Reader>>),
    Position(u64, Option<Position>),
    Inode(u64, Option<Cow<'t, Inode>>),
    Flock(u64, Option<bool>),
    Shown(Cow<'t, Key>, Cow<'t, [Shown]>),
    OpenDir(u64, Option<Cow<'t, OpenDir>>),
    WorkingDir(Scope, Option<bool>),
    LastFilled(Option<DirStamp>),
}

impl Tree {
    /// The caller's own facts.
    pub fn notes(&self) -> &[u8] {
        &self.notes
    }

    /// Replaces them.
    pub fn set_notes(&mut self, notes: Vec<u8>) {
        if self.notes != notes {
            self.notes = notes;
            self.changed.push(Changed::Notes);
        }
    }

    /// The batch with all changes since the last call. The caller writes it before it answers the kernel.
    pub fn take_batch(&mut self) -> Option<Vec<u8>> {
        self.changed.dedup();
        let batch = (!self.changed.is_empty()).then(|| self.batch(&self.changed));
        self.changed.clear();
        batch
    }

    /// The batches of a log that has only the present state.
    pub fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> {
        let inodes = self.inodes.keys().copied().map(Changed::Inode);
        let handles = self.handles.keys().copied().map(Changed::Handle);
        let mut all = inodes
            .chain(handles)
            .chain(self.readers.keys().copied().map(Changed::Reader))
            .chain(self.flocks.keys().copied().map(Changed::Flock))
            .chain(self.shown.keys().cloned().map(Changed::Shown))
            .chain(self.holders.open_dirs.keys().copied().map(Changed::OpenDir))
            .chain(self.holders.working_dirs.keys().copied().map(Changed::WorkingDir))
            .chain([Changed::LastFilled, Changed::Notes]);
        std::iter::from_fn(move || {
            let parts = Vec::from_iter(all.by_ref().take(SNAPSHOT_RECORDS));
            (!parts.is_empty()).then(|| self.batch(&parts))
        })
    }

    fn batch(&self, parts: &[Changed]) -> Vec<u8> {
        let mut batch = Vec::with_capacity(256);
        batch.resize(HEAD_BYTES, 0);
        for part in parts {
            let record = match *part {
                Changed::Inode(node) => Record::Inode(node, self.inodes.get(&node).map(Cow::Borrowed)),
                Changed::Handle(id) => Record::Handle(id, self.handle(id)),
                Changed::Reader(id) => Record::Reader(id, self.readers.get(&id).map(Cow::Borrowed)),
                Changed::Position(id) => Record::Position(id, self.readers.get(&id).map(Reader::position)),
                Changed::Flock(id) => Record::Flock(id, self.flocks.get(&id).copied()),
                Changed::Shown(ref key) => Record::Shown(Cow::Borrowed(key), Cow::Borrowed(self.shown(key))),
                Changed::OpenDir(id) => {
                    Record::OpenDir(id, self.holders.open_dirs.get(&id).map(Cow::Borrowed))
                }
                Changed::WorkingDir(id) => {
                    Record::WorkingDir(id, self.holders.working_dirs.get(&id).copied())
                }
                Changed::LastFilled => Record::LastFilled(self.holders.last_filled),
                Changed::Notes => Record::Notes(self.next_node, Cow::Borrowed(&self.notes)),
            };
            batch = postcard::to_extend(&record, batch).expect("a record has only plain fields");
        }
        let (head, records) = batch.split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&(records.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&xxh3_64(records).to_le_bytes());
        batch
    }

    /// The tree at the end of a log. The page cache of each inode counts as unknown.
    pub fn restore(mut log: &[u8]) -> Result<Self, LogError> {
        let (mut tree, mut inodes) = (Self::default(), BTreeMap::new());
        while let Some(mut records) = next_batch(&mut log) {
            while !records.is_empty() {
                let record;
                (record, records) = postcard::take_from_bytes(records).map_err(|_| LogError)?;
                match record {
                    Record::Inode(node, Some(inode)) => {
                        tree.next_node = tree.next_node.max(node.saturating_add(1));
                        inodes.insert(node, inode.into_owned());
                    }
                    Record::OldInode(node, Some(inode)) => {
                        tree.next_node = tree.next_node.max(node.saturating_add(1));
                        inodes.insert(node, inode.upgrade(node));
                    }
                    Record::Flock(id, Some(is_exclusive)) => drop(tree.flocks.insert(id, is_exclusive)),
                    Record::Shown(key, all) if all.is_empty() => drop(tree.shown.remove(&*key)),
                    Record::Shown(key, all) => drop(tree.shown.insert(key.into_owned(), all.into_owned())),
                    Record::Flock(id, None) => drop(tree.flocks.remove(&id)),
                    Record::Inode(node, None) | Record::OldInode(node, None) => drop(inodes.remove(&node)),
                    Record::Handle(id, Some(handle)) => drop(tree.handles.insert(id, handle)),
                    Record::Handle(id, None) => drop(tree.handles.remove(&id)),
                    Record::Reader(id, Some(reader)) => drop(tree.readers.insert(id, reader.into_owned())),
                    Record::Reader(id, None) => drop(tree.readers.remove(&id)),
                    Record::Position(id, position) => {
                        if let Some((reader, position)) = tree.readers.get_mut(&id).zip(position) {
                            reader.resume(position);
                        }
                    }
                    Record::OpenDir(id, Some(dir)) => {
                        drop(tree.holders.open_dirs.insert(id, dir.into_owned()))
                    }
                    Record::OpenDir(id, None) => drop(tree.holders.open_dirs.remove(&id)),
                    Record::WorkingDir(id, Some(is_stale)) => {
                        _ = tree.holders.working_dirs.insert(id, is_stale)
                    }
                    Record::WorkingDir(id, None) => drop(tree.holders.working_dirs.remove(&id)),
                    Record::LastFilled(stamp) => tree.holders.last_filled = stamp,
                    Record::Notes(next, notes) => {
                        (tree.next_node, tree.notes) = (tree.next_node.max(next), notes.into())
                    }
                }
            }
        }
        for handle in tree.handles.values() {
            inodes.entry(handle.node).and_modify(|inode| inode.using.count(*handle, 1));
        }
        for (node, mut inode) in inodes {
            inode.using.has_old_pages = true;
            tree.index(node, inode);
        }
        tree.holders.reset();
        Ok(tree)
    }
}

fn next_batch<'l>(log: &mut &'l [u8]) -> Option<&'l [u8]> {
    let (len, rest) = log.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (records, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *log = rest;
    (xxh3_64(records) == u64::from_le_bytes(*sum)).then_some(records)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::{Draft, Entry, Version};

    const PATHS: [&str; 4] = ["a", "b", "d", "d/c"];

    /// Everything about a tree that the kernel can notice.
    fn seen(tree: &Tree) -> String {
        let inode = |(node, inode): (u64, &Inode)| {
            let counts = (inode.using.handles, inode.using.writers, inode.using.passed);
            (node, postcard::to_stdvec(inode).unwrap(), counts)
        };
        let (names, handles) =
            (PATHS.map(|path| (tree.named(path), tree.own(path))), BTreeMap::from_iter(&tree.handles));
        format!(
            "{:?}",
            (Vec::from_iter(tree.from(0).map(inode)), names, handles, tree.own_count(), tree.notes())
        )
    }

    fn step(tree: &mut Tree, random: &mut StdRng) {
        let (path, id) = (PATHS[random.random_range(0..4)], random.random_range(0..6));
        let (node, file) =
            (random.random_range(2..=tree.next_node), Entry::File(Version::of_cluster(1, id % 2)));
        let (mut draft, is_new) = (Draft::default(), tree.handle(id).is_none());
        (draft.is_whole, draft.is_changed) = (true, true);
        match random.random_range(0..8) {
            0 | 1 => drop(tree.enter(path, [None, Some(Entry::Dir), Some(file)][id as usize % 3])),
            2 => tree.forget(node, 1),
            3 if is_new => drop(tree.create(path, (id, 9), draft)),
            4 if is_new && tree.get(node).is_some() => {
                tree.open(id, Handle { node, writer: None, is_passed: id < 2 })
            }
            5 if path != "a" => tree.rename("a", path),
            6 => drop(tree.edit(node, |inode| inode.is_made = id < 3)),
            7 => tree.set_notes(vec![id as u8]),
            _ => tree.close(id),
        }
    }

    #[test]
    fn an_unsaved_file_of_release_0_4_keeps_its_staging_file() {
        // Inode 2, "a", with a changed draft that expects no object, and its handle 7.
        let records = [
            0, 2, 1, 1, b'a', 1, 0, 1, 9, 0, 0, 0, 0, 0, 1, 1, 1, 0, 0, 0, 3, 0, 1, 0, 1, 5, 1, 7, 1, 2, 1,
            4, 0,
        ];
        let log =
            [&(records.len() as u32).to_le_bytes()[..], &xxh3_64(&records).to_le_bytes(), &records].concat();
        let tree = Tree::restore(&log).unwrap();
        let (node, inode, draft) = tree.drafts().next().unwrap();
        assert_eq!((tree.own("a"), inode.using.writers), (Some(node), 1));
        assert_eq!((draft.file, draft.is_whole, &draft.expect), (2, true, &crate::Expect::Absent));
    }

    #[test]
    fn a_log_gives_the_tree_of_its_last_whole_batch() {
        for seed in 0..40 {
            let (mut random, mut tree, mut log) = (StdRng::seed_from_u64(seed), Tree::default(), Vec::new());
            for round in 0..100 {
                let (before, whole) = (seen(&tree), log.len());
                step(&mut tree, &mut random);
                log.extend(tree.take_batch().unwrap_or_default());
                assert_eq!(seen(&Tree::restore(&log).unwrap()), seen(&tree), "seed {seed}");
                if log.len() > whole {
                    let cut = random.random_range(whole..log.len());
                    assert_eq!(seen(&Tree::restore(&log[..cut]).unwrap()), before, "seed {seed}");
                }
                if round % 30 == 29 {
                    log = tree.snapshot().flatten().collect();
                    assert_eq!(Tree::restore(&log).unwrap().next_node, tree.next_node);
                }
            }
        }
    }
}
