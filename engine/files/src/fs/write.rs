//! Changes staging files. An append needs none of the old bytes; any other change first downloads them.

use weir_types::limits::OBJECT_BYTES_MAX;

use super::upload::Occasion;
use super::{FileSystem, OpenFlags, Request};
use crate::draft::Pattern;
use crate::path_locks::{Mode, PathLock};
use crate::{Allowance, Draft, Errno, Failure, Freed, Inode, Result, Retry, path};

/// A file grows by at most this many bytes between two checks of the quota and the permission.
const UNCHECKED_BYTES_MAX: u64 = 64 << 20;
/// Bytes that are copied between two staging files at a time.
const COPY_BYTES: u64 = 1 << 20;

/// A write.
#[derive(Clone, Copy, Debug)]
pub struct Write<'w> {
    /// `None` with `O_APPEND`: the kernel's size may be outdated.
    pub offset: Option<u64>,
    /// The data.
    pub bytes: &'w [u8],
    /// The writing process, as the kernel names it. The pages of a shared map have none.
    pub owner: Option<u64>,
}

impl FileSystem {
    /// The inode and the opener of a handle that may write.
    pub(super) fn writer(&self, handle: u64) -> Result<(u64, u32)> {
        let handle = self.tree().handle(handle).ok_or(Errno::EBADF)?;
        Ok((handle.node, handle.writer.ok_or(Errno::EBADF)?))
    }

    /// Writes to an open file.
    pub fn write(&self, handle: u64, write: Write<'_>, request: Request) -> Result<()> {
        let (node, Write { offset, bytes, owner }) = (self.writer(handle)?.0, write);
        let mut lock = self.lock_node(Mode::Append, node)?;
        if offset.is_some()
            && self.with_draft(node, |draft| draft.is_whole && offset == Some(draft.len)) != Some(true)
        {
            drop(lock);
            lock = self.lock_to_stage(node)?;
            self.prepare(node, u64::MAX)?;
        } else if offset.is_none() && !request.is_resent {
            self.drop_uploaded(node);
        }
        let facts = |draft: &Draft| {
            (
                draft.len,
                draft.last_append,
                draft.overwrites && owner.is_some_and(|owner| !draft.has_written(owner)),
            )
        };
        let (len, (last, last_at), is_new_overwriter) = self.with_draft(node, facts).ok_or(Errno::ESTALE)?;
        let (at, pattern) = match offset {
            None => (if last == request.id { last_at } else { len }, Pattern::Appended),
            Some(at) => {
                (at, if at == len || last == request.id { Pattern::Sequential } else { Pattern::Random })
            }
        };
        let (number, is_named_log) =
            self.with_inode(node, |inode| (inode.number, path::is_log_name(inode.path())))?;
        let [is_stdout, is_stderr] = [1, 2]
            .map(|stream| is_new_overwriter && self.host.can_write(request.thread, number, Some(stream)));
        let script = is_stdout.then(|| self.host.parent_of(request.thread));
        let note = |draft: &mut Draft| {
            draft.note_change(owner, pattern, at, bytes);
            (draft.is_stdout, draft.script) = (draft.is_stdout || is_stdout, script.unwrap_or(draft.script));
            draft.restarts_log |= (is_stderr || is_named_log && draft.is_truncated) && !draft.is_binary;
            if pattern != Pattern::Random {
                draft.last_append = (request.id, at);
            }
        };
        let written = self.change(node, len.max(at.saturating_add(bytes.len() as u64)), note, |file| {
            self.staging.write(file, at, bytes)
        });
        drop(lock);
        written
    }

    /// Gives a log an empty staging file once its old one is large, and all uploaded.
    fn drop_uploaded(&self, node: u64) {
        let is_spent = |inode: &Inode| {
            inode.is_named()
                && inode.draft.as_ref().is_some_and(|draft| !draft.is_changed && draft.len >= COPY_BYTES)
        };
        if self.with_inode(node, is_spent).unwrap_or(false) && self.cluster.is_upgraded() {
            self.edit_draft(node, |draft| {
                (draft.file, draft.is_whole, draft.sent, draft.len) = (self.host.random(), false, 0, 0)
            });
        }
    }

