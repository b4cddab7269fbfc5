//! The cache of one user on one disk: the directory `DISK/weir-UID`, with one [slot](super::slot) for each origin.
//!
//! A process takes, reads or changes slots only while it has the lock of this directory.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::statfs::statfs;
use nix::unistd::geteuid;

use super::slot::{Record, Slot};

/// The types of ext4, XFS, btrfs, ZFS, F2FS, bcachefs, tmpfs and overlayfs. Other hosts may share any other file system, and its locks
/// may not keep them out.
const LOCAL_FILE_SYSTEMS: [i128; 8] =
    [0xEF53, 0x5846_5342, 0x9123_683E, 0x2FC1_2FC1, 0xF2F5_2010, 0xCA45_1A4E, 0x0102_1994, 0x794C_7630];
/// How long a process waits for the lock. Its holder needs milliseconds, unless it has been stopped.
const LOCK_WAIT: Duration = Duration::from_secs(10);
/// Programs need this file system for their shared memory.
pub(super) const SHARED_MEMORY: &str = "/dev/shm";

pub(super) struct Disk {
    pub(super) dir: PathBuf,
}

/// All slots of a disk, under its lock.
pub(super) struct Slots {
    pub(super) all: Vec<Found>,
    /// It is dropped last.
    pub(super) lock: File,
}

pub(super) struct Found {
    pub(super) dir: PathBuf,
    pub(super) record: Record,
    /// The slot, unless another process has it.
    pub(super) idle: Option<Slot>,
}

/// `$XDG_CACHE_HOME`, or `~/.cache`.
pub(super) fn cache_home() -> Result<PathBuf, String> {
    let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = named.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    dir.ok_or_else(|| "this user has no home directory: name a directory with --disk".into())
}

/// `$TMPDIR`, unless that is shared memory.
pub(super) fn temp_dir() -> PathBuf {
    let named = std::env::temp_dir();
    if named.canonicalize().is_ok_and(|dir| dir.starts_with(SHARED_MEMORY)) { "/tmp".into() } else { named }
}

fn own_name() -> String {
    format!("weir-{}", geteuid())
}

/// Makes `parent/weir-UID`, and fails if another user could look into it. Others may be able to write to `parent`.
pub(super) fn private_dir(parent: &Path) -> Result<PathBuf, String> {
    fs::create_dir_all(parent).map_err(at(parent))?;
    let dir = parent.canonicalize().map_err(at(parent))?.join(own_name());
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(at(&dir))?;
    let found = fs::symlink_metadata(&dir).map_err(at(&dir))?;
    if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & 0o077 != 0 {
        return Err(format!(
            "{} is not private: expected a directory of this user with mode 700",
            dir.display()
        ));
    }
    Ok(dir)
}

pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            format!("the disk of {} is full", path.display())
        }
        _ => format!("{}: {error}", path.display()),
    }
}

/// Whether only this host sees a directory.
pub(super) fn is_local(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|found| LOCAL_FILE_SYSTEMS.contains(&found.filesystem_type().0.into()))
}

impl Disk {
    pub(super) fn open(parent: &Path) -> Result<Self, String> {
        let dir = private_dir(parent)?;
        match is_local(&dir) {
            true => Ok(Self { dir }),
            false => Err(format!(
                "{} is on a file system that other hosts may share: name a local disk with --disk",
                dir.display()
            )),
        }
    }

    /// `None` if no run has used the directory.
    pub(super) fn existing(parent: &Path) -> Result<Option<Self>, String> {
        parent.join(own_name()).exists().then(|| Self::open(parent)).transpose()
    }

    /// The place for nodes that only pass requests on. It has a size of its own, also beside a cache.
    pub(super) fn temporary() -> Result<Self, String> {
        let dir = Self::open(&temp_dir()).or_else(|_| Self::open(Path::new("/var/tmp")))?.dir.join("passing");
        fs::create_dir_all(&dir).map_err(at(&dir))?;
        Ok(Self { dir })
    }

    pub(super) fn slots(&self) -> Result<Slots, String> {
        let (lock, end) = (File::open(&self.dir).map_err(at(&self.dir))?, Instant::now() + LOCK_WAIT);
        while let Err(error) = lock.try_lock() {
            if Instant::now() >= end {
                return Err(format!("cannot lock {}: {error}", self.dir.display()));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        let dirs = fs::read_dir(&self.dir).map_err(at(&self.dir))?.flatten().map(|entry| entry.path());
        let found = |dir: PathBuf| Found { record: Record::read(&dir), idle: Slot::take(&dir), dir };
        let mut all = Vec::from_iter(dirs.filter(|dir| Slot::origin_of(dir).is_some()).map(found));
        all.sort_by(|a, b| a.dir.cmp(&b.dir));
        Ok(Slots { all, lock })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_directory_that_others_could_read_is_refused() {
        let (disk, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let dir = private_dir(disk.path()).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o750)).unwrap();
        assert!(private_dir(disk.path()).unwrap_err().contains("is not private"));
        fs::remove_dir(&dir).unwrap();
        std::os::unix::fs::symlink(other.path(), &dir).unwrap();
        assert!(private_dir(disk.path()).unwrap_err().contains("is not private"));
    }
}
