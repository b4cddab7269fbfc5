//! Loop devices, file systems and mounts. Each cleans up when it is dropped.

use crate::RigError;
use crate::replay::Tears;
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A file system for crash images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Fs {
    /// XFS with reflinks and 1 KiB inodes.
    Xfs,
    /// ext4 with 4 KiB blocks.
    Ext4,
}

impl Fs {
    /// The name that the kernel and `mkfs` use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Xfs => "xfs",
            Self::Ext4 => "ext4",
        }
    }

    /// Where the disk may tear a write so that this file system can still recover by itself.
    ///
    /// XFS stores the log position of the last change at the beginning of each metadata block. Its recovery
    /// skips a block that is marked as new enough. If such a block is torn inside, XFS refuses to mount.
    ///
    /// ext4 replays whole blocks, except for the superblock in its first block. The superblock is written in
    /// place, has a checksum, and is read before the replay.
    pub fn tears(self) -> Tears {
        match self {
            Self::Xfs => Tears::between(4096),
            Self::Ext4 => Tears { sector: 512, head: 4096 },
        }
    }

    fn mkfs_options(self) -> &'static [&'static str] {
        match self {
            Self::Xfs => &["-q", "-f", "-K", "-i", "size=1024", "-m", "reflink=1"],
            Self::Ext4 => &["-q", "-F", "-b", "4096", "-E", "nodiscard,lazy_itable_init=1"],
        }
    }

    fn mount_options(self) -> &'static str {
        match self {
            // All images of one file system share a UUID. Without this option XFS would mount only one at a time.
            Self::Xfs => "nouuid",
            // Avoids background writes that do not come from the workload.
            Self::Ext4 => "noinit_itable",
        }
    }
}

/// Names the first thing that this machine lacks to run the rig on `fs`; `None` if it lacks nothing.
pub fn missing(fs: Fs) -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("root".into());
    }
    for device in ["/dev/fuse", "/dev/loop-control"] {
        if OpenOptions::new().read(true).write(true).open(device).is_err() {
            return Some(format!("access to {device}"));
        }
    }
    let mkfs = format!("mkfs.{}", fs.name());
    for program in ["losetup", "blockdev", mkfs.as_str()] {
        if Command::new(program).arg("-V").output().is_err() {
            return Some(format!("the program {program}"));
        }
    }
    let known = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let known = |name: &str| known.lines().any(|l| l.split_ascii_whitespace().next_back() == Some(name));
    [fs.name(), "fuse"].into_iter().find(|name| !known(name)).map(|name| format!("{name} in the kernel"))
}

