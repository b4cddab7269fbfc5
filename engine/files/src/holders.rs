//! The open directories, and the processes that are still in a replaced prefix.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use crate::Tree;
use crate::log::Changed;

/// Stands for all processes that the mount cannot inspect.
pub(crate) const UNSEEN: u32 = 0;

/// The descriptor of a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OpenDir {
    /// The directories whose holds count it.
    pub(crate) held: Vec<u64>,
    /// Its opener, in the mount of a prefix.
    pub(crate) process: u32,
    /// Whether the prefix was replaced since.
    pub(crate) is_stale: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Holders {
    /// By their handles.
    pub(crate) open_dirs: BTreeMap<u64, OpenDir>,
    /// Whether a process's working directory is from before a replacement. Otherwise its nearest ancestor here decides.
    pub(crate) working_dirs: BTreeMap<u32, bool>,
    /// The threads that were found not to be stale since the last pruning. `None` while no process is.
    admitted: Option<HashSet<u32>>,
}

impl Holders {
    /// Forgets the verdicts about threads, whose IDs are reused.
    pub(crate) fn reset(&mut self) {
        let has_stale = self.open_dirs.values().any(|dir| dir.is_stale)
            || self.working_dirs.values().any(|is_stale| *is_stale);
        self.admitted = has_stale.then(HashSet::new);
    }

    pub(crate) fn has_stale(&self) -> bool {
        self.admitted.is_some()
    }

    pub(crate) fn may_be_stale(&self, thread: u32) -> bool {
        self.admitted.as_ref().is_some_and(|admitted| !admitted.contains(&thread))
    }
}

impl Tree {
    /// Returns the previous entry.
    pub(crate) fn set_open_dir(&mut self, handle: u64, dir: Option<OpenDir>) -> Option<OpenDir> {
        let old = self.holders.open_dirs.remove(&handle);
        if old != dir {
            self.changed.push(Changed::OpenDir(handle));
        }
        self.holders.open_dirs.extend(dir.map(|dir| (handle, dir)));
        old
    }

    pub(crate) fn set_working_dir(&mut self, process: u32, is_stale: Option<bool>) {
        if self.holders.working_dirs.remove(&process) != is_stale {
            self.changed.push(Changed::WorkingDir(process));
        }
        self.holders.working_dirs.extend(is_stale.map(|is_stale| (process, is_stale)));
    }

    /// Marks all open directories, and the working directories of these processes.
    pub(crate) fn mark_holders_stale(&mut self, inside: impl IntoIterator<Item = u32>) {
        for (handle, dir) in &mut self.holders.open_dirs {
            dir.is_stale = true;
            self.changed.push(Changed::OpenDir(*handle));
        }
        inside.into_iter().for_each(|process| self.set_working_dir(process, Some(true)));
        self.holders.reset();
    }

    /// The process whose stale directory a thread has or may have inherited. `lineage` is its process, and that one's ancestors.
    /// `is_inside` is as from [`Host::works_in_mount`](crate::Host::works_in_mount).
    pub(crate) fn stale_holder(
        &mut self,
        thread: u32,
        lineage: &[u32],
        is_inside: Option<bool>,
    ) -> Option<u32> {
        let Holders { open_dirs, working_dirs, .. } = &self.holders;
        if let Some(dir) = open_dirs.values().find(|dir| dir.is_stale && lineage.contains(&dir.process)) {
            return Some(dir.process);
        }
        let lineage = if is_inside.is_some() { lineage } else { &[UNSEEN] };
        if let Some(was_stale) = lineage.iter().find_map(|process| working_dirs.get(process)) {
            let is_stale = *was_stale && is_inside != Some(false);
            // The verdict outlasts that ancestor.
            self.set_working_dir(lineage[0], Some(is_stale));
            if is_stale {
                return Some(lineage[0]);
            }
        }
        self.holders.admitted.iter_mut().for_each(|admitted| _ = admitted.insert(thread));
        None
    }
}
