//! Sends a draft to the cluster: only its new bytes, if it has just grown.
//!
//! | the precondition fails, and | outcome |
//! |---|---|
//! | the object has these bytes | an earlier attempt has stored them |
//! | another host has renamed the object | they follow it |
//! | they were written with `O_APPEND` | they follow the other writer's bytes |
//! | another host has updated other bytes of it | they are [merged](super::merge) |
//! | the object is gone, or the program that truncated the file has not closed it yet | they replace it |
//! | otherwise | a conflict: `ESTALE` |

use std::sync::atomic::Ordering::Relaxed;

use weir_types::limits::MOUNT_APPEND_BYTES_MAX;

use super::state::FileSystem;
use crate::draft::Pattern;
use crate::{
    Allowance, Draft, Entry, Errno, Expect, Failure, Inode, LogId, Result, Retry, SECOND_NS, Stored, Tree,
    Upload, path,
};

/// Attempts of an append while other hosts keep winning the race.
const RACES_MAX: u64 = 1000;
/// A file grows by at most this many bytes between two checks of the quota and the permission.
const UNCHECKED_BYTES_MAX: u64 = 64 << 20;
/// The shortest and the longest time between two uploads of a file in the background.
pub(super) const INTERVAL_NS: [u64; 2] = [2 * SECOND_NS, 60 * SECOND_NS];
/// Each append rewrites its object. The least cost of that, and its cost for each byte, in nanoseconds of the interval.
const LOCAL_COST_NS: (u64, u64) = (0, 30);
/// The same if the origin gets the whole object: one upload in 5 s, and 4 MB a second.
const REMOTE_COST_NS: (u64, u64) = (5 * SECOND_NS, 250);
/// A cheaper upload is never deferred.
const DEFERRED_COST_MIN_NS: u64 = SECOND_NS / 8;
/// Uploads of one log in a burst, before its `close` stops waiting for them.
const BURST: u64 = 16;

/// Why a draft is uploaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occasion {
    /// Its writer waits for it.
    Sync,
    /// Its writer was killed, or another caller can do without it: one attempt.
    Once,
    /// It is in the backlog, and a later call waits for it.
    Retry,
    /// Its time has come. Nobody waits, and appends may go on meanwhile.
    Background,
}

impl Occasion {
    fn retry(self) -> Retry {
        if matches!(self, Self::Sync | Self::Retry) { Retry::UntilTimeout } else { Retry::Never }
    }
}

impl FileSystem {
    /// Uploads the changes of an inode, unless it was deleted. The caller has locked its path.
    pub(super) fn upload(&self, node: u64, occasion: Occasion) -> Result<()> {
        let may_be_delegated = self.with_draft(node, |draft| draft.backlog.is_some()) == Some(true);
        let path = self.path_of(node).ok().filter(|_| may_be_delegated);
        self.upload_changes(node, occasion)
            .inspect(|()| path.iter().for_each(|path| self.cluster.return_delegation(path)))
    }

    fn upload_changes(&self, node: u64, occasion: Occasion) -> Result<()> {
        for race in 0..RACES_MAX {
            let Ok(inode) = self.with_inode(node, Inode::clone) else { return Ok(()) };
            let Some(draft) = inode.changed().filter(|_| !inode.is_removed) else { return Ok(()) };
            if draft.is_abandoned {
                return Err(Errno::ESTALE.into());
            }
            let explain = |failure: Failure| Failure {
                why: format!("{} is not stored: {}", inode.path(), failure.why),
                ..failure
            };
            match self.attempt(node, (&inode, draft), occasion).map_err(explain)? {
                true if occasion == Occasion::Background && draft.in_doubt.is_none() => return Ok(()),
                true => {}
                false => {
                    self.host.sleep(std::time::Duration::from_millis(self.host.random() % (race + 1).min(50)))
                }
            }
        }
        Err(Failure::new(
            Errno::EIO,
            format!("{} is not stored: other hosts keep changing it", self.path_of(node)?),
        ))
    }

