//! Renames. A file without an object only gets another path. The cluster copies an object and then deletes its old name,
//! so a crash may leave both names, and never none.

use nix::errno::Errno;
use weir_files::{Entry, Expect, Inode};
use weir_fuse::Reply;

use super::Mount;
use crate::failure::{Failure, Result};

impl Mount {
    pub(crate) fn rename(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
        flags: u32,
        is_resent: bool,
    ) -> Result<Reply> {
        // The kernel has refused RENAME_NOREPLACE already if it knows the new name.
        if flags & !libc::RENAME_NOREPLACE != 0 {
            return Err(Errno::EINVAL.into());
        }
        let (from, to) = (self.path_in(from.0, from.1)?, self.path_in(to.0, to.1)?);
        let [node, replaced] = { [&from, &to].map(|path| self.state.tree().named(path).unwrap_or(0)) };
        // A store of the replaced file must not arrive after the rename.
        let (first, second) = (node.min(replaced), node.max(replaced));
        let renamed = self.with_draft(first, |_| {
            self.with_draft(second, |_| {
                let inode = self.state.tree().get(node).cloned();
                match inode {
                    Some(inode) if inode.is_dir => self.rename_dir(node, &from, &to),
                    Some(inode) if inode.stored.is_none() => {
                        self.rename_draft((node, &inode), &to, replaced != 0)
                    }
                    inode => self.rename_object((node, inode.as_ref()), &from, &to),
                }
            })
        });
        match renamed {
            Err(failure) if failure.errno == Errno::ENOENT && is_resent => Ok(Reply::default()),
            renamed => renamed.map(|()| Reply::default()),
        }
    }

    /// A directory with files does not move: half of a moved checkpoint would look like a whole one.
    fn rename_dir(&self, node: u64, from: &str, to: &str) -> Result<()> {
        let has_files =
            |failure: Failure| if failure.errno == Errno::ENOTEMPTY { Errno::EXDEV.into() } else { failure };
        let is_taken = self.state.tree().named(to).is_some();
        if is_taken {
            self.expect_empty(to)?;
        }
        self.clear_dir(from).map_err(has_files)?;
        let mut tree = self.state.tree();
        tree.rename(node, to);
        tree.edit(node, |inode| inode.is_made = true);
        tree.set_made_above(to, true);
        self.note_removed(&mut tree, from);
        Ok(())
    }

    fn rename_draft(&self, (node, inode): (u64, &Inode), to: &str, is_taken: bool) -> Result<()> {
        let draft = inode.draft.as_ref().ok_or(Errno::ENOENT)?;
        if draft.covers_object || draft.may_be_stored {
            self.client.delete(inode.path(), &Expect::Any)?;
        }
        let mut tree = self.state.tree();
        tree.rename(node, to);
        tree.edit(node, |inode| {
            if let Some(draft) = &mut inode.draft {
                (draft.covers_object, draft.may_be_stored, draft.expect) = (is_taken, false, Expect::Any);
            }
        });
        tree.set_made_above(to, true);
        self.note_removed(&mut tree, inode.path());
        Ok(())
    }

    fn rename_object(&self, (node, inode): (u64, Option<&Inode>), from: &str, to: &str) -> Result<()> {
        let Some(old) = self.client.head(from, true)? else {
            let mut tree = self.state.tree();
            tree.unname(from);
            self.note_removed(&mut tree, from);
            return Err(Errno::ENOENT.into());
        };
        let copy = self.client.copy(from, to, old.version.size)?;
        // An origin gives the copy of a multipart object another ETag.
        let is_of_old = copy.etag == old.etag
            || self.client.head(from, true)?.is_some_and(|now| now.version.is_same(&old.version));
        let new = if is_of_old { Some(copy) } else { self.client.head(to, false)? };
        // Open files go on under the new name only if that surely has their bytes.
        let is_known = inode.and_then(Inode::readable).is_some_and(|version| version.is_same(&old.version));
        let mut tree = self.state.tree();
        tree.rename(node, to);
        tree.edit(node, |inode| {
            match (&new, &mut inode.draft) {
                (Some(new), draft) if is_known && is_of_old => {
                    (inode.stored, inode.read_tag) = (Some(new.version), Some(new.version.tag));
                    for draft in draft.iter_mut().filter(|draft| draft.expect != Expect::Any) {
                        draft.expect = Expect::Etag(new.etag.clone());
                    }
                }
                // A writer that has begun with an empty file may replace any object.
                (_, Some(draft)) if draft.is_staged && draft.expect == Expect::Any => {}
                _ => inode.unname(),
            };
        });
        tree.set_made_above(to, false);
        self.note(to, new.map(|new| Entry::File(new.version)));
        drop(tree);
        self.forget_attributes(node);
        // An object that another writer has stored since the copy stays.
        let deleted = self.client.delete(from, &Expect::Etag(old.etag));
        let mut tree = self.state.tree();
        match &deleted {
            Ok(()) => self.note_removed(&mut tree, from),
            // The kernel keeps the inode under its old name, and must look both names up again.
            Err(_) => drop(tree.edit(node, Inode::unname)),
        }
        deleted
    }
}
