//! Mounts and unmounts: by the system calls, or without that right by the host's `fusermount3`.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{getgid, getuid};

use crate::MountError;
use crate::ahead::PIECE_BYTES;

/// The type that `mount` and `df` show.
const KIND: &str = "fuse.weir";
const HELPER: &str = "fusermount3";

/// A mount of Weir in the table of this host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attached {
    /// Its directory: absolute, and without symbolic links.
    pub dir: PathBuf,
    /// The number of its device, as `MAJOR:MINOR`. A later mount on the same directory has another one.
    pub device: String,
}

/// Mounts `source` on `dir`, and returns the FUSE device. `options` are those of FUSE, such as `allow_other`. Programs wait
/// until a worker serves that device.
pub fn attach(
    source: &str,
    dir: &Path,
    is_writable: bool,
    options: &[&str],
) -> Result<(File, Attached), MountError> {
    if let Some(old) = Attached::on(dir) {
        // Only the file system can say whether it is there. `stat` might be answered from the kernel's memory.
        if nix::sys::statvfs::statvfs(dir).err() != Some(Errno::ENOTCONN) {
            return Err(MountError(format!(
                "{} is a mount of Weir already: `umount` it first",
                dir.display()
            )));
        }
        old.detach()?;
    }
    attach_over(source, dir, is_writable, options)
}

/// As [`attach`], but it hides another mount of Weir on `dir`.
pub fn attach_over(
    source: &str,
    dir: &Path,
    is_writable: bool,
    options: &[&str],
) -> Result<(File, Attached), MountError> {
    let device = match by_system_call(source, dir, is_writable, options) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            by_helper(source, dir, is_writable, options)?
        }
        Err(error) if !Path::new("/dev/fuse").exists() => {
            return Err(MountError(format!(
                "/dev/fuse: {error}; load the module fuse, or give the container that device"
            )));
        }
        device => device.map_err(MountError::at(dir.display()))?,
    };
    let attached = Attached::on(dir)
        .ok_or_else(|| MountError(format!("{}: /proc does not show the mount", dir.display())))?;
    Ok((device, attached))
}

fn by_system_call(source: &str, dir: &Path, is_writable: bool, options: &[&str]) -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let own = format!("fd={},rootmode=40000,user_id={},group_id={}", device.as_raw_fd(), getuid(), getgid());
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
    flags.set(MsFlags::MS_RDONLY, !is_writable);
    flags.set(MsFlags::MS_NOEXEC, options.contains(&"noexec"));
    let options = &Vec::from_iter(options.iter().copied().filter(|option| *option != "noexec"))[..];
    mount(
        Some(source),
        dir,
        Some(KIND),
        flags,
        Some([&[own.as_str()], options].concat().join(",").as_str()),
    )?;
    Ok(device)
}

fn by_helper(source: &str, dir: &Path, is_writable: bool, options: &[&str]) -> Result<File, MountError> {
    let (ours, theirs) = UnixStream::pair().map_err(MountError::at("socketpair"))?;
    let name = format!("fsname={}", source.replace('\\', "\\\\").replace(',', "\\,"));
    let options =
        [&[name.as_str(), "subtype=weir", "noatime", if is_writable { "rw" } else { "ro" }], options]
            .concat();
    // The helper sends the device to the descriptor that this variable names.
    run(Command::new(HELPER)
        .args(["-o", &options.join(","), "--"])
        .arg(dir)
        .env("_FUSE_COMMFD", "0")
        .stdin(OwnedFd::from(theirs)))?;
    let (_, device) = weir_ring::sys::receive_with_file(&ours, &mut [0]).map_err(MountError::at(HELPER))?;
    device.map(File::from).ok_or_else(|| MountError(format!("{HELPER} has sent no device")))
}

fn run(helper: &mut Command) -> Result<(), MountError> {
    let advice = "without root, a mount needs the package fuse3 and permission to open /dev/fuse";
    match helper.stdout(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(MountError(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
        Err(error) => Err(MountError(format!("{HELPER}: {error}; {advice}"))),
    }
}

impl Attached {
    /// The uppermost mount on a directory, if it is one of Weir.
    pub fn on(dir: &Path) -> Option<Self> {
        let escape = |byte: &u8| {
            if b" \t\n\\".contains(byte) { format!("\\{byte:03o}").into_bytes() } else { vec![*byte] }
        };
        let (point, table) = (
            Vec::from_iter(dir.as_os_str().as_bytes().iter().flat_map(escape)),
            fs::read("/proc/self/mountinfo").ok()?,
        );
        let mut rows =
            table.split(|byte| *byte == b'\n').map(|line| Vec::from_iter(line.split(|byte| *byte == b' ')));
        let row = rows.rfind(|row| row.get(4) == Some(&&point[..]))?;
        let is_weir = row.windows(2).any(|pair| pair == [b"-", KIND.as_bytes()]);
        is_weir.then(|| Self { dir: dir.to_owned(), device: String::from_utf8_lossy(row[2]).into_owned() })
    }

    /// Takes the mount off its directory, if it is still there. Open files go on working.
    pub fn detach(&self) -> Result<(), MountError> {
        if Self::on(&self.dir).as_ref() != Some(self) {
            return Ok(());
        }
        match umount2(&self.dir, MntFlags::MNT_DETACH) {
            Err(Errno::EPERM) => run(Command::new(HELPER).args(["-uz", "--"]).arg(&self.dir)),
            unmounted => unmounted.map_err(MountError::at(self.dir.display())),
        }
    }

    /// Waits until a worker answers.
    pub fn wait(&self) -> Result<(), MountError> {
        nix::sys::statvfs::statvfs(&self.dir).map_err(MountError::at(self.dir.display()))?;
        // Only root may let the kernel read further ahead in maps. Without that, they take more requests.
        drop(fs::write(
            format!("/sys/class/bdi/{}/read_ahead_kb", self.device),
            (PIECE_BYTES >> 10).to_string(),
        ));
        Ok(())
    }
}
