//! Keeps the programs that were in a mounted prefix out of its successor.
//!
//! The root inode cannot become stale like other [held directories](super::held_dirs), because nobody could enter it again.
//! Nor does a lookup say whether it began at a descriptor, the working directory or `/`. So the processes that held any
//! directory of the mount fail instead, with all their paths, until they have closed or left it.
//! A `chdir` from inside cannot end that, because it looks the same as `access` or `cd ..`.

use std::sync::atomic::Ordering::Relaxed;

use super::FileSystem;
use crate::holders::UNSEEN;
use crate::{Errno, Failure, ROOT, Result};

/// Ancestors of a process from which it may have inherited a directory.
const LINEAGE_MAX: usize = 64;
const UNSEEN_REMEDY: &str = "a process that this mount cannot inspect may be in the old one. Mount again, as root and in the host's PID namespace";
/// The held directory of the files that were open when the root was replaced.
pub(super) const REPLACED_ROOT: u64 = u64::MAX;

impl FileSystem {
    /// Whether the root can be replaced. A whole bucket cannot.
    pub(super) fn has_prefix(&self) -> bool {
        self.options.prefix_bytes > 0
    }

    /// After the check of the root, which began at this epoch, has found it replaced.
    pub(super) fn replace_root(&self, epoch: u32) {
        // Programs may wait in a prefix for its creation.
        let inside = self.has_shown.load(Relaxed).then(|| {
            let all = self.host.processes().into_iter();
            Vec::from_iter(all.filter(|process| self.host.works_in_mount(*process) == Some(true)))
        });
        let mut tree = self.tree();
        if tree.using(ROOT).is_none_or(|root| root.epoch != epoch) {
            return;
        }
        for node in Vec::from_iter(tree.drafts().map(|(node, ..)| node)) {
            if let Some(using) = tree.using(node).filter(|using| using.held_dir == ROOT) {
                using.held_dir = REPLACED_ROOT;
            }
        }
        let dirs = tree.from(ROOT + 1).filter(|(_, inode)| inode.is_dir && inode.is_named());
        let tops = dirs.map(|(_, dir)| dir.path()).filter(|dir| !dir.contains('/'));
        self.moved_dirs.lock().extend(tops.map(str::to_owned));
        self.retire_dir(&mut tree, "");
        tree.edit(ROOT, |root| {
            root.using.epoch = epoch.wrapping_add(1);
            root.hold.iter_mut().for_each(|hold| (hold.since, hold.confirmed_ns) = (None, 0));
        });
        self.has_shown.store(false, Relaxed);
        if let Some(inside) = inside {
            let has_unseen = self.hides_chdir() || tree.holders.working_dirs.contains_key(&UNSEEN);
            tree.mark_holders_stale(inside.into_iter().chain(has_unseen.then_some(UNSEEN)));
        }
    }

    /// Fails if the calling thread holds a directory from before a replacement.
    pub(super) fn expect_current_caller(&self, thread: u32) -> Result<()> {
        let parent = |process: &u32| Some(self.host.parent_of(*process)).filter(|parent| *parent != 0);
        let lineage = std::iter::successors(Some(self.host.process_of(thread)), parent).take(LINEAGE_MAX);
        let (lineage, is_inside) = (Vec::from_iter(lineage), self.host.works_in_mount(thread));
        let remedy = match self.tree().stale_holder(thread, &lineage, is_inside) {
            None => return Ok(()),
            Some(UNSEEN) => UNSEEN_REMEDY.to_owned(),
            Some(process) => format!("process {process} must close its directories and leave the mount"),
        };
        Err(Failure::new(Errno::ESTALE, format!("another host has replaced the mounted prefix: {remedy}")))
    }

    /// Notes a `chdir` that the search for working directories would miss.
    pub(super) fn note_entered(&self, thread: u32) {
        if self.has_prefix() && self.host.works_in_mount(thread).is_none() {
            let mut tree = self.tree();
            let is_stale = tree.holders.working_dirs.get(&UNSEEN) == Some(&true);
            tree.set_working_dir(UNSEEN, Some(is_stale));
        }
    }

    /// Notes the processes that have left the mount or ended.
    pub(super) fn prune_holders(&self) {
        let tree = self.tree.lock();
        let (known, has_stale) = (tree.holders.working_dirs.clone(), tree.holders.has_stale());
        drop(tree);
        for (process, is_stale) in known.into_iter().filter(|(process, _)| *process != UNSEEN) {
            let now = (has_stale && self.host.process_of(process) != 0)
                .then(|| is_stale && self.host.works_in_mount(process) != Some(false));
            let mut tree = self.tree();
            if tree.holders.working_dirs.get(&process) == Some(&is_stale) {
                tree.set_working_dir(process, now);
            }
        }
        self.tree.lock().holders.reset();
    }
}
