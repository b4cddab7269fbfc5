//! Creates and deletes names. Other hosts see an empty directory by its *marker*: an empty object with the key `dir/`.

use std::sync::Arc;

use super::dir_times::MANY_KEYS;
use super::dirs::as_stale;
use super::lookup::{Meaning, Named};
use super::recent::digest;
use super::state::{FileSystem, Request};
use crate::path_locks::Mode;
use crate::{Creator, Entry, Errno, Expect, Failure, Page, Result, Retry, SECOND_NS, Tree, path};

/// Directories without a marker or an object that a mount keeps in memory.
const OWN_NAMES_MAX: usize = 100_000;
/// How long the count of a directory's keys holds. Another host may replace the directory.
const COUNT_TTL_NS: u64 = SECOND_NS;

impl FileSystem {
    /// Creates a directory. Of two hosts, one gets `EEXIST`.
    pub fn make_dir(&self, name: (u64, &[u8]), request: Request) -> Result<Named> {
        self.check_parent(name.0)?;
        let (path, lock) = self.lock_name(Mode::Exclusive, name)?;
        let has_marker = self.store_marker(&path, Creator::Mkdir(self.token(request)))?;
        if has_marker {
            self.expect_no_rival(&path, true, request.thread)?;
        }
        let mut tree = self.tree();
        if !has_marker && tree.own_count() >= OWN_NAMES_MAX {
            return Err(Failure::new(
                Errno::ENOSPC,
                format!("the mount has {OWN_NAMES_MAX} empty directories"),
            ));
        }
        let node = self.enter(&mut tree, &path, &Meaning::Dir(None)).node;
        tree.edit(node, |dir| (dir.is_made, dir.modified_ns) = (!has_marker, self.host.wall_ns()));
        self.touch_parent(&mut tree, &path);
        self.note(&path, Some(Entry::Dir));
        // With this page, files can be created in it while listings fail.
        self.listings.lock().add(&path, Arc::new(Page::new(("", None), self.host.now_ns(), [])));
        let named = self.named(&tree, node);
        drop((tree, lock));
        drop(self.check_stamp(node));
        Ok(named)
    }

    /// A file and a directory claim one name under two keys. Each creator checks the other key afterwards, so at most one wins.
    pub(super) fn expect_no_rival(&self, path: &str, is_dir: bool, thread: u32) -> Result<()> {
        let (marker, asked_ns) =
            (path::marker(path), self.with_caller(thread, |caller| caller.claim(digest(path))));
        let (claimed, rival) = if is_dir { (&*marker, path) } else { (path, &*marker) };
        if asked_ns.is_some_and(|asked_ns| self.is_unwritten_since(rival, asked_ns))
            || !matches!(self.cluster.head(rival, false, Retry::Never), Ok(Some(_)))
        {
            return Ok(());
        }
        self.cluster.delete(claimed, &Expect::Any, None).and(Err(Errno::EEXIST.into()))
    }

