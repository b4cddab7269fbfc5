//! Uploads for which no program waits: open logs, and the *backlog* of closed files.
//!
//! A file of the backlog has a manifest beside its staging file, so it survives the mount. Its program may have ignored the
//! error of `close`, and go on to delete the previous checkpoint. So such deletions fail until the file is uploaded.

use std::cell::Cell;
use weir_types::limits::MOUNT_APPEND_BYTES_MAX;

use super::staging::Manifest;
use super::state::FileSystem;
use super::upload::{INTERVAL_NS, Occasion};
use crate::draft::{Backlog, Pattern, RECORDS_BYTES_MAX};
use crate::path_locks::Mode;
use crate::{Draft, Errno, Expect, Failure, Inode, Outage, Result, Retry, path};

/// The most refused files for which a deletion asks the cluster whether its directory has their predecessor.
const COMPARED_MAX: usize = 16;

/// The draft of a file that is no log, if its upload has failed.
fn failed(inode: &Inode) -> Option<&Draft> {
    inode
        .unsaved()
        .filter(|draft| draft.backlog == Some(Backlog::Failed) && !draft.only_appends() && !inode.may_grow())
}

impl FileSystem {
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

    /// Leaves a closed log to the background if that bucket is empty. TensorBoard reopens its file for each event.
    pub(super) fn defer(&self, node: u64) -> bool {
        let backlog = |inode: &Inode| {
            let draft = inode.changed().filter(|draft| {
                draft.only_appends() && draft.error.is_none() && draft.unsent() <= RECORDS_BYTES_MAX
            })?;
            (inode.is_named() && self.is_throttled(inode)).then_some(draft.backlog)
        };
        match self.with_inode(node, backlog) {
            Ok(Some(_)) if !self.is_delegated(node) => false,
            Ok(Some(None)) => {
                self.edit_draft(node, |draft| draft.backlog = Some(Backlog::Deferred));
                self.save_manifest(node).is_ok()
            }
            backlog => matches!(backlog, Ok(Some(Some(Backlog::Deferred)))),
        }
    }

    /// Takes or renews the delegation, which makes the lookups of other hosts wait for the upload. The path is locked.
    fn is_delegated(&self, node: u64) -> bool {
        let opened = self.with_draft(node, |draft| draft.opened).flatten();
        self.path_of(node).is_ok_and(|path| self.cluster.delegate(&path, opened))
    }

    /// Adds a closed file to the backlog, after its upload has failed. If no retry can store it under its name, it gets another.
    pub(super) fn keep_failed(&self, node: u64, failure: &Failure) {
        let Ok(path) = self.path_of(node) else { return };
        let is_refused = failure.outage.is_none() && !matches!(failure.errno, Errno::EREMCHG | Errno::EINTR);
        let aside_dir = match path.starts_with(path::OUTSIDE) {
            // A file in a prefix that was renamed away would bring it back, in the way of its successor.
            true => (is_refused && self.has_root()).then_some(""),
            false => (failure.errno == Errno::ESTALE
                && self.with_draft(node, Draft::only_appends) == Some(false))
            .then(|| path::split(&path).0),
        };
        let mut tree = self.tree();
        let Some(draft) = tree.get(node).and_then(Inode::unsaved) else { return };
        let mut draft = Draft {
            backlog: Some(Backlog::Failed),
            error: Some(failure.why.clone()),
            due_ns: 0,
            ..draft.clone()
        };
        if let Some(dir) = aside_dir {
            tree.set_path(node, &self.set_aside(dir, &mut draft, &failure.why), true);
            tree.edit(node, |inode| inode.replace(None));
        }
        // It needs a name to be read, renamed or deleted.
        tree.reclaim_name(node);
        tree.edit(node, |inode| inode.draft = Some(Box::new(draft)));
        drop(tree);
        self.save_manifest(node).unwrap_or_else(|failure| self.host.warn(&failure));
    }

    fn has_root(&self) -> bool {
        self.first_page("", Retry::Never)
            .map_or_else(|failure| failure.errno == Errno::EACCES, |page| !page.is_void())
    }

    /// Turns a draft into that of a new file in `dir`, which is uploaded at once. Returns its path.
    fn set_aside(&self, dir: &str, draft: &mut Draft, why: &str) -> String {
        let aside = path::join(dir, &format!("unsaved-{:016x}", self.host.random()));
        self.add_notice(&aside, format!("{why}; its bytes are in {aside}"));
        (draft.expect, draft.opened, draft.in_doubt) = (Expect::Absent, None, None);
        (draft.is_whole, draft.is_truncated, draft.overwrites, draft.patches) = (true, false, false, None);
        (draft.pattern, draft.sent, draft.charged, draft.due_ns) = (Pattern::Random, 0, 0, 1);
        aside
    }

