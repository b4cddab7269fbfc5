//! Reproducible archives: the files are in a fixed order, belong to root, and have the time of the commit.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};

use crate::steps::root;

/// Files and directories of a package.
pub(super) struct Files {
    archive: tar::Builder<Vec<u8>>,
    directories: BTreeSet<String>,
    time: u64,
    /// Bytes of the files.
    pub(super) size: usize,
}

impl Files {
    pub(super) fn new() -> Self {
        Self { archive: tar::Builder::new(Vec::new()), directories: BTreeSet::new(), time: time(), size: 0 }
    }

    /// Adds a file. The directories above it come first: some programs that unpack do not make them.
    pub(super) fn file(&mut self, path: &str, mode: u32, content: &[u8]) -> Result<(), String> {
        self.size += content.len();
        for (at, _) in path.match_indices('/') {
            let above = path.get(..at).unwrap_or_default();
            if above != "." && !self.directories.contains(above) {
                self.directory(above, 0o755, 0)?;
            }
        }
        self.entry(path, mode, 0, tar::EntryType::Regular, content)
    }

    /// Adds a symbolic link, whose directory must have been added.
    pub(super) fn link(&mut self, path: &str, to: &str) -> Result<(), String> {
        let mut header = self.header(0o777, 0, tar::EntryType::Symlink);
        self.archive.append_link(&mut header, path, to).map_err(|e| format!("{path}: {e}"))
    }

    /// Adds a directory. `owner` is both its user ID and its group ID.
    pub(super) fn directory(&mut self, path: &str, mode: u32, owner: u64) -> Result<(), String> {
        self.directories.insert(path.to_owned());
        self.entry(&format!("{path}/"), mode, owner, tar::EntryType::Directory, &[])
    }

    fn entry(
        &mut self,
        path: &str,
        mode: u32,
        owner: u64,
        kind: tar::EntryType,
        content: &[u8],
    ) -> Result<(), String> {
        let mut header = self.header(mode, owner, kind);
        header.set_size(content.len() as u64);
        self.archive.append_data(&mut header, path, content).map_err(|e| format!("{path}: {e}"))
    }

    fn header(&self, mode: u32, owner: u64, kind: tar::EntryType) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(0);
        header.set_mtime(self.time);
        header.set_uid(owner);
        header.set_gid(owner);
        header
    }

    /// The archive.
    pub(super) fn tar(self) -> Result<Vec<u8>, String> {
        self.archive.into_inner().map_err(|e| e.to_string())
    }

    /// The compressed archive.
    pub(super) fn gzip(self, level: Compression) -> Result<Vec<u8>, String> {
        gzip(&self.tar()?, level)
    }
}

pub(super) fn gzip(bytes: &[u8], level: Compression) -> Result<Vec<u8>, String> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes).and_then(|()| encoder.finish()).map_err(|e| e.to_string())
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Seconds since 1970 of the last commit, or of `SOURCE_DATE_EPOCH`.
pub(super) fn time() -> u64 {
    let given = std::env::var("SOURCE_DATE_EPOCH").ok();
    let commit = || {
        let output =
            Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()).output().ok()?;
        String::from_utf8(output.stdout).ok()
    };
    given.or_else(commit).and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Writes a package, and returns its path.
pub(super) fn save(parts: &super::Parts, name: &str, content: &[u8]) -> Result<std::path::PathBuf, String> {
    save_in(&parts.out, name, content)
}

pub(super) fn save_in(
    out: &std::path::Path,
    name: &str,
    content: &[u8],
) -> Result<std::path::PathBuf, String> {
    let path = out.join(name);
    let written = std::fs::create_dir_all(out).and_then(|()| std::fs::write(&path, content));
    written.map(|()| path.clone()).map_err(|e| format!("{}: {e}", path.display()))
}

/// The paths of all files below a directory of the tree, in order.
pub(super) fn below(dir: &str) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    list(&root().join(dir), "", &mut found)?;
    found.sort();
    Ok(found)
}

fn list(dir: &std::path::Path, prefix: &str, found: &mut Vec<String>) -> Result<(), String> {
    let entries = std::fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    for entry in entries.flatten() {
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        match entry.path().is_dir() {
            true => list(&entry.path(), &format!("{name}/"), found)?,
            false => found.push(name),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_come_before_their_files() {
        let mut files = Files::new();
        files.directory("./a", 0o700, 5).unwrap();
        files.file("./a/b/c", 0o644, b"x").unwrap();
        files.file("./a/b/d", 0o644, b"y").unwrap();
        let archive = files.tar().unwrap();
        let mut archive = tar::Archive::new(archive.as_slice());
        let names: Vec<_> =
            archive.entries().unwrap().map(|e| e.unwrap().path().unwrap().display().to_string()).collect();
        let names: Vec<_> =
            names.iter().map(|name| name.trim_start_matches("./").trim_end_matches('/')).collect();
        assert_eq!(names, ["a", "a/b", "a/b/c", "a/b/d"]);
    }
}
