//! A file that is being written follows its directory when another host renames that.
//!
//! The rename cannot move bytes that are still in a staging file. So each upload tells when its file was opened, and the
//! cluster refuses it with `EREMCHG` if the path is outdated.

use super::{FileSystem, ROUNDS_MAX};
use crate::path_locks::Mode;
use crate::{Errno, Result, Retry};

impl FileSystem {
    /// Locks a file's path and runs an upload, again under the new path if the file has moved.
    pub(super) fn with_current_path(&self, node: u64, upload: impl Fn() -> Result<()>) -> Result<()> {
        for _ in 0..ROUNDS_MAX {
            match self.lock_node(Mode::Exclusive, node).and_then(|_lock| upload()) {
                Err(failure) if failure.errno == Errno::EREMCHG => self.follow_rename(node)?,
                done => return done,
            }
        }
        Err(Errno::EREMCHG.into())
    }

    /// Gives an inode its new path. The caller holds no lock.
    fn follow_rename(&self, node: u64) -> Result<()> {
        let place = || {
            self.with_inode(node, |inode| {
                (inode.path().to_owned(), inode.draft.as_ref().and_then(|draft| draft.opened))
            })
        };
        let (from, Some(opened)) = place()? else { return Ok(()) };
        self.cluster.return_delegation(&from);
        let (to, index) = self.cluster.moved_to(&from, opened)?;
        let _lock = self.lock(Mode::Exclusive, || Ok([from.clone(), to.clone()]))?;
        if place()? != (from, Some(opened)) {
            return Ok(());
        }
        let (copy, mut tree) = (self.cluster.head(&to, false, Retry::UntilTimeout)?, self.tree());
        let is_free = tree.own(&to).is_none_or(|own| own == node);
        tree.set_path(node, &to, is_free);
        tree.edit(node, |inode| inode.draft.as_mut().map(|draft| draft.opened = Some(index)));
        copy.iter().for_each(|copy| self.note_moved(&mut tree, node, &copy.etag, copy));
        drop(tree);
        self.save_manifest(node)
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