    /// Extends an open file to at least this size.
    pub fn allocate(&self, handle: u64, end: u64) -> Result<()> {
        self.resize(self.writer(handle)?.0, None, |size| size.max(end))
    }

    /// Sets a file's size. Without a handle, the request opens, uploads and closes the file by itself.
    pub fn truncate(
        &self,
        node: u64,
        has_handle: bool,
        (owner, size): (Option<u64>, u64),
        request: Request,
    ) -> Result<()> {
        if has_handle {
            return self.resize(node, owner, |_| size);
        }
        // Another program may be in the middle of a checkpoint.
        let is_unfinished = self
            .with_draft(node, |draft| draft.is_changed && draft.backlog.is_none() && !draft.is_log())
            == Some(true);
        self.open_to_write(node, OpenFlags { truncates: size == 0, ..OpenFlags::default() }, request)?;
        let done = self
            .resize(node, owner, |_| size)
            .and_then(|()| if is_unfinished { Ok(()) } else { self.store(node, Occasion::Sync) });
        self.release(request.id);
        done
    }

    fn resize(&self, node: u64, owner: Option<u64>, size: impl FnOnce(u64) -> u64) -> Result<()> {
        let _lock = self.lock_to_stage(node)?;
        let old = self.with_inode(node, Inode::size)?;
        let Some(size) = Some(size(old)).filter(|size| *size != old) else { return Ok(()) };
        self.prepare(node, size)?;
        let note = |draft: &mut Draft| draft.note_change(owner, Pattern::Random, size, &[]);
        self.change(node, size, note, |file| self.staging.resize(file, size))
    }

