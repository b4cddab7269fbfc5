//! A new version of a file is a new inode, so that no reader mixes two. Only a log grows within its inode.

use super::state::FileSystem;
use crate::callers::{Caller, Step};
use crate::inode::{Mtime, is_write_time};
use crate::path_locks::Mode;
use crate::{Draft, Entry, Errno, Expect, Failure, Inode, Outage, Result, SECOND_NS, Stored, Tree};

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
        let now_ns = self.host.now_ns();
        let last_ns = self.with_caller(thread, |caller| std::mem::replace(&mut caller.sent_back_ns, now_ns));
        let is_retry = last_ns != 0 && now_ns < last_ns + SECOND_NS;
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

    /// Before an open. In a writable mount it asks for the file, unless the caller's lookup has just done so: a listing may
    /// have answered that, and the bind mount of a file needs none.
    ///
    /// Returns whether the inode's version counts as current. If not, the open's own request decides.
    pub(super) fn confirm_open(&self, node: u64, thread: u32) -> Result<bool> {
        let is_shown = |inode: &Inode| inode.is_named() && inode.changed().is_none();
        if self.options.ttl.is_none() || self.with_caller(thread, Caller::open) == Step::Confirmed(node) {
            return Ok(true);
        }
        if !self.options.is_writable || !self.with_inode(node, is_shown)? {
            return Ok(self.options.is_writable);
        }
        self.with_waiting(|| {
            let ([path], _lock) = self.lock(Mode::Lookup, || Ok([self.path_of(node)?]))?;
            let (answer, mut tree) = (self.cluster.look_up(&path), self.tree());
            match answer {
                _ if !tree.get(node).is_some_and(is_shown) => Ok(true),
                Ok(Some(stored)) => self.expect_version(&mut tree, node, thread, &stored).map(|()| true),
                Ok(None) => {
                    drop(tree);
                    Err(self.unless_gone(node, Errno::ENOENT.into()))
                }
                Err(failure) if failure.ends_optional_request() => Err(failure),
                Err(_) => Ok(false),
            }
        })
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

    /// Lets an open file go on with the copy of the version with this ETag, if that was its own.
    pub(super) fn note_moved(&self, tree: &mut Tree, node: u64, etag: &str, new: &Stored) {
        tree.edit(node, |inode| {
            if inode.stored.is_some() && *inode.etag == *etag {
                inode.identify(new);
            }
            for draft in inode.draft.iter_mut().filter(|draft| draft.expect == Expect::Etag(etag.into())) {
                draft.expect = Expect::of(Some(new));
            }
        });
        self.host.invalidate(node);
    }

    /// Drops the changes, and gives the name back to the object that it had.
    pub(super) fn abandon(&self, node: u64) {
        self.tree().edit(node, |inode| {
            if let Some(draft) = inode.draft.as_mut().filter(|draft| draft.is_changed) {
                (draft.is_abandoned, draft.backlog, draft.error) = (true, None, None);
                inode.unname();
            }
        });
        self.host.invalidate(node);
    }
}
