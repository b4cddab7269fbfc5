//! Opens files for writing. The cluster judges the writer here, because many programs ignore the result of `close`.

use std::time::Duration;

use super::lookup::Named;
use super::state::{FileSystem, Request};
use super::upload::Occasion;
use crate::draft::{Backlog, Pattern};
use crate::path_locks::Mode;
use crate::{Creator, Draft, Entry, Errno, Failure, Handle, Inode, Result, Retry, SECOND_NS, Tree};

/// How long readers wait for a writer that comes again for a new inode.
const RESERVED_MAX_NS: u64 = 2 * SECOND_NS;
/// The same after it has come. It may have to wait for another writer's upload.
const ARRIVED_MAX_NS: u64 = 60 * SECOND_NS;

/// The flags of an open for writing.
#[derive(Clone, Copy, Default, Debug)]
pub struct OpenFlags {
    /// `O_TRUNC`.
    pub truncates: bool,
    /// `O_APPEND`.
    pub appends: bool,
    /// `O_EXCL`.
    pub is_exclusive: bool,
}

impl FileSystem {
    /// Creates a file whose name was absent a moment ago, and opens it. Its handle is the request's ID.
    pub fn create(&self, name: (u64, &[u8]), flags: OpenFlags, request: Request) -> Result<Named> {
        self.check_parent(name.0)?;
        let (path, _lock) = self.lock_name(Mode::Exclusive, name)?;
        self.soft.reserved.lock().remove(&request.thread);
        let tree = self.tree();
        if let Some(repeated) = tree.handle(request.id) {
            return Ok(self.named(&tree, repeated.node));
        }
        drop(tree);
        let (mut draft, since) = (self.new_draft(&Inode::default()), self.checked_index(&[&path]));
        (draft.allowed, draft.opened) = self.allowance(&path, 0, Retry::UntilTimeout)?;
        self.expect_unmoved(&path, since, draft.opened)?;
        // An empty object claims the name for all hosts.
        let claim = flags
            .is_exclusive
            .then(|| self.cluster.create(&path, Creator::Other(self.token(request))))
            .transpose()?;
        if claim.is_some() {
            self.expect_no_rival(&path, false, request.thread)?;
        } else {
            draft.is_changed = true;
            if flags.truncates {
                draft = self.truncated(&draft);
            }
        }
        let dir = self.parent_of(&path);
        let (opener, mut tree) = (self.host.process_of(request.thread), self.tree());
        let node = tree.create(&path, (request.id, opener), draft);
        tree.using(node).into_iter().for_each(|using| using.dir = dir);
        if let Some(claim) = claim {
            self.note_uploaded(&mut tree, node, &claim, 0);
            // The `fstat` that often follows need not ask whether the file has grown.
            if let Some(using) = tree.using(node) {
                (using.is_claim, using.checked_ns) = (true, self.host.now_ns());
            }
        }
        self.touch_parent(&mut tree, &path);
        Ok(self.named(&tree, node))
    }

    fn truncated(&self, old: &Draft) -> Draft {
        Draft {
            expect: old.expect.clone(),
            charged: old.charged,
            allowed: old.allowed,
            opened: old.opened,
            overwrites: old.charged > 0,
            pattern: Pattern::Sequential,
            is_changed: true,
            is_truncated: true,
            patches: None,
            ..self.new_draft(&Inode::default())
        }
    }

    /// Opens a file for writing. Its handle is the request's ID.
    pub fn open_to_write(&self, node: u64, flags: OpenFlags, request: Request) -> Result<()> {
        let now_ns = self.host.now_ns();
        let prolong = |(_, until_ns): &mut (String, u64)| *until_ns = now_ns + ARRIVED_MAX_NS;
        let is_second = self.soft.reserved.lock().get_mut(&request.thread).map(prolong).is_some();
        let opened = self.add_writer(node, flags, request);
        match &opened {
            Err(failure) if failure.errno == Errno::ESTALE && !is_second => {
                self.reserve(node, request.thread)
            }
            _ => drop(self.soft.reserved.lock().remove(&request.thread)),
        }
        opened
    }

