//! Tells a disk that was emptied from one that is only not mounted, and takes an emptied one in again.
//!
//! Both look like an empty directory. So the registry remembers the *seat* of each disk: the type of its file system, and
//! the path of the mountpath within that file system. A mounted disk has a seat such as `xfs:/`. Without the mount, the
//! same path has the seat `ext4:/disks/0`. A container sees that too, although each of its volumes is a mount.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fs, io};

use weir_disks::WalkerPort;
use weir_threads::Place;
use weir_types::Bucket;

use super::DiskManager;
use crate::mounts;
use crate::registry::Standing;

/// Pause between two looks at a disk that has failed.
const LOOK: Duration = Duration::from_secs(2);

/// The number of disks that this process has found empty and taken in again.
pub(crate) type Count = Arc<AtomicU64>;

/// The state of the search for emptied disks.
#[derive(Default)]
pub(super) struct Emptied {
    pub(super) count: Count,
    /// A failed disk may never answer, so each look has a thread. A disk has one look at a time.
    looks: BTreeMap<PathBuf, JoinHandle<bool>>,
    looked: Option<Instant>,
    /// Disks whose loss is not in the log yet. That line needs the buckets.
    unreported: Vec<PathBuf>,
}

impl Emptied {
    pub(super) fn note(&mut self, path: &Path) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.unreported.push(path.to_owned());
    }
}

/// The seat of a mountpath. It is empty if the mountpath is on the same mount as the node's `dir`, and so is no disk.
pub(super) fn seat(path: &Path, dir: &Path) -> String {
    match mounts::containing(path) {
        Some((mount, rest)) if mounts::point_of(dir).is_some_and(|point| point != mount.point) => {
            format!("{}:{}", mount.fs_type, PathBuf::from_iter(mount.root.join(rest).components()).display())
        }
        _ => String::new(),
    }
}

/// Whether a mountpath has the seat that it had, and no file.
pub(super) fn is_emptied(path: &Path, had: &str, dir: &Path) -> bool {
    !had.is_empty() && matches!(has_files(path), Ok(false)) && seat(path, dir) == had
}

fn has_files(root: &Path) -> io::Result<bool> {
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = match fs::read_dir(&dir) {
            // A new file system has this directory, which only root can read.
            Err(_) if dir == root.join("lost+found") => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            dirs.push(entry.path());
        }
    }
    Ok(false)
}

impl DiskManager {
    /// Takes the failed disks in again that have turned out to be empty, and logs the objects that are gone.
    pub(super) fn tend_emptied(&mut self, walker: &WalkerPort) {
        self.report_emptied(walker);
        if self.emptied.looked.is_some_and(|looked| looked.elapsed() < LOOK) {
            return;
        }
        self.emptied.looked = Some(Instant::now());
        let ended = Vec::from_iter(self.emptied.looks.extract_if(.., |_, look| look.is_finished()));
        let failed = Vec::from_iter(self.registry.seats(&[Standing::Disabled]));
        for (path, look) in ended {
            if look.join().unwrap_or(false) && failed.iter().any(|(failed, _)| *failed == path) {
                return self.take_in_emptied(&path, walker);
            }
        }
        for (path, seat) in failed {
            let (at, dir) = (path.clone(), self.config.dir.clone());
            if !self.emptied.looks.contains_key(&path)
                && let Ok(look) =
                    weir_threads::spawn("disk-look", Place::Service, move || is_emptied(&at, &seat, &dir))
            {
                self.emptied.looks.insert(path, look);
            }
        }
    }

    fn take_in_emptied(&mut self, path: &Path, walker: &WalkerPort) {
        // The look is some seconds old, and the disk has answered.
        let mut seats = self.registry.seats(&[Standing::Disabled]);
        let is_still = seats.any(|(at, seat)| at == path && is_emptied(path, &seat, &self.config.dir));
        drop(seats);
        if !is_still || self.disks.load().stalled().is_some() {
            return;
        }
        self.registry.set_emptied(path, true);
        walker.state().replicas.loss.mark();
        match self.take_in(path, Standing::Attached, None, walker) {
            Ok(()) => self.emptied.note(path),
            Err(error) => tracing::debug!("{} is empty, but stays out of service: {error}", path.display()),
        }
        self.registry.set_emptied(path, false);
        // The cluster may have handled the first mark before the disk was back.
        walker.state().replicas.loss.mark();
        walker.state().replicas.out_of_sync.mark();
    }

    fn report_emptied(&mut self, walker: &WalkerPort) {
        let views = walker.state().views();
        let Some(view) =
            views.now().filter(|_| !self.emptied.unreported.is_empty() && views.has_lease(Instant::now()))
        else {
            return;
        };
        let unprotected = Vec::from_iter(view.bmd.unprotected().cloned());
        for path in self.emptied.unreported.drain(..) {
            let (path, buckets) = (path.display(), Bucket::listed(&unprotected));
            match unprotected.is_empty() {
                true => tracing::warn!(
                    "{path} was emptied and is in service again: its objects come from origins, and from the replicas that other disks still have"
                ),
                false => tracing::error!(
                    "{path} was emptied and is in service again: the objects of {buckets} that were only on it are gone"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_at_its_seat_and_without_files_is_emptied() {
        // Two mounts that every host has.
        let (disk, dir) = (tempfile::tempdir_in("/dev/shm").unwrap(), Path::new("/proc"));
        let (disk, had) = (disk.path(), seat(disk.path(), dir));
        assert!(had.starts_with("tmpfs:/"), "{had}");
        fs::create_dir_all(disk.join("lost+found")).unwrap();
        fs::create_dir_all(disk.join("@ais/b/%ob")).unwrap();
        assert!(is_emptied(disk, &had, dir));
        for other in ["", "tmpfs:/", "xfs:/"] {
            assert!(!is_emptied(disk, other, dir), "{other}");
        }
        assert!(!is_emptied(&disk.join("missing"), &had, dir));
        assert_eq!(seat(disk, disk), "", "a directory beside the state");
        for file in ["lost+found/12", "@ais/b/%ob/o", "notes"] {
            fs::write(disk.join(file), "").unwrap();
            assert!(!is_emptied(disk, &had, dir), "{file}");
            fs::remove_file(disk.join(file)).unwrap();
        }
    }
}
