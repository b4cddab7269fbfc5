//! The files below a directory, with the names that they get as objects.

use std::fs::{self, DirEntry, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use super::filter::Filter;
use crate::error::ToolError;
use crate::output::printable;

/// A file to store.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) path: PathBuf,
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

/// Everything below a directory, in the order of names.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) files: Vec<Local>,
    /// Files that cannot be stored, with the reason. The others are stored all the same.
    pub(crate) failed: Vec<ToolError>,
    /// Notes about skipped entries: those without content to store, and links that form a cycle.
    pub(crate) left_out: Vec<String>,
    /// The names of the links that were not followed.
    pub(crate) links: Vec<String>,
    /// Number of empty directories. Many trees have hundreds, so they are not listed one by one.
    pub(crate) empty: usize,
}

impl Found {
    /// One line for each skipped entry, and one for all empty directories.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let empty = match self.empty {
            0 => None,
            1 => Some("left out: an empty directory".to_owned()),
            many => Some(format!("left out: {many} empty directories")),
        };
        self.left_out.iter().cloned().chain(empty).collect()
    }
}

/// The state of one walk through a directory tree. It follows symbolic links if `follow` is set, and
/// otherwise skips them.
pub(crate) struct Walk<'f> {
    filter: &'f Filter,
    /// Bytes at the beginning of each name that the filter does not see.
    prefix_bytes: usize,
    follow: bool,
    /// Device and inode of the directories from the first one down to the current one. A link that leads back to one of
    /// them would be followed without end.
    above: Vec<(u64, u64)>,
    found: Found,
}

impl<'f> Walk<'f> {
    /// Everything below `dir` that `filter` takes; names begin with `prefix`.
    pub(crate) fn below(dir: &Path, prefix: &str, follow: bool, filter: &'f Filter) -> Found {
        let mut walk =
            Self { filter, prefix_bytes: prefix.len(), follow, above: Vec::new(), found: Found::default() };
        match dir.metadata() {
            Ok(meta) => walk.directory(dir, &meta, prefix),
            Err(error) => walk.found.failed.push(ToolError::file(dir)(error)),
        }
        walk.found
    }

    fn directory(&mut self, dir: &Path, meta: &Metadata, prefix: &str) {
        let id = (meta.dev(), meta.ino());
        if self.above.contains(&id) {
            return self.left_out(dir, "is a link to a directory above it");
        }
        // The limit on names also bounds the depth of a walk through nested links, because each
        // directory makes the names longer.
        if prefix.len() > OBJECT_NAME_BYTES_MAX {
            let text =
                format!("{}: an object's name has at most {OBJECT_NAME_BYTES_MAX} bytes", dir.display());
            return self.found.failed.push(ToolError::Usage(text));
        }
        let mut entries: Vec<DirEntry> = Vec::new();
        match fs::read_dir(dir) {
            Err(error) => return self.found.failed.push(ToolError::file(dir)(error)),
            Ok(list) => {
                for entry in list {
                    match entry {
                        Ok(entry) => entries.push(entry),
                        Err(error) => self.found.failed.push(ToolError::file(dir)(error)),
                    }
                }
            }
        }
        if entries.is_empty() && !self.above.is_empty() {
            self.found.empty += 1;
        }
        entries.sort_by_key(DirEntry::file_name);
        self.above.push(id);
        entries.iter().for_each(|entry| self.entry(entry, prefix));
        self.above.pop();
    }

