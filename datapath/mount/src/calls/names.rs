//! Looks names up, lists directories, and makes and removes names.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use weir_files::{Entry, Expect, Found, Next, Page, PageQuery, Reader, Tree, path};
use weir_fuse::{Attributes, Entries, Opened, Reply};

use super::Mount;
use crate::failure::{Failure, Result};

/// Pages that one lookup may fetch. It needs more than two only if other changes keep outdating them.
const PAGES_MAX: usize = 32;
/// Directories without objects, and files that are being written, that a mount keeps in memory.
const OWN_NAMES_MAX: usize = 100_000;
/// The offsets of `.` and `..`.
const DOTS: [&str; 2] = [".", ".."];

impl Mount {
    fn fetch_page(&self, dir: &str, query: &PageQuery) -> Result<Arc<Page>> {
        let page = Arc::new(self.client.list(dir, query, self.now_ns())?);
        self.listings.lock().add(dir, page.clone());
        Ok(page)
    }

    /// Makes sure that the listings know a path, for a call that began at `began_ns`.
    fn learn(&self, path: &str, began_ns: u64) -> Result<()> {
        let (dir, name) = path::split(path);
        let find = || self.listings.lock().find(dir, name, began_ns);
        let query = match find() {
            Found::Known(None, _) if !self.client.lists_all(dir) => return self.learn_by_head(path),
            Found::Known(..) => return Ok(()),
            Found::Ask(query) => query,
        };
        let digest = weir_cluster::hrw::digest([dir, &query.after].concat().as_bytes());
        let turn = self.listing_turns[digest as usize % self.listing_turns.len()].lock();
        let fetched =
            if let Found::Ask(query) = find() { self.fetch_page(dir, &query).map(drop) } else { Ok(()) };
        drop(turn);
        match fetched {
            // A user who may not list the directory may still have rights for the name, or below it.
            Err(failure) if failure.status == 403 => self.learn_unlisted(path),
            Ok(()) if !self.client.lists_all(dir) && matches!(find(), Found::Known(None, _)) => {
                self.learn_by_head(path)
            }
            fetched => fetched,
        }
    }

    fn learn_unlisted(&self, path: &str) -> Result<()> {
        match self.client.list(path, &PageQuery { after: String::new(), names: 1 }, 0) {
            Ok(page) if page.has_marker || page.keys_after("").next().is_some() => {
                self.note(path, Some(Entry::Dir));
                Ok(())
            }
            Err(failure) if failure.status != 403 => Err(failure),
            _ => self.learn_by_head(path),
        }
    }

    fn learn_by_head(&self, path: &str) -> Result<()> {
        let stored = self.client.head(path, false)?;
        self.note(path, stored.map(|stored| Entry::File(stored.version)));
        Ok(())
    }

    /// Counts an answer about a path, if its meaning is known. No change can come between the two, because a change notes its
    /// result in the listings while it holds the tree.
    fn enter(&self, tree: &mut Tree, path: &str, began_ns: u64) -> Option<weir_fuse::Entry> {
        let (dir, name) = path::split(path);
        let (entry, until_ns) = match self.listings.lock().find(dir, name, began_ns) {
            // The kernel should ask again soon: a draft may be dropped.
            _ if tree.own(path).is_some() => (None, began_ns + 1_000_000_000),
            Found::Known(entry, until_ns) => (entry, until_ns),
            Found::Ask(_) => return None,
        };
        let lifetime = Duration::from_nanos(until_ns.saturating_sub(self.now_ns()));
        let node = tree.enter(path, entry).unwrap_or(0);
        let attributes = tree.get(node).map(|inode| self.attributes(inode)).unwrap_or_default();
        Some(weir_fuse::Entry { node, lifetime, attributes })
    }

    pub(crate) fn look_up(&self, dir: u64, name: &[u8]) -> Result<Reply> {
        let path = match self.path_in(dir, name) {
            Err(failure) if failure.errno == Errno::EILSEQ => return Err(Errno::ENOENT.into()),
            path => path?,
        };
        let began_ns = self.now_ns();
        for _ in 0..PAGES_MAX {
            let is_own = self.state.tree().own(&path).is_some();
            if !is_own {
                self.learn(&path, began_ns)?;
            }
            if let Some(entry) = self.enter(&mut self.state.tree(), &path, began_ns) {
                return Ok(Reply::default().entry(&entry));
            }
        }
        Err(Failure::new(
            Errno::EIO,
            format!("{PAGES_MAX} pages of its directory do not tell whether {path} exists"),
        ))
    }

    pub(crate) fn forget(&self, nodes: &[(u64, u64)]) {
        let mut tree = self.state.tree();
        nodes.iter().for_each(|(node, lookups)| tree.forget(*node, *lookups));
    }

    pub(crate) fn get_attributes(&self, node: u64) -> Result<Reply> {
        let tree = self.state.tree();
        // The kernel then looks the name up again. An open file keeps its attributes.
        let is_valid =
            |inode: &&weir_files::Inode| inode.is_named() || inode.is_dir || inode.using.handles > 0;
        Ok(Reply::attributes(&self.attributes(tree.get(node).filter(is_valid).ok_or(Errno::ESTALE)?)))
    }

    pub(crate) fn open_dir(handle: u64) -> Reply {
        Reply::default().opened(&Opened { handle, ..Opened::default() })
    }

    pub(crate) fn close_dir(&self, handle: u64) {
        self.state.tree().set_reader(handle, None);
    }

