//! Renames and links. The cluster copies first and deletes second, so a crash may leave both names, and never none.

use super::dirs::as_stale;
use super::lookup::{Meaning, Named};
use super::state::{FileSystem, Request};
use super::upload::Occasion;
use crate::path_locks::Mode;
use crate::{Draft, Entry, Errno, Expect, Failure, Inode, Result, Retry, Stored, Transfer, Tree, path};

impl FileSystem {
    /// Renames a file or a directory. When it returns, a file's content is stored under the new name.
    pub fn rename(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
        is_exclusive: bool,
        request: Request,
    ) -> Result<()> {
        let paths = || Ok([self.path_in(from)?, self.path_in(to)?]);
        self.check_parent(from.0)?;
        if to.0 != from.0 {
            self.check_parent(to.0)?;
        }
        let [old, new] = paths()?;
        // The kernel has just looked up a file, but it caches the names of directories.
        let node = self.tree().named(&old).unwrap_or(0);
        if self.with_inode(node, |inode| inode.is_dir).unwrap_or(false) {
            self.follow_each(|_| true, Retry::UntilTimeout)?;
            // An earlier attempt may have renamed it.
            if !request.is_resent {
                self.check_current(node)?;
            }
        } else if self.tree().named(&new).is_some() {
            self.spare_checkpoints(&new, &[&old, &new])?;
        }
        // The new name may announce that a log is complete.
        self.upload_deferred();
        let ([from, to], lock) = self.lock(Mode::Exclusive, paths)?;
        let Some(node) = self.tree().named(&from) else {
            return if request.is_resent { Ok(()) } else { Err(Errno::ESTALE.into()) };
        };
        let since = self.checked_index(&[&from, &to]);
        if !path::is_within(&to, path::split(&from).0) {
            self.keep_parent(&from, request);
        }
        if self.with_draft(node, |draft| draft.in_doubt.is_some()) == Some(true) {
            // Otherwise its object would stay under the old name. After a conflict, the rename is the way out.
            self.upload(node, Occasion::Retry)
                .or_else(|failure| if failure.outage.is_some() { Err(failure) } else { Ok(()) })?;
        }
        let inode = self.with_inode(node, Inode::clone)?;
        if inode.is_dir {
            self.rename_dir((&from, &to), since, request).map_err(as_stale)?;
            self.watch_renames(&to);
            drop(lock);
            self.restamp(&to);
            return Ok(());
        }
        self.keep_open_files(&to, None)?;
        let transfer =
            Transfer { from: &from, to: &to, size: inode.size(), is_exclusive, is_move: true, since };
        match inode.changed() {
            Some(draft) if draft.is_whole && !(draft.only_appends() && draft.sent > 0) => {
                self.rename_draft(node, draft, transfer, request)
            }
            _ => self.rename_object(node, transfer, request),
        }
        .map_err(as_stale)
        .inspect(|()| self.watch_renames(&to))
    }

    /// Uploads an unsaved file straight to its new name. Savers that ignore `close` check this call.
    fn rename_draft(&self, node: u64, draft: &Draft, transfer: Transfer<'_>, request: Request) -> Result<()> {
        let Transfer { from, to, is_exclusive, .. } = transfer;
        let stored = self.upload_as(node, draft, to, (is_exclusive, request.is_resent))?;
        if draft.expect != Expect::Absent {
            self.keep_open_files(from, Some(node))?;
            self.cluster.delete(from, &draft.expect, None)?;
        }
        self.staging.set_manifest(draft.file, None)?;
        let mut tree = self.tree();
        self.note_renamed(&mut tree, from, to, Entry::File(stored.version));
        self.note_uploaded(&mut tree, node, &stored, draft.len);
        Ok(())
    }

    fn rename_object(&self, node: u64, transfer: Transfer<'_>, request: Request) -> Result<()> {
        let (new, etag) = self.copy(node, transfer, request)?;
        let mut tree = self.tree();
        self.note_renamed(&mut tree, transfer.from, transfer.to, Entry::File(new.version));
        self.note_moved(&mut tree, node, &etag, &new);
        Ok(())
    }

    /// Uploads a file's changes, and copies it. Returns the copy, and the ETag of its source.
    fn copy(&self, node: u64, transfer: Transfer<'_>, request: Request) -> Result<(Stored, String)> {
        self.upload(node, Occasion::Sync)?;
        let old = self.with_inode(node, Inode::object)?.unwrap_or_default();
        let failure = match self.cluster.copy(transfer) {
            Err(failure @ Failure { errno: Errno::ENOENT | Errno::EEXIST, .. })
                if failure.may_have_effect || request.is_resent =>
            {
                failure
            }
            copied => return copied,
        };
        // An earlier attempt may have succeeded. An origin can give its copy another ETag.
        let is_gone = failure.errno == Errno::ENOENT;
        let is_copy = |new: &Stored| new.is_copy_of(&old) || is_gone && new.version.size == old.version.size;
        let new =
            self.cluster.head(transfer.to, false, Retry::UntilTimeout)?.filter(is_copy).ok_or(failure)?;
        if transfer.is_move && !is_gone {
            self.cluster.delete(transfer.from, &Expect::of(Some(&old)), None)?;
        }
        let etag = new.etag.clone();
        Ok((new, etag))
    }