/// Runs a program to its end and returns its standard output.
pub fn run(command: &mut Command) -> Result<String, RigError> {
    let text = format!("{command:?}");
    let fail = |reason| RigError::Command { command: text.clone(), reason };
    let output = command.output().map_err(|e| fail(e.to_string()))?;
    if !output.status.success() {
        return Err(fail(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// A loop device on a file.
#[derive(Debug)]
pub struct Loop(PathBuf);

impl Loop {
    /// Attaches the next free loop device to `file`.
    pub fn attach(file: &Path) -> Result<Self, RigError> {
        run(Command::new("losetup").args(["--find", "--show"]).arg(file)).map(|d| Self(PathBuf::from(d)))
    }

    /// Path of the device file.
    pub fn device(&self) -> &Path {
        &self.0
    }

    /// Creates a new file system on the device.
    pub fn format(&self, fs: Fs) -> Result<(), RigError> {
        let mut mkfs = Command::new(format!("mkfs.{}", fs.name()));
        run(mkfs.args(fs.mkfs_options()).arg(&self.0)).map(drop)
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        // The kernel detaches the device when its last user releases it, so this also works after a lazy
        // unmount.
        let _ = Command::new("losetup").arg("--detach").arg(&self.0).output();
    }
}

/// How long an unmount may fail as busy before that counts as an error.
const BUSY_MAX: Duration = Duration::from_secs(10);

/// A mounted file system.
#[derive(Debug)]
pub struct Mounted {
    at: PathBuf,
    device: PathBuf,
    live: bool,
}

impl Mounted {
    /// Mounts `device` at the existing directory `at`.
    pub fn new(device: &Path, at: &Path, fs: Fs) -> Result<Self, RigError> {
        // Drop the device's cached blocks, because its backing file may hold another image. The kernel keeps them if
        // another program has the device open, for example while it looks for a free loop device.
        run(Command::new("blockdev").arg("--flushbufs").arg(device))?;
        mount(Some(device), at, Some(fs.name()), MsFlags::empty(), Some(fs.mount_options()))
            .map_err(RigError::io("mount", at))?;
        Ok(Self { at: at.to_owned(), device: device.to_owned(), live: true })
    }

    /// Unmounts completely. When this returns, nothing uses the device.
    pub fn unmount(mut self) -> Result<(), RigError> {
        let start = Instant::now();
        loop {
            match umount2(&self.at, MntFlags::empty()) {
                Ok(()) => {
                    self.live = false;
                    return self.end_copies();
                }
                // A process that was just killed may still hold the file system.
                Err(nix::errno::Errno::EBUSY) if start.elapsed() < BUSY_MAX => {
                    std::thread::sleep(Duration::from_millis(5));
                }
                Err(e) => return Err(RigError::io("unmount", &self.at)(e)),
            }
        }
    }

    /// Detaches copies of the mount. A process gets such a copy if it creates a mount namespace while the disk is
    /// mounted. With a copy left, the next mount of the device would get this file system from memory, instead of the
    /// next image.
    fn end_copies(&self) -> Result<(), RigError> {
        let start = Instant::now();
        let open = || OpenOptions::new().read(true).custom_flags(OFlag::O_EXCL.bits()).open(&self.device);
        while let Err(busy) = open().map(drop)
            && busy.kind() == ErrorKind::ResourceBusy
        {
            if start.elapsed() >= BUSY_MAX {
                return Err(RigError::io("release", &self.device)(busy));
            }
            // Removing a directory detaches the mounts on it in all other namespaces.
            std::fs::remove_dir(&self.at)
                .and_then(|()| std::fs::create_dir(&self.at))
                .map_err(RigError::io("renew", &self.at))?;
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.live {
            let _ = umount2(&self.at, MntFlags::MNT_DETACH);
        }
    }
}

/// A directory for one run. It is deleted when dropped.
#[derive(Debug)]
pub struct Scratch(PathBuf);

impl Scratch {
    /// Creates a directory below `parent`.
    pub fn new(parent: &Path) -> Result<Self, RigError> {
        let path = parent.join(format!("faultdisk-{}-{:x}", std::process::id(), unique()));
        std::fs::create_dir_all(&path).map_err(RigError::io("create", &path))?;
        Ok(Self(path))
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates a directory in it.
    pub fn dir(&self, name: &str) -> Result<PathBuf, RigError> {
        let path = self.0.join(name);
        std::fs::create_dir_all(&path).map_err(RigError::io("create", &path))?;
        Ok(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Do not delete if a mount below it could not be undone: `remove_dir_all` would delete files on that
        // mount.
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        if !mounts.contains(&*self.0.to_string_lossy()) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}

fn unique() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_mount_in_another_namespace_does_not_outlive_its_image() {
        if missing(Fs::Ext4).is_some() {
            return;
        }
        let scratch = Scratch::new(&std::env::temp_dir()).unwrap();
        let (image, at) = (scratch.path().join("image"), scratch.dir("mnt").unwrap());
        std::fs::File::create(&image).unwrap().set_len(16 << 20).unwrap();
        let device = Loop::attach(&image).unwrap();
        device.format(Fs::Ext4).unwrap();
        let empty = std::fs::read(&image).unwrap();
        let mounted = Mounted::new(device.device(), &at, Fs::Ext4).unwrap();
        std::fs::write(at.join("old"), "").unwrap();
        let mut other = Command::new("unshare");
        other.args(["--mount", "sh", "-c", "echo; read end"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut other = other.spawn().unwrap();
        other.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        mounted.unmount().unwrap();
        std::fs::write(&image, empty).unwrap();
        let mounted = Mounted::new(device.device(), &at, Fs::Ext4).unwrap();
        let is_old = at.join("old").exists();
        other.wait().unwrap();
        mounted.unmount().unwrap();
        assert!(!is_old);
    }
}
