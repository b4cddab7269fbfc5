//! An open file follows the renames of other hosts. Those copy objects, so the mount has to find the copy.
//!
//! | the mount notices | by |
//! |---|---|
//! | the rename of a written file's directory | its log index. Each upload tells when its file was opened, and the cluster refuses it with `EREMCHG` if the path is outdated. A call that decides by such a path checks it first |
//! | any other rename | a read or a conditional upload that misses its object. The mount then searches the destinations of recent renames for the same ETag |

use super::state::{FileSystem, ROUNDS_MAX};
use crate::path_locks::Mode;
use crate::{Errno, Expect, Failure, Inode, Outage, Result, Retry, SECOND_NS, Stored, path};

/// The most paths at which an object is searched.
const SEARCHED_MAX: usize = 64;

impl FileSystem {
    /// Locks a file's path and runs an upload, again under the new path if the file has moved.
    pub(super) fn with_current_path(&self, node: u64, upload: impl Fn() -> Result<()>) -> Result<()> {
        self.with_waiting(|| self.spare_successor(node))?;
        for _ in 0..ROUNDS_MAX {
            match self.lock_node(Mode::Exclusive, node).and_then(|_lock| upload()) {
                Err(failure) if failure.errno == Errno::EREMCHG => {
                    _ = self.follow_rename(node, Retry::UntilTimeout)?
                }
                done => return done.inspect(|()| self.show_merged(node)),
            }
        }
        Err(Errno::EREMCHG.into())
    }

    /// Updates the paths of the drafts that are at or below `path`, or that may have moved there. The caller holds no lock.
    pub(super) fn follow_renames(&self, path: &str, retry: Retry) -> Result<()> {
        let is_within = |own: &str| path::is_within(own, path) || path.is_empty() && self.has_prefix();
        self.follow_each(|own| is_within(own) || path::split(own).1 == path::split(path).1, retry)
    }

    /// The same for all drafts, because the cluster forgets old renames.
    pub fn poll_renames(&self) {
        drop(self.follow_each(|_| true, Retry::Never));
    }

    /// Takes one request, unless there was a rename. A failed upload must stay accessible in an outage, and its retries follow.
    pub(super) fn follow_each(&self, is_meant: impl Fn(&str) -> bool, retry: Retry) -> Result<()> {
        if !self.options.is_writable {
            return Ok(());
        }
        let drafts = Vec::from_iter(self.tree().drafts().filter_map(|(node, inode, draft)| {
            let is_live = !inode.is_removed && !draft.is_abandoned && draft.error.is_none();
            Some((node, draft.opened.filter(|_| is_live && is_meant(inode.path()))?))
        }));
        let mut last_rename = u64::MAX;
        for (node, opened) in drafts {
            match (opened < last_rename).then(|| self.follow_rename(node, retry)) {
                Some(Ok(Some(index))) => last_rename = index,
                Some(Err(failure)) if failure.outage == Some(Outage::Cluster) && retry == Retry::Never => {
                    break;
                }
                Some(Err(failure)) if failure.outage.is_some() || failure.errno == Errno::EINTR => {
                    return Err(failure);
                }
                // The file's own upload reports a refusal.
                _ => {}
            }
        }
        Ok(())
    }

    /// Gives an inode its present path. Returns the present index, if it has asked. The caller holds no lock.
    pub(super) fn follow_rename(&self, node: u64, retry: Retry) -> Result<Option<u64>> {
        let (from, Some(opened)) = self.with_inode(node, |inode| {
            (inode.path().to_owned(), inode.draft.as_ref().and_then(|draft| draft.opened))
        })?
        else {
            return Ok(None);
        };
        let is_same = |inode: &Inode| {
            inode.path() == from && inode.draft.as_ref().is_some_and(|draft| draft.opened == Some(opened))
        };
        let (to, index) = self.cluster.locate(&from, opened, retry)?;
        let stamp = |inode: &mut Inode| inode.draft.iter_mut().for_each(|draft| draft.opened = Some(index));
        let Some(to) = to else {
            if index > opened {
                self.tree().edit(node, |inode| is_same(inode).then(|| stamp(inode)));
            }
            return Ok(Some(index));
        };
        if to == from {
            return Ok(None);
        }
        let _lock = self.lock(Mode::Exclusive, || Ok([from.clone(), to.clone()]))?;
        if !self.with_inode(node, is_same)? {
            return Ok(None);
        }
        let copy = match self.cluster.head(&to, false, retry) {
            // The upload reports that. Until then the file must not hide its successor.
            Err(failure) if failure.errno == Errno::EACCES => None,
            copy => copy?,
        };
        let mut tree = self.tree();
        let is_free = tree.own(&to).is_none_or(|own| own == node);
        tree.set_path(node, &to, is_free);
        tree.edit(node, stamp);
        copy.iter().for_each(|copy| self.note_moved(&mut tree, node, &copy.etag, copy));
        drop(tree);
        // Lookups recall the old delegation first, and then the new one.
        if self.with_draft(node, |draft| draft.backlog.is_some()) == Some(true) {
            self.cluster.delegate(&to, Some(index));
            self.cluster.return_delegation(&from);
        }
        self.save_manifest(node).map(|()| Some(index).filter(|index| *index > opened))
    }

