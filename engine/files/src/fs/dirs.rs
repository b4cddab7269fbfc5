//! Keeps the changes of a program that is inside a directory out of that directory's successor.
//!
//! A directory is only a path. After another host has renamed or removed it and made a new one, relative calls would replace
//! and delete the new files. So in a writable mount each directory has a [`DirStamp`], and each change first asks the cluster
//! whether its directory was replaced since. The inode then loses its name, and is *stale*. It gives `ESTALE` to a program
//! that has it open or works in it. Any other program has come by a name that the kernel has cached, and reaches the successor.
//!
//! The root is never stale, because nobody could enter it again.

use super::state::FileSystem;
use super::swaps::is_after;
use crate::path_locks::{Mode, PathLock};
use crate::{DirStamp, Entry, Errno, Failure, Inode, Page, PageQuery, ROOT, Result, Retry, Tree, path};

/// The most directories that get a new stamp at once after this mount has renamed them. The others get it at their next change.
const RESTAMPED_MAX: usize = 64;

/// For a change that a rename has overtaken. The kernel looks its names up again, which fails in a stale directory.
pub(super) fn as_stale(failure: Failure) -> Failure {
    if failure.errno == Errno::EREMCHG { Failure { errno: Errno::ESTALE, ..failure } } else { failure }
}

impl FileSystem {
    /// The path of a name in a directory.
    pub(super) fn path_in(&self, (dir, name): (u64, &[u8])) -> Result<String> {
        let name = std::str::from_utf8(name).map_err(|_| Errno::EILSEQ)?;
        self.expect_reachable(dir)?;
        let path = self.with_inode(dir, |dir| path::join(dir.path(), name))?;
        if path::is_name(name) && self.fits(&path) { Ok(path) } else { Err(Errno::ENAMETOOLONG.into()) }
    }

    pub(super) fn lock_name(&self, mode: Mode, name: (u64, &[u8])) -> Result<(String, Option<PathLock<'_>>)> {
        self.lock(mode, || Ok([self.path_in(name)?])).map(|([path], lock)| (path, lock))
    }

    /// Notes a `chdir`, which the kernel reports as an `access`.
    pub fn change_dir(&self, node: u64) -> Result<()> {
        if self.with_inode(node, |inode| inode.is_dir)? {
            self.check_current(node)?;
            self.tree().edit(node, |dir| dir.was_entered = true);
        }
        Ok(())
    }

    fn is_stale(&self, dir: u64) -> Result<bool> {
        self.with_inode(dir, |dir| self.options.is_writable && dir.is_stale_dir())
    }

    /// Fails if a directory is stale. The kernel then repeats a call that has a path.
    pub(super) fn expect_current(&self, dir: u64) -> Result<()> {
        if !self.is_stale(dir)? {
            return Ok(());
        }
        Err(Failure::new(
            Errno::ESTALE,
            format!("another host has renamed or removed {}", self.path_of(dir)?),
        ))
    }

    /// The same after a request. The caller holds no lock.
    pub(super) fn check_current(&self, dir: u64) -> Result<()> {
        self.through_rename(&self.path_of(dir)?, || self.check_stamp(dir))?;
        self.expect_current(dir)
    }

    /// Fails if a directory is stale, and the caller may be inside it. The kernel's retry would not help the others: it
    /// repeats no lookup of `mkdir`, and `cp FILE DIR` begins at an `O_PATH` descriptor, which the mount cannot see.
    pub(super) fn expect_reachable(&self, dir: u64) -> Result<()> {
        if !self.is_stale(dir)? {
            return Ok(());
        }
        let working_dir = self.host.working_dir();
        let is_held = |dir: &Inode| {
            dir.using.handles > 0 || dir.was_entered && working_dir.is_none_or(|number| number == dir.number)
        };
        let is_inside = self.tree.lock().stale_dirs().any(is_held);
        if is_inside { self.expect_current(dir) } else { Ok(()) }
    }

    /// Whether a file may be that of a successor, and a program may be inside a directory above it.
    pub(super) fn may_mislead(&self, path: &str, modified_ns: u64) -> bool {
        let tree = self.tree.lock();
        let is_older = |since| is_after(since, modified_ns);
        path::ancestors(path)
            .filter_map(|dir| tree.get(tree.named(dir)?))
            .any(|dir| (dir.was_entered || dir.using.handles > 0) && dir.stamp.is_some_and(is_older))
    }

    /// Lets a `stat` find a replacement, because the kernel would not repeat a later `fchdir`.
    pub(super) fn check_if_new(&self, node: u64, page: &Page) {
        let since = self.with_inode(node, |dir| dir.stamp).ok().flatten();
        if since.is_some_and(|since| is_after(since, page.oldest_ns().unwrap_or(u64::MAX))) {
            drop(self.check_stamp(node));
        }
    }

    /// Before a change in a directory. The caller holds no lock.
    pub(super) fn check_parent(&self, dir: u64) -> Result<()> {
        self.with_waiting(|| self.check_stamp(dir))?;
        self.expect_reachable(dir)?;
        // A new name would bring a removed directory back.
        let query = PageQuery { after: String::new(), names: 2 };
        if self.is_stale(dir)?
            && self.cluster.list(&self.path_of(dir)?, &query, 0, Retry::UntilTimeout)?.is_void()
        {
            return self.expect_current(dir);
        }
        Ok(())
    }

