//! Keeps a program that holds a directory, by a descriptor or as its working directory, out of that directory's successor.
//!
//! A directory is only a path. After another host has renamed or removed it and made a new one, relative calls would read,
//! replace and delete the new files. So each lookup below a held directory asks whether that still has its path. If not,
//! the inode loses its name and gives `ESTALE`. The kernel repeats a call that has a path, and gets the successor.
//! A read-only mount asks only [when it meets a change](super::cached_dirs), and [the root](super::mount_point) keeps its name.

use super::mount_point::REPLACED_ROOT;
use super::{FileSystem, SECOND_NS};
use crate::holders::OpenDir;
use crate::inode::{Hold, is_write_time};
use crate::path_locks::Mode;
use crate::{
    DirCheck, DirStamp, Entry, Errno, Expect, Failure, Inode, Outage, PageQuery, ROOT, Result, Retry, Tree,
    path,
};

/// Requests of one poll.
const POLLED_MAX: usize = 64;

/// For a change that a rename has overtaken. The kernel looks its names up again, which fails below a held directory.
pub(super) fn as_stale(failure: Failure) -> Failure {
    if failure.errno == Errno::EREMCHG { Failure { errno: Errno::ESTALE, ..failure } } else { failure }
}

impl FileSystem {
    /// Notes a `chdir`, which the kernel reports as an `access`. It reports no end, and children inherit the directory.
    pub fn change_dir(&self, node: u64, thread: u32) -> Result<()> {
        if !self.holds_dirs() || !self.with_inode(node, |inode| inode.is_dir)? {
            return Ok(());
        }
        match self.options.is_writable {
            true => self.with_waiting(|| self.check_held(node, &self.path_of(node)?))?,
            false => drop(self.revalidate_cached_dir(node, thread)?),
        }
        self.note_entered(thread);
        self.hold_working_dir(node)
    }

    /// A program holds these too, because the kernel resolves `..` by itself. `find` and `rm` climb out of deep trees that way.
    fn dirs_above(&self, tree: &Tree, node: u64) -> Vec<u64> {
        let path = tree.get(node).map_or("", Inode::path);
        self.replaceable_dirs(path).filter(|dir| *dir != path).filter_map(|dir| tree.named(dir)).collect()
    }

