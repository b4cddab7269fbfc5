//! `close` and `fsync`. After its writer's `close`, a file is in the cluster or in the backlog, unless it is [torn](Draft::is_torn).
//!
//! The kernel reports every end of a descriptor alike, by FLUSH: a `close`, that of a duplicate, and the death of a process.
//! After the last descriptor and map it sends RELEASE, for which no program waits.

use weir_types::ByteLock;

use super::state::FileSystem;
use super::upload::Occasion;
use crate::draft::SNIFF_BYTES;
use crate::path_locks::Mode;
use crate::{Draft, Errno, Failure, FileLock, Inode, Result, Retry};

impl FileSystem {
    /// The inode and the opener of a handle that may write.
    pub(super) fn writer(&self, handle: u64) -> Result<(u64, u32)> {
        let handle = self.tree().handle(handle).ok_or(Errno::EBADF)?;
        Ok((handle.node, handle.writer.ok_or(Errno::EBADF)?))
    }

    /// The end of one descriptor of a handle, in the thread `thread` of the process `owner`. It ends that process's `fcntl` locks.
    pub fn flush(&self, handle: u64, owner: u64, thread: u32) -> Result<()> {
        let uploaded = self.upload_closed(handle, owner, thread);
        uploaded.and(self.unlock(handle, FileLock { owner, process: 0, bytes: ByteLock::whole(false) }))
    }

    fn upload_closed(&self, handle: u64, owner: u64, thread: u32) -> Result<()> {
        let Ok((node, opener)) = self.writer(handle) else { return Ok(()) };
        let (number, Some(draft)) =
            self.with_inode(node, |inode| (inode.number, inode.changed().cloned()))?
        else {
            return Ok(());
        };
        // All processes that the mount cannot see have the ID 0.
        let process = self.host.process_of(thread);
        let is_writer = draft.has_written(owner) || draft.writers.is_empty() && process == opener;
        // A child that has only inherited the descriptor has no say.
        if !is_writer && (process != opener || process == 0) {
            return Ok(());
        }
        if draft.is_abandoned {
            return Err(Errno::ESTALE.into());
        }
        let is_killed = self.host.is_killed(thread);
        // Updates in place are kept, also those after the new content's first upload.
        let replaces = draft.is_truncated && draft.overwrites && draft.sent == 0;
        let is_half = is_killed && replaces && self.is_binary(node, &draft);
        if is_writer && is_half != draft.is_killed {
            self.edit_draft(node, |draft| draft.is_killed = is_half);
        }
        if self.host.can_write(thread, number) || process != opener && self.host.can_write(opener, number) {
            let has_others = self.with_inode(node, |inode| inode.using.writers > 1)?;
            if let Some(draft) = self.tree().unlogged_draft(node) {
                draft.is_half_closed |= has_others && draft.overwrites && draft.patches.is_some();
            }
            return Ok(());
        }
        if self.with_draft(node, Draft::is_torn) == Some(true) {
            // A process that still has it open may complete it. Until then, its name shows the object.
            self.tree().edit(node, Inode::unname);
            return Err(Errno::ESTALE.into());
        }
        if is_half {
            // Another process writes it.
            return Ok(());
        }
        // Programs take an interrupted `close` for a success.
        self.store(node, if is_killed { Occasion::Once } else { Occasion::Sync }).map_err(|failure| {
            match failure.errno {
                Errno::EINTR => Failure { errno: Errno::EIO, ..failure },
                _ => failure,
            }
        })
    }

    /// Whether a file has NUL bytes. Before its first write, the object that it replaces decides.
    fn is_binary(&self, node: u64, draft: &Draft) -> bool {
        let mut start = vec![0; draft.len.min(SNIFF_BYTES as u64) as usize];
        let of_object = |start: &mut Vec<u8>| {
            let path = self.path_of(node)?;
            let Some(old) = self.cluster.head(&path, false, Retry::Never)? else { return Ok(()) };
            self.cluster.download(&old.at(&path), 0..old.version.size.min(SNIFF_BYTES as u64), &mut |piece| {
                start.extend(piece);
                Ok(())
            })
        };
        draft.is_binary
            || if start.is_empty() {
                of_object(&mut start)
            } else {
                self.staging.read(draft.file, 0, &mut start)
            }
            .is_err()
            || start.contains(&0)
    }

    /// `fsync`, or the end of a write with `O_SYNC`.
    pub fn sync(&self, handle: u64) -> Result<()> {
        let node = self.tree().handle(handle).ok_or(Errno::EBADF)?.node;
        self.with_current_path(node, || self.upload(node, Occasion::Sync))
    }

    /// The end of a handle. It uploads the changes that no `close` has, such as those of a shared map.
    pub fn release(&self, handle: u64) {
        let Ok((node, _)) = self.writer(handle) else { return self.close_handle(handle) };
        let _lock = self.lock_node(Mode::Exclusive, node);
        let unsaved = |inode: &Inode| {
            let draft =
                inode.unsaved().filter(|draft| inode.using.writers == 1 && draft.backlog.is_none())?;
            Some((inode.path().to_owned(), draft.is_torn(), draft.is_killed))
        };
        match self.with_inode(node, unsaved) {
            Ok(Some((path, true, is_killed))) => {
                self.abandon(node);
                let cause = if is_killed { "its writer was killed" } else { "a write has failed" };
                self.add_notice(&path, format!("{path} keeps its earlier content, because {cause}"));
            }
            Ok(Some(_)) => self.upload(node, Occasion::Sync).unwrap_or_else(|failure| {
                self.keep_failed(node, &failure);
                self.host.warn(&failure);
            }),
            _ => {}
        }
        self.close_handle(handle);
    }
}
