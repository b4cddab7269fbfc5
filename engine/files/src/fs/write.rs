//! Changes staging files. An append needs none of the old bytes; any other change first downloads them.

use std::ops::Range;

use weir_types::limits::OBJECT_BYTES_MAX;

use super::open::OpenFlags;
use super::staging::COPY_BYTES;
use super::state::{FileSystem, Request};
use super::upload::Occasion;
use crate::draft::Pattern;
use crate::path_locks::{Mode, PathLock};
use crate::{Draft, Entry, Errno, Expect, Failure, Freed, Inode, Result, Retry, Upload};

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
        let (len, (last, last_at)) =
            self.with_draft(node, |draft| (draft.len, draft.last_append)).ok_or(Errno::ESTALE)?;
        let (at, pattern) = match offset {
            None => (if last == request.id { last_at } else { len }, Pattern::Appended),
            Some(at) => {
                (at, if at == len || last == request.id { Pattern::Sequential } else { Pattern::Random })
            }
        };
        if offset.is_some() {
            self.note_patch(node, at, bytes, owner.is_none())?;
        }
        let note = |draft: &mut Draft| {
            // An append has no fixed offset, and an upload in the background may have forgotten this write.
            draft
                .patches
                .take_if(|patches| offset.is_none() || owner.is_some() && patches.iter().next().is_none());
            draft.note_change(owner, pattern, at, bytes);
            if pattern != Pattern::Random {
                draft.last_append = (request.id, at);
            }
        };
        let range = at..at.saturating_add(bytes.len() as u64);
        let written =
            self.change(node, len.max(range.end), range, note, |file| self.staging.write(file, at, bytes));
        drop(lock);
        written
    }

    /// Gives a log an empty staging file once its old one is large, and all uploaded.
    fn drop_uploaded(&self, node: u64) {
        let is_spent = |inode: &Inode| {
            inode.is_named()
                && inode.draft.as_ref().is_some_and(|draft| !draft.is_changed && draft.len >= COPY_BYTES)
        };
        if self.with_inode(node, is_spent).unwrap_or(false) {
            self.edit_draft(node, |draft| {
                (draft.file, draft.is_whole, draft.sent, draft.len) = (self.host.random(), false, 0, 0)
            });
        }
    }

    /// Reserves a range of an open file in the staging directory. Unless it `keeps_size`, the file grows to the range's end.
    pub fn allocate(&self, handle: u64, range: Range<u64>, keeps_size: bool) -> Result<()> {
        let node = self.writer(handle)?.0;
        let _lock = self.lock_to_stage(node)?;
        // A log reserves space for its appends, and needs none for its old bytes.
        if !keeps_size {
            self.prepare(node, u64::MAX)?;
        }
        let (old, file, len) = self
            .with_inode(node, |inode| {
                Some((inode.size(), inode.draft.as_ref()?.file, inode.draft.as_ref()?.len))
            })?
            .ok_or(Errno::ESTALE)?;
        let staged = range.start.saturating_sub(old - len)..range.end.saturating_sub(old - len);
        if keeps_size || range.end <= old {
            return self.staging.reserve(file, staged);
        }
        let note = |draft: &mut Draft| draft.note_change(None, Pattern::Random, range.end, &[]);
        // After a failure, a program may write less than it has asked for.
        self.change(node, range.end, old..old + 1, note, |file| {
            self.staging.reserve(file, staged).and_then(|()| self.staging.resize(file, range.end))
        })
    }

    /// Sets a file's time to the present. An object has the time of its write, so the cluster appends no bytes to it.
    pub fn touch(&self, node: u64) -> Result<()> {
        let ([path], _lock) = self.lock(Mode::Exclusive, || Ok([self.path_of(node)?]))?;
        let is_stored = |inode: &mut Inode| {
            inode.draft.iter_mut().for_each(|draft| draft.modified_ns = self.host.wall_ns());
            inode.modified_ns = if inode.is_dir { self.host.wall_ns() } else { 0 };
            !inode.is_dir && inode.is_named() && inode.changed().is_none()
        };
        if self.tree().edit(node, is_stored) != Some(true) {
            return Ok(());
        }
        let old = self.cluster.head(&path, false, Retry::UntilTimeout)?.ok_or(Errno::ESTALE)?;
        let empty = Upload::whole(&path, self.host.random(), 0, Expect::of(Some(&old)));
        let upload = Upload {
            offset: old.version.size,
            log: old.log,
            created_ns: old.name_ns(),
            keeps_metadata: true,
            ..empty
        };
        let stored = self.cluster.upload(&upload, Retry::UntilTimeout);
        self.host.free(Freed::Staging(upload.file));
        match stored {
            Ok(new) => {
                self.note_moved(&mut self.tree(), node, &old.etag, &new);
                self.note(&path, Some(Entry::File(new.version)));
                Ok(())
            }
            // Another writer has just advanced the time.
            Err(failure) if failure.errno == Errno::ESTALE => Ok(()),
            Err(failure) => Err(failure),
        }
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
            return self.resize(node, owner, size);
        }
        // Another program may be in the middle of a checkpoint.
        let is_unfinished = self
            .with_draft(node, |draft| draft.is_changed && draft.backlog.is_none() && !draft.is_log())
            == Some(true);
        self.open_to_write(node, OpenFlags { truncates: size == 0, ..OpenFlags::default() }, request)?;
        let done = self
            .resize(node, owner, size)
            .and_then(|()| if is_unfinished { Ok(()) } else { self.store(node, Occasion::Sync) });
        self.release(request.id);
        done
    }

    fn resize(&self, node: u64, owner: Option<u64>, size: u64) -> Result<()> {
        let _lock = self.lock_to_stage(node)?;
        let old = self.with_inode(node, Inode::size)?;
        if size == old {
            return Ok(());
        }
        self.prepare(node, size)?;
        self.edit_draft(node, |draft| drop(draft.patches.take_if(|_| size < old)));
        let note = |draft: &mut Draft| draft.note_change(owner, Pattern::Random, size, &[]);
        self.change(node, size, old.min(size)..size, note, |file| self.staging.resize(file, size))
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
        loop {
            match self.stage(node, kept) {
                Err(failure) if failure.errno == Errno::ESTALE && self.follow_update(node)? => {}
                staged => return staged,
            }
        }
    }

    /// Changes a range of the staging file, which gets the size `len`. After a failure it keeps its earlier bytes.
    fn change(
        &self,
        node: u64,
        len: u64,
        range: Range<u64>,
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
        let (file, old_len, mut allowed, is_torn) = (draft.file, draft.len, draft.allowed, draft.is_torn());
        let size = inode.size().saturating_add(len) - old_len;
        if size > OBJECT_BYTES_MAX {
            return Err(Errno::EFBIG.into());
        }
        let unchecked =
            (len > old_len && size > allowed && !inode.is_removed).then(|| inode.path().to_owned());
        if is_torn {
            tree.reclaim_name(node);
        }
        tree.edit(node, |inode| inode.draft.as_deref_mut().map(&note));
        drop(tree);
        let checked = unchecked
            .map_or(Ok(()), |path| self.allowance(&path, size, Retry::Never).map(|(most, _)| allowed = most));
        if let Err(failure) = checked.and_then(|()| work(file)) {
            self.edit_draft(node, |draft| draft.refused_end = draft.refused_end.max(range.end));
            if self.staging.resize(file, old_len).is_err() {
                self.abandon(node);
            }
            return Err(failure);
        }
        let mut tree = self.tree();
        let draft = tree.unlogged_draft(node).ok_or(Errno::ESTALE)?;
        (draft.len, draft.allowed, draft.modified_ns) = (len, allowed, self.host.wall_ns());
        if (range.start + 1..=range.end).contains(&draft.refused_end) {
            tree.edit(node, |inode| inode.draft.iter_mut().for_each(|draft| draft.refused_end = 0));
        }
        // An upload in the background may have ended meanwhile.
        if tree.get(node).is_some_and(|inode| inode.changed().is_none()) {
            tree.edit(node, |inode| inode.draft.as_deref_mut().map(&note));
        }
        Ok(())
    }
}