    fn add_writer(&self, node: u64, flags: OpenFlags, request: Request) -> Result<()> {
        if self.tree().handle(request.id).is_some() {
            return Ok(());
        }
        self.check_parent_of(node)?;
        self.confirm_open(node, request.thread)?;
        let ([path], _lock) = self.lock(Mode::Exclusive, || Ok([self.path_of(node)?]))?;
        let (backlog, only_adds) =
            (self.with_draft(node, |draft| draft.backlog).flatten(), flags.appends && !flags.truncates);
        if !only_adds {
            self.clear_backlog(node, Occasion::Retry)?;
        }
        self.make_way(&mut self.tree(), node, flags)?;
        let size = if flags.truncates { 0 } else { self.with_inode(node, Inode::size)? };
        let is_checked = only_adds && backlog == Some(Backlog::Deferred);
        let since = self.checked_index(&[&path]);
        let allowance =
            (!is_checked).then(|| self.allowance(&path, size, Retry::UntilTimeout)).transpose()?;
        self.expect_unmoved(&path, since, allowance.and_then(|(_, index)| index))?;
        if !flags.truncates {
            self.revalidate(node, &path, flags, request.thread)?;
        }
        let dir = self.parent_of(&path);
        self.end_notices(&path);
        let (opener, mut tree) = (self.host.process_of(request.thread), self.tree());
        self.make_way(&mut tree, node, flags)?;
        tree.open(request.id, Handle { node, writer: Some(opener), is_passed: false });
        tree.edit(node, |inode| {
            let mut draft = inode.draft.take().unwrap_or_else(|| Box::new(self.new_draft(inode)));
            if let Some((allowed, index)) = allowance {
                draft.allowed = allowed;
                if inode.using.writers == 1 && !draft.is_changed {
                    draft.opened = index;
                }
            }
            if flags.truncates {
                *draft = self.truncated(&draft);
                if draft.overwrites {
                    inode.replace(None);
                }
            } else if !draft.is_changed {
                draft.is_truncated = false;
            }
            draft.is_linked = false;
            (inode.draft, inode.backing, inode.using.dir) = (Some(draft), None, dir);
        });
        Ok(())
    }

    /// A writer that keeps the content begins with the latest one. The lookup has not seen direct writes at an origin.
    fn revalidate(&self, node: u64, path: &str, flags: OpenFlags, thread: u32) -> Result<()> {
        let (is_changed, has_etag) = self.with_inode(node, |inode| {
            (inode.changed().is_some() || inode.is_removed, !inode.etag.is_empty())
        })?;
        if is_changed || has_etag && (flags.appends || !self.cluster.is_remote()) {
            return Ok(());
        }
        match self.cluster.head(path, true, if has_etag { Retry::Never } else { Retry::UntilTimeout }) {
            Ok(Some(stored)) => self.expect_version(&mut self.tree(), node, thread, &stored),
            Ok(None) => Err(self.unless_gone(node, Errno::ENOENT.into())),
            // The precondition of the upload still protects the object.
            Err(Failure { outage: Some(_), .. }) if has_etag => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Readers keep their version when it is replaced, and a passed file must never be opened for writing. In those cases
    /// the inode loses its name, and the kernel comes again with a new one.
    fn make_way(&self, tree: &mut Tree, node: u64, flags: OpenFlags) -> Result<()> {
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        let is_shared = inode.using.writers > 0 || inode.changed().is_some();
        if inode.draft.as_ref().is_some_and(|draft| draft.is_abandoned)
            || !(inode.is_named() || inode.is_removed && is_shared)
        {
            return Err(Errno::ESTALE.into());
        }
        // The readers of a staging file have come during a write, and the kernel would not come a third time.
        let may_join = is_shared
            || !flags.truncates
            || inode.size() == 0
            || inode.staged().is_some() && self.is_reserved(inode);
        if inode.using.handles > 0 && (inode.using.passed > 0 || !may_join) {
            self.note(inode.path(), inode.stored.map(Entry::File));
            tree.edit(node, Inode::unname);
            return Err(Errno::ESTALE.into());
        }
        Ok(())
    }

    /// Keeps readers off the next inode of a path, until such a writer has come again.
    fn reserve(&self, node: u64, thread: u32) {
        let mut tree = self.tree();
        let Some(path) = tree.get(node).map(|inode| inode.path().to_owned()) else { return };
        let next = tree.named(&path).and_then(|next| tree.get(next));
        if next.is_some_and(|next| next.using.handles > 0 && next.draft.is_none()) {
            tree.unname(&path);
        }
        self.soft.reserved.lock().insert(thread, (path, self.host.now_ns() + RESERVED_MAX_NS));
    }

    /// Whether a reader must let a writer open this inode first.
    pub(super) fn is_reserved(&self, inode: &Inode) -> bool {
        inode.is_named()
            && self
                .soft
                .reserved
                .lock()
                .values()
                .any(|(path, until_ns)| path == inode.path() && self.host.now_ns() < *until_ns)
    }

    pub(super) fn wait_for_writer(&self, node: u64) {
        while self.options.is_writable
            && self
                .with_inode(node, |inode| inode.staged().is_none() && self.is_reserved(inode))
                .unwrap_or(false)
        {
            self.host.sleep(Duration::from_millis(1));
        }
    }
}
