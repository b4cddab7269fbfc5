//! The time that cache hits have waited for revalidation, by directory.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::{WAITS_DIRECTORIES_MAX, WAITS_MERGED_MIN};

/// The revalidations in one directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Waits {
    /// Cache hits that waited for a revalidation.
    pub hits: u64,
    /// The sum of their waits, in microseconds. The waits of concurrent readers overlap.
    pub micros: u64,
    /// Cached objects that a write has replaced or deleted, or that a revalidation has found changed.
    pub changes: u64,
    /// Whether the figures include all subdirectories.
    pub is_recursive: bool,
}

impl std::ops::AddAssign for Waits {
    fn add_assign(&mut self, more: Self) {
        self.hits = self.hits.saturating_add(more.hits);
        self.micros = self.micros.saturating_add(more.micros);
        self.changes = self.changes.saturating_add(more.changes);
        self.is_recursive = self.is_recursive || more.is_recursive;
    }
}

/// The waits in at most [`WAITS_DIRECTORIES_MAX`] directories of one bucket. A directory ends with a slash, or is empty.
///
/// A full table merges neighbouring directories into their parent, so it loses no wait and no change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DirectoryWaits(BTreeMap<String, Waits>);

impl DirectoryWaits {
    /// Adds to the directory of a key. A directory stands for itself.
    pub fn add(&mut self, key: &str, more: Waits) {
        let directory = directory_of(key);
        let covering = self
            .0
            .iter_mut()
            .find(|(row, waits)| *row == directory || waits.is_recursive && directory.starts_with(*row));
        match covering {
            Some((row, waits)) if !more.is_recursive || row != directory => *waits += more,
            _ if more.is_recursive => self.merge_into(directory, more),
            _ => _ = self.0.insert(directory.to_owned(), more),
        }
        if self.0.len() > WAITS_DIRECTORIES_MAX {
            self.merge_into(&self.deepest_parent(), Waits::default());
        }
    }

    /// The directories in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Waits)> {
        self.0.iter().map(|(directory, waits)| (directory.as_str(), *waits))
    }

    /// Whether a cached object has changed in this directory or below it.
    pub fn has_changes(&self, directory: &str) -> bool {
        self.iter().any(|(row, waits)| waits.changes > 0 && row.starts_with(directory))
    }

    /// Replaces the rows of a directory and its subdirectories with their sum.
    fn merge_into(&mut self, directory: &str, mut sum: Waits) {
        self.0.extract_if(.., |row, _| row.starts_with(directory)).for_each(|(_, waits)| sum += waits);
        self.0.insert(directory.to_owned(), Waits { is_recursive: true, ..sum });
    }

    /// The deepest directory that covers at least [`WAITS_MERGED_MIN`] rows.
    fn deepest_parent(&self) -> String {
        let (firsts, lasts) = (self.0.keys(), self.0.keys().skip(WAITS_MERGED_MIN - 1));
        let parents = firsts.zip(lasts).map(|(first, last)| {
            let shared = first.bytes().zip(last.bytes()).take_while(|(a, b)| a == b).count();
            directory_of(&first[..first.floor_char_boundary(shared)])
        });
        parents.max_by_key(|parent| parent.matches('/').count()).unwrap_or_default().to_owned()
    }
}

fn directory_of(key: &str) -> &str {
    &key[..key.rfind('/').map_or(0, |slash| slash + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    const HIT: Waits = Waits { hits: 1, micros: 10, changes: 0, is_recursive: false };
    const CHANGE: Waits = Waits { hits: 0, micros: 0, changes: 1, is_recursive: false };

    fn hits(table: &DirectoryWaits) -> Vec<(&str, u64)> {
        table.iter().map(|(directory, waits)| (directory, waits.hits)).collect()
    }

    fn of_many_classes() -> DirectoryWaits {
        let mut table = DirectoryWaits::default();
        ["index", "set/labels/a", "set/labels/b"].into_iter().for_each(|key| table.add(key, HIT));
        (0..1000).for_each(|class| {
            table.add(&format!("set/train/{}/x", char::from_u32(0xe0 + class).unwrap()), HIT)
        });
        table
    }

    #[test]
    fn a_full_table_merges_the_deepest_neighbours() {
        assert_eq!(hits(&of_many_classes()), [("", 1), ("set/labels/", 2), ("set/train/", 1000)]);
        let mut flat = DirectoryWaits::default();
        (0..1000).for_each(|n| flat.add(&format!("{n}/x"), HIT));
        assert_eq!(hits(&flat), [("", 1000)]);
    }

    #[test]
    fn a_change_concerns_its_directory_and_those_above() {
        let mut table = of_many_classes();
        table.add("set/train/new/x", CHANGE);
        let changed = ["", "set/", "set/labels/", "set/train/"].map(|directory| table.has_changes(directory));
        assert_eq!(changed, [true, true, false, true]);
    }

    #[test]
    fn the_sum_of_two_tables_does_not_depend_on_their_order() {
        let (many, mut few) = (of_many_classes(), DirectoryWaits::default());
        ["set/train/x", "set/train/a/x", "set/train2/x"].into_iter().for_each(|key| few.add(key, HIT));
        for (mut sum, other) in [(many.clone(), &few), (few.clone(), &many)] {
            other.iter().for_each(|(directory, waits)| sum.add(directory, waits));
            assert_eq!(hits(&sum), [("", 1), ("set/labels/", 2), ("set/train/", 1002), ("set/train2/", 1)]);
        }
    }
}