    /// Returns `false` if it has only prepared the next attempt.
    fn attempt(&self, node: u64, (inode, draft): (&Inode, &Draft), occasion: Occasion) -> Result<bool> {
        assert!(
            !draft.is_abandoned && (draft.overwrites || draft.sent <= draft.len),
            "{draft:?} cannot be sent"
        );
        let (path, base) = (inode.path(), inode.object().filter(|_| !draft.overwrites));
        if let Some(base) = base.as_ref().filter(|_| draft.only_appends() && draft.unsent() == 0) {
            return self.commit(node, base, draft.len);
        }
        // An upload in doubt is repeated exactly, so that at most one of the two takes effect.
        let mut end = draft
            .in_doubt
            .filter(|_| !draft.overwrites || draft.is_log())
            .unwrap_or(draft.len)
            .min(draft.len);
        if occasion == Occasion::Background && draft.only_appends() && draft.in_doubt.is_none() {
            end = end.min(draft.sent + MOUNT_APPEND_BYTES_MAX);
        }
        let base_bytes = base.as_ref().map_or(0, |base| base.version.size);
        let appends = base_bytes > 0
            && end - draft.sent <= MOUNT_APPEND_BYTES_MAX
            && matches!(draft.expect, Expect::Etag(_));
        let is_new = draft.is_truncated && (draft.patches.is_none() || draft.pattern != Pattern::Random);
        let replaces = is_new && occasion == Occasion::Sync && !appends && !draft.only_appends();
        let is_log = appends
            || draft.is_log() && (occasion != Occasion::Sync || draft.only_appends() && draft.unsent() > 0);
        let new_log =
            || LogId { id: self.host.random(), base: base.as_ref().map_or(0, |base| base.version.tag) };
        let upload = Upload {
            path,
            file: draft.file,
            range: if appends || !draft.is_whole { draft.sent..end } else { 0..end },
            offset: if appends || !draft.is_whole { base_bytes } else { 0 },
            expect: if replaces { Expect::Any } else { draft.expect.clone() },
            log: is_log.then(|| base.as_ref().and_then(|base| base.log).unwrap_or_else(new_log)),
            created_ns: inode.using.created_ns.filter(|_| draft.expect != Expect::Absent),
            keeps_metadata: !draft.is_truncated && draft.expect != Expect::Absent && !inode.using.is_claim,
            opened: draft.opened,
            note_id: &|id| self.note_multipart(node, path, id),
        };
        let sent = if upload.offset > 0 && !appends {
            self.stage(node, u64::MAX).map(|()| false)
        } else {
            if draft.overwrites {
                self.keep_open_files(path, Some(node))?;
            }
            self.send(node, draft, &upload, occasion.retry())
                .and_then(|stored| self.commit(node, &stored, end))
        };
        let has_moved = |opened| matches!(self.cluster.locate(path, opened, Retry::Never), Ok((Some(to), _)) if to != path);
        match sent {
            // The cluster denies a rename's destination to a caller who may not know it.
            Err(failure) if failure.errno == Errno::EACCES && draft.opened.is_some_and(has_moved) => {
                Err(Failure { errno: Errno::EREMCHG, ..failure })
            }
            Err(failure) if failure.errno == Errno::ESTALE => self.resolve_conflict(
                node,
                draft,
                &upload,
                (occasion, failure.may_have_effect || draft.in_doubt.is_some()),
            ),
            sent => sent,
        }
    }

    fn note_multipart(&self, node: u64, path: &str, id: Option<&str>) {
        self.edit_draft(node, |draft| draft.upload = id.map(|id| (path.to_owned(), id.to_owned())));
    }