    /// The same for the directory of a file.
    pub(super) fn check_parent_of(&self, node: u64) -> Result<()> {
        match self.parent_of(&self.path_of(node)?) {
            0 => Ok(()),
            dir => self.check_parent(dir),
        }
    }

    /// The inode of a path's directory, or 0.
    pub(super) fn parent_of(&self, path: &str) -> u64 {
        self.tree.lock().named(path::split(path).0).unwrap_or(0)
    }

    /// Asks whether a directory has its path. A new stamp counts only if the parent has its path too.
    /// Files must work while the marker's owner is down, so the only errors are a running rename and a signal.
    pub(super) fn check_stamp(&self, mut node: u64) -> Result<()> {
        let (mut stamps, mut replaced) = (Vec::new(), None);
        let facts = |dir: &Inode| {
            let is_checked = self.options.is_writable && dir.is_named() && !dir.using.is_unchecked;
            is_checked.then(|| (dir.path().to_owned(), dir.stamp, dir.using.epoch))
        };
        while node != ROOT
            && let Ok(Some((dir, since, epoch))) = self.with_inode(node, facts)
        {
            let (checked, parent) = (self.cluster.check_dir(&dir, since, None), self.parent_of(&dir));
            match (checked, since) {
                (Ok(checked), None) => stamps.push((node, epoch, checked.now)),
                // The time stays, so that a check while the marker is unreadable hides no `mkdir`.
                (Ok(checked), Some(since)) => {
                    let index = checked.now.index;
                    stamps.extend((index > since.index).then_some((
                        node,
                        epoch,
                        DirStamp { index, ..since },
                    )));
                    break;
                }
                (Err(Failure { errno: Errno::EREMCHG, .. }), _) => replaced = Some((node, epoch, dir)),
                (Err(failure), _) if failure.ends_optional_request() => return Err(failure),
                (Err(failure), _) => {
                    // Each change would add a denial to the audit log.
                    self.tree()
                        .using(node)
                        .into_iter()
                        .for_each(|using| using.is_unchecked = failure.errno == Errno::EACCES);
                    break;
                }
            }
            node = parent;
        }
        let is_same = |dir: &Inode, epoch| dir.is_named() && dir.using.epoch == epoch;
        for (node, epoch, stamp) in stamps {
            self.tree().edit(node, |dir| is_same(dir, epoch).then(|| dir.stamp = Some(stamp)));
        }
        if let Some((node, epoch, dir)) = replaced {
            // It may be this mount's own rename, which gives the inode its new path.
            let _lock = self.lock(Mode::Lookup, || Ok([dir.clone()]))?;
            let mut tree = self.tree();
            if tree.get(node).is_some_and(|dir| is_same(dir, epoch)) {
                self.make_stale(&mut tree, &dir);
            }
        }
        Ok(())
    }

    /// After this mount's own rename to `to`: only later renames concern the directories that it has moved.
    pub(super) fn restamp(&self, to: &str) {
        let mut dirs = self.tree().dirs_within(to);
        dirs.retain(|dir| {
            self.with_inode(*dir, |dir| dir.was_entered || dir.using.handles > 0).unwrap_or(false)
        });
        dirs.into_iter().take(RESTAMPED_MAX).for_each(|dir| drop(self.check_stamp(dir)));
    }

    fn make_stale(&self, tree: &mut Tree, dir: &str) {
        for node in tree.dirs_within(dir) {
            tree.edit(node, Inode::unname);
        }
        self.soft.moved_dirs.lock().push(dir.to_owned());
    }

    /// Notes the meaning that the cluster has for a path. If that was a directory and is none, those below it are gone too.
    pub(super) fn note_meaning(&self, tree: &mut Tree, path: &str, entry: Option<Entry>) {
        let is_dir = |node| tree.get(node).is_some_and(|dir| dir.is_dir && !dir.is_own());
        if self.options.is_writable && entry != Some(Entry::Dir) && tree.named(path).is_some_and(is_dir) {
            self.make_stale(tree, path);
        }
    }

    /// The index up to which no rename has moved the directories of these paths. A request may wait through later ones.
    pub(super) fn checked_index(&self, paths: &[&str]) -> Option<u64> {
        let index = |path: &&str| {
            self.with_inode(self.parent_of(path), |dir| dir.stamp).ok()?.map(|stamp| stamp.index)
        };
        paths.iter().filter_map(index).min()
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

    /// The names that the kernel should look up again, each with its directory.
    pub fn take_moved_dirs(&self) -> Vec<(u64, String)> {
        let tree = self.tree();
        let moved = std::mem::take(&mut *self.soft.moved_dirs.lock());
        let names = moved.iter().filter(|dir| tree.named(dir).is_none()).map(|dir| path::split(dir));
        names.filter_map(|(parent, name)| Some((tree.named(parent)?, name.to_owned()))).collect()
    }
}
