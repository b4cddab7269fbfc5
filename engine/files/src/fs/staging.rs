//! Fills staging files with the bytes of their objects, and writes the manifests with which they survive the mount.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::state::FileSystem;
use crate::draft::Pattern;
use crate::{Draft, Errno, Expect, Failure, Freed, Inode, Result, Stored};

/// Bytes that are copied between two staging files at a time.
pub(super) const COPY_BYTES: u64 = 1 << 20;

/// The facts from which another mount uploads a staging file.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) path: String,
    pub(super) base: Option<Stored>,
    pub(super) draft: Draft,
}

impl FileSystem {
    /// A draft without changes of an inode's object.
    pub(super) fn new_draft(&self, inode: &Inode) -> Draft {
        let (object, modified_ns) = (inode.object(), self.host.wall_ns());
        let charged = object.as_ref().map_or(0, |object| object.version.size);
        Draft {
            file: self.host.random(),
            is_whole: charged == 0,
            expect: Expect::of(object.as_ref()),
            charged,
            modified_ns,
            patches: Some(Arc::default()),
            ..Draft::default()
        }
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

    /// Downloads the open versions of a path before this mount deletes or replaces it. A program that has mapped one would
    /// otherwise get SIGBUS. A file that would take more than half of the free staging space is left out.
    pub(super) fn keep_open_files(&self, path: &str, except: Option<u64>) -> Result<()> {
        let nodes = self.tree().in_use_within(path);
        for (node, _) in nodes.into_iter().filter(|(node, _)| Some(*node) != except) {
            let size = self
                .with_inode(node, |inode| (inode.using.handles > inode.using.passed).then(|| inode.size()));
            if size.ok().flatten().is_some_and(|size| size <= self.staging.free_bytes() / 2)
                && let Err(failure @ Failure { errno: Errno::EINTR, .. }) = self.stage(node, u64::MAX)
            {
                return Err(failure);
            }
        }
        Ok(())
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
}
