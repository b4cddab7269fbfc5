//! Ties a disk to one directory, whichever paths lead there.
//!
//! A move removes an object from one disk once the other disk has it. If both disks were one directory, the move would
//! remove the only copy. So a committer locks its directory, and the other threads accept no other directory for that
//! disk. The lock also keeps a second node away.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use weir_ring::{Fd, sys};

use crate::StartError;

/// How long a committer waits for the lock. The previous committer of the directory may be about to end.
const PREDECESSOR_MAX: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(5);

/// The device and the inode of a disk's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RootId(u64, u64);

impl RootId {
    fn of(dir: &impl AsFd) -> io::Result<Self> {
        sys::fstat(dir).map(|stat| Self(stat.device, stat.inode))
    }

    pub(crate) fn device(self) -> u64 {
        self.0
    }

    /// Fails if `dir` is another directory. A link or a mount on the disk's path has changed then.
    pub(crate) fn check(self, dir: &impl AsFd) -> io::Result<()> {
        match Self::of(dir)? == self {
            true => Ok(()),
            false => Err(io::Error::other(
                "the path leads to another directory than when the disk was attached: restore the link or the mount",
            )),
        }
    }
}

/// Holds a disk's directory until dropped. The kernel releases it if the process dies.
pub(crate) struct RootLock {
    pub(crate) id: RootId,
    _dir: Fd,
}

impl RootLock {
    /// Locks the directory at `path` against all other committers, of this process too.
    pub(crate) fn take(path: &Path) -> Result<Self, StartError> {
        let failed = |error| StartError::Io { what: format!("mountpath {}", path.display()), error };
        let dir = sys::open_dir(path).map_err(failed)?;
        let give_up = Instant::now() + PREDECESSOR_MAX;
        loop {
            match sys::flock_exclusive(&dir) {
                Ok(true) => break,
                Ok(false) if Instant::now() < give_up => std::thread::sleep(RETRY),
                Ok(false) => return Err(StartError::InUse { path: path.display().to_string() }),
                // Some network file systems cannot lock a directory.
                Err(error) => {
                    tracing::warn!("{} is not locked against other nodes: {error}", path.display());
                    break;
                }
            }
        }
        Ok(Self { id: RootId::of(&dir).map_err(failed)?, _dir: dir })
    }
}