    /// Adds a file of an earlier mount to the backlog, unless it is known.
    pub fn recover(&self, manifest: &[u8]) -> Result<()> {
        let Manifest { path, base, mut draft } = serde_json::from_slice(manifest).map_err(|error| {
            Failure::new(Errno::EIO, format!("expected the manifest of a staging file: {error}"))
        })?;
        (draft.len, draft.modified_ns, draft.last_append) =
            (self.staging.size(draft.file), self.host.wall_ns(), (0, 0));
        if draft.len < draft.sent && !draft.overwrites {
            return Err(Failure::new(Errno::EIO, format!("the staging file of {path} is truncated")));
        }
        // Its writers are gone, so an `fsync` must not replace a newer object in their name.
        (draft.is_truncated, draft.due_ns) = (false, 1);
        let mut tree = self.tree();
        if tree.drafts().any(|(_, _, known)| known.file == draft.file) {
            return Ok(());
        }
        let is_written = |inode: &Inode| inode.draft.is_some() || inode.using.refilled_ns > 0;
        if draft.is_whole
            && !draft.only_appends()
            && tree.named(&path).and_then(|node| tree.get(node)).is_some_and(is_written)
        {
            // A program of this mount must not find older bytes under the name that it has written.
            let why = format!("{path} of an earlier mount is not stored: this mount has written it again");
            let aside = self.set_aside(path::split(&path).0, &mut draft, &why);
            tree.recover(&aside, None, draft);
        } else {
            tree.recover(&path, base.as_ref(), draft);
        }
        Ok(())
    }

    fn select(&self, is_meant: impl Fn(&Draft) -> bool) -> Vec<u64> {
        self.tree()
            .drafts()
            .filter(|(_, inode, _)| inode.unsaved().is_some_and(&is_meant))
            .map(|(node, ..)| node)
            .collect()
    }

    /// Uploads a file if it is in the backlog. Fails with `ESTALE` if that sets it aside. The caller has locked its path.
    pub(super) fn clear_backlog(&self, node: u64, occasion: Occasion) -> Result<()> {
        if self.with_draft(node, |draft| draft.backlog.is_some()) != Some(true) {
            return Ok(());
        }
        self.upload(node, occasion).inspect_err(|failure| self.keep_failed(node, failure)).map_err(
            |failure| {
                // The kernel and programs would draw conclusions about their own file from the other errors.
                let is_plain = matches!(
                    failure.errno,
                    Errno::EACCES
                        | Errno::EDQUOT
                        | Errno::ENOSPC
                        | Errno::EINTR
                        | Errno::EREMCHG
                        | Errno::ESTALE
                );
                Failure::new(if is_plain { failure.errno } else { Errno::EIO }, failure.why)
            },
        )
    }

    fn lock_and_clear(&self, node: u64) -> Result<()> {
        let is_deferred = self.with_draft(node, |draft| draft.backlog) == Some(Some(Backlog::Deferred));
        let occasion = if is_deferred { Occasion::Retry } else { Occasion::Once };
        match self.with_current_path(node, || self.clear_backlog(node, occasion)) {
            // It was uploaded and forgotten meanwhile.
            Err(_) if self.path_of(node).is_err() => Ok(()),
            done => done,
        }
    }

    pub(super) fn upload_deferred(&self) {
        for node in self.select(|draft| draft.backlog == Some(Backlog::Deferred)) {
            self.lock_and_clear(node).unwrap_or_else(|failure| self.host.warn(&failure));
        }
    }

    /// Before a file is deleted or replaced: uploads the refused files whose predecessor it may be a part of, or fails.
    pub(super) fn spare_checkpoints(&self, deleted: &str, except: &[&str]) -> Result<()> {
        let tree = self.tree();
        // After a failed `write`, the program knows.
        let is_meant = |inode: &Inode| {
            failed(inode).is_some_and(|draft| draft.refused_end == 0) && !except.contains(&inode.path())
        };
        let refused = tree.drafts().filter(|(_, inode, _)| is_meant(inode));
        let (refused, mut heads) =
            (Vec::from_iter(refused.map(|(node, inode, _)| (node, inode.path().to_owned()))), 0);
        drop(tree);
        let mut exists = |path: &str| {
            heads += 1;
            heads <= COMPARED_MAX && !matches!(self.cluster.head(path, false, Retry::Never), Ok(None))
        };
        for (node, _) in refused.iter().filter(|(_, path)| path::may_precede(deleted, path, &mut exists)) {
            // After a conflict, the other writer's file is the successor.
            if let Err(failure) = self.lock_and_clear(*node)
                && failure.errno != Errno::ESTALE
            {
                return Err(Failure { why: format!("{deleted} is kept while {}", failure.why), ..failure });
            }
        }
        Ok(())
    }

