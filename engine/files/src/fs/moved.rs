//! A file that is being written follows its directory when another host renames that.
//!
//! The rename cannot move bytes that are still in a staging file. So each upload tells when its file was opened, and the
//! cluster refuses it with `EREMCHG` if the path is outdated. A call that decides by such a path checks it first.

use super::{FileSystem, ROUNDS_MAX};
use crate::path_locks::Mode;
use crate::{Errno, Inode, Outage, Result, Retry, path};

impl FileSystem {
    /// Locks a file's path and runs an upload, again under the new path if the file has moved.
    pub(super) fn with_current_path(&self, node: u64, upload: impl Fn() -> Result<()>) -> Result<()> {
        self.with_waiting(|| self.spare_successor(node))?;
        for _ in 0..ROUNDS_MAX {
            match self.lock_node(Mode::Exclusive, node).and_then(|_lock| upload()) {
                Err(failure) if failure.errno == Errno::EREMCHG => {
                    _ = self.follow_rename(node, Retry::UntilTimeout)?
                }
                done => return done,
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
        self.poll_held_dirs();
        self.prune_holders();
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

    /// After this mount's own rename to `to`: only later renames concern the files that it has moved.
    pub(super) fn watch_renames(&self, to: &str) {
        let nodes = self.tree().in_use_within(to);
        for (node, path) in nodes {
            if self.with_draft(node, |draft| draft.opened.is_none()) == Some(true)
                && let Ok(allowance) = self.cluster.check(&path, 0, Retry::Never)
            {
                self.edit_draft(node, |draft| draft.opened = allowance.index);
            }
        }
    }
}