    fn rename_dir(&self, (from, to): (&str, &str), since: Option<u64>, request: Request) -> Result<()> {
        if self.tree().has_own_below(to) {
            return Err(Errno::ENOTEMPTY.into());
        }
        let head = |path: &str| self.cluster.head(path, false, Retry::UntilTimeout);
        let (nodes, mut open) = (self.tree().in_use_within(from), Vec::new());
        for (node, path) in nodes {
            // Its `close` may have failed while this call waited for the lock.
            if self.failed_at(&path) == Some(node) {
                self.clear_backlog(node, Occasion::Retry)?;
            }
            if self.with_draft(node, |draft| draft.in_doubt.is_some()) == Some(true) {
                self.upload(node, Occasion::Retry)?;
            }
            open.push((node, [to, &path[from.len()..]].concat(), head(&path)?));
        }
        self.move_objects((from, to), since, request)?;
        // The rename has succeeded. An open file whose new version stays unknown gets an error of its own.
        let moved = Vec::from_iter(
            open.into_iter().filter_map(|(node, path, old)| Some((node, old, head(&path).ok()??))),
        );
        let mut tree = self.tree();
        for dir in [from, to] {
            self.listings.lock().forget_within(dir, self.host.now_ns());
        }
        self.note_renamed(&mut tree, from, to, Entry::Dir);
        for (node, old, new) in &moved {
            // An origin can give its copy another ETag.
            let source = old.as_ref().filter(|old| old.version.size == new.version.size).unwrap_or(new);
            self.note_moved(&mut tree, *node, &source.etag, new);
        }
        Ok(())
    }

    fn move_objects(&self, (from, to): (&str, &str), since: Option<u64>, request: Request) -> Result<()> {
        let is_own = |tree: &Tree| tree.own(from).is_some() || tree.has_own_below(from);
        match self.cluster.rename_dir(from, to, self.token(request), since) {
            Err(failure) if failure.errno == Errno::ENOENT && is_own(&self.tree()) => {
                self.expect_empty(to).map(drop)
            }
            renamed => renamed,
        }
    }

    fn note_renamed(&self, tree: &mut Tree, from: &str, to: &str, entry: Entry) {
        tree.rename(from, to);
        self.note_removed(tree, from);
        self.touch_parent(tree, to);
        self.end_notices(to);
        self.note(to, Some(entry));
    }

    /// Publishes a file under a name that must be free. The new name is a copy, and gets its own inode.
    pub fn link(&self, node: u64, to: (u64, &[u8]), request: Request) -> Result<Named> {
        self.check_parent_of(node).and_then(|()| self.check_parent(to.0))?;
        let ([from, to], _lock) =
            self.lock(Mode::Exclusive, || Ok([self.path_of(node)?, self.path_in(to)?]))?;
        // `git clone` and `cp -l` mirror a tree, and need one inode for both names. After this error, git copies.
        if path::split(&from).1 == path::split(&to).1 {
            return Err(Errno::EPERM.into());
        }
        let (number, caller) =
            (self.with_inode(node, |inode| inode.number)?, self.host.process_of(request.thread));
        let writers = Vec::from_iter(
            self.tree()
                .handles
                .values()
                .filter(|handle| handle.node == node)
                .filter_map(|handle| handle.writer),
        );
        if writers.into_iter().any(|writer| writer != caller && self.host.can_write(writer, number)) {
            return Err(Failure::new(
                Errno::EPERM,
                format!("{from} cannot be linked while another process writes it"),
            ));
        }
        let size =
            self.with_inode(node, |inode| inode.is_named().then(|| inode.size()))?.ok_or(Errno::ESTALE)?;
        let since = self.checked_index(&[&from, &to]);
        let transfer = Transfer { from: &from, to: &to, size, is_exclusive: true, is_move: false, since };
        let (new, _) = self.copy(node, transfer, request).map_err(as_stale)?;
        self.edit_draft(node, |draft| draft.is_linked = true);
        let mut tree = self.tree();
        self.touch_parent(&mut tree, &to);
        self.note(&to, Some(Entry::File(new.version)));
        Ok(self.enter(&mut tree, &to, &Meaning::File(new)))
    }
}