    fn new_reader(&self, tree: &Tree, dir: &str) -> Reader {
        let changes = self.listings.lock().changes_in(dir, self.now_ns()).into_iter();
        let changes = changes.map(|(name, entry)| (name, entry.map(|entry| entry == Entry::Dir)));
        Reader::new(changes.chain(tree.own_in(dir).map(|(name, is_dir)| (name.to_owned(), Some(is_dir)))))
    }

    pub(crate) fn read_dir(
        &self,
        (node, handle): (u64, u64),
        offset: u64,
        mut entries: Entries,
        has_attributes: bool,
    ) -> Result<Reply> {
        let (began_ns, mut at, mut tree) = (self.now_ns(), offset, self.state.tree());
        let dir = tree.get(node).ok_or(Errno::ESTALE)?.path().to_owned();
        if offset == 0 || tree.reader(handle).is_none() {
            let reader = self.new_reader(&tree, &dir);
            tree.set_reader(handle, Some(reader));
        }
        let plain = |path: &str, is_dir| {
            let attributes =
                Attributes { number: Tree::number(path, Entry::Dir), is_dir, ..Attributes::default() };
            weir_fuse::Entry { attributes, ..weir_fuse::Entry::default() }
        };
        for (name, path) in DOTS.into_iter().zip([&*dir, path::split(&dir).0]).skip(offset as usize) {
            at += 1;
            entries.push(name, at, &plain(path, true));
        }
        loop {
            match tree.reader(handle).ok_or(Errno::EBADF)?.at(at - DOTS.len() as u64) {
                Next::Name(name, is_dir) if entries.has_room(name) => {
                    let (path, has_room) =
                        (path::join(&dir, name), tree.count() < self.settings.inodes_max());
                    let entry = (has_attributes && has_room)
                        .then(|| self.enter(&mut tree, &path, began_ns))
                        .flatten();
                    let entry = entry.filter(|entry| entry.node != 0).unwrap_or_else(|| plain(&path, is_dir));
                    at += 1;
                    entries.push(path::split(&path).1, at, &entry);
                }
                // After a failure, the kernel would not know of the inodes that were counted.
                Next::Page(after) if at == offset.max(DOTS.len() as u64) => {
                    let cached = self.listings.lock().page_after(&dir, after, began_ns);
                    drop(tree);
                    let page = cached.or_else(|query| self.fetch_page(&dir, &query))?;
                    tree = self.state.tree();
                    tree.add_page(handle, &page);
                }
                _ => return Ok(entries.finish()),
            }
        }
    }

    pub(crate) fn make_dir(&self, dir: u64, name: &[u8]) -> Result<Reply> {
        let (path, mut tree) = (self.path_in(dir, name)?, self.state.tree());
        if tree.own_count() >= OWN_NAMES_MAX {
            return Err(Failure::new(
                Errno::ENOSPC,
                format!("the mount has {OWN_NAMES_MAX} empty directories"),
            ));
        }
        let node = tree.enter(&path, Some(Entry::Dir)).ok_or(Errno::EIO)?;
        tree.edit(node, |inode| inode.is_made = inode.is_dir);
        tree.set_made_above(&path, true);
        let attributes = self.attributes(tree.get(node).ok_or(Errno::EIO)?);
        Ok(Reply::default().entry(&weir_fuse::Entry { node, lifetime: Duration::from_secs(1), attributes }))
    }

    /// Notes that a path has no meaning any more. Its directory stays, although it may have no object.
    pub(super) fn note_removed(&self, tree: &mut Tree, path: &str) {
        tree.remove(path);
        tree.set_made_above(path, tree.own_count() < OWN_NAMES_MAX);
        self.note(path, None);
    }

    pub(crate) fn unlink(&self, dir: u64, name: &[u8]) -> Result<Reply> {
        let path = self.path_in(dir, name)?;
        let node = self.state.tree().named(&path).unwrap_or(0);
        self.with_draft(node, |_| {
            let is_only_here = self.state.tree().get(node).is_some_and(|inode| {
                inode.stored.is_none()
                    && inode.draft.as_ref().is_some_and(|draft| !draft.covers_object && !draft.may_be_stored)
            });
            if !is_only_here {
                self.client.delete(&path, &Expect::Any)?;
            }
            self.note_removed(&mut self.state.tree(), &path);
            Ok(Reply::default())
        })
    }

    /// Fails with `ENOTEMPTY` unless the directory is empty at this moment. Returns whether it has a marker.
    pub(super) fn expect_empty(&self, path: &str) -> Result<bool> {
        let page = self.client.list(path, &PageQuery { after: String::new(), names: 2 }, 0)?;
        let has_own = self.state.tree().own_in(path).next().is_some();
        if has_own || page.hidden > 0 || page.keys_after("").next().is_some() {
            return Err(Errno::ENOTEMPTY.into());
        }
        Ok(page.has_marker)
    }

    /// Deletes the marker of a directory, which must be empty.
    pub(super) fn clear_dir(&self, path: &str) -> Result<()> {
        if self.expect_empty(path)? { self.client.delete(&format!("{path}/"), &Expect::Any) } else { Ok(()) }
    }

    pub(crate) fn remove_dir(&self, dir: u64, name: &[u8]) -> Result<Reply> {
        let path = self.path_in(dir, name)?;
        self.clear_dir(&path)?;
        self.note_removed(&mut self.state.tree(), &path);
        Ok(Reply::default())
    }
}
