//! `close` and `fsync`. After a `close`, a file is in the cluster or in the backlog.

use std::cell::Cell;

use super::FileSystem;
use super::upload::Occasion;
use crate::draft::{Closer, Role, Verdict};
use crate::path_locks::Mode;
use crate::{Draft, Errno, Expect, Failure, Inode, Result, Retry, Upload};

/// Ends the name under which a killed writer's text is stored, if that must not replace its object.
pub(super) const PARTIAL_SUFFIX: &str = ".weir-partial";

impl FileSystem {
    /// The end of one descriptor of a handle, in the thread `thread` of the process `owner`.
    pub fn flush(&self, handle: u64, owner: u64, thread: u32) -> Result<()> {
        let Ok((node, opener)) = self.writer(handle) else { return Ok(()) };
        let (number, Some(draft)) =
            self.with_inode(node, |inode| (inode.number, inode.changed().cloned()))?
        else {
            return Ok(());
        };
        let process = Some(self.host.process_of(thread)).filter(|process| *process != 0);
        let is_opener = process == Some(opener);
        let closer = || Closer {
            is_killed: self.host.is_killed(thread),
            is_still_open: self.host.can_write(thread, number, None)
                || !is_opener && self.host.can_write(opener, number, None),
        };
        match draft.at_close(owner, Role { is_opener, is_script: process == Some(draft.script) }, closer) {
            Verdict::Wait => Ok(()),
            // Programs take an interrupted `close` for a success.
            Verdict::Store => self.store(node, Occasion::Sync).map_err(|failure| match failure.errno {
                Errno::EINTR => Failure { errno: Errno::EIO, ..failure },
                _ => failure,
            }),
            Verdict::Salvage => self.store(node, Occasion::Once),
            Verdict::Lost => Err(Errno::ESTALE.into()),
            Verdict::Abandon => {
                if draft.may_be_log() {
                    drop(self.follow_rename(node, Retry::Never));
                }
                // The changes must go even if the signal ends this wait.
                let _lock = self.lock_node(Mode::Exclusive, node);
                Err(self.abandon_killed(node))
            }
        }
    }

    fn abandon_killed(&self, node: u64) -> Failure {
        let (path, text) = self
            .with_inode(node, |inode| {
                (inode.path().to_owned(), inode.unsaved().filter(|draft| draft.may_be_log()).cloned())
            })
            .unwrap_or_default();
        self.abandon(node);
        let aside = format!("{path}{PARTIAL_SUFFIX}");
        let kept = text.map(|text| {
            self.cluster.upload(&Upload::whole(&aside, text.file, text.len, Expect::Any), Retry::Never)
        });
        let outcome =
            if matches!(kept, Some(Ok(_))) { format!("stored as {aside}") } else { "not stored".into() };
        Failure::new(Errno::ESTALE, format!("{path} is {outcome}, because its writer was killed"))
    }

    /// Uploads a closed file, or adds it to the backlog.
    pub(super) fn store(&self, node: u64, occasion: Occasion) -> Result<()> {
        if self.with_draft(node, Draft::only_appends) == Some(false) {
            // This file may announce that a log is complete.
            self.upload_deferred();
        }
        let is_kept = Cell::new(false);
        self.with_current_path(node, || {
            if self.defer(node) {
                return Ok(());
            }
            let Err(failure) = self.upload(node, occasion) else { return Ok(()) };
            let is_unclosed = self.with_draft(node, |draft| draft.backlog.is_none()) == Some(true);
            if occasion == Occasion::Once && failure.errno == Errno::ESTALE && is_unclosed {
                return Err(self.abandon_killed(node));
            }
            self.keep_failed(node, &failure);
            is_kept.set(true);
            Err(failure)
        })
        .inspect_err(|failure| {
            // The lock may have failed.
            if !is_kept.get() {
                self.keep_failed(node, failure);
            }
        })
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

    /// `fsync`, or the end of a write with `O_SYNC`.
    pub fn sync(&self, handle: u64) -> Result<()> {
        let node = self.tree().handle(handle).ok_or(Errno::EBADF)?.node;
        self.with_current_path(node, || self.upload(node, Occasion::Sync))
    }

    /// The end of a handle. No program waits for it. It uploads the changes that a shared map has made after `close`.
    pub fn release(&self, handle: u64) {
        self.end_lease(handle);
        let Ok((node, _)) = self.writer(handle) else { return self.tree().close(handle) };
        let _lock = self.lock_node(Mode::Exclusive, node);
        let is_unsaved = |inode: &Inode| {
            inode.using.writers == 1 && inode.unsaved().is_some_and(|draft| draft.backlog.is_none())
        };
        if self.with_inode(node, is_unsaved).unwrap_or(false)
            && let Err(failure) = self.upload(node, Occasion::Sync)
        {
            self.keep_failed(node, &failure);
            self.host.warn(&failure);
        }
        self.tree().close(handle);
    }
}
