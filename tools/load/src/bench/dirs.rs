//! The user's directories. A benchmark accepts only empty ones, works in one subdirectory of each, and removes it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::statvfs::statvfs;
use weir_types::limits::JOURNAL_SEGMENT_BYTES;

use super::in_parallel;
use crate::error::LoadError;

/// Name of the subdirectory for the benchmark's files.
const OWN: &str = "weir-bench";
/// Bytes that a node needs on a disk besides the objects: its journal and its state.
const NODE_BYTES: u64 = 3 * JOURNAL_SEGMENT_BYTES;

/// One directory of the user.
#[derive(Debug)]
pub struct Dir {
    /// The absolute path.
    pub path: PathBuf,
    /// The benchmark's subdirectory.
    pub own: PathBuf,
    device: u64,
}

/// The directories of a benchmark. Dropping this value removes the benchmark's files.
#[derive(Debug)]
pub struct Dirs(Vec<Dir>);

/// The room that a benchmark may use on each disk.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// Bytes of content.
    pub bytes: u64,
    /// Number of files.
    pub files: u64,
}

impl Dirs {
    /// Creates the subdirectories. Refuses before it creates any if a directory holds data or is named twice.
    pub fn claim(paths: &[PathBuf]) -> Result<Self, LoadError> {
        let mut checked: Vec<Dir> = Vec::new();
        for path in paths {
            let dir = empty(path)?;
            if checked.iter().any(|known| known.path == dir.path) {
                let path = dir.path.display();
                return Err(LoadError::Usage(format!("{path} is named twice: expected each disk once")));
            }
            checked.push(dir);
        }
        let mut dirs = Self(Vec::new());
        for dir in checked {
            fs::create_dir(&dir.own).map_err(LoadError::file(&dir.path))?;
            dirs.0.push(dir);
        }
        Ok(dirs)
    }

    /// The directories, in the order in which the user named them.
    pub fn all(&self) -> &[Dir] {
        &self.0
    }

    /// Half of the room that is free on the fullest disk, and at most `bytes_max`. Fails below `bytes_min`.
    pub fn room(&self, bytes_min: u64, bytes_max: u64) -> Result<Room, LoadError> {
        let mut room = Room { bytes: bytes_max, files: u64::MAX };
        for dir in &self.0 {
            let stat = statvfs(&dir.own).map_err(|errno| LoadError::file(&dir.path)(errno.into()))?;
            let sharing = self.0.iter().filter(|other| other.device == dir.device).count() as u64;
            let free = stat.blocks_available() * stat.fragment_size() / sharing;
            let needed = NODE_BYTES + 2 * bytes_min;
            if free < needed {
                let (path, needed, free) = (dir.path.display(), needed >> 20, free >> 20);
                let text = format!("{path}: expected {needed} MiB of free space, got {free} MiB");
                return Err(LoadError::Usage(text));
            }
            room.bytes = room.bytes.min((free - NODE_BYTES) / 2);
            // A file system without a fixed number of inodes reports none.
            if stat.files() > 0 {
                room.files = room.files.min(stat.files_available() / sharing / 2);
            }
        }
        Ok(room)
    }

    /// A remark for each directory that shares its file system with an earlier one.
    pub(super) fn notes(&self) -> Vec<String> {
        let note = |dir: &Dir| {
            let first = self.0.iter().find(|other| other.device == dir.device && other.path < dir.path)?;
            let (one, other) = (first.path.display(), dir.path.display());
            Some(format!("{one} and {other} are on one file system, so N x disk counts that disk twice"))
        };
        self.0.iter().filter_map(note).collect()
    }

    /// Removes the benchmark's files from the page cache.
    pub fn drop_pages(&self) -> Result<(), LoadError> {
        in_parallel(&self.0, |dir| drop_pages(&dir.own)).map(drop)
    }

    /// Removes everything in the subdirectories.
    pub fn clear(&self) -> Result<(), LoadError> {
        let clear = |dir: &Dir| fs::remove_dir_all(&dir.own).and_then(|()| fs::create_dir(&dir.own));
        in_parallel(&self.0, |dir| clear(dir).map_err(LoadError::file(&dir.own))).map(drop)
    }

    /// Removes the subdirectories. The error names the first one that remains.
    pub fn remove(&mut self) -> Result<(), LoadError> {
        let remove = |dir: &Dir| fs::remove_dir_all(&dir.own).map_err(LoadError::file(&dir.own));
        in_parallel(&std::mem::take(&mut self.0), remove).map(drop)
    }
}

impl Drop for Dirs {
    fn drop(&mut self) {
        // Ignore a failure here, so that the user sees the error that ended the benchmark.
        drop(self.remove());
    }
}

/// Checks that a directory is empty. The root of a new file system may have `lost+found`.
fn empty(given: &Path) -> Result<Dir, LoadError> {
    let refused =
        |got: String| LoadError::Usage(format!("{}: expected an empty directory, {got}", given.display()));
    let unreadable = |error: io::Error| refused(format!("got: {error}"));
    let path = given.canonicalize().map_err(unreadable)?;
    for entry in fs::read_dir(&path).map_err(unreadable)? {
        match entry.map_err(unreadable)?.file_name() {
            name if name == "lost+found" => {}
            name if name == OWN => {
                return Err(refused(format!("found {OWN}. Remove it, unless another benchmark is running")));
            }
            name => return Err(refused(format!("found {name:?}. Make a new directory on that disk"))),
        }
    }
    let device = path.metadata().map_err(unreadable)?.dev();
    Ok(Dir { own: path.join(OWN), path, device })
}

/// Writes all files below `root` to the disk, and removes them from the page cache. This needs no privilege.
pub fn drop_pages(root: &Path) -> Result<(), LoadError> {
    let work = || -> io::Result<()> {
        nix::unistd::syncfs(File::open(root)?)?;
        let mut dirs = vec![root.to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                if kind.is_dir() {
                    dirs.push(entry.path());
                } else if kind.is_file() {
                    posix_fadvise(File::open(entry.path())?, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
                }
            }
        }
        Ok(())
    };
    work().map_err(LoadError::file(root))
}