    /// Returns `false` if the origin cannot have such keys.
    fn store_marker(&self, dir: &str, creator: Creator) -> Result<bool> {
        let marker = Some(path::marker(dir)).filter(|marker| self.fits(marker)).ok_or(Errno::ENAMETOOLONG)?;
        match self.cluster.create(&marker, creator) {
            Err(Failure { errno: Errno::EINVAL | Errno::EOPNOTSUPP, .. }) => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Counts a path off the keys of its directory. Returns how many are left, if they were counted lately.
    fn count_off(&self, path: &str) -> Option<u32> {
        let (dir, mut tree) = (path::split(path).0, self.tree());
        if dir.is_empty() {
            return Some(MANY_KEYS);
        }
        let node = tree.named(dir)?;
        let using = tree.using(node).filter(|using| self.host.now_ns() < using.counted_ns + COUNT_TTL_NS)?;
        using.keys = using.keys.saturating_sub(1);
        Some(using.keys)
    }

    /// Gives a path's directory a marker, if it would vanish with that path. Failing that, it stays in this mount.
    pub(super) fn keep_parent(&self, path: &str, request: Request) {
        if self.count_off(path).is_none_or(|left| left < MANY_KEYS) {
            self.mark_parent_if_alone(path, request);
        }
    }

    /// The same around a file's deletion. If other keys were counted lately, the listing only looks for other hosts that have
    /// deleted them since, and so the deletion does not wait for it.
    fn keep_parent_of_deleted(
        &self,
        path: &str,
        request: Request,
        delete: impl Fn() -> Result<()> + Sync,
    ) -> Result<()> {
        let mark = || self.mark_parent_if_alone(path, request);
        match self.count_off(path) {
            Some(MANY_KEYS..) => {}
            Some(1..) if self.cluster.is_remote() => return self.together(mark, delete).1,
            _ => mark(),
        }
        delete()
    }

    fn mark_parent_if_alone(&self, path: &str, request: Request) {
        let (dir, name) = path::split(path);
        // The successor of a stale directory may have no inode.
        let node = self.tree().named(dir).unwrap_or(0);
        if let Ok(page) = self.first_page(dir, Retry::Never) {
            let is_listed =
                page.until().is_some() || page.get(name).or(page.get(&path::marker(name))).is_some();
            let mut tree = self.tree();
            self.note_page(&mut tree, node, &page);
            tree.using(node)
                .into_iter()
                .for_each(|using| using.keys -= u32::from(is_listed && using.keys > 0));
            if page.has_marker || page.count() > usize::from(is_listed) {
                return;
            }
        }
        let stored = self.store_marker(dir, Creator::Other(self.token(request)));
        if !stored.unwrap_or_else(|failure| failure.errno == Errno::EEXIST) {
            let mut tree = self.tree();
            let has_room = tree.own_count() < OWN_NAMES_MAX;
            tree.edit(node, |dir| dir.is_made = has_room);
        }
    }

    /// Notes that a path has no meaning any more.
    pub(super) fn note_removed(&self, tree: &mut Tree, path: &str) {
        tree.remove(path);
        self.touch_parent(tree, path);
        self.end_notices(path);
        self.note(path, None);
    }

    /// Deletes a file. If its upload has failed and it is no log, only the unsaved changes are dropped, and the earlier object stays.
    pub fn unlink(&self, name: (u64, &[u8]), request: Request) -> Result<()> {
        self.check_parent(name.0)?;
        let path = self.path_in(name)?;
        let has_failed = self.failed_at(&path).is_some();
        if !has_failed {
            self.upload_deferred();
            self.spare_checkpoints(&path, &[])?;
        }
        let (path, lock) = self.lock_name(Mode::Exclusive, name)?;
        match self.failed_at(&path) {
            Some(node) => return self.discard_failed(node, &path),
            // A retry has stored it meanwhile, so this is a real deletion.
            None if has_failed => {
                drop(lock);
                return self.unlink(name, request);
            }
            None => {}
        }
        let (since, node) = (self.checked_index(&[&path]), self.tree().named(&path).unwrap_or(0));
        if node == 0 && request.is_resent {
            return Ok(());
        }
        if self.with_draft(node, |draft| draft.expect == Expect::Absent && draft.in_doubt.is_none())
            == Some(true)
        {
            self.keep_parent(&path, request);
        } else {
            self.keep_open_files(&path, None)?;
            let delete = || self.cluster.delete(&path, &Expect::Any, since);
            self.keep_parent_of_deleted(&path, request, delete).map_err(as_stale)?;
        }
        self.note_deleted(&path);
        Ok(())
    }

    fn note_deleted(&self, path: &str) {
        let mut tree = self.tree();
        self.note_removed(&mut tree, path);
        if !path.contains('/') {
            tree.set_last_filled(None);
        }
    }

    /// Fails with `ENOTEMPTY` unless the directory is empty at this moment. Returns whether it has a marker.
    pub(super) fn expect_empty(&self, path: &str) -> Result<bool> {
        let page = self.first_page(path, Retry::UntilTimeout)?;
        if self.tree().has_own_below(path) || page.count() > 0 {
            return Err(Errno::ENOTEMPTY.into());
        }
        Ok(page.has_marker)
    }

    /// Deletes an empty directory.
    pub fn remove_dir(&self, name: (u64, &[u8]), request: Request) -> Result<()> {
        self.check_parent(name.0)?;
        let (path, _lock) = self.lock_name(Mode::Exclusive, name)?;
        let (since, has_marker) = (self.checked_index(&[&path]), self.expect_empty(&path)?);
        self.keep_parent(&path, request);
        if has_marker {
            self.cluster.delete(&path::marker(&path), &Expect::Any, since).map_err(as_stale)?;
        }
        self.note_deleted(&path);
        self.cluster.report_removal(&path).unwrap_or_else(|failure| self.host.warn(&failure));
        Ok(())
    }
}
