//! Applies a draft's [patches](crate::patches) to the version that another host has stored meanwhile.
//!
//! If that host has changed the same bytes, or has shortened or replaced the file, the conflict remains.

use std::ops::Range;
use std::sync::Arc;

use super::staging::COPY_BYTES;
use super::state::FileSystem;
use crate::draft::Pattern;
use crate::patches::digest;
use crate::{Draft, Entry, Expect, Freed, Inode, Result, Retry, Stored};

impl FileSystem {
    /// Notes a write before the staging file gets it. The kernel writes a map by whole pages, of which only the changed part counts.
    pub(super) fn note_patch(&self, node: u64, at: u64, bytes: &[u8], is_mapped: bool) -> Result<()> {
        let tracked = |draft: &Draft| draft.patches.is_some().then_some((draft.file, draft.len));
        let Some((file, len)) = self.with_draft(node, tracked).flatten() else { return Ok(()) };
        let mut old = vec![0; len.saturating_sub(at).min(bytes.len() as u64) as usize];
        if !old.is_empty() {
            self.staging.read(file, at, &mut old)?;
        }
        let counts = |index: &usize| !is_mapped || old.get(*index) != bytes.get(*index);
        let (Some(first), Some(last)) = ((0..bytes.len()).find(counts), (0..bytes.len()).rfind(counts))
        else {
            return Ok(());
        };
        let range = at.saturating_add(first as u64)..at.saturating_add(last as u64 + 1);
        if let Some(draft) = self.tree().unlogged_draft(node) {
            draft.patches.take_if(|patches| !Arc::make_mut(patches).add(range, &old[first..]));
        }
        Ok(())
    }

    /// Returns whether the draft is now based on `now`. The caller has locked the path exclusively.
    pub(super) fn merge(&self, node: u64, now: &Stored) -> Result<bool> {
        let inode = self.with_inode(node, Inode::clone)?;
        let is_same_file = inode.stored.is_none() || now.is_update_of(inode.using.created_ns);
        let may_merge = |old: &&Draft| is_same_file && old.is_whole && old.sent <= now.version.size;
        let Some(old) = inode.unsaved().filter(may_merge).filter(|old| old.patches.is_some()) else {
            return Ok(false);
        };
        let size = now.version.size;
        let mut new = Draft { file: self.host.random(), len: old.len.max(size), ..old.clone() };
        (new.sent, new.charged, new.expect, new.in_doubt) = (size, size, Expect::of(Some(now)), None);
        (new.overwrites, new.pattern, new.is_truncated) = (true, Pattern::Random, false);
        let merged = self.apply_patches(inode.path(), now, (old, &new));
        let merged =
            merged.and_then(|is_done| Ok(is_done && self.write_manifest(&inode, &new).map(|()| true)?));
        if !matches!(merged, Ok(true)) {
            self.host.free(Freed::Staging(new.file));
            return merged;
        }
        self.tree().edit(node, |inode| {
            inode.replace(Some(now));
            (inode.draft, inode.using.is_merged) = (Some(Box::new(new)), true);
        });
        self.note(inode.path(), Some(Entry::File(now.version)));
        Ok(true)
    }

    /// Fills the staging file of `new`. Returns `false` if the object has other bytes than a patch has replaced.
    fn apply_patches(&self, path: &str, now: &Stored, (old, new): (&Draft, &Draft)) -> Result<bool> {
        let mut at = 0;
        let mut add =
            |piece: &[u8]| self.staging.write(new.file, at, piece).map(|()| at += piece.len() as u64);
        if now.version.size > 0 {
            self.cluster.download(&now.at(path), 0..now.version.size, &mut add)?;
        }
        self.staging.resize(new.file, new.len)?;
        let read = |file: u64, range: Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            self.staging.read(file, range.start, &mut bytes).map(|()| bytes)
        };
        for (range, replaced) in old.patches.iter().flat_map(|patches| patches.iter()) {
            // Only a run of zeros is longer than one write.
            for start in (range.start..range.end.min(old.len)).step_by(COPY_BYTES as usize) {
                let piece = start..range.end.min(old.len).min(start + COPY_BYTES);
                let (ours, theirs) = (read(old.file, piece.clone())?, read(new.file, piece)?);
                if ours != theirs && digest(&theirs) != replaced {
                    return Ok(false);
                }
                self.staging.write(new.file, start, &ours)?;
            }
        }
        Ok(true)
    }

    /// Moves a file without changes to the version that another host has updated in place, if it is open for writing.
    /// Returns `false` if the file was shortened or replaced.
    pub(super) fn follow_update(&self, node: u64) -> Result<bool> {
        let old = self.with_inode(node, Inode::clone)?;
        let is_idle = |inode: &Inode| {
            inode.using.writers > 0
                && !inode.is_removed
                && inode.staged().is_none()
                && inode.readable() == old.readable()
        };
        let is_update = |now: &Stored| {
            let is_new =
                old.readable().is_some_and(|own| !own.is_same(&now.version) && own.size <= now.version.size);
            is_new && now.is_update_of(old.using.created_ns)
        };
        let now =
            if is_idle(&old) { self.cluster.head(old.path(), true, Retry::UntilTimeout)? } else { None };
        let mut tree = self.tree();
        let Some(now) = now.filter(|now| is_update(now) && tree.get(node).is_some_and(is_idle)) else {
            return Ok(false);
        };
        tree.edit(node, |inode| {
            inode.rebase(Some(&now));
            inode.using.is_merged = true;
        });
        self.note(old.path(), Some(Entry::File(now.version)));
        Ok(true)
    }

    /// Shows maps the other host's bytes after a merge. The caller holds no lock, because the kernel first writes dirty pages.
    pub(super) fn show_merged(&self, node: u64) {
        if self.tree().using(node).is_some_and(|using| std::mem::take(&mut using.is_merged)) {
            self.host.drop_pages(node);
        }
    }
}