    /// The inode of a path, if its upload has failed and it is no log.
    pub(super) fn failed_at(&self, path: &str) -> Option<u64> {
        let tree = self.tree();
        tree.named(path).filter(|node| tree.get(*node).and_then(failed).is_some())
    }

    /// Drops the changes of a file whose upload has failed. The caller has locked its path.
    pub(super) fn discard_failed(&self, node: u64, path: &str) -> Result<()> {
        let draft = self.with_draft(node, Draft::clone).ok_or(Errno::ESTALE)?;
        self.staging.set_manifest(draft.file, None)?;
        self.abandon(node);
        // An empty object has only claimed the name. During an outage it stays.
        if draft.charged == 0
            && matches!(draft.expect, Expect::Etag(_))
            && self.cluster.head(path, false, Retry::Never).is_ok()
        {
            drop(self.cluster.delete(path, &draft.expect, None));
        }
        Ok(())
    }

    /// Runs the uploads that are due: the retries, or the others. A large retry must not hold up the logs.
    pub fn upload_due(&self, retries: bool) {
        let is_meant = |draft: &Draft| {
            draft.error.is_some() == retries
                && (draft.backlog.is_some() || draft.is_log() && (draft.unsent() > 0 || draft.only_appends()))
        };
        for node in self.select(is_meant) {
            let is_due = self.is_due(node);
            let is_deferred =
                |draft: &Draft| draft.backlog == Some(Backlog::Deferred) && draft.error.is_none();
            if !is_due && self.with_draft(node, is_deferred) != Some(true) {
                continue;
            }
            if let Err(failure) = self.spare_successor(node) {
                if failure.outage.is_none() {
                    self.host.warn(&failure);
                }
                continue;
            }
            // Appends go on meanwhile, unless a staging file may be replaced.
            let is_plain = self.with_draft(node, |draft| {
                draft.is_log() && !draft.overwrites && draft.unsent() <= MOUNT_APPEND_BYTES_MAX
            });
            let mode = if is_plain == Some(true) { Mode::Upload } else { Mode::Exclusive };
            // A long rename above one file must not hold up the others.
            let Ok(path) = self.path_of(node) else { continue };
            let Ok(lock) = self.locks.lock(mode, &[&path], || true) else { continue };
            if self.path_of(node).ok() != Some(path) {
                continue;
            }
            let Some(draft) = self.with_draft(node, Draft::clone).filter(is_meant) else { continue };
            if !is_due && (!is_deferred(&draft) || self.is_delegated(node)) {
                continue;
            }
            let Err(mut failure) = self.upload(node, Occasion::Background) else { continue };
            if failure.errno == Errno::EREMCHG {
                drop(lock);
                let upload = || match self.with_draft(node, is_meant) {
                    Some(true) => self.upload(node, Occasion::Background),
                    _ => Ok(()),
                };
                let Err(again) = self.with_current_path(node, upload) else { continue };
                failure = again;
            }
            // After an error, no lookup would make the file follow that rename.
            if failure.outage == Some(Outage::Rename) {
                self.edit_draft(node, |draft| draft.due_ns = 0);
                continue;
            }
            if draft.error.as_ref() != Some(&failure.why) {
                self.host.warn(&failure);
            }
            match draft.backlog {
                Some(_) => self.keep_failed(node, &failure),
                None => self.edit_draft(node, |draft| (draft.error, draft.due_ns) = (Some(failure.why), 0)),
            }
        }
    }

    fn is_due(&self, node: u64) -> bool {
        let (mut tree, now_ns) = (self.tree(), self.host.now_ns());
        let interval_ns = tree.get(node).map_or(0, |inode| self.cost_ns(inode)).max(INTERVAL_NS[0]);
        tree.unlogged_draft(node).is_some_and(|draft| {
            if draft.due_ns == 0 {
                draft.due_ns = now_ns + interval_ns;
            }
            draft.due_ns <= now_ns
        })
    }

    /// Tries the backlog and the open logs once more, because the mount has ended. The rest stays for the next mount.
    pub fn finish(&self) {
        for node in self.select(|draft| draft.backlog.is_some() || draft.is_log()) {
            if let Err(failure) = self.with_current_path(node, || self.upload(node, Occasion::Once)) {
                self.keep_failed(node, &failure);
                self.host.warn(&failure);
            }
        }
    }

    /// The path and the error of each file whose upload has failed.
    pub fn unsaved(&self) -> Vec<(String, String)> {
        let failed = |inode: &Inode| Some((inode.path().to_owned(), inode.unsaved()?.error.clone()?));
        self.tree().drafts().filter_map(|(_, inode, _)| failed(inode)).collect()
    }
}
