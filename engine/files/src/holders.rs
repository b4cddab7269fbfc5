//! The open directories, and the processes that are still in a replaced prefix.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use crate::log::Changed;
use crate::{DirStamp, Tree};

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

/// The processes that may have inherited one working directory. The narrowest known scope of a process decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Scope {
    /// A process and its descendants.
    Process(u32),
    /// Covers a child whose parent has ended.
    Session(u32),
    /// Covers a daemon.
    Host,
    /// All processes that the mount cannot inspect. They have no other scope.
    Unseen,
}

#[derive(Default, Debug)]
pub(crate) struct Holders {
    /// By their handles.
    pub(crate) open_dirs: BTreeMap<u64, OpenDir>,
    /// Whether a scope has last entered the mount before a replacement.
    pub(crate) working_dirs: BTreeMap<Scope, bool>,
    /// The last listing that has shown a key of the prefix, unless this mount may have emptied it since.
    pub(crate) last_filled: Option<DirStamp>,
    /// The threads that were found not to be stale since the last reset. `None` while no process is.
    admitted: Option<HashSet<u32>>,
}

impl Holders {
    /// Forgets the admitted threads, whose IDs are reused.
    pub(crate) fn reset(&mut self) {
        let has_stale = self.open_dirs.values().any(|dir| dir.is_stale)
            || self.working_dirs.values().any(|is_stale| *is_stale);
        self.admitted = has_stale.then(HashSet::new);
    }

    pub(crate) fn admit(&mut self, thread: u32) {
        self.admitted.iter_mut().for_each(|admitted| _ = admitted.insert(thread));
    }

    pub(crate) fn may_be_stale(&self, thread: u32) -> bool {
        self.admitted.as_ref().is_some_and(|admitted| !admitted.contains(&thread))
    }

    /// Whether a process that enters would inherit a verdict.
    pub(crate) fn has_scopes(&self) -> bool {
        self.working_dirs.contains_key(&Scope::Host)
    }

    /// The processes that are known to have a stale working directory.
    pub(crate) fn stale_processes(&self) -> impl Iterator<Item = u32> {
        self.working_dirs.iter().filter_map(|entry| match entry {
            (Scope::Process(process), true) => Some(*process),
            _ => None,
        })
    }

    /// The one of these processes that has a stale descriptor.
    pub(crate) fn stale_opener(&self, lineage: &[u32]) -> Option<u32> {
        let mut openers = self.open_dirs.values().filter(|dir| dir.is_stale).map(|dir| dir.process);
        openers.find(|process| lineage.contains(process))
    }

    /// The entry of the first known scope.
    pub(crate) fn is_stale(&self, scopes: &[Scope]) -> Option<bool> {
        scopes.iter().find_map(|scope| self.working_dirs.get(scope).copied())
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

    pub(crate) fn set_working_dir(&mut self, scope: Scope, is_stale: Option<bool>) {
        if self.holders.working_dirs.remove(&scope) != is_stale {
            self.changed.push(Changed::WorkingDir(scope));
        }
        self.holders.working_dirs.extend(is_stale.map(|is_stale| (scope, is_stale)));
    }

    pub(crate) fn set_last_filled(&mut self, stamp: Option<DirStamp>) {
        if std::mem::replace(&mut self.holders.last_filled, stamp) != stamp {
            self.changed.push(Changed::LastFilled);
        }
    }

    /// Marks all open directories, and the working directories of these scopes.
    pub(crate) fn mark_holders_stale(&mut self, inside: impl IntoIterator<Item = Scope>) {
        for (handle, dir) in &mut self.holders.open_dirs {
            dir.is_stale = true;
            self.changed.push(Changed::OpenDir(*handle));
        }
        inside.into_iter().for_each(|scope| self.set_working_dir(scope, Some(true)));
        self.holders.reset();
    }
}
