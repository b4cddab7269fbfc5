//! Opens files for reading, and says where their bytes are.

use std::ops::Range;
use std::time::Duration;

use super::state::{FileSystem, ROUNDS_MAX, Request};
use super::upload::Occasion;
use crate::path_locks::Mode;
use crate::{Errno, Failure, Handle, Inode, Result, Retry, Source, Stored, Use};

/// The longest time for which an open needs no request. A revoked permission takes effect after it, and the node's evictor
/// learns that the file is in use.
const TRUST_MAX: Duration = Duration::from_secs(600);

/// Begins to get the bytes of a file that is being opened.
pub trait Fetcher {
    /// Asks a node for the object, which also checks the permission. Returns its present version.
    /// If the version of `source` `is_confirmed`, the node need not ask the origin again.
    fn check(&mut self, source: &Source, is_confirmed: bool, using: Use) -> Result<Stored>;
    /// Registers the local file that the node has handed over, if it has. Returns the kernel's ID for it.
    fn backing(&mut self, had_one: bool) -> Option<i32>;
}

/// How the kernel reads an open file.
#[derive(Clone, Copy, Debug)]
pub enum Way {
    /// By requests, past the page cache, because the file is changing.
    Changing,
    /// From this backing file of so many bytes.
    Passed(i32, u64),
    /// By requests. The inode's use before this open tells whether the page cache pays.
    Fetched(Use),
}

impl FileSystem {
    /// Opens a file for reading. Its handle is the request's ID.
    pub fn open_to_read(&self, node: u64, request: Request, fetcher: &mut dyn Fetcher) -> Result<Way> {
        if request.is_resent {
            self.tree().close(request.id);
        }
        let is_confirmed = self.confirm_open(node, request.thread)?;
        if self.options.is_writable {
            self.place_appends(node)?;
        }
        for _ in 0..ROUNDS_MAX {
            self.wait_for_writer(node);
            let mut tree = self.tree();
            if let Some(draft) = tree.get(node).and_then(Inode::staged) {
                if draft.is_abandoned {
                    break;
                }
                tree.open(request.id, Handle { node, writer: None, is_passed: false });
                return Ok(Way::Changing);
            }
            drop(tree);
            let _lock = self.lock_node(Mode::Lookup, node)?;
            let (source, using, is_trusted) =
                self.with_inode(node, |inode| (inode.source(), inode.using, self.is_trusted(inode)))?;
            let Some(source) = source else { continue };
            let seen = (!(is_confirmed && is_trusted))
                .then(|| fetcher.check(&source, is_confirmed, using))
                .transpose();
            match &seen {
                Ok(Some(seen)) => self.admit_version(node, Some(seen))?,
                Err(failure) if failure.errno == Errno::ENOENT && self.options.is_writable => {
                    self.note_gap(&source.path)
                }
                Err(failure) if failure.errno == Errno::ENOENT => self.admit_version(node, None)?,
                _ => {}
            }
            let seen = seen.map_err(|failure| self.unless_gone(node, failure))?;
            if let Some(way) = self.add_reader((node, using.epoch), request, seen, fetcher)? {
                return Ok(way);
            }
        }
        Err(Errno::ESTALE.into())
    }

    /// Uploads the appends that a reader wants. During an outage it gets them from the staging file.
    fn place_appends(&self, node: u64) -> Result<()> {
        if self.with_inode(node, has_unplaced)? {
            let _lock = self.lock_node(Mode::Exclusive, node)?;
            if self.with_inode(node, has_unplaced)?
                && let Err(failure) = self.upload(node, Occasion::Once)
            {
                self.edit_draft(node, |draft| draft.error = Some(failure.why));
            }
        }
        Ok(())
    }

    /// Whether the open of a confirmed version needs no request. One that a rename has overtaken goes on, because the kernel retries only once.
    fn is_trusted(&self, inode: &Inode) -> bool {
        let using = inode.using;
        let has_bytes =
            if inode.backing.is_some() { using.handles == using.passed } else { using.has_all_pages };
        has_bytes && (inode.is_named() || inode.is_removed) && self.host.now_ns() < using.trusted_until_ns
    }

