//! Changes the directory that is the destination of a sync. Nothing outside of it changes, because no link in it is
//! followed. The directory itself may be a link: the user has named it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::commands::get::below;
use crate::commands::save::replace;
use crate::error::ToolError;
use crate::output::printable;

/// The destination.
#[derive(Clone, Copy)]
pub(super) struct Directory<'d>(pub(super) &'d Path);

fn refused(path: &Path, why: &str) -> ToolError {
    ToolError::Usage(format!("{} {why}", printable(&path.to_string_lossy())))
}

impl Directory<'_> {
    /// Writes the file with this name. It replaces a file, a link, a FIFO or a device, and a directory without files.
    pub(super) fn write(
        self,
        name: &str,
        write: impl FnOnce(&File) -> Result<u64, ToolError>,
    ) -> Result<u64, ToolError> {
        let path = self.make_way(name)?;
        let old = path.symlink_metadata().ok();
        if old.as_ref().is_some_and(fs::Metadata::is_dir) && !remove_if_empty(&path) {
            return Err(refused(
                &path,
                "is a directory, but the source has an object of that name. --delete removes its files, but no links and no excluded files",
            ));
        }
        replace(&path, old.filter(fs::Metadata::is_file).as_ref(), write).map_err(|error| match error {
            ToolError::Output(error) => ToolError::File { path, error },
            other => other,
        })
    }

    /// Makes the directories above a name, and returns its path.
    fn make_way(self, name: &str) -> Result<PathBuf, ToolError> {
        let path = below(self.0, name)?;
        fs::create_dir_all(self.0).map_err(ToolError::file(self.0))?;
        for (slash, _) in name.match_indices('/') {
            let parent = below(self.0, &name[..slash])?;
            match fs::create_dir(&parent) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => expect_directory(&parent)?,
                made => made.map_err(ToolError::file(parent))?,
            }
        }
        Ok(path)
    }

    /// Removes a file.
    pub(super) fn remove(self, name: &str) -> Result<(), ToolError> {
        let path = below(self.0, name)?;
        name.match_indices('/')
            .try_for_each(|(slash, _)| expect_directory(&below(self.0, &name[..slash])?))?;
        fs::remove_file(&path).map_err(ToolError::file(path))
    }

    /// Removes the directories above a removed file that have become empty.
    pub(super) fn prune(self, name: &str) {
        let mut parents = name.rmatch_indices('/').map(|(slash, _)| below(self.0, &name[..slash]));
        // The first one that stays keeps the others.
        let _ = parents.all(|parent| parent.is_ok_and(|parent| fs::remove_dir(parent).is_ok()));
    }
}

fn expect_directory(path: &Path) -> Result<(), ToolError> {
    match path.symlink_metadata().map_err(ToolError::file(path))?.file_type() {
        kind if kind.is_dir() => Ok(()),
        kind if kind.is_symlink() => Err(refused(
            path,
            "is a link, and sync stays within its destination: sync into that place itself",
        )),
        _ => Err(refused(path, "is no directory, but the source has objects below that name: see --delete")),
    }
}

/// Removes a directory that has only empty directories. Returns whether it is gone.
fn remove_if_empty(dir: &Path) -> bool {
    let is_gone = |entry: fs::DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_dir()) && remove_if_empty(&entry.path())
    };
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_gone)))
        && fs::remove_dir(dir).is_ok()
}
