//! Lists directories, and derives their times. A listing is complete, or it fails.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::lookup::UNDATED_TTL;
use super::{FileSystem, Named, Stat};
use crate::path_locks::Mode;
use crate::{Entry, Errno, Inode, Next, Outage, Page, PageQuery, ROOT, Reader, Result, Retry, Tree, path};

/// The offsets of `.` and `..`.
const DOTS: [&str; 2] = [".", ".."];
/// The least step of a directory's time, in nanoseconds. Programs keep times in floating point.
const STEP_NS: u64 = 1000;
/// The most listings for the time of one directory.
const DATED_DEPTH_MAX: usize = 4;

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
        let asked_ns = self.host.now_ns();
        let page = self.cluster.list(dir, query, asked_ns, retry);
        match &page {
            Ok(_) => self.unlisted_since_ns.store(u64::MAX, Relaxed),
            Err(_) => _ = self.unlisted_since_ns.fetch_min(asked_ns, Relaxed),
        }
        page.map(Arc::new)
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

    /// Takes a directory's time from its first page. A deletion leaves no time, so it advances that by the least step.
    pub(super) fn note_page(&self, tree: &mut Tree, node: u64, page: &Page) {
        let digest = page.digest();
        tree.edit(node, |dir| {
            let has_changed = dir.using.digest.replace(digest).is_some_and(|last| last != digest);
            dir.modified_ns = match dir.modified_ns {
                0 if has_changed && page.newest_ns == 0 => self.host.wall_ns(),
                last_ns => page.newest_ns.max(last_ns + if has_changed { STEP_NS } else { 0 }),
            };
            dir.is_made &= page.is_void();
            dir.using.keys = if page.has_marker { u32::MAX } else { page.count() as u32 };
        });
    }

    /// Takes a directory's time from listings within their TTL. One without files gets that of its last subdirectory.
    pub(super) fn date_dir(&self, node: u64) -> Result<()> {
        let mut dir = self.path_of(node)?;
        // Nobody compares the root with a sibling, and `mountpoint` must answer during an outage.
        for depth in (0..DATED_DEPTH_MAX).filter(|_| node != ROOT && self.options.ttl.is_some()) {
            let page = self.page_for_time(&dir)?;
            if depth == 0 && !self.options.is_writable {
                self.note_page(&mut self.tree(), node, &page);
            }
            self.tree().edit(node, |dir| dir.modified_ns = dir.modified_ns.max(page.newest_ns));
            let last = page.keys_after("").last().and_then(|key| key.strip_suffix('/'));
            let Some(name) = last.filter(|_| page.newest_ns == 0) else { break };
            dir = path::join(&dir, name);
        }
        Ok(())
    }

    /// During an outage, a page of any age will do.
    fn page_for_time(&self, dir: &str) -> Result<Arc<Page>> {
        let (now_ns, cached) = (self.host.now_ns(), |at_ns| self.listings.lock().page_after(dir, "", at_ns));
        let fetch = |query| {
            if now_ns < self.undated_until_ns.load(Relaxed) {
                return Err(Errno::EIO.into());
            }
            self.fetch_page(dir, &query, Retry::Never).inspect_err(|failure| {
                if failure.outage.is_some_and(|outage| outage != Outage::Rename) {
                    self.undated_until_ns.store(self.host.now_ns() + UNDATED_TTL.as_nanos() as u64, Relaxed);
                }
            })
        };
        cached(now_ns).or_else(fetch).or_else(|failure| cached(0).map_err(|_| failure))
    }

    /// In a writable mount, fails with `ESTALE` if a directory is gone. Returns its first page, unless listings fail.
    pub(super) fn revalidate_dir(&self, node: u64) -> Result<Option<Arc<Page>>> {
        if !self.options.is_writable || self.with_inode(node, |dir| dir.is_removed)? {
            return Ok(None);
        }
        // If a rename runs, the listing waits for it.
        drop(self.follow_renames(&self.path_of(node)?, Retry::Never));
        let ([path], _lock) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))?;
        let page = match self.first_page(&path, Retry::Never) {
            Ok(page) => page,
            Err(failure) if failure.outage == Some(Outage::Rename) => {
                self.first_page(&path, Retry::UntilTimeout)?
            }
            Err(_) => return Ok(None),
        };
        let mut tree = self.tree();
        if page.is_void() && node != ROOT && tree.own(&path).is_none() && !tree.has_own_below(&path) {
            tree.edit(node, Inode::unname);
            self.note(&path, None);
            return Err(Errno::ESTALE.into());
        }
        self.note_page(&mut tree, node, &page);
        Ok(Some(page))
    }

    /// Opens a directory. One listing serves this call, and the thread's `fstat` and `readdir` that follow at once.
    pub fn open_dir(&self, node: u64, thread: u32) -> Result<()> {
        self.opened.lock().remove(&(node, thread));
        let page = self.revalidate_dir(node)?.filter(|_| thread != 0);
        self.opened.lock().extend(page.map(|page| ((node, thread), page)));
        Ok(())
    }

    /// Closes a directory.
    pub fn close_dir(&self, handle: u64) {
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
        let gives_inodes = names.wants_inodes() && !self.options.is_writable;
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
                    let cached = match self.options.is_writable {
                        true => self
                            .opened
                            .lock()
                            .remove(&(node, thread))
                            .filter(|_| after.is_empty())
                            .ok_or_else(|| PageQuery::after(after)),
                        false => self.listings.lock().page_after(&dir, after, began_ns),
                    };
                    drop(tree);
                    let page = cached.or_else(|query| self.fetch_page(&dir, &query, Retry::UntilTimeout))?;
                    tree = self.tree();
                    tree.add_page(handle, &page);
                }
                _ => return Ok(()),
            }
        }
    }
}
