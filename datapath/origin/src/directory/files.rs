//! Opens files beneath a directory, and tells their versions apart. Every function blocks.

use std::ffi::CString;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags, StatxTimestamp};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use weir_ring::{Fd, OpenHow, sys};

use super::root::Asking;
use crate::{OriginError, OriginObject};

/// The type of FUSE in statfs(2).
const FUSE: u64 = 0x6573_5546;
/// File times advance with the kernel's tick, or by whole seconds as on Lustre.
const TICK: Duration = Duration::from_millis(20);
/// A `write` sets the times before it copies its bytes. It copies at least this many in a microsecond.
const WRITTEN_BYTES_PER_MICRO: u64 = 100;
const SETTLING_MAX: Duration = Duration::from_secs(3);

/// The directory, as its path leads to it now.
pub(super) struct Top<'a> {
    asking: &'a Asking,
    dir: OwnedFd,
}

/// The attributes of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Version {
    pub(super) kind: FileType,
    /// The device and the inode. Only the latter is the same on other hosts.
    pub(super) id: (u32, u32, u64),
    pub(super) size: u64,
    links: u32,
    modified: (i64, u32),
    changed: (i64, u32),
}

impl Asking {
    pub(super) fn open_root(&self) -> Result<Top<'_>, OriginError> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = rustix::fs::open(&self.root.path, flags, Mode::empty()).map_err(|errno| match errno {
            Errno::NOENT | Errno::NOTDIR => OriginError::BucketNotFound { bucket: self.bucket.canonical() },
            errno => self.failure(&errno.into()),
        })?;
        if self.root.has_stable_inodes.get().is_none() {
            // Most daemons of FUSE number their inodes as the kernel asks for them.
            let found = rustix::fs::fstatfs(&dir).map_err(|errno| self.failure(&errno.into()))?;
            self.root.has_stable_inodes.get_or_init(|| i128::from(found.f_type) != FUSE.into());
        }
        Ok(Top { asking: self, dir })
    }

    /// The metadata that clients get.
    pub(super) fn facts(&self, version: &Version) -> OriginObject {
        let Version { id: (.., inode), size, modified, changed, .. } = *version;
        let inode = if self.root.has_stable_inodes.get() == Some(&true) { inode } else { 0 };
        let hash = Sha256::digest(format!(
            "{inode} {size} {}.{} {}.{}",
            modified.0, modified.1, changed.0, changed.1
        ));
        // S3's clients take an ETag without a hyphen for an MD5.
        let etag = Some(format!("{}-f", hex::encode(&hash[..12])));
        OriginObject { size, etag, last_modified: Some(time_of((modified.0, 0))), ..OriginObject::default() }
    }
}

impl Top<'_> {
    /// Opens a key, or the directory itself if that is empty. A symbolic link that leads outside is denied, as is a broken one, so
    /// that the two cannot be told apart.
    pub(super) fn open(&self, key: &str, flags: OFlags) -> io::Result<Fd> {
        if !key.is_empty() && key.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(ErrorKind::NotFound.into());
        }
        match self.open_without_links(key.into(), flags) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => {}
            opened => return opened,
        }
        // The result only suggests a path. The second open is confined as the first one was.
        let resolved = || {
            let root = self.asking.root.path.canonicalize().ok()?;
            let mut link = root.clone();
            link.extend(key.split('/'));
            Some(link.canonicalize().ok()?.strip_prefix(root).ok()?.to_owned())
        };
        match resolved() {
            Some(path) => self.open_without_links(path, flags),
            None if self.link(key).is_none() => Err(ErrorKind::NotFound.into()),
            None => Err(io::Error::new(
                ErrorKind::PermissionDenied,
                "this symbolic link is broken, or leads outside the directory",
            )),
        }
    }

    /// The attributes of a symbolic link itself.
    fn link(&self, key: &str) -> Option<Version> {
        let (parent, name) = key.rsplit_once('/').unwrap_or(("", key));
        let parent = self.open(parent, OFlags::PATH | OFlags::DIRECTORY).ok()?;
        Version::at(&parent, name, AtFlags::SYMLINK_NOFOLLOW)
            .ok()
            .filter(|found| found.kind == FileType::Symlink)
    }

    fn open_without_links(&self, path: PathBuf, flags: OFlags) -> io::Result<Fd> {
        let path = if path.as_os_str().is_empty() { ".".into() } else { path };
        let path = CString::new(path.into_os_string().into_vec()).map_err(|_| ErrorKind::NotFound)?;
        sys::openat2(&self.dir, &path, OpenHow::beneath(flags.bits().cast_signed()))
    }

    /// The attributes of a key, as the kernel has them cached. `None` if it is absent. A link that cannot be followed shows as a file,
    /// so that a program fails at it instead of missing a part of its dataset.
    pub(super) fn look(&self, key: &str) -> io::Result<Option<Version>> {
        match self.open(key, OFlags::PATH).and_then(|file| Version::cached(&file)) {
            Err(error) if self.asking.failure(&error).is_absence() => Ok(None),
            Err(error) => {
                self.link(key).map(|link| Some(Version { kind: FileType::RegularFile, ..link })).ok_or(error)
            }
            Ok(found) => Ok(Some(found)),
        }
    }
}

