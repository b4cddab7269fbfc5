//! A new version of a file is a new inode, so that no reader mixes two. Only a log grows within its inode.

use super::{FileSystem, SECOND_NS};
use crate::inode::{Mtime, is_write_time};
use crate::path_locks::Mode;
use crate::{Draft, Entry, Errno, Expect, Failure, Inode, Outage, Result, Retry, Stored, Tree};

impl FileSystem {
    /// Returns whether an inode stands for this object, after it has grown to it if it can.
    pub(super) fn advance(&self, tree: &mut Tree, node: u64, stored: &Stored) -> bool {
        let Some(inode) = tree.get(node).filter(|inode| inode.changed().is_none()) else { return false };
        let (Some(own), using) = (inode.source(), inode.using) else { return false };
        if own.version.is_same(&stored.version) {
            let has_news = inode.read_tag.is_none()
                || !stored.etag.is_empty() && (inode.etag.is_empty() || inode.log != stored.log);
            if has_news {
                tree.edit(node, |inode| inode.pin(stored));
            }
            // The same bytes may have been written again.
            if stored.version.modified_ns > own.version.modified_ns
                && is_write_time(stored.version.modified_ns)
            {
                tree.edit(node, |inode| inode.date(stored.version.modified_ns));
            }
            if own.log.is_none() && stored.log.is_some() {
                self.host.invalidate(node);
            }
        } else if stored.contains(&own) && using.passed == 0 {
            tree.edit(node, |inode| inode.rebase(Some(stored)));
            self.note(&own.path, Some(Entry::File(stored.version)));
            // The kernel drops its pages when it finds the new size. The last one is padded with zeros.
            self.host.invalidate(node);
        } else {
            // The answers to two requests may overtake each other.
            return own.log.is_some() && own.log == stored.log && using.passed == 0;
        }
        tree.using(node).into_iter().for_each(|using| using.checked_ns = self.host.now_ns());
        true
    }

    /// The same for an inode that may know its object only from a listing.
    pub(super) fn adopt(&self, tree: &mut Tree, node: u64, stored: &Stored) -> bool {
        let Some(inode) = tree.get(node) else { return false };
        let is_undated = inode.using.mtime == Mtime::OfUpload;
        // An origin may list another ETag than its reads show.
        if inode.read_tag.is_none() && self.cluster.is_remote() && inode.size() == stored.version.size {
            tree.edit(node, |inode| inode.read_tag = Some(stored.version.tag));
        }
        let is_same = self.advance(tree, node, stored);
        if is_same && is_undated {
            tree.edit(node, |inode| inode.date(stored.version.modified_ns));
        }
        is_same
    }

    /// Makes sure that an inode stands for the object that an open has found. After `ESTALE`, the kernel looks the name up
    /// and opens its new inode.
    pub(super) fn expect_version(
        &self,
        tree: &mut Tree,
        node: u64,
        thread: u32,
        stored: &Stored,
    ) -> Result<()> {
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        let (path, is_named, is_idle) = (inode.path().to_owned(), inode.is_named(), inode.using.handles == 0);
        if self.adopt(tree, node, stored) {
            return Ok(());
        }
        let mut stored = stored.clone();
        if stored.version.modified_ns == 0 {
            stored.version.modified_ns = self.host.wall_ns();
        }
        self.note(&path, Some(Entry::File(stored.version)));
        if self.stat_ttl_ns().is_some() {
            self.stats.lock().note_replaced(&path, self.host.now_ns());
        }
        let is_retry = self.retried.lock().insert(thread, self.host.now_ns()).is_some();
        if !is_idle || is_named && !is_retry {
            tree.edit(node, Inode::unname);
            return Err(Errno::ESTALE.into());
        }
        // The kernel would not come a third time. Nobody has this inode open, so it can take the version.
        tree.edit(node, |inode| {
            inode.rebase(Some(&stored));
            inode.number = Tree::number(&path, Entry::File(stored.version));
        });
        self.host.extend(node, stored.version.size);
        self.host.invalidate(node);
        Ok(())
    }

    /// If the object is gone, takes the inode's name, and has the kernel look it up again.
    pub(super) fn unless_gone(&self, node: u64, failure: Failure) -> Failure {
        if failure.errno != Errno::ENOENT {
            return failure;
        }
        let mut tree = self.tree();
        if let Some(inode) = tree.get(node).filter(|inode| inode.is_named() && inode.changed().is_none()) {
            self.note(inode.path(), None);
            tree.edit(node, Inode::unname);
        }
        Errno::ESTALE.into()
    }

    /// Lets a file with unsent appends show the bytes that other hosts have closed. During an outage it shows its own.
    pub(super) fn catch_up(&self, path: &str) -> Result<()> {
        let Some(node) = self.tree().own(path) else { return Ok(()) };
        let state = || {
            let is_idle_log =
                |draft: &&Draft| draft.only_appends() && draft.in_doubt.is_none() && draft.error.is_none();
            let of = |inode: &Inode| {
                Some((inode.unsaved().filter(is_idle_log)?.expect.clone(), inode.using.epoch))
            };
            self.with_inode(node, of).ok().flatten()
        };
        let Some(before) = state() else { return Ok(()) };
        match self.cluster.look_up(path) {
            Ok(Some(now)) if Expect::of(Some(&now)) != before.0 => {
                let _lock = self.lock(Mode::Exclusive, || Ok([path.to_owned()]))?;
                if state() == Some(before) {
                    self.tree().edit(node, |inode| inode.rebase(Some(&now)));
                }
                Ok(())
            }
            Err(failure) if failure.outage == Some(Outage::Rename) => Err(failure),
            _ => Ok(()),
        }
    }

    /// Lets an open file grow with the appends of other hosts. It asks at most once a second.
    pub(super) fn follow(&self, node: u64) {
        let now_ns = self.host.now_ns();
        let is_due = |inode: &Inode| {
            inode.using.handles > inode.using.passed
                && !inode.is_removed
                && inode.changed().is_none()
                && inode.using.checked_ns + SECOND_NS < now_ns
        };
        if self.options.ttl.is_none() || !self.with_inode(node, is_due).unwrap_or(false) {
            return;
        }
        self.tree().using(node).into_iter().for_each(|using| using.checked_ns = now_ns);
        if let Ok(([path], _lock)) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))
            && let Ok(Some(stored)) = self.cluster.head(&path, false, Retry::Never)
        {
            self.advance(&mut self.tree(), node, &stored);
        }
    }

    /// Downloads the open versions of a path before this mount deletes or replaces it. A program that has mapped one would
    /// otherwise get SIGBUS. A file that would take more than half of the free staging space is left out.
    pub(super) fn keep_open_files(&self, path: &str, except: Option<u64>) -> Result<()> {
        let nodes = self.tree().in_use_within(path);
        for (node, _) in nodes.into_iter().filter(|(node, _)| Some(*node) != except) {
            let size = self
                .with_inode(node, |inode| (inode.using.handles > inode.using.passed).then(|| inode.size()));
            if size.ok().flatten().is_some_and(|size| size <= self.staging.free_bytes() / 2)
                && let Err(failure @ Failure { errno: Errno::EINTR, .. }) = self.stage(node, u64::MAX)
            {
                return Err(failure);
            }
        }
        Ok(())
    }
}
