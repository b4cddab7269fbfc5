//! Lists directories. A listing is complete, or it fails.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{FileSystem, Named, ROUNDS_MAX, Stat};
use crate::path_locks::Mode;
use crate::{Entry, Errno, Inode, Next, Outage, Page, PageQuery, ROOT, Reader, Result, Retry, Tree, path};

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
    fn list(&self, dir: &str, query: &PageQuery, retry: Retry) -> Result<Arc<Page>> {
        for _ in 0..ROUNDS_MAX {
            let asked_ns = self.host.now_ns();
            let page = self.cluster.list(dir, query, asked_ns, retry);
            let page = page.inspect_err(|_| _ = self.unlisted_since_ns.fetch_min(asked_ns, Relaxed))?;
            self.unlisted_since_ns.store(u64::MAX, Relaxed);
            let admit = || Ok(self.admit_page(dir, &page)? && self.expect_prefix(dir, &page).map(|()| true)?);
            let is_usable = if retry == Retry::Never { admit()? } else { self.with_waiting(admit)? };
            if is_usable {
                return Ok(Arc::new(page));
            }
        }
        Err(Errno::ESTALE.into())
    }

    pub(super) fn fetch_page(&self, dir: &str, query: &PageQuery, retry: Retry) -> Result<Arc<Page>> {
        self.list(dir, query, retry).inspect(|page| self.listings.lock().add(dir, page.clone()))
    }

    /// The first page of a path that may be no directory.
    pub(super) fn first_page(&self, path: &str, retry: Retry) -> Result<Arc<Page>> {
        if !self.fits(&path::marker(path)) {
            return Ok(Arc::new(Page::new(("", None), 0, [])));
        }
        let page = self.list(path, &PageQuery::after(""), retry)?;
        if !page.is_void() || path.is_empty() {
            self.listings.lock().add(path, page.clone());
        }
        Ok(page)
    }

    /// In a writable mount, fails with `ESTALE` if a directory is gone. Returns its first page, unless listings fail.
    pub(super) fn revalidate_dir(&self, node: u64) -> Result<Option<Arc<Page>>> {
        if !self.options.is_writable || self.with_inode(node, |dir| dir.is_removed)? {
            return Ok(None);
        }
        // If a rename runs, the listing waits for it.
        drop(self.follow_renames(&self.path_of(node)?, Retry::Never));
        self.with_waiting(|| self.check_held(node, &self.path_of(node)?))?;
        let ([path], _lock) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))?;
        let page = match self.first_page(&path, Retry::Never) {
            Ok(page) => page,
            Err(failure) if failure.outage == Some(Outage::Rename) => {
                self.first_page(&path, Retry::UntilTimeout)?
            }
            Err(_) => return Ok(None),
        };
        let mut tree = self.tree();
        self.unname_if_void(&mut tree, (node, &path), &page)?;
        self.note_page(&mut tree, node, &page);
        Ok(Some(page))
    }

    /// Fails with `ESTALE` if its first page shows that a directory is gone.
    pub(super) fn unname_if_void(
        &self,
        tree: &mut Tree,
        (node, path): (u64, &str),
        page: &Page,
    ) -> Result<()> {
        if page.is_void() && node != ROOT && tree.own(path).is_none() && !tree.has_own_below(path) {
            self.retire_unless_dir(tree, path, None);
            tree.edit(node, Inode::unname);
            self.note(path, None);
            return Err(Errno::ESTALE.into());
        }
        Ok(())
    }

    /// Opens a directory. One listing serves this call, and the thread's `fstat` and `readdir` that follow at once.
    pub fn open_dir(&self, (node, handle): (u64, u64), thread: u32) -> Result<()> {
        self.opened.lock().remove(&(node, thread));
        let page = if self.caches_dirs() {
            self.revalidate_cached_dir(node, thread)?
        } else {
            self.revalidate_dir(node)?
        };
        self.opened.lock().extend(page.filter(|_| thread != 0).map(|page| ((node, thread), page)));
        self.hold_open_dir((node, handle), thread)
    }

    /// Closes a directory.
    pub fn close_dir(&self, handle: u64) {
        self.release_dir(handle);
        self.tree().set_reader(handle, None);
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
        let (began_ns, mut at, mut tree) = (self.host.now_ns(), offset, self.tree());
        if offset == 0 || tree.reader(handle).is_none() {
            let reader = self.new_reader(&tree, &dir);
            tree.set_reader(handle, Some(reader));
        }
        let plain = |path: &str, is_dir| Named {
            stat: Stat { number: Tree::number(path, Entry::Dir), is_dir, ..Stat::default() },
            ..Named::default()
        };
        for (name, path) in DOTS.into_iter().zip([&*dir, path::split(&dir).0]).skip(offset as usize) {
            at += 1;
            names.push(name, at, &plain(path, true));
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
                    let named = named.filter(|named| named.node != 0).unwrap_or_else(|| plain(&path, is_dir));
                    at += 1;
                    names.push(path::split(&path).1, at, &named);
                }
                // After a failure, the kernel would not know of the inodes that were counted.
                Next::Page(after) if at == offset.max(DOTS.len() as u64) => {
                    let cached = match self.opened.lock().remove(&(node, thread)).filter(|_| after.is_empty())
                    {
                        Some(page) => Ok(page),
                        None if self.options.is_writable => Err(PageQuery::after(after)),
                        None => self.listings.lock().page_after(&dir, after, began_ns),
                    };
                    drop(tree);
                    let page = cached.or_else(|query| self.fetch_page(&dir, &query, Retry::UntilTimeout))?;
                    self.expect_current(node)?;
                    tree = self.tree();
                    tree.add_page(handle, &page);
                }
                _ => return Ok(()),
            }
        }
    }
}