    /// After files have got their paths at or below `to`: only later renames concern them.
    pub(super) fn watch_renames(&self, to: &str) {
        let nodes = self.tree().in_use_within(to);
        for (node, path) in nodes {
            if self.with_draft(node, |draft| draft.opened.is_none()) == Some(true)
                && let Ok(allowance) = self.cluster.check(&path, 0, Retry::Never)
            {
                self.edit_draft(node, |draft| draft.opened = allowance.index);
            }
            self.save_manifest(node).unwrap_or_else(|failure| self.host.warn(&failure));
        }
    }

    /// Searches the bytes of an object that its path may have lost. Returns their path and object.
    fn find_copy(
        &self,
        path: &str,
        old: &Stored,
        is_written: bool,
        retry: Retry,
    ) -> Result<Option<(String, Stored)>> {
        // Any equal object serves a reader, but a writer must not change one that an earlier rename has made.
        let is_copy = |now: &Stored| {
            (now.is_copy_of(old) || now.contains(&old.at(path)))
                && (!is_written || now.version.modified_ns >= old.version.modified_ns)
        };
        let mut paths = vec![path.to_owned()];
        for at in 0..SEARCHED_MAX {
            let Some(next) = paths.get(at).cloned() else { break };
            match self.cluster.head(&next, false, retry) {
                Ok(Some(now)) if is_copy(&now) => return Ok(Some((next, now))),
                Err(Failure { errno: Errno::EACCES, .. }) => continue,
                answer => drop(answer?),
            }
            let mut later = self.cluster.destinations(&next)?;
            later.retain(|path| !paths.contains(path));
            paths.append(&mut later);
        }
        Ok(None)
    }

    /// Lets an inode go on with the copy of its object. Returns whether it now has another source.
    pub(super) fn follow_copy(&self, node: u64, retry: Retry) -> Result<bool> {
        let (path, Some(old), is_written) = self.with_inode(node, |inode| {
            (
                inode.path().to_owned(),
                inode.object().filter(|_| !inode.is_removed),
                inode.using.writers > 0 || inode.changed().is_some(),
            )
        })?
        else {
            return Ok(false);
        };
        let Some((to, copy)) = self.find_copy(&path, &old, is_written, retry)? else { return Ok(false) };
        let (mut tree, source) = (self.tree(), Some(old.at(&path)));
        if tree.get(node).and_then(Inode::source) != source {
            return Ok(true);
        }
        if to != path {
            let is_named = is_written && tree.own(&to).is_none();
            tree.set_path(node, &to, is_named);
        }
        tree.edit(node, |inode| {
            // A log that has grown is known by its ID.
            if copy.is_copy_of(&old) {
                inode.pin(&copy);
                inode.draft.iter_mut().for_each(|draft| draft.expect = Expect::of(Some(&copy)));
            }
            inode.draft.iter_mut().for_each(|draft| draft.opened = draft.opened.filter(|_| to == path));
        });
        let is_changed = tree.get(node).and_then(Inode::source) != source;
        drop(tree);
        self.watch_renames(&to);
        Ok(is_changed)
    }

    /// Lets an open file grow with the appends of other hosts. It asks at most once a second.
    pub(super) fn follow(&self, node: u64) {
        let now_ns = self.host.now_ns();
        let is_due = |inode: &Inode| {
            inode.using.handles > inode.using.passed
                && !inode.is_removed
                && inode.changed().is_none()
                && inode.using.checked_ns + SECOND_NS < now_ns
        };
        if self.options.ttl.is_none() || !self.with_inode(node, is_due).unwrap_or(false) {
            return;
        }
        self.tree().using(node).into_iter().for_each(|using| using.checked_ns = now_ns);
        let Ok(([path], _lock)) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?])) else { return };
        let Ok(now) = self.cluster.head(&path, false, Retry::Never) else { return };
        let is_followed = now.is_some_and(|now| self.advance(&mut self.tree(), node, &now));
        if !is_followed
            && self.with_inode(node, |inode| inode.log.is_some() && inode.draft.is_none()).unwrap_or(false)
        {
            drop(self.follow_copy(node, Retry::Never));
        }
    }

    /// Before the upload of an open file whose directory may have been removed. The caller holds no lock.
    pub(super) fn spare_successor(&self, node: u64) -> Result<()> {
        let dir_of = || {
            let is_open = |inode: &Inode| inode.unsaved().is_some_and(|draft| draft.backlog.is_none());
            self.with_inode(node, |inode| is_open(inode).then_some(inode.using.dir)).ok()?
        };
        let Some(dir) = dir_of() else { return Ok(()) };
        self.check_stamp(dir)?;
        // After a rename, the file follows.
        if !self.with_inode(dir, Inode::is_stale_dir).unwrap_or(false)
            || !matches!(self.follow_rename(node, Retry::Never), Ok(Some(_)))
        {
            return Ok(());
        }
        let ([path], _lock) = self.lock(Mode::Exclusive, || Ok([self.path_of(node)?]))?;
        // The file may have been moved out of its directory first.
        if dir_of() != Some(dir) || self.follow_copy(node, Retry::Never).unwrap_or(false) {
            return Ok(());
        }
        if self.with_draft(node, |draft| draft.expect == Expect::Absent) == Some(true) {
            // The other host has not seen this file, so it is kept. But it replaces nothing.
            self.edit_draft(node, |draft| draft.is_truncated = false);
            self.tree().using(node).into_iter().for_each(|using| using.dir = 0);
            return Ok(());
        }
        self.abandon(node);
        let why = format!("{path} is not stored, because another host has deleted it with its directory");
        Err(Failure::new(Errno::ESTALE, why))
    }
}
