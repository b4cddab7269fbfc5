//! Lists directories. A listing is complete, or it fails.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::lookup::{Named, Stat};
use super::state::FileSystem;
use crate::path_locks::Mode;
use crate::{
    Entry, Errno, Handle, Inode, Next, Outage, Page, PageQuery, ROOT, Reader, Result, Retry, Tree, path,
};

/// The offsets of `.` and `..`.
const DOTS: [&str; 2] = [".", ".."];

/// Takes the names of a directory.
pub trait Names {
    /// Whether it wants their inodes too.
    fn wants_inodes(&self) -> bool;
    /// Whether this name still fits.
    fn has_room(&self, name: &str) -> bool;
    /// Adds a name. `next` is the offset after it.
    fn push(&mut self, name: &str, next: u64, named: &Named);
}

impl FileSystem {
    /// In a writable mount, fails with `ESTALE` if a directory is gone. Returns its first page, unless listings fail.
    pub(super) fn revalidate_dir(&self, node: u64) -> Result<Option<Arc<Page>>> {
        if !self.options.is_writable || self.with_inode(node, |dir| dir.is_removed)? {
            return Ok(None);
        }
        // If a rename runs, the listing waits for it.
        drop(self.follow_renames(&self.path_of(node)?, Retry::Never));
        self.expect_current(node)?;
        let ([path], _lock) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))?;
        let page = match self.first_page(&path, Retry::Never) {
            Ok(page) => page,
            Err(failure) if failure.outage == Some(Outage::Rename) => {
                self.first_page(&path, Retry::UntilTimeout).inspect(|_| self.note_gap(&path))?
            }
            Err(_) => return Ok(None),
        };
        let mut tree = self.tree();
        if page.is_void() && node != ROOT && tree.own(&path).is_none() && !tree.has_own_below(&path) {
            self.note_meaning(&mut tree, &path, None);
            tree.edit(node, Inode::unname);
            self.note(&path, None);
            return Err(Errno::ESTALE.into());
        }
        self.note_page(&mut tree, node, &page);
        Ok(Some(page))
    }

    /// Before an `opendir` in a read-only mount: makes sure that the directory has a current first page, unless listings fail.
    /// Returns that page if it has fetched it.
    fn revalidate_cached_dir(&self, node: u64, thread: u32) -> Result<Option<Arc<Page>>> {
        let dir = self.path_of(node)?;
        let cached = self.listings.lock().page_after(&dir, "", self.host.now_ns());
        if cached.is_ok_and(|page| !page.is_void()) && !self.check_cached(&dir, thread)? || node == ROOT {
            return Ok(None);
        }
        let page = self.try_fetch_page(&dir, "")?;
        // Some origins have empty directories, which only their parents list.
        let (parent, key) = (path::split(&dir).0, path::marker(path::split(&dir).1));
        if page.as_ref().is_some_and(|page| page.is_void())
            && self.cluster.lists_all(parent)
            && let Some(above) = self.try_fetch_page(parent, &path::before(path::split(&dir).1))?
            && above.reaches(&key)
            && above.get(&key).is_none()
        {
            return Err(Errno::ESTALE.into());
        }
        Ok(page)
    }

    /// Opens a directory. One listing serves this call, and the thread's `fstat` and `readdir` that follow at once.
    pub fn open_dir(&self, (node, handle): (u64, u64), thread: u32) -> Result<()> {
        let page = if self.caches_dirs() {
            self.revalidate_cached_dir(node, thread)?
        } else {
            self.check_current(node).and_then(|()| self.revalidate_dir(node))?
        };
        self.with_caller(thread, |caller| caller.page = page.map(|page| (node, page)));
        if self.options.is_writable {
            self.tree().open(handle, Handle { node, writer: None, is_passed: false });
        }
        Ok(())
    }

    /// The first page of a directory, if a thread's last call has fetched it. All threads that the mount cannot see have one ID.
    pub(super) fn fetched_page(&self, node: u64, thread: u32, is_last_use: bool) -> Option<Arc<Page>> {
        let (dir, page) =
            self.with_caller(
                thread,
                |caller| if is_last_use { caller.page.take() } else { caller.page.clone() },
            )?;
        (dir == node && thread != 0 && page.asked_ns > self.soft.changed_ns.load(Relaxed)).then_some(page)
    }

    /// Closes a directory.
    pub fn close_dir(&self, handle: u64) {
        let mut tree = self.tree();
        tree.close(handle);
        tree.set_reader(handle, None);
    }

    fn new_reader(&self, tree: &Tree, dir: &str) -> Reader {
        if self.options.is_writable {
            return Reader::new(tree.own_in(dir).map(|(name, is_dir)| (name.to_owned(), Some(is_dir))));
        }
        let changes = self.listings.lock().changes_in(dir, self.host.now_ns()).into_iter();
        Reader::new(changes.map(|(name, entry)| (name, entry.map(|entry| entry == Entry::Dir))))
    }

    /// Gives `names` the next names from an offset on. None means the end.
    pub fn read_dir(
        &self,
        (node, handle): (u64, u64),
        thread: u32,
        offset: u64,
        names: &mut dyn Names,
    ) -> Result<()> {
        self.expect_current(node)?;
        let ([dir], _lock) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))?;
        self.with_caller(thread, |caller| caller.listed = Some(super::recent::digest(&dir)));
        let (began_ns, mut at, mut tree) = (self.host.now_ns(), offset, self.tree());
        if offset == 0 || tree.reader(handle).is_none() {
            let reader = self.new_reader(&tree, &dir);
            tree.set_reader(handle, Some(reader));
        }
        let plain = |tree: &Tree, path: &str, is_dir| {
            let (dir, name) = path::split(path);
            let entry = match is_dir {
                true => Some(Entry::Dir),
                false => self.listings.lock().last_known(dir, name).flatten(),
            };
            Named {
                stat: Stat { number: tree.present_number(path, entry), is_dir, ..Stat::default() },
                ..Named::default()
            }
        };
        for (name, path) in DOTS.into_iter().zip([&*dir, path::split(&dir).0]).skip(offset as usize) {
            at += 1;
            names.push(name, at, &plain(&tree, path, true));
        }
        // Other mounts must see the lookup of each file.
        let gives_inodes = names.wants_inodes() && !self.options.is_writable && self.options.ttl.is_none();
        loop {
            match tree.reader(handle).ok_or(Errno::EBADF)?.at(at - DOTS.len() as u64) {
                Next::Name(name, is_dir) if names.has_room(name) => {
                    let (path, has_room) = (path::join(&dir, name), tree.count() < self.options.inodes_max);
                    let named = (gives_inodes && has_room)
                        .then(|| self.enter_listed(&mut tree, &path, began_ns))
                        .flatten();
                    let named =
                        named.filter(|named| named.node != 0).unwrap_or_else(|| plain(&tree, &path, is_dir));
                    at += 1;
                    names.push(path::split(&path).1, at, &named);
                }
                // After a failure, the kernel would not know of the inodes that were counted.
                Next::Page(after) if at == offset.max(DOTS.len() as u64) => {
                    let after = after.to_owned();
                    let cached = match self.fetched_page(node, thread, true).filter(|_| after.is_empty()) {
                        Some(page) => Ok(page),
                        None if self.options.is_writable => Err(PageQuery::after(&after)),
                        None => self.listings.lock().page_after(&dir, &after, began_ns),
                    };
                    drop(tree);
                    let page = cached.or_else(|query| self.fetch_page(&dir, &query, Retry::UntilTimeout))?;
                    self.expect_current(node)?;
                    tree = self.tree();
                    tree.add_page(handle, &page);
                    self.survey(&mut tree, node, &after, &page);
                }
                _ => return Ok(()),
            }
        }
    }
}
