//! Keeps the programs that were in a mounted prefix out of its successor.
//!
//! The root inode cannot become stale like other [held directories](super::held_dirs), because nobody could enter it again.
//! Nor does a lookup say whether it began at a descriptor, the working directory or `/`. So the processes that held any
//! directory of the mount fail instead, with all their paths, until they have closed or left it.
//! A `chdir` from inside cannot end that, because it looks the same as `access` or `cd ..`.

use std::sync::atomic::Ordering::Relaxed;

use super::FileSystem;
use crate::holders::Scope;
use crate::{Errno, Failure, Page, ROOT, Result};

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

    /// Fails if a new page shows that another host has removed the prefix. `rsync --delete` would mirror an empty directory.
    pub(super) fn expect_prefix(&self, dir: &str, page: &Page) -> Result<()> {
        if !self.has_prefix() {
            return Ok(());
        }
        if !page.is_void() {
            self.has_shown.store(true, Relaxed);
            self.tree().set_last_filled(page.stamp);
            return Ok(());
        }
        let since = self.tree.lock().holders.last_filled.filter(|_| dir.is_empty() && page.after.is_empty());
        match since.map(|since| self.cluster.check_dir("", Some(since), None)) {
            Some(Err(failure)) if failure.errno == Errno::EREMCHG => {
                Err(Failure::new(Errno::ESTALE, "another host has renamed or removed the mounted prefix"))
            }
            Some(Err(failure)) if failure.outage.is_some() || failure.errno == Errno::EINTR => Err(failure),
            _ => Ok(()),
        }
    }

    /// After the check of the root, which began at this epoch, has found it replaced.
    pub(super) fn replace_root(&self, epoch: u32) {
        // Programs may wait in a prefix for its creation.
        let inside = self.has_shown.load(Relaxed).then(|| {
            Vec::from_iter(self.processes_inside().flat_map(|process| self.scopes(process, &[process])))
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
            let has_unseen = self.hides_chdir() || tree.holders.working_dirs.contains_key(&Scope::Unseen);
            tree.mark_holders_stale(inside.into_iter().chain(has_unseen.then_some(Scope::Unseen)));
            self.host.invalidate(ROOT);
        }
    }

    fn processes_inside(&self) -> impl Iterator<Item = u32> {
        self.host.processes().into_iter().filter(|process| self.host.works_in_mount(*process) == Some(true))
    }

    /// A thread's process, and that one's ancestors.
    fn lineage(&self, thread: u32) -> Vec<u32> {
        let parent = |process: &u32| Some(self.host.parent_of(*process)).filter(|parent| *parent != 0);
        std::iter::successors(Some(self.host.process_of(thread)), parent).take(LINEAGE_MAX).collect()
    }

    /// From the narrowest.
    fn scopes(&self, thread: u32, lineage: &[u32]) -> Vec<Scope> {
        let wide = [Scope::Session(self.host.session_of(thread)), Scope::Host];
        lineage.iter().copied().map(Scope::Process).chain(wide).collect()
    }

    /// Whether each path must ask for the root's attributes, because nothing else shows that a process enters.
    pub(super) fn watches_root(&self) -> bool {
        self.hides_chdir() && self.tree.lock().holders.has_scopes()
    }

    /// Whether a thread's working directory is stale, if that is in the mount. The answer outlasts its ancestors.
    fn inherit_verdict(&self, thread: u32, lineage: &[u32]) -> bool {
        let (scopes, mut tree) = (self.scopes(thread, lineage), self.tree());
        let is_stale = tree.holders.is_stale(&scopes);
        tree.set_working_dir(scopes[0], is_stale.filter(|_| lineage[0] != 0));
        is_stale == Some(true)
    }

    /// Notes that processes are outside the mount, or have ended. Their children may still be in it.
    fn note_left(&self, processes: &[u32]) {
        if self.tree.lock().holders.stale_processes().any(|stale| processes.contains(&stale)) {
            self.processes_inside()
                .for_each(|inside| _ = self.inherit_verdict(inside, &self.lineage(inside)));
        }
        let mut tree = self.tree();
        processes.iter().for_each(|process| tree.set_working_dir(Scope::Process(*process), Some(false)));
    }

    /// Fails if the calling thread holds a directory from before a replacement.
    pub(super) fn expect_current_caller(&self, thread: u32) -> Result<()> {
        let refuse = |remedy: String| {
            Err(Failure::new(
                Errno::ESTALE,
                format!("another host has replaced the mounted prefix: {remedy}"),
            ))
        };
        let (lineage, epoch) = (self.lineage(thread), self.with_inode(ROOT, |root| root.using.epoch)?);
        if let Some(opener) = self.tree.lock().holders.stale_opener(&lineage) {
            return refuse(format!("process {opener} must close its directories in the mount"));
        }
        match self.host.works_in_mount(thread) {
            Some(true) if self.inherit_verdict(thread, &lineage) => {
                return refuse(format!("process {} must leave the mount", lineage[0]));
            }
            None if self.tree.lock().holders.is_stale(&[Scope::Unseen]) == Some(true) => {
                return refuse(UNSEEN_REMEDY.into());
            }
            // It may be about to enter.
            Some(false) if self.watches_root() => self.note_entered(thread),
            _ => {}
        }
        let mut tree = self.tree();
        if tree.using(ROOT).is_some_and(|root| root.epoch == epoch) {
            tree.holders.admit(thread);
        }
        Ok(())
    }

    /// Notes a `chdir` of a thread that is not stale.
    pub(super) fn note_entered(&self, thread: u32) {
        if !self.has_prefix() {
            return;
        }
        if self.host.works_in_mount(thread).is_none() {
            let mut tree = self.tree();
            let is_stale = tree.holders.is_stale(&[Scope::Unseen]);
            tree.set_working_dir(Scope::Unseen, is_stale.or(Some(false)));
        } else if self.tree.lock().holders.has_scopes() {
            let own = [self.host.process_of(thread)];
            self.note_left(&own);
            let (scopes, mut tree) = (self.scopes(thread, &own), self.tree());
            scopes.into_iter().for_each(|scope| tree.set_working_dir(scope, Some(false)));
        }
    }

    /// Follows the stale processes, and forgets all scopes after the last one.
    pub(super) fn prune_holders(&self) {
        let mut left = Vec::from_iter(self.tree.lock().holders.stale_processes());
        left.retain(|process| self.host.works_in_mount(*process) == Some(false));
        self.note_left(&left);
        let known = self.tree.lock().holders.working_dirs.clone();
        let has_ended =
            |scope: &Scope| matches!(scope, Scope::Process(process) if self.host.process_of(*process) == 0);
        let ended = Vec::from_iter(known.keys().copied().filter(has_ended));
        let mut tree = self.tree();
        if tree.holders.stale_processes().next().is_none() {
            known
                .into_keys()
                .filter(|scope| *scope != Scope::Unseen)
                .for_each(|scope| tree.set_working_dir(scope, None));
        }
        for scope in ended {
            // The children of a stale one get their verdicts in the next round.
            let is_stale = tree.holders.is_stale(&[scope]);
            tree.set_working_dir(scope, is_stale.filter(|is_stale| *is_stale));
        }
        tree.holders.reset();
    }
}
