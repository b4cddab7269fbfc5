//! The records from which a new process gets the tree of a process that has died.
//!
//! A log is a sequence of batches. Each has its length (4 bytes), its XXH3 (8 bytes) and records in postcard. A record has
//! the whole state of one inode or handle, or the position in a directory. A batch that is cut off counts as not written. A running mount passes its log to a
//! newer program, so a change of the records needs a new variant. The log of release 0.6.0 is the oldest that this one reads.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::ByteLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::reader::Position;
use crate::tree::Changed;
use crate::{DirStamp, FileLock, Handle, Inode, Reader, Tree};

const HEAD_BYTES: usize = 12;
/// Records in one batch of a snapshot.
const SNAPSHOT_RECORDS: usize = 1024;

/// A log that this program cannot read.
#[derive(Debug, thiserror::Error)]
#[error("the saved state of the mount has a record that this version does not know: mount again")]
pub struct LogError;

/// Postcard identifies a variant by its position, so the retired ones keep their places.
#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "only one record exists at a time")]
enum Record<'t> {
    Retired0,
    Handle(u64, Option<Handle>),
    /// The next inode's number, and the caller's notes.
    Notes(u64, Cow<'t, [u8]>),
    Reader(u64, Option<Cow<'t, Reader>>),
    Position(u64, Option<Position>),
    Retired5,
    /// Release 0.6.0 had only `flock`: whether it is exclusive.
    Flock(u64, Option<bool>),
    Retired7,
    Retired8,
    Retired9,
    LastFilled(Option<DirStamp>),
    Inode(u64, Option<Cow<'t, Inode>>),
    Locks(u64, Vec<FileLock>),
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
            .chain(self.locks.by_handle.keys().copied().map(Changed::Locks))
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
                Changed::Locks(id) => {
                    Record::Locks(id, self.locks.by_handle.get(&id).cloned().unwrap_or_default())
                }
                Changed::LastFilled => Record::LastFilled(self.last_filled),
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
        let (mut tree, mut inodes, mut locks) = (Self::default(), BTreeMap::new(), BTreeMap::new());
        while let Some(mut records) = next_batch(&mut log) {
            while !records.is_empty() {
                let record;
                (record, records) = postcard::take_from_bytes(records).map_err(|_| LogError)?;
                match record {
                    Record::Inode(node, inode) => {
                        tree.next_node = tree.next_node.max(node.saturating_add(1));
                        inodes.remove(&node);
                        inodes.extend(inode.map(|inode| (node, inode.into_owned())));
                    }
                    Record::Retired0
                    | Record::Retired5
                    | Record::Retired7
                    | Record::Retired8
                    | Record::Retired9 => {
                        return Err(LogError);
                    }
                    Record::Flock(id, kind) => {
                        let lock =
                            kind.map(|kind| FileLock { owner: id, process: 0, bytes: ByteLock::whole(kind) });
                        locks.insert(id, Vec::from_iter(lock));
                    }
                    Record::Locks(id, held) => drop(locks.insert(id, held)),
                    Record::Handle(id, Some(handle)) => drop(tree.handles.insert(id, handle)),
                    Record::Handle(id, None) => drop(tree.handles.remove(&id)),
                    Record::Reader(id, Some(reader)) => drop(tree.readers.insert(id, reader.into_owned())),
                    Record::Reader(id, None) => drop(tree.readers.remove(&id)),
                    Record::Position(id, position) => {
                        if let Some((reader, position)) = tree.readers.get_mut(&id).zip(position) {
                            reader.resume(position);
                        }
                    }
                    Record::LastFilled(stamp) => tree.last_filled = stamp,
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
        locks.into_iter().for_each(|(id, held)| tree.set_locks(id, held));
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
        tree.verify();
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
                let is_passed = id < 2 && tree.get(node).unwrap().using.writers == 0;
                tree.open(id, Handle { node, writer: None, is_passed })
            }
            5 if path != "a" => tree.rename("a", path),
            6 => drop(tree.edit(node, |inode| inode.is_made = id < 3)),
            7 => tree.set_notes(vec![id as u8]),
            _ => tree.close(id),
        }
    }

    #[test]
    fn records_keep_the_numbers_of_release_0_6() {
        let restore = |records: &[u8]| {
            let head = [&(records.len() as u32).to_le_bytes()[..], &xxh3_64(records).to_le_bytes()].concat();
            Tree::restore(&[&head, records].concat())
        };
        // No handle, reader, position or lock 7, no stamp, no inode 9, and one byte of notes.
        let tree = restore(&[1, 7, 0, 3, 7, 0, 4, 7, 0, 6, 7, 0, 10, 0, 11, 9, 0, 2, 0, 1, 42]).unwrap();
        assert_eq!((tree.next_node, tree.notes()), (10, &[42][..]));
        for unknown in [0, 5, 7, 8, 9, 99] {
            assert!(restore(&[unknown]).is_err(), "{unknown}");
        }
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