    fn send(&self, node: u64, draft: &Draft, upload: &Upload<'_>, retry: Retry) -> Result<Stored> {
        draft.upload.iter().for_each(|(path, id)| self.cluster.abort(path, id));
        // A multipart upload meets its quota and its precondition only after its last part.
        if draft.error.is_some() && upload.range.end - upload.range.start > MOUNT_APPEND_BYTES_MAX {
            self.cluster.check(upload.path, upload.range.end - upload.range.start, retry)?;
            if upload.expect != Expect::Any
                && self
                    .cluster
                    .head(upload.path, true, retry)
                    .is_ok_and(|now| Expect::of(now.as_ref()) != upload.expect)
            {
                return Err(Errno::ESTALE.into());
            }
        }
        self.edit_draft(node, |draft| (draft.in_doubt, draft.upload) = (Some(upload.range.end), None));
        // An outdated manifest could make the next mount append the same bytes again.
        let saved = self
            .save_manifest(node)
            .or_else(|failure| if draft.only_appends() { Err(failure) } else { Ok(()) });
        saved.and_then(|()| self.cluster.upload(upload, retry)).inspect_err(|failure| {
            if !failure.may_have_effect {
                self.edit_draft(node, |refused| refused.in_doubt = draft.in_doubt);
            }
        })
    }

    fn resolve_conflict(
        &self,
        node: u64,
        draft: &Draft,
        upload: &Upload<'_>,
        (occasion, is_in_doubt): (Occasion, bool),
    ) -> Result<bool> {
        let now = self.cluster.head(upload.path, true, occasion.retry())?;
        let size = upload.offset + upload.range.end - upload.range.start;
        // Two hosts may append equal lines, and others may have appended after an upload in doubt.
        let may_be_ours = |now: &&Stored| match is_in_doubt {
            true => {
                now.version.size == size
                    || now.version.size > size && (now.log.is_some() || draft.only_appends())
            }
            false => now.version.size == size && !draft.only_appends(),
        };
        // If another write replaces `now` during its download, the next attempt finds that one.
        let is_overtaken =
            |read: &Result<bool>| read.as_ref().is_err_and(|failure| failure.errno == Errno::ESTALE);
        if let Some(now) = now.as_ref().filter(may_be_ours) {
            let is_ours = self.has_bytes(now, upload);
            if is_overtaken(&is_ours) {
                return Ok(false);
            } else if is_ours? {
                return self.commit(node, now, upload.range.end);
            }
        }
        let base = self.with_inode(node, Inode::source)?;
        if base.is_some_and(|base| now.as_ref().is_none_or(|now| !now.contains(&base)))
            && self.follow_copy(node, occasion.retry())?
        {
            // The caller locks the new path.
            return if self.path_of(node)? == upload.path { Ok(false) } else { Err(Errno::EREMCHG.into()) };
        }
        // A log is uploaded while it grows.
        let is_locked = occasion != Occasion::Background || !draft.is_log();
        if let Some(now) = now.as_ref().filter(|_| is_locked && !draft.only_appends()) {
            let is_merged = self.merge(node, now);
            if is_overtaken(&is_merged) || is_merged? {
                return Ok(false);
            }
        }
        let may_replace =
            now.is_none() || draft.is_truncated && (occasion == Occasion::Sync || draft.backlog.is_none());
        if draft.only_appends() {
            self.tree().edit(node, |inode| inode.rebase(now.as_ref()));
            self.host.invalidate(node);
        } else if draft.is_whole && may_replace {
            self.edit_draft(node, |draft| {
                (draft.expect, draft.overwrites, draft.in_doubt) = (Expect::of(now.as_ref()), true, None);
                draft.patches = None;
            });
        } else {
            return Err(Failure::new(Errno::ESTALE, "another writer has changed it meanwhile"));
        }
        Ok(false)
    }

