//! The directory of one cache: `DISK/weir-UID/N`. Runs that overlap in time take different ones.
//!
//! Only the cached objects and the node's ID outlast a run. Each job has a new cluster, so it does not matter which hosts
//! the last one had. The same IDs give each object the same owner again.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::statfs::statfs;
use nix::unistd::geteuid;
use sha2::{Digest as _, Sha256};
use weir_cluster::NodeId;

/// Most runs of one user on one disk at the same time.
const SLOTS_MAX: usize = 256;
/// The types of NFS, SMB (two), Ceph, Lustre, GPFS and BeeGFS. Their locks may not keep the hosts out of each other's slots.
const NETWORK_FILE_SYSTEMS: [i128; 7] =
    [0x6969, 0xFF53_4D42, 0xFE53_4D42, 0x00C3_6400, 0x0BD0_0BD0, 0x4750_4653, 0x1983_0326];

pub(super) struct Slot {
    dir: PathBuf,
    _lock: File,
}

/// `$XDG_CACHE_HOME`, or `~/.cache`.
pub(super) fn cache_home() -> Result<PathBuf, String> {
    let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = named.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    dir.ok_or_else(|| "this user has no home directory: name a directory with --disk".into())
}

/// Makes `parent/weir-UID`, and fails if another user could look into it. Others may be able to write to `parent`.
pub(super) fn private_dir(parent: &Path) -> Result<PathBuf, String> {
    fs::create_dir_all(parent).map_err(at(parent))?;
    let dir = parent.canonicalize().map_err(at(parent))?.join(format!("weir-{}", geteuid()));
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

impl Slot {
    /// Takes the first slot that no other run has, and removes the last run's cluster from it.
    pub(super) fn take(origin: &str, disk: &Path) -> Result<Self, String> {
        let root = private_dir(disk)?;
        // The node serves immutable objects unchecked, so they must not be another origin's.
        let origin = hex::encode(&Sha256::digest(origin)[..6]);
        if statfs(&root).is_ok_and(|found| NETWORK_FILE_SYSTEMS.contains(&found.filesystem_type().0.into())) {
            return Err(format!(
                "{} is on a network file system: name a local disk with --disk",
                root.display()
            ));
        }
        for dir in (0..SLOTS_MAX).map(|number| root.join(format!("{origin}-{number}"))) {
            let lock = fs::create_dir_all(&dir).and_then(|()| File::open(&dir)).map_err(at(&dir))?;
            if lock.try_lock().is_ok() {
                let slot = Self { dir, _lock: lock };
                slot.remove_state()?;
                return Ok(slot);
            }
        }
        Err(format!("{SLOTS_MAX} other runs are using {}", root.display()))
    }

    /// The directory of the cached objects.
    pub(super) fn disk(&self) -> PathBuf {
        self.dir.join("cache")
    }

    /// A path for something that ends with the run.
    pub(super) fn state(&self, name: &str) -> PathBuf {
        self.dir.join("run").join(name)
    }

    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The ID of the target. The disk has a label with it, and one without the other is useless.
    pub(super) fn target_id(&self) -> Result<String, String> {
        let path = self.dir.join("id");
        let known = fs::read_to_string(&path).ok().filter(|id| NodeId::new(id).is_ok());
        if let Some(id) = known.filter(|_| self.disk().join(".weir/identity").exists()) {
            return Ok(id);
        }
        remove(&self.disk())?;
        let id = format!("t{:015x}", rand::random::<u64>() >> 4);
        fs::write(&path, &id).map_err(at(&path))?;
        Ok(id)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.disk().join(".weir/identity").try_exists().is_ok_and(|exists| !exists)
    }

    pub(super) fn remove_state(&self) -> Result<(), String> {
        remove(&self.dir.join("run"))
    }

    pub(super) fn remove_objects(&self) -> Result<(), String> {
        remove(&self.disk())
    }
}

fn remove(dir: &Path) -> Result<(), String> {
    fs::remove_dir_all(dir).or_else(|error| if dir.exists() { Err(at(dir)(error)) } else { Ok(()) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn runs_at_one_time_get_different_slots_and_later_ones_the_first() {
        let disk = tempfile::tempdir().unwrap();
        let take = |origin| Slot::take(origin, disk.path()).unwrap();
        let (first, second) = (take("a"), take("a").dir);
        assert!(first.dir != second && take("a").dir == second);
        assert_ne!(take("b").dir, second);
    }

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