    /// Those at and above a path, from the top.
    pub(super) fn replaceable_dirs<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        let root = self.has_prefix().then_some("");
        root.into_iter().chain(path::ancestors(path)).chain(Some(path).filter(|path| !path.is_empty()))
    }

    fn hold_working_dir(&self, node: u64) -> Result<()> {
        let above = self.dirs_above(&self.tree(), node);
        above
            .into_iter()
            .chain([node])
            .try_for_each(|dir| self.hold(dir, |hold| hold.is_working_dir = true).map(drop))
    }

    pub(super) fn hold_open_dir(&self, (node, handle): (u64, u64), thread: u32) -> Result<()> {
        let count = |hold: &mut Hold| hold.opens += 1;
        if self.tree.lock().holders.open_dirs.contains_key(&handle) || !self.hold(node, count)? {
            return Ok(());
        }
        let process = if self.has_prefix() { self.process_of_caller(thread) } else { 0 };
        let mut tree = self.tree();
        // While a directory has its path, so have its ancestors.
        let since = tree.get(node).and_then(|dir| dir.hold()?.confirmed());
        let mut held = self.dirs_above(&tree, node);
        held.iter().for_each(|dir| _ = self.edit_hold(&mut tree, *dir, since, count));
        held.push(node);
        tree.set_open_dir(handle, Some(OpenDir { held, process, is_stale: false }));
        Ok(())
    }

    fn holds_dirs(&self) -> bool {
        self.options.is_writable || self.caches_dirs()
    }

    /// The caller has checked the directory. Returns `false` if nobody can replace it.
    pub(super) fn hold(&self, node: u64, change: impl FnOnce(&mut Hold)) -> Result<bool> {
        if !self.holds_dirs() || node == ROOT && !self.has_prefix() {
            return Ok(false);
        }
        let mut listed = None;
        if self.caches_dirs() {
            // The hold is on the directory whose names are cached.
            let (dir, listings) = (self.path_of(node)?, self.listings.lock());
            listed = listings.stamp(&dir);
            if listed.is_none() && listings.page_after(&dir, "", 0).is_ok() {
                return Ok(false);
            }
        }
        let lacks_stamp = self.edit_hold(&mut self.tree(), node, listed, change);
        if lacks_stamp {
            drop(self.check_hold(node));
        }
        Ok(true)
    }

    /// A new hold begins at `since`. Returns whether it still lacks a stamp.
    fn edit_hold(
        &self,
        tree: &mut Tree,
        node: u64,
        since: Option<DirStamp>,
        change: impl FnOnce(&mut Hold),
    ) -> bool {
        tree.edit(node, |dir| {
            let hold = dir.hold.get_or_insert_default();
            change(hold);
            hold.is_working_dir |= self.hides_chdir();
            hold.since = hold.since.or(since);
            hold.since.is_none()
        }) == Some(true)
    }

    /// Ends the holds of one descriptor.
    pub(super) fn release_dir(&self, handle: u64) {
        let mut tree = self.tree();
        for node in tree.set_open_dir(handle, None).into_iter().flat_map(|dir| dir.held) {
            tree.edit(node, |dir| {
                dir.hold.iter_mut().for_each(|hold| hold.opens = hold.opens.saturating_sub(1));
                dir.hold.take_if(|hold| hold.opens == 0 && !hold.is_working_dir);
            });
        }
    }

    fn is_stale(&self, inode: &Inode) -> bool {
        inode.is_retired || self.options.is_writable && !inode.is_named() && !inode.is_removed
    }

    /// Fails if this mount knows that another host has renamed or removed a directory.
    pub(super) fn expect_current(&self, dir: u64) -> Result<()> {
        let tree = self.tree.lock();
        let is_stale = self.is_stale(tree.get(dir).ok_or(Errno::ESTALE)?);
        let suspect = self.host.caller().filter(|thread| tree.holders.may_be_stale(*thread));
        drop(tree);
        if is_stale {
            let why = format!("another host has renamed or removed {}", self.path_of(dir)?);
            return Err(Failure::new(Errno::ESTALE, why));
        }
        suspect.map_or(Ok(()), |thread| self.expect_current_caller(thread))
    }

    /// The same, after a request if a directory at or above `path` is held. The caller holds no lock.
    pub(super) fn check_held(&self, dir: u64, path: &str) -> Result<()> {
        self.nearest_hold(path).map_or(Ok(()), |(node, _)| self.try_check_hold(node))?;
        self.expect_current(dir)
    }

    /// The same for a call that would wait out an outage anyway.
    pub(super) fn await_held(&self, dir: u64, path: &str) -> Result<()> {
        if let Some((node, _)) = self.nearest_hold(path) {
            self.with_waiting(|| self.check_hold(node))?;
        }
        self.expect_current(dir)
    }

    /// While a held directory cannot be checked, fails if a file of this time may belong to its successor.
    pub(super) fn expect_predecessor(&self, path: &str, time_ns: u64) -> Result<()> {
        let latest_ns = time_ns.saturating_add(if is_write_time(time_ns) { 0 } else { SECOND_NS });
        if let Some((_, hold)) = self.nearest_hold(path)
            && hold.is_in_doubt
            && hold.confirmed().is_some_and(|since| latest_ns > since.time_ns)
        {
            let why = format!("{path} may be in a new directory, and the node that knows that is down");
            return Err(Failure::of_outage(Outage::Cluster, why));
        }
        Ok(())
    }

    /// A new name would bring back a removed directory, and another host would then take that for its successor.
    pub(super) fn expect_parent(&self, dir: u64) -> Result<()> {
        let path = self.path_of(dir)?;
        if dir != ROOT && self.nearest_hold(&path).is_some() {
            let page =
                self.cluster.list(&path, &PageQuery { after: String::new(), names: 2 }, 0, Retry::Never);
            page.map_or(Ok(()), |page| self.unname_if_void(&mut self.tree(), (dir, &path), &page))?;
        }
        Ok(())
    }

    /// The held directory in which a writer has just looked a file up, or 0.
    pub(super) fn confirmed_hold(&self, path: &str) -> u64 {
        self.nearest_hold(path).filter(|(_, hold)| !hold.is_in_doubt).map_or(0, |(dir, _)| dir)
    }

    /// Before the upload of an open file whose held directory may have been removed. The caller holds no lock.
    pub(super) fn spare_successor(&self, node: u64) -> Result<()> {
        let held_dir = || {
            let is_open = |inode: &Inode| inode.unsaved().is_some_and(|draft| draft.backlog.is_none());
            self.with_inode(node, |inode| {
                Some(inode.using.held_dir).filter(|dir| *dir != 0 && is_open(inode))
            })
            .ok()?
        };
        if let Some(dir) = held_dir().filter(|dir| self.with_inode(*dir, Inode::is_named).unwrap_or(false)) {
            self.try_check_hold(dir)?;
        }
        let Some(dir) = held_dir() else { return Ok(()) };
        let is_stale = self.with_inode(dir, |dir| self.is_stale(dir)).unwrap_or(dir == REPLACED_ROOT);
        // After a rename, the file follows.
        if !is_stale || !matches!(self.follow_rename(node, Retry::Never), Ok(Some(_))) {
            return Ok(());
        }
        let ([path], _lock) = self.lock(Mode::Exclusive, || Ok([self.path_of(node)?]))?;
        if held_dir() != Some(dir) {
            return Ok(());
        }
        if self.with_draft(node, |draft| draft.expect == Expect::Absent) == Some(true) {
            // The other host has not seen this file, so it is kept. But it replaces nothing.
            self.edit_draft(node, |draft| (draft.is_truncated, draft.restarts_log) = (false, false));
            let successor = self.confirmed_hold(&path);
            self.tree().using(node).into_iter().for_each(|using| using.held_dir = successor);
            return Ok(());
        }
        self.abandon(node);
        let why = format!("{path} is not stored, because another host has deleted it with its directory");
        Err(Failure::new(Errno::ESTALE, why))
    }

    /// The index up to which no rename has moved the held directory above a file. A request may wait through later ones.
    pub(super) fn held_since(&self, path: &str) -> Option<u64> {
        Some(self.nearest_hold(path)?.1.since?.index)
    }

    /// The earlier of these indexes for two paths.
    pub(super) fn both_held_since(&self, from: &str, to: &str) -> Option<u64> {
        [from, to].into_iter().filter_map(|path| self.held_since(path)).min()
    }

    /// Fails if a rename between these indexes has moved a file's directory.
    pub(super) fn expect_unmoved(&self, path: &str, since: Option<u64>, now: Option<u64>) -> Result<()> {
        match since.filter(|since| Some(*since) < now) {
            Some(since) if self.cluster.locate(path, since, Retry::UntilTimeout)?.0.is_some() => {
                Err(Errno::ESTALE.into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn nearest_hold(&self, path: &str) -> Option<(u64, Hold)> {
        let tree = self.tree();
        let nodes = self.replaceable_dirs(path).filter_map(|dir| tree.named(dir));
        nodes.filter_map(|node| Some((node, tree.get(node)?.hold()?))).last()
    }

    /// Checks one hold in turn, so that a later outage hides no `mkdir`. Then checks those whose index is behind, because the
    /// cluster forgets old renames.
    pub(super) fn poll_held_dirs(&self) {
        let tree = self.tree();
        let mut holds = Vec::from_iter(
            tree.holds().map(|(node, _, hold)| (hold.checked_ns, node, hold.since.map(|since| since.index))),
        );
        drop(tree);
        holds.sort_unstable();
        let mut last_rename = None;
        for (_, node, since) in holds.into_iter().take(POLLED_MAX) {
            if last_rename.is_some() && since >= last_rename {
                continue;
            }
            match self.check_hold(node) {
                Ok(index) => last_rename = index.or(last_rename),
                Err(_) => break,
            }
        }
    }

    /// After this mount's own rename to `to`: only later renames concern the directories that it has moved.
    pub(super) fn watch_held_dirs(&self, to: &str) {
        let tree = self.tree();
        let nodes = Vec::from_iter(
            tree.holds()
                .filter(|(_, dir, _)| path::is_within(dir.path(), to))
                .map(|(node, _, hold)| (node, hold)),
        );
        drop(tree);
        for (node, hold) in nodes.into_iter().take(POLLED_MAX) {
            drop(if hold.is_working_dir {
                self.hold_working_dir(node)
            } else {
                self.check_hold(node).map(drop)
            });
        }
    }

    /// Files must work while the marker's owner is down, so the only errors are a running rename and a signal.
    pub(super) fn try_check_hold(&self, node: u64) -> Result<()> {
        match self.check_hold(node) {
            Err(failure) if failure.ends_optional_request() => Err(failure),
            _ => Ok(()),
        }
    }

    /// Asks whether a held directory has its path, and returns the present index. The only errors are an outage and a signal.
    fn check_hold(&self, node: u64) -> Result<Option<u64>> {
        let (dir, Some(held @ Hold { since, .. }), epoch) =
            self.with_inode(node, |dir| (dir.path().to_owned(), dir.hold(), dir.using.epoch))?
        else {
            return Ok(None);
        };
        let is_same = |inode: &Inode| inode.is_named() && inode.using.epoch == epoch;
        let checked = self
            .cluster
            .check_dir(&dir, since, None)
            .and_then(|checked| self.close_gap(&dir, held.confirmed(), checked));
        if let Some(hold) = self.tree().unlogged_hold(node) {
            hold.checked_ns = self.host.now_ns();
            hold.confirmed_ns = checked.as_ref().map_or(hold.confirmed_ns, |checked| checked.now.time_ns);
            hold.is_in_doubt = checked.as_ref().is_err_and(|failure| failure.outage.is_some());
        }
        match checked {
            Ok(DirCheck { now, has_gap }) => {
                // The first time stays, so that a check while the marker is unreadable hides no `mkdir`.
                let stamp = since.map_or(now, |since| DirStamp {
                    index: now.index.max(since.index),
                    time_ns: if has_gap { now.time_ns } else { since.time_ns },
                    ..now
                });
                if Some(stamp) != since {
                    let set = |hold: &mut Hold| hold.since = Some(stamp);
                    self.tree().edit(node, |dir| is_same(dir).then(|| dir.hold.as_deref_mut().map(set)));
                }
                return Ok(Some(now.index));
            }
            Err(Failure { errno: Errno::EREMCHG, .. }) => {}
            Err(failure) if failure.outage.is_some() || failure.errno == Errno::EINTR => {
                return Err(failure);
            }
            Err(failure) => {
                // Each lookup would add a denial to the audit log.
                if failure.errno == Errno::EACCES && since.is_none() {
                    self.tree().edit(node, |dir| dir.hold = None);
                }
                return Ok(None);
            }
        }
        if node == ROOT {
            self.replace_root(epoch);
            return Ok(None);
        }
        // It may be this mount's own rename, which gives the inode its new path.
        let _lock = self.lock(Mode::Lookup, || Ok([dir.clone()]))?;
        let mut tree = self.tree();
        if tree.get(node).is_some_and(is_same) {
            self.retire_dir(&mut tree, &dir);
        }
        Ok(None)
    }

    /// Fails all further calls in a directory that has lost its path. The files of a writable mount follow it instead.
    pub(super) fn retire_dir(&self, tree: &mut Tree, dir: &str) {
        for node in tree.named_within(dir) {
            tree.edit(node, |inode| {
                inode.is_retired = self.caches_dirs();
                inode.is_named &= !inode.is_dir && !inode.is_retired;
            });
        }
        if self.caches_dirs() {
            self.listings.lock().forget_within(dir, self.host.now_ns());
        }
        self.moved_dirs.lock().push(dir.to_owned());
    }

    /// The same for a held directory whose path a lookup has found to have this meaning.
    pub(super) fn retire_unless_dir(&self, tree: &mut Tree, path: &str, entry: Option<Entry>) {
        let is_held = |inode: &Inode| inode.hold.is_some() || inode.is_dir && self.hides_chdir();
        if entry != Some(Entry::Dir)
            && self.holds_dirs()
            && tree
                .named(path)
                .and_then(|node| tree.get(node))
                .is_some_and(|dir| is_held(dir) && !dir.is_own())
        {
            self.retire_dir(tree, path);
        }
    }

    /// The names that the kernel should look up again, each with its directory. An open with `O_PATH` would not ask.
    pub fn take_moved_dirs(&self) -> Vec<(u64, String)> {
        let tree = self.tree();
        let moved = std::mem::take(&mut *self.moved_dirs.lock());
        let names = moved.iter().filter(|dir| tree.named(dir).is_none()).map(|dir| path::split(dir));
        names.filter_map(|(parent, name)| Some((tree.named(parent)?, name.to_owned()))).collect()
    }
}