    /// Chooses the way, and adds the handle. `None` if the inode has changed since `epoch`.
    fn add_reader(
        &self,
        (node, epoch): (u64, u32),
        request: Request,
        seen: Option<Stored>,
        fetcher: &mut dyn Fetcher,
    ) -> Result<Option<Way>> {
        let (mut tree, now_ns) = (self.tree(), self.host.now_ns());
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        let has_bytes = seen.is_some() || inode.backing.is_some() || inode.using.has_all_pages;
        if inode.using.epoch != epoch || inode.staged().is_some() || !has_bytes || self.is_reserved(inode) {
            return Ok(None);
        }
        if let Some(seen) = &seen {
            self.expect_version(&mut tree, node, request.thread, seen)?;
            let trust = self.options.ttl.unwrap_or(TRUST_MAX).min(TRUST_MAX);
            tree.using(node).ok_or(Errno::ESTALE)?.trusted_until_ns = now_ns + trust.as_nanos() as u64;
        }
        tree.using(node).ok_or(Errno::ESTALE)?.checked_ns = now_ns;
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        let (using, size, mut backing) = (inode.using, inode.size(), inode.backing);
        let is_changing = using.writers > 0 || inode.may_grow() && self.options.ttl.is_some();
        if seen.is_some()
            && using.handles == 0
            && !is_changing
            && !self.is_new_table(inode)
            && let Some(new) = fetcher.backing(backing.is_some())
        {
            backing = Some(new);
            tree.edit(node, |inode| inode.backing = backing);
        }
        // The kernel wants all handles of an inode to agree on passthrough.
        let backing = backing.filter(|_| using.handles == using.passed);
        tree.open(request.id, Handle { node, writer: None, is_passed: backing.is_some() });
        Ok(Some(match backing {
            Some(id) => Way::Passed(id, size),
            _ if is_changing => Way::Changing,
            _ => Way::Fetched(using),
        }))
    }

    /// Reads up to the end of a range or of the file. `fetch` gets a range of an object that is not empty.
    pub fn read<B: From<Vec<u8>>>(
        &self,
        handle: u64,
        range: Range<u64>,
        mut fetch: impl FnMut(Source, Range<u64>) -> Result<B>,
    ) -> Result<B> {
        let Handle { node, writer, .. } = self.tree().handle(handle).ok_or(Errno::EBADF)?;
        if self.with_inode(node, Inode::size)? <= range.start {
            self.follow(node);
        }
        let object = || self.with_inode(node, |inode| inode.source().filter(|_| inode.staged().is_none()));
        while let Some(source) = object()? {
            let range = range.start..range.end.min(source.version.size);
            if range.is_empty() {
                return Ok(Vec::new().into());
            }
            let stale = match fetch(source.clone(), range) {
                Err(failure) if matches!(failure.errno, Errno::ESTALE | Errno::ENOENT) => {
                    Failure { errno: Errno::ESTALE, ..failure }
                }
                bytes => return bytes,
            };
            // This mount may be renaming or replacing the object. Afterwards the inode knows where the bytes are.
            let _lock = self.lock_node(Mode::Lookup, node)?;
            if object()? == Some(source)
                && !self.follow_copy(node, Retry::UntilTimeout)?
                && !self.follow_update(node)?
            {
                self.tree().using(node).ok_or(Errno::ESTALE)?.trusted_until_ns = 0;
                return Err(stale);
            }
        }
        if writer.is_none()
            && self.with_inode(node, |inode| range.end > placed_bytes(inode) && !self.is_throttled(inode))?
        {
            self.place_appends(node)?;
        }
        self.read_staged(node, range, writer.is_some()).map(B::from)
    }

    fn read_staged(&self, node: u64, range: Range<u64>, is_writer: bool) -> Result<Vec<u8>> {
        let _lock = self.lock_node(Mode::Append, node)?;
        let inode = self.with_inode(node, Inode::clone)?;
        let (draft, size) = (inode.draft.as_ref().ok_or(Errno::ESTALE)?, inode.size());
        let shown = if is_writer { size } else { placed_bytes(&inode) };
        let (start, end, mut bytes) = (range.start.min(shown), range.end.min(shown), Vec::new());
        if let Some(source) =
            inode.source().filter(|source| !draft.is_whole && start < end.min(source.version.size))
        {
            self.cluster.download(&source, start..end.min(source.version.size), &mut |piece| {
                bytes.extend_from_slice(piece);
                Ok(())
            })?;
        }
        let fetched = bytes.len();
        if start + (fetched as u64) < end {
            bytes.resize((end - start) as usize, 0);
            // The content and the staging file end together.
            self.staging.read(
                draft.file,
                draft.len - (size - start - fetched as u64),
                &mut bytes[fetched..],
            )?;
        }
        Ok(bytes)
    }
}

/// Whether it has unsent appends. Their offset is not final, because another host's bytes may come first.
fn has_unplaced(inode: &Inode) -> bool {
    !inode.is_removed
        && inode
            .changed()
            .is_some_and(|draft| draft.only_appends() && draft.unsent() > 0 && draft.error.is_none())
}

fn placed_bytes(inode: &Inode) -> u64 {
    if has_unplaced(inode) { inode.stored.map_or(0, |stored| stored.size) } else { inode.size() }
}