    fn entry(&mut self, entry: &DirEntry, prefix: &str) {
        let path = entry.path();
        let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
        if is_link && !self.follow {
            return self.found.links.push(format!("{prefix}{}", entry.file_name().display()));
        }
        let (meta, relative) =
            (path.metadata(), format!("{}{}", &prefix[self.prefix_bytes..], entry.file_name().display()));
        let is_taken = match meta.as_ref().is_ok_and(Metadata::is_dir) {
            true => !self.filter.excludes_all_below(&format!("{relative}/")),
            false => self.filter.takes(&relative),
        };
        let meta = match meta {
            _ if !is_taken => return,
            Ok(meta) => meta,
            Err(error) => return self.found.failed.push(unreadable(path, is_link, error)),
        };
        let name = entry.file_name();
        let Some(name) = name.to_str() else {
            let text = format!("{}: the name is not UTF-8", printable(&path.to_string_lossy()));
            return self.found.failed.push(ToolError::Usage(text));
        };
        let (name, kind) = (format!("{prefix}{name}"), meta.file_type());
        if kind.is_file() {
            self.found.files.push(Local { path, name, bytes: meta.len() });
        } else if kind.is_dir() {
            self.directory(&path, &meta, &format!("{name}/"));
        } else if kind.is_fifo() {
            self.left_out(&path, "is a FIFO");
        } else if kind.is_socket() {
            self.left_out(&path, "is a socket");
        } else {
            self.left_out(&path, "is a device");
        }
    }

    fn left_out(&mut self, path: &Path, why: &str) {
        self.found.left_out.push(format!("left out: {} {why}", printable(&path.to_string_lossy())));
    }
}

/// The error for a path that cannot be read. It explains a dangling link, which the kernel reports as a missing file.
fn unreadable(path: PathBuf, is_link: bool, error: std::io::Error) -> ToolError {
    match fs::read_link(&path) {
        Ok(target) if is_link && error.kind() == std::io::ErrorKind::NotFound => {
            let [path, target] = [&path, &target].map(|path| printable(&path.to_string_lossy()));
            ToolError::Usage(format!("{path}: a link to {target}, which does not exist"))
        }
        _ => ToolError::File { path, error },
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::symlink;

    use super::*;

    fn tree(names: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in names {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        dir
    }

    fn names(found: &Found) -> Vec<&str> {
        found.files.iter().map(|f| f.name.as_str()).collect()
    }

    #[test]
    fn links_are_followed_but_not_in_circles() {
        let (dir, other) = (tree(&["b", "a/2", "a/1", "a/x/y"]), tree(&["1", "d/2"]));
        let at = |name: &str| dir.path().join(name);
        symlink(dir.path(), at("a/circle")).unwrap();
        symlink(at("b"), at("link")).unwrap();
        symlink(other.path(), at("train")).unwrap();
        let found = Walk::below(dir.path(), "p/", true, &Filter::default());
        assert_eq!(names(&found), ["p/a/1", "p/a/2", "p/a/x/y", "p/b", "p/link", "p/train/1", "p/train/d/2"]);
        assert!(found.failed.is_empty() && found.left_out.len() == 1, "{found:?}");
        assert!(found.left_out[0].contains("a/circle"), "{found:?}");
        assert_eq!(
            names(&Walk::below(dir.path(), "", false, &Filter::default())),
            ["a/1", "a/2", "a/x/y", "b"]
        );
    }

    #[test]
    fn links_that_multiply_each_other_come_to_an_end() {
        let dir = tree(&["a/f", "b/f"]);
        let at = |name: &str| dir.path().join(name);
        symlink(at("b"), at("a/to-b")).unwrap();
        symlink(at("a"), at("b/to-a")).unwrap();
        let found = Walk::below(dir.path(), "", true, &Filter::default());
        assert_eq!(names(&found), ["a/f", "a/to-b/f", "b/f", "b/to-a/f"]);
        assert_eq!(found.left_out.len(), 2, "{found:?}");
    }

    #[test]
    fn one_bad_name_leaves_the_others() {
        let dir = tree(&["a", "z"]);
        fs::write(dir.path().join(OsStr::from_bytes(b"caf\xe9.txt")), "").unwrap();
        symlink("nowhere", dir.path().join("dangling")).unwrap();
        fs::create_dir(dir.path().join("empty")).unwrap();
        let found = Walk::below(dir.path(), "", true, &Filter::default());
        assert_eq!(names(&found), ["a", "z"]);
        let failed: Vec<_> = found.failed.iter().map(ToString::to_string).collect();
        assert!(failed[0].contains("not UTF-8") && failed[1].contains("link to nowhere"), "{failed:?}");
        assert_eq!(found.remarks(), ["left out: an empty directory"]);
    }
}