impl Version {
    pub(super) fn cached(file: &impl AsFd) -> io::Result<Self> {
        Self::at(file, "", AtFlags::empty())
    }

    /// Asks the file server.
    pub(super) fn current(file: &impl AsFd) -> io::Result<Self> {
        Self::at(file, "", AtFlags::STATX_FORCE_SYNC)
    }

    fn at(file: &impl AsFd, name: &str, flags: AtFlags) -> io::Result<Self> {
        let found = rustix::fs::statx(file, name, flags | AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)?;
        let time = |stamp: StatxTimestamp| (stamp.tv_sec, stamp.tv_nsec);
        Ok(Self {
            kind: FileType::from_raw_mode(found.stx_mode.into()),
            id: (found.stx_dev_major, found.stx_dev_minor, found.stx_ino),
            size: found.stx_size,
            links: found.stx_nlink,
            modified: time(found.stx_mtime),
            changed: time(found.stx_ctime),
        })
    }

    /// Whether an open file still has the bytes of this version. Its deletion or replacement changes only its `ctime`.
    pub(super) fn lasts_in(&self, now: &Self) -> bool {
        (self.size, self.modified) == (now.size, now.modified)
            && (self.changed == now.changed || self.links > now.links)
    }

    /// How long a further write could still leave the same times. Bytes that are read earlier might be of another version.
    pub(super) fn settles_in(&self, now: SystemTime) -> Duration {
        let resolution = if self.changed.1 == 0 { Duration::from_secs(1) } else { Duration::ZERO };
        let write = Duration::from_micros(self.size / WRITTEN_BYTES_PER_MICRO);
        let age = now.duration_since(time_of(self.changed)).unwrap_or_default();
        (resolution + TICK + write).min(SETTLING_MAX).saturating_sub(age)
    }
}

fn time_of((seconds, nanos): (i64, u32)) -> SystemTime {
    // HTTP has no dates before 1970 or after 9999.
    UNIX_EPOCH + Duration::new(seconds.clamp(0, 253_402_300_799).cast_unsigned(), nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_has_just_changed_is_waited_for() {
        for (changed, size, millis) in [
            ((90, 1), 0, 0),
            ((99, 995_000_000), 0, 15),
            ((100, 0), 0, 1020),
            ((99, 500_000_000), 100_000_000, 520),
            ((500, 1), 0, 20),
            ((99, 0), 1 << 40, 2000),
        ] {
            let version = Version {
                kind: FileType::RegularFile,
                id: (0, 0, 0),
                size,
                links: 1,
                modified: (0, 0),
                changed,
            };
            assert_eq!(version.settles_in(time_of((100, 0))).as_millis(), millis, "{changed:?} {size}");
        }
    }
}