    /// Locks a file whose object may have to be downloaded, under that object's present key.
    fn lock_to_stage(&self, node: u64) -> Result<Option<PathLock<'_>>> {
        if self.with_draft(node, |draft| draft.is_whole) == Some(false) {
            self.follow_rename(node, Retry::UntilTimeout)?;
        }
        self.lock_node(Mode::Exclusive, node)
    }

    /// Prepares a change that is no append. It must not mix with bytes that a program has already closed.
    fn prepare(&self, node: u64, kept: u64) -> Result<()> {
        self.clear_backlog(node, Occasion::Retry)?;
        self.stage(node, kept)
    }

    /// Changes the staging file, which gets the size `len`.
    fn change(
        &self,
        node: u64,
        len: u64,
        note: impl Fn(&mut Draft),
        work: impl FnOnce(u64) -> Result<()>,
    ) -> Result<()> {
        let mut tree = self.tree();
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        let draft = inode.draft.as_ref().filter(|draft| !draft.is_abandoned).ok_or(Errno::ESTALE)?;
        if draft.is_linked {
            let why =
                format!("{} cannot be written after `link`, because the other name is a copy", inode.path());
            return Err(Failure::new(Errno::EPERM, why));
        }
        let (file, old_len, mut allowed) = (draft.file, draft.len, draft.allowed);
        let size = inode.size().saturating_add(len) - old_len;
        if size > OBJECT_BYTES_MAX {
            return Err(Errno::EFBIG.into());
        }
        let unchecked =
            (len > old_len && size > allowed && !inode.is_removed).then(|| inode.path().to_owned());
        tree.edit(node, |inode| inode.draft.as_deref_mut().map(&note));
        drop(tree);
        let checked = unchecked
            .map_or(Ok(()), |path| self.allowance(&path, size, Retry::Never).map(|(most, _)| allowed = most));
        if let Err(failure) = checked.and_then(|()| work(file)) {
            if self.with_draft(node, Draft::survives_failed_write) != Some(true)
                || self.staging.resize(file, old_len).is_err()
            {
                self.abandon(node);
            }
            return Err(failure);
        }
        let mut tree = self.tree();
        let draft = tree.unlogged_draft(node).ok_or(Errno::ESTALE)?;
        (draft.len, draft.allowed, draft.modified_ns) = (len, allowed, self.host.wall_ns());
        // An upload in the background may have ended meanwhile.
        if !draft.is_changed {
            tree.edit(node, |inode| inode.draft.as_deref_mut().map(&note));
        }
        Ok(())
    }

    /// Fails if the cluster would refuse a file of this size. Returns the size at which to ask again, and the log index.
    pub(super) fn allowance(&self, path: &str, size: u64, retry: Retry) -> Result<(u64, Option<u64>)> {
        let Allowance { room, index } = match self.cluster.check(path, size, retry) {
            Err(failure) if failure.outage.is_some() && retry == Retry::Never => Allowance::default(),
            checked => checked.map_err(|failure| Failure {
                why: format!("{path} cannot be written: {}", failure.why),
                ..failure
            })?,
        };
        let Some(room) = room else { return Ok((size + UNCHECKED_BYTES_MAX, index)) };
        let tree = self.tree();
        let others = tree.drafts().filter(|(_, inode, _)| inode.is_named() && inode.path() != path);
        let unsaved: u64 = others.map(|(_, inode, draft)| inode.size().saturating_sub(draft.charged)).sum();
        let spare = room.saturating_sub(unsaved).checked_sub(size).ok_or_else(|| {
            Failure::new(
                Errno::EDQUOT,
                format!("{path} and the other unsaved files of the mount exceed the quota"),
            )
        })?;
        // Other writers share the rest.
        Ok((size + (spare / 8).min(UNCHECKED_BYTES_MAX), index))
    }

    /// Gives an inode a staging file with its whole content, or with its first `kept` bytes if the caller cuts it there.
    pub(super) fn stage(&self, node: u64, kept: u64) -> Result<()> {
        if self.with_draft(node, |draft| draft.is_whole) == Some(true) {
            return Ok(());
        }
        let (inode, file) = (self.with_inode(node, Inode::clone)?, self.host.random());
        let (old, size) =
            (inode.draft.as_deref().cloned().unwrap_or_else(|| self.new_draft(&inode)), inode.size());
        let sent = size - old.unsent();
        let in_doubt = old.in_doubt.map(|end| end - old.sent + sent);
        let mut new = Draft { file, is_whole: true, sent, len: size.min(kept), in_doubt, ..old.clone() };
        new.last_append.1 = (old.last_append.1 + sent).saturating_sub(old.sent);
        if kept < size {
            new.note_change(None, Pattern::Random, kept, &[]);
        }
        let filled = self.fill(node, &inode, (&old, &new)).and_then(|()| self.write_manifest(&inode, &new));
        let is_kept = |inode: &mut Inode| inode.is_in_use().then(|| inode.draft = Some(Box::new(new)));
        if filled.is_err() || self.tree().edit(node, is_kept).flatten().is_none() {
            self.host.free(Freed::Staging(file));
        }
        filled
    }

    fn fill(&self, node: u64, inode: &Inode, (old, new): (&Draft, &Draft)) -> Result<()> {
        let (mut at, stored) = (0, new.sent.min(new.len));
        let mut add = |piece: &[u8]| {
            // The kernel reports a reader's `close` late.
            self.with_inode(node, Inode::is_in_use)?.then_some(()).ok_or(Errno::ESTALE)?;
            self.staging.write(new.file, at, piece).map(|()| at += piece.len() as u64)
        };
        if let Some(source) = inode.source().filter(|_| stored > 0) {
            self.cluster.download(&source, 0..stored, &mut add)?;
        }
        for offset in (0..new.unsent()).step_by(COPY_BYTES as usize) {
            let mut piece = vec![0; COPY_BYTES.min(new.unsent() - offset) as usize];
            self.staging.read(old.file, old.sent + offset, &mut piece)?;
            add(&piece)?;
        }
        Ok(())
    }
}
