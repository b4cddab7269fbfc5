//! Writes files. The bytes go into a staging file, which a `close` or an `fsync` sends as a whole. So a program may seek
//! and rename as it likes, and each byte still leaves once.

use std::fs::{File, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use weir_files::{Closer, Draft, Entry, Expect, Handle, Inode, Verdict};
use weir_fuse::{Opened, Reply};
use weir_types::limits::OBJECT_BYTES_MAX;

use super::open::source_of;
use super::{Mount, wall_ns};
use crate::ahead::PIECE_BYTES;
use crate::client::Upload;
use crate::failure::{Failure, Result};
use crate::process::{self, Status};

/// How long readers wait for a writer that comes again for a new inode.
const RESERVED_MAX: Duration = Duration::from_secs(2);
/// The same after it has come. It may have to wait for another writer's store.
const ARRIVED_MAX: Duration = Duration::from_secs(60);

/// The staging file of a draft whose lock is held. It is `None` until it is needed.
type Staging = Option<File>;

fn opened(handle: u64) -> Opened {
    Opened { handle, is_direct: true, ..Opened::default() }
}

/// The draft of a file that begins empty.
fn empty(expect: Expect, covers_object: bool) -> Draft {
    let mut draft = Draft::default();
    (draft.is_staged, draft.expect, draft.covers_object, draft.modified_ns) =
        (true, expect, covers_object, wall_ns());
    draft.note_change(None);
    draft
}

/// Whether a further writer works on the same draft.
fn is_shared(inode: &Inode) -> bool {
    inode.using.writers > 0 || inode.staged().is_some_and(|draft| draft.is_changed)
}

impl Mount {
    /// Runs `work` while no other thread changes this inode's content or object.
    pub(super) fn with_draft<T>(&self, node: u64, work: impl FnOnce(&mut Staging) -> T) -> T {
        if node == 0 {
            return work(&mut None);
        }
        let lock = self.drafts.lock().entry(node).or_default().clone();
        let mut staging = lock.lock();
        let outcome = work(&mut staging);
        let is_staged = self.state.tree().get(node).is_some_and(|inode| inode.staged().is_some());
        let closed = staging.take_if(|_| !is_staged);
        let mut drafts = self.drafts.lock();
        if !is_staged && Arc::strong_count(&lock) == 2 {
            drafts.remove(&node);
        }
        // Freeing a large file takes a while.
        drop((drafts, staging));
        drop(closed);
        outcome
    }

    fn file<'s>(&self, node: u64, staging: &'s mut Staging) -> Result<&'s File> {
        if let Some(file) = staging {
            return Ok(file);
        }
        let path = self.state.staging_of(node).ok_or(Errno::EROFS)?;
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        Ok(staging.insert(file))
    }

    /// Takes the sizes of the drafts from the staging files of an earlier worker.
    pub(super) fn measure_drafts(&self) {
        let mut tree = self.state.tree();
        for node in
            Vec::from_iter(tree.from(0).filter(|(_, inode)| inode.staged().is_some()).map(|(node, _)| node))
        {
            let stat = self.state.staging_of(node).and_then(|path| path.metadata().ok());
            tree.note_size(node, stat.map_or(0, |stat| stat.len()), wall_ns());
        }
    }

    pub(crate) fn create(
        &self,
        (dir, name): (u64, &[u8]),
        flags: i32,
        handle: u64,
        thread: u32,
    ) -> Result<Reply> {
        let (path, opener) = (self.path_in(dir, name)?, Status::of(thread).process());
        // The name was absent a moment ago. Only a truncating writer means to replace an object that has appeared since.
        let expect = if flags & (libc::O_EXCL | libc::O_TRUNC) == libc::O_TRUNC {
            Expect::Any
        } else {
            Expect::Absent
        };
        let mut tree = self.state.tree();
        self.reserved.lock().remove(&thread);
        let node = match tree.handle(handle) {
            Some(repeated) => repeated.node,
            None => tree.create(&path, (handle, opener), empty(expect, false)),
        };
        tree.set_made_above(&path, true);
        let attributes = self.attributes(tree.get(node).ok_or(Errno::EIO)?);
        let entry = weir_fuse::Entry { node, lifetime: Duration::from_secs(1), attributes };
        Ok(Reply::default().entry(&entry).opened(&opened(handle)))
    }

    pub(crate) fn open_to_write(
        &self,
        node: u64,
        handle: u64,
        truncates: bool,
        thread: u32,
    ) -> Result<Reply> {
        let now = Instant::now();
        let prolong = |(_, until): &mut (String, Instant)| *until = now + ARRIVED_MAX;
        let is_second =
            self.reserved.lock().get_mut(&thread).filter(|(_, until)| now < *until).map(prolong).is_some();
        let opened = self.add_writer((node, handle), truncates, Status::of(thread).process());
        match &opened {
            Err(failure) if failure.errno == Errno::ESTALE && !is_second => self.reserve(node, thread),
            _ => drop(self.reserved.lock().remove(&thread)),
        }
        opened
    }

    fn add_writer(&self, (node, handle): (u64, u64), truncates: bool, opener: u32) -> Result<Reply> {
        self.with_draft(node, |staging| {
            let has_draft = self.make_way(node, handle)?;
            let (path, is_idle) = {
                let tree = self.state.tree();
                let inode = tree.get(node).ok_or(Errno::ESTALE)?;
                (inode.path().to_owned(), !is_shared(inode))
            };
            // A writer that keeps the content begins with the latest one, and may replace only that.
            let base = match !truncates && is_idle {
                true => Some(
                    self.client
                        .head(&path, true)?
                        .ok_or_else(|| self.unless_gone(node, Errno::ENOENT.into()))?,
                ),
                false => None,
            };
            if truncates {
                self.file(node, staging)?.set_len(0)?;
            }
            self.make_way(node, handle)?;
            let mut tree = self.state.tree();
            if let Some(base) = &base {
                self.expect_version(&mut tree, node, base.version)?;
            }
            tree.open(handle, Handle { node, writer: Some(opener), is_passed: false });
            tree.edit(node, |inode| {
                let draft = inode.draft.get_or_insert_default();
                if let Some(base) = base {
                    draft.expect = Expect::Etag(base.etag);
                } else if truncates && has_draft && !is_idle {
                    (draft.is_staged, draft.size) = (true, 0);
                    draft.note_change(None);
                } else if truncates {
                    **draft = empty(Expect::Any, true);
                    inode.replace(None);
                }
                inode.backing = None;
            });
            Ok(Reply::default().opened(&opened(handle)))
        })
    }

    /// Readers keep their version, and a passed file must never be opened for writing. So if the inode has readers of an
    /// object, it loses its name, and the kernel comes again with a new one. Returns whether the inode has a draft.
    fn make_way(&self, node: u64, handle: u64) -> Result<bool> {
        let mut tree = self.state.tree();
        let is_repeated = tree.handle(handle).is_some();
        let inode = tree.get(node).ok_or(Errno::ESTALE)?;
        match &inode.draft {
            Some(draft) if draft.is_abandoned => Err(Errno::ESTALE.into()),
            Some(_) if is_repeated => Ok(true),
            _ if !(inode.is_named() || inode.is_removed && is_shared(inode)) => Err(Errno::ESTALE.into()),
            // The readers of a staging file have come during a write, and the kernel would not come a third time.
            Some(draft) if is_shared(inode) || draft.is_staged && self.is_reserved(inode) => Ok(true),
            _ if inode.using.handles == 0 => Ok(false),
            _ => {
                tree.edit(node, Inode::unname);
                Err(Errno::ESTALE.into())
            }
        }
    }

    /// Keeps readers off the next inode of a path, until such a writer has come again.
    fn reserve(&self, node: u64, thread: u32) {
        let mut tree = self.state.tree();
        let Some(path) = tree.get(node).map(|inode| inode.path().to_owned()) else { return };
        let next = tree.named(&path).and_then(|next| tree.get(next));
        if next.is_some_and(|next| next.using.handles > 0 && next.draft.is_none()) {
            tree.unname(&path);
        }
        let (now, mut reserved) = (Instant::now(), self.reserved.lock());
        reserved.retain(|_, (_, until)| now < *until);
        reserved.insert(thread, (path, now + RESERVED_MAX));
    }

    /// Whether a reader must let a writer open this inode first.
    pub(super) fn is_reserved(&self, inode: &Inode) -> bool {
        inode.is_named()
            && self
                .reserved
                .lock()
                .values()
                .any(|(path, until)| path == inode.path() && Instant::now() < *until)
    }

    pub(super) fn wait_for_writer(&self, node: u64) {
        while self.settings.staging.is_some()
            && self
                .state
                .tree()
                .get(node)
                .is_some_and(|inode| inode.staged().is_none() && self.is_reserved(inode))
        {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Changes the staging file, after it has got the first `kept` bytes of the object. `change` gets the size, and returns the new one.
    fn change(
        &self,
        node: u64,
        (writer, kept): (Option<u64>, u64),
        change: impl FnOnce(&File, u64) -> std::io::Result<u64>,
    ) -> Result<()> {
        self.with_draft(node, |staging| {
            let file = self.file(node, staging)?;
            let tree = self.state.tree();
            let inode = tree.get(node).ok_or(Errno::ESTALE)?;
            let draft = inode.draft.as_ref().filter(|draft| !draft.is_abandoned).ok_or(Errno::ESTALE)?;
            let (mut size, is_known) = (draft.size, draft.knows_change(writer));
            let source = (!draft.is_staged).then(|| source_of(inode, false)).flatten();
            drop(tree);
            if let Some(source) = source {
                size = source.version.size.min(kept);
                file.set_len(size)?;
                let mut download = (size > 0).then(|| self.client.read(&source, 0..size)).transpose()?;
                let mut piece = vec![0; size.min(PIECE_BYTES) as usize];
                let mut at = 0;
                while let Some(download) = download.as_mut().filter(|_| at < size) {
                    let piece = &mut piece[..PIECE_BYTES.min(size - at) as usize];
                    download.fill(piece)?;
                    file.write_all_at(piece, at)?;
                    at += PIECE_BYTES;
                }
            }
            if !is_known {
                self.edit_draft(node, |draft| {
                    (draft.is_staged, draft.size) = (true, size);
                    draft.note_change(writer);
                });
            }
            match change(file, size) {
                Ok(size) => self.state.tree().note_size(node, size, wall_ns()),
                Err(error) => {
                    // A program may go on to close a file whose write has failed. That must not replace a good object.
                    self.abandon(node);
                    return Err(error.into());
                }
            }
            Ok(())
        })
    }

    fn edit_draft(&self, node: u64, change: impl FnOnce(&mut Draft)) {
        self.state.tree().edit(node, |inode| inode.draft.as_deref_mut().map(change));
    }

    fn writer(&self, handle: u64) -> Result<(u64, u32)> {
        let Handle { node, writer, .. } = self.state.tree().handle(handle).ok_or(Errno::EBADF)?;
        Ok((node, writer.ok_or(Errno::EBADF)?))
    }

    pub(crate) fn write(&self, handle: u64, offset: u64, writer: Option<u64>, data: &[u8]) -> Result<Reply> {
        let end = within_limit(offset.saturating_add(data.len() as u64))?;
        self.change(self.writer(handle)?.0, (writer, u64::MAX), |file, size| {
            file.write_all_at(data, offset).map(|()| size.max(end))
        })?;
        Ok(Reply::written(data.len()))
    }

    pub(crate) fn allocate(&self, handle: u64, end: u64, mode: u32) -> Result<Reply> {
        match mode.cast_signed() {
            0 => {}
            libc::FALLOC_FL_KEEP_SIZE => return Ok(Reply::default()),
            _ => return Err(Errno::EOPNOTSUPP.into()),
        }
        let end = within_limit(end)?;
        self.change(self.writer(handle)?.0, (None, u64::MAX), |file, size| {
            file.set_len(size.max(end)).map(|()| size.max(end))
        })?;
        Ok(Reply::default())
    }

    /// Sets a file's size. Without a handle, the request opens, stores and closes the file by itself, under the number `id`.
    pub(crate) fn truncate(
        &self,
        node: u64,
        (handle, id): (Option<u64>, u64),
        writer: Option<u64>,
        size: u64,
    ) -> Result<()> {
        let size = within_limit(size)?;
        let resize = || self.change(node, (writer, size), |file, _| file.set_len(size).map(|()| size));
        if handle.is_some() {
            return resize();
        }
        self.open_to_write(node, id, size == 0, 0)?;
        let is_alone = self.state.tree().get(node).is_some_and(|inode| inode.using.writers == 1);
        let done = resize().and_then(|()| {
            if is_alone {
                self.with_draft(node, |staging| self.store_or_abandon(node, staging))
            } else {
                Ok(())
            }
        });
        self.release(id);
        done
    }

    pub(super) fn read_staged(&self, node: u64, range: Range<u64>) -> Result<Vec<u8>> {
        self.with_draft(node, |staging| {
            let size = self.state.tree().get(node).and_then(Inode::staged).map_or(0, |draft| draft.size);
            let mut bytes = vec![0; range.end.min(size).saturating_sub(range.start) as usize];
            self.file(node, staging)?.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes)
        })
    }

    /// Stores the changes of a draft, unless its file was removed.
    fn store(&self, node: u64, staging: &mut Staging) -> Result<()> {
        let Some(inode) = self.state.tree().get(node).cloned() else { return Ok(()) };
        let Some(draft) = inode.staged().filter(|draft| draft.is_changed) else { return Ok(()) };
        match (draft.is_abandoned, inode.is_removed, inode.is_named()) {
            (true, ..) => return Err(Errno::ESTALE.into()),
            (_, true, _) => return Ok(()),
            (_, _, false) => {
                return Err(Failure::new(
                    Errno::ESTALE,
                    format!("{} is not stored: another writer has changed it meanwhile", inode.path()),
                ));
            }
            _ => {}
        }
        if let Some((path, id)) = &draft.upload {
            self.client.abort(path, id);
        }
        self.edit_draft(node, |draft| (draft.may_be_stored, draft.upload) = (true, None));
        let (path, file, size) = (inode.path(), self.file(node, staging)?, draft.size);
        let note_id = &|id: Option<&str>| {
            self.edit_draft(node, |draft| draft.upload = id.map(|id| (path.to_owned(), id.to_owned())))
        };
        let upload =
            Upload { path, file, size, expect: &draft.expect, may_be_stored: draft.may_be_stored, note_id };
        let stored = self.client.store(&upload).map_err(|failure| {
            if failure.errno != Errno::EIO && failure.errno != Errno::EINTR {
                self.edit_draft(node, |refused| refused.may_be_stored = draft.may_be_stored);
            }
            Failure { why: format!("{path} is not stored: {}", failure.why), ..failure }
        })?;
        let mut tree = self.state.tree();
        tree.edit(node, |inode| {
            inode.replace(Some(stored.version));
            inode.draft.iter_mut().for_each(|draft| draft.note_stored(stored.etag.clone()));
        });
        tree.set_made_above(path, false);
        self.note(path, Some(Entry::File(stored.version)));
        drop(tree);
        self.forget_attributes(node);
        Ok(())
    }

    /// A program that was told of the failure does not expect its file to appear later.
    fn store_or_abandon(&self, node: u64, staging: &mut Staging) -> Result<()> {
        let stored = self.store(node, staging);
        let Err(failure) = &stored else { return Ok(()) };
        let path = self.abandon(node);
        // The winner of a race shows at once.
        if matches!(failure.errno, Errno::EEXIST | Errno::ESTALE)
            && let Ok(now) = self.client.head(&path, false)
        {
            self.note(&path, now.map(|now| Entry::File(now.version)));
        }
        stored
    }

    /// Gives the name back to the object that it had. Returns the path.
    fn abandon(&self, node: u64) -> String {
        let abandon = |inode: &mut Inode| {
            inode.draft.iter_mut().for_each(|draft| draft.is_abandoned = true);
            inode.unname();
            inode.path().to_owned()
        };
        let path = self.state.tree().edit(node, abandon).unwrap_or_default();
        self.forget_attributes(node);
        path
    }

    /// The end of one descriptor of a handle, in the thread `thread` of the process `owner`.
    pub(crate) fn flush(&self, handle: u64, owner: u64, thread: u32) -> Result<Reply> {
        let Ok((node, opener)) = self.writer(handle) else { return Ok(Reply::default()) };
        let draft =
            || self.state.tree().get(node).and_then(|inode| Some((inode.number, inode.draft.clone()?)));
        let Some((number, draft)) = draft().filter(|(_, draft)| draft.is_changed) else {
            return Ok(Reply::default());
        };
        let status = Status::of(thread);
        let is_opener = opener != 0 && status.process() == opener;
        let closer = || Closer {
            is_killed: status.is_killed(),
            is_still_open: process::can_write(thread, number)
                || !is_opener && process::can_write(opener, number),
        };
        match draft.at_close(owner, is_opener, closer) {
            Verdict::Wait => {}
            Verdict::Store => self.with_draft(node, |staging| self.store_or_abandon(node, staging))?,
            Verdict::Lost => return Err(Errno::ESTALE.into()),
            Verdict::Abandon => {
                let path = self.with_draft(node, |_| self.abandon(node));
                tracing::warn!("{path} is not stored, because its writer was killed");
            }
        }
        Ok(Reply::default())
    }

    pub(crate) fn sync(&self, handle: u64) -> Result<Reply> {
        let node = self.state.tree().handle(handle).ok_or(Errno::EBADF)?.node;
        self.with_draft(node, |staging| self.store(node, staging)).map(|()| Reply::default())
    }

    /// The end of a handle. No program waits for it, so a store here can only log its failure.
    pub(crate) fn release(&self, handle: u64) {
        let Some(Handle { node, writer, .. }) = self.state.tree().handle(handle) else { return };
        let has_draft = self.state.tree().get(node).is_some_and(|inode| inode.draft.is_some());
        if !has_draft {
            return self.close_reader(handle, node);
        }
        self.readings.lock().remove(&handle);
        self.with_draft(node, |staging| {
            let is_last = |inode: &Inode| {
                inode.using.writers == 1 && inode.draft.iter().all(|draft| !draft.is_abandoned)
            };
            if writer.is_some()
                && self.state.tree().get(node).is_some_and(is_last)
                && let Err(failure) = self.store_or_abandon(node, staging)
            {
                self.log(&failure);
            }
            self.state.tree().close(handle);
        });
    }
}

fn within_limit(size: u64) -> Result<u64> {
    if size <= OBJECT_BYTES_MAX { Ok(size) } else { Err(Errno::EFBIG.into()) }
}
