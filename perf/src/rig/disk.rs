//! Disks for measurements: XFS on a loop device with direct I/O, over a file that is allocated in advance.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::command::{self, clean_up, words};
use super::place::Place;
use crate::error::{PerfError, Result};

/// Name of the directory for the disk images. A tmpfs is mounted there.
pub(crate) const BACKING: &str = "back";
/// Number of attempts to unmount, 100 ms apart. After a process with io_uring has ended, its files stay open
/// for a moment.
const UNMOUNT_TRIES: u32 = 100;

/// The directory for the disk images. Dropping this value unmounts it, which must happen after its disks are
/// gone.
#[derive(Debug)]
pub(crate) struct Backing {
    dir: PathBuf,
}

impl Backing {
    /// Makes space for images of `bytes` in total.
    pub(crate) fn make(place: &Place, bytes: u64) -> Result<Self> {
        let dir = place.dir(BACKING)?;
        // Without huge pages each 4 KiB of an image is a separate page, and copying takes twice as long.
        let mount =
            format!("mount -t tmpfs -o size={},huge=always weir-perf {}", bytes + (64 << 20), dir.display());
        command::run(&mut words(&mount))?;
        Ok(Self { dir })
    }
}

impl Drop for Backing {
    fn drop(&mut self) {
        unmount(&self.dir);
    }
}

/// A loop device with its image. Dropping this value unmounts the file system, detaches the device and
/// deletes the image.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    device: String,
    mount: PathBuf,
}

impl Disk {
    /// Creates an image of `bytes`, attaches it to a loop device, and mounts a new file system at
    /// `<base>/<name>`. The name may contain slashes.
    pub(crate) fn make(place: &Place, backing: &Backing, name: &str, bytes: u64) -> Result<Self> {
        let image = backing.dir.join(format!("{}.img", name.replace('/', "-")));
        let mount = place.dir(name)?;
        command::run(&mut words(&format!("fallocate -l {bytes} {}", image.display())))?;
        let attach = format!("losetup -f --show --direct-io=on --sector-size 4096 {}", image.display());
        let device = match command::run(&mut words(&attach)) {
            Ok(said) => said.trim().to_owned(),
            Err(error) => {
                let _ = std::fs::remove_file(&image);
                return Err(error);
            }
        };
        let disk = Self { image, device, mount };
        let scheduler = format!("/sys/block/{}/queue/scheduler", disk.name());
        std::fs::write(&scheduler, "none").map_err(PerfError::io(scheduler))?;
        disk.format()?;
        Ok(disk)
    }

    /// Replaces the content of the disk with an empty file system, and mounts it.
    pub(crate) fn format(&self) -> Result<()> {
        unmount(&self.mount);
        command::run(&mut words(&format!("mkfs.xfs -q -f -K -i size=1024 {}", self.device)))?;
        mount_device(&self.device, &self.mount)
    }

    /// Empties the kernel's caches of this file system, and of no other.
    pub(crate) fn remount(&self) -> Result<()> {
        unmount(&self.mount);
        mount_device(&self.device, &self.mount)
    }

    /// Mount point of the file system.
    pub(crate) fn mount(&self) -> &Path {
        &self.mount
    }

    /// The device name as in /proc/diskstats.
    pub(crate) fn name(&self) -> &str {
        self.device.trim_start_matches("/dev/")
    }

    /// The device number as `major:minor`.
    pub(crate) fn number(&self) -> Result<String> {
        let path = format!("/sys/block/{}/dev", self.name());
        let text = std::fs::read_to_string(&path).map_err(PerfError::io(path))?;
        Ok(text.trim().to_owned())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if unmount(&self.mount) && clean_up(&format!("losetup -d {}", self.device)) {
            let _ = std::fs::remove_file(&self.image);
        } else {
            eprintln!("{} could not be removed: run weir-perf clean", self.device);
        }
    }
}

fn mount_device(device: &str, mount: &Path) -> Result<()> {
    command::run(&mut words(&format!("mount -o noatime {device} {}", mount.display()))).map(|_| ())
}

/// Unmounts a file system. Returns true if nothing is mounted there afterwards.
pub(crate) fn unmount(mount: &Path) -> bool {
    for _ in 0..UNMOUNT_TRIES {
        if !clean_up(&format!("mountpoint -q {}", mount.display())) {
            return true;
        }
        if clean_up(&format!("umount {}", mount.display())) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    eprintln!("cannot unmount {}", mount.display());
    false
}