    /// Whether an object has the bytes of an upload in their place.
    fn has_bytes(&self, stored: &Stored, upload: &Upload<'_>) -> Result<bool> {
        let (mut at, mut ours, mut is_same) = (upload.range.start, Vec::new(), true);
        if upload.range.is_empty() {
            return Ok(true);
        }
        let compared = self.cluster.download(
            &stored.at(upload.path),
            upload.offset..upload.offset + upload.range.end - at,
            &mut |theirs| {
                ours.resize(theirs.len(), 0);
                self.staging.read(upload.file, at, &mut ours)?;
                (at, is_same) = (at + theirs.len() as u64, ours == theirs);
                if is_same { Ok(()) } else { Err(Errno::ESTALE.into()) }
            },
        );
        if is_same { compared.map(|()| true) } else { Ok(false) }
    }

    /// Uploads a whole draft to another path than its own.
    pub(super) fn upload_as(
        &self,
        node: u64,
        draft: &Draft,
        path: &str,
        (is_exclusive, is_resent): (bool, bool),
    ) -> Result<Stored> {
        draft.upload.iter().for_each(|(path, id)| self.cluster.abort(path, id));
        let (expect, note_id) =
            (if is_exclusive { Expect::Absent } else { Expect::Any }, &|id: Option<&str>| {
                self.note_multipart(node, path, id)
            });
        let stays_in_dir = path::split(&self.path_of(node)?).0 == path::split(path).0;
        let opened = if stays_in_dir { draft.opened } else { self.checked_index(&[path]) };
        let upload = Upload { opened, note_id, ..Upload::whole(path, draft.file, draft.len, expect) };
        match self.cluster.upload(&upload, Retry::UntilTimeout) {
            Err(failure) if failure.errno == Errno::ESTALE => {
                match self.cluster.head(path, true, Retry::UntilTimeout)? {
                    Some(now)
                        if (failure.may_have_effect || is_resent)
                            && now.version.size == draft.len
                            && self.has_bytes(&now, &upload)? =>
                    {
                        Ok(now)
                    }
                    _ => Err(Errno::EEXIST.into()),
                }
            }
            stored => stored,
        }
    }

    fn commit(&self, node: u64, stored: &Stored, end: u64) -> Result<bool> {
        if let Some(file) = self.with_draft(node, |draft| draft.backlog.map(|_| draft.file)).flatten() {
            self.staging.set_manifest(file, None)?;
        }
        self.note_uploaded(&mut self.tree(), node, stored, end);
        self.save_manifest(node).map(|()| true)
    }

    /// Notes that an object has an inode's staging file up to `end`.
    pub(super) fn note_uploaded(&self, tree: &mut Tree, node: u64, stored: &Stored, end: u64) {
        let Some(path) = tree.get(node).map(|inode| inode.path().to_owned()) else { return };
        tree.edit(node, |inode| {
            inode.replace(Some(stored));
            self.charge_upload(inode);
            if let Some(draft) = &mut inode.draft {
                draft.note_sent(end);
                draft.is_whole &= stored.version.size == end;
                (draft.expect, draft.charged) = (Expect::of(Some(stored)), stored.version.size);
            }
        });
        self.soft.changed_ns.store(self.host.now_ns(), Relaxed);
        self.note(&path, Some(Entry::File(stored.version)));
        self.host.invalidate(node);
    }

    pub(super) fn cost_ns(&self, inode: &Inode) -> u64 {
        let (least, of_byte) = if self.cluster.is_remote() { REMOTE_COST_NS } else { LOCAL_COST_NS };
        inode.size().saturating_mul(of_byte).clamp(least, INTERVAL_NS[1])
    }

    /// Takes an upload out of the file's token bucket.
    fn charge_upload(&self, inode: &mut Inode) {
        let (now_ns, cost_ns) = (self.host.now_ns(), self.cost_ns(inode));
        inode.using.refilled_ns = inode.using.refilled_ns.clamp(now_ns, now_ns + BURST * cost_ns) + cost_ns;
    }

    pub(super) fn is_throttled(&self, inode: &Inode) -> bool {
        let cost_ns = self.cost_ns(inode);
        cost_ns >= DEFERRED_COST_MIN_NS
            && inode.using.refilled_ns > self.host.now_ns() + (BURST - 1) * cost_ns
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
}
