//! Uploads for which no program waits: open logs, and the *backlog* of closed files.
//!
//! A file of the backlog has a manifest beside its staging file, so it survives the mount. Until it is uploaded, nothing is
//! deleted or renamed: its program may have ignored the error, and go on to remove the previous checkpoint.

use serde::{Deserialize, Serialize};
use weir_types::limits::MOUNT_APPEND_BYTES_MAX;

use super::upload::Occasion;
use super::{FileSystem, SECOND_NS};
use crate::draft::{Backlog, RECORDS_BYTES_MAX};
use crate::path_locks::Mode;
use crate::{Draft, Errno, Expect, Failure, Inode, Outage, Result, Retry, Stored, path};

/// The shortest and the longest time between two uploads of a file in the background.
const INTERVAL_NS: [u64; 2] = [2 * SECOND_NS, 60 * SECOND_NS];
/// Each append rewrites its object. The least cost of that, and its cost for each byte, in nanoseconds of the interval.
const LOCAL_COST_NS: (u64, u64) = (0, 30);
/// The same if the origin gets the whole object: one upload in 5 s, and 4 MB a second.
const REMOTE_COST_NS: (u64, u64) = (5 * SECOND_NS, 250);
/// A cheaper upload is never deferred.
const DEFERRED_COST_MIN_NS: u64 = SECOND_NS / 8;
/// Uploads of one log in a burst, before its `close` stops waiting for them.
const BURST: u64 = 16;

/// The facts from which another mount uploads a staging file.
#[derive(Serialize, Deserialize)]
struct Manifest {
    path: String,
    base: Option<Stored>,
    draft: Draft,
}

impl FileSystem {
    fn cost_ns(&self, inode: &Inode) -> u64 {
        let (least, of_byte) = if self.cluster.is_remote() { REMOTE_COST_NS } else { LOCAL_COST_NS };
        inode.size().saturating_mul(of_byte).clamp(least, INTERVAL_NS[1])
    }

    /// Takes an upload out of the file's token bucket.
    pub(super) fn charge_upload(&self, inode: &mut Inode) {
        let (now_ns, cost_ns) = (self.host.now_ns(), self.cost_ns(inode));
        inode.using.refilled_ns = inode.using.refilled_ns.clamp(now_ns, now_ns + BURST * cost_ns) + cost_ns;
    }

    pub(super) fn is_throttled(&self, inode: &Inode) -> bool {
        let cost_ns = self.cost_ns(inode);
        cost_ns >= DEFERRED_COST_MIN_NS
            && inode.using.refilled_ns > self.host.now_ns() + (BURST - 1) * cost_ns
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

    /// Adds a closed file to the backlog, after its upload has failed.
    pub(super) fn keep_failed(&self, node: u64, failure: &Failure) {
        let is_refused = failure.outage.is_none() && !matches!(failure.errno, Errno::EREMCHG | Errno::EINTR);
        // A file in a prefix that was renamed away would bring it back, in the way of its successor.
        let needs_place = is_refused
            && self.path_of(node).is_ok_and(|path| path.starts_with(path::OUTSIDE))
            && self
                .first_page("", Retry::Never)
                .map_or_else(|failure| failure.errno == Errno::EACCES, |page| !page.is_void());
        let mut tree = self.tree();
        if tree.get(node).and_then(Inode::unsaved).is_none() {
            return;
        }
        // It needs a name to be read, renamed or deleted.
        tree.reclaim_name(node);
        if needs_place
            && let Some(inode) = tree.get(node).filter(|inode| inode.path().starts_with(path::OUTSIDE))
            && let Some(draft) = inode.unsaved()
        {
            let (aside, draft) = self.set_aside(inode.path(), "", draft.clone());
            tree.set_path(node, &aside, true);
            tree.edit(node, |inode| {
                inode.replace(None);
                inode.draft = Some(Box::new(draft));
            });
        }
        drop(tree);
        self.edit_draft(node, |draft| {
            (draft.backlog, draft.error, draft.due_ns) = (Some(Backlog::Failed), Some(failure.why.clone()), 0)
        });
        self.save_manifest(node).unwrap_or_else(|failure| self.host.warn(&failure));
    }

    /// The path and the draft of a new file in `dir` that has a staging file's bytes.
    fn set_aside(&self, path: &str, dir: &str, draft: Draft) -> (String, Draft) {
        let aside = path::join(dir, &format!("unsaved-{:016x}", draft.file));
        self.host.warn(&Failure::new(Errno::EEXIST, format!("the unsaved {path} is stored as {aside}")));
        let (expect, opened, in_doubt) = (Expect::Absent, None, None);
        (
            aside,
            Draft {
                expect,
                opened,
                in_doubt,
                is_whole: true,
                overwrites: true,
                sent: 0,
                charged: 0,
                ..draft
            },
        )
    }

    /// Updates the manifest of a file in the backlog.
    pub(super) fn save_manifest(&self, node: u64) -> Result<()> {
        let Ok(inode) = self.with_inode(node, Inode::clone) else { return Ok(()) };
        inode.changed().map_or(Ok(()), |draft| self.write_manifest(&inode, draft))
    }

    pub(super) fn write_manifest(&self, inode: &Inode, draft: &Draft) -> Result<()> {
        if draft.backlog.is_none() {
            return Ok(());
        }
        let manifest = Manifest { path: inode.path().into(), base: inode.object(), draft: draft.clone() };
        let text = serde_json::to_vec(&manifest).expect("a manifest has only plain fields");
        self.staging.set_manifest(manifest.draft.file, Some(&text))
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
            let (aside, draft) = self.set_aside(&path, path::split(&path).0, draft);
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

    /// Uploads a file if it is in the backlog. The caller has locked its path.
    pub(super) fn clear_backlog(&self, node: u64, occasion: Occasion) -> Result<()> {
        if self.with_draft(node, |draft| draft.backlog.is_some()) != Some(true) {
            return Ok(());
        }
        self.upload(node, occasion).inspect_err(|failure| self.keep_failed(node, failure)).map_err(
            |failure| {
                // The kernel and programs would draw conclusions about their own file from the other errors.
                let is_plain = matches!(
                    failure.errno,
                    Errno::EACCES | Errno::EDQUOT | Errno::ENOSPC | Errno::EINTR | Errno::EREMCHG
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

    /// Uploads the backlog, or fails.
    pub(super) fn expect_all_saved(&self, except: Option<u64>) -> Result<()> {
        let mut backlog =
            self.select(|draft| draft.backlog.is_some()).into_iter().filter(|node| Some(*node) != except);
        backlog.try_for_each(|node| self.lock_and_clear(node)).map_err(|failure| Failure {
            why: format!("nothing is deleted or renamed while {}", failure.why),
            ..failure
        })
    }

    /// The inode of a path, if its upload has failed.
    pub(super) fn failed_at(&self, path: &str) -> Option<u64> {
        let node = self.tree().named(path)?;
        (self.with_draft(node, |draft| draft.backlog)? == Some(Backlog::Failed)).then_some(node)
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
            let mode = if is_plain == Some(true) && self.cluster.is_upgraded() {
                Mode::Upload
            } else {
                Mode::Exclusive
            };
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
