//! The kernel's table of mounts. `procfs` leaves the escapes in paths, and refuses a table with a path that is not UTF-8.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::{fs, io};

/// A mounted file system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mount {
    /// Major and minor number of its device.
    pub number: (u64, u64),
    /// The directory of the file system that it shows. It is `/` unless this is a bind mount.
    pub root: PathBuf,
    /// The directory that it is mounted on.
    pub point: PathBuf,
    /// Type of the file system, such as `xfs`.
    pub fs_type: String,
    /// The source of the mount, such as `/dev/nvme0n1p1`.
    pub device: String,
}

impl Mount {
    /// The mounts that this process sees.
    pub fn all() -> io::Result<Vec<Self>> {
        Ok(fs::read("/proc/self/mountinfo")?.split(|byte| *byte == b'\n').filter_map(Self::read).collect())
    }

    /// Reads a line of the form `36 35 98:0 /root /point options... - type source options`.
    fn read(line: &[u8]) -> Option<Self> {
        let text = |field: &[u8]| String::from_utf8_lossy(&unescaped(field)).into_owned();
        let mut fields = line.split(|byte| *byte == b' ');
        let number = text(fields.nth(2)?);
        let (major, minor) = number.split_once(':')?;
        let root = OsString::from_vec(unescaped(fields.next()?)).into();
        let point = OsString::from_vec(unescaped(fields.next()?)).into();
        fields.find(|field| *field == b"-")?;
        let (fs_type, device) = (text(fields.next()?), text(fields.next()?));
        Some(Self { number: (major.parse().ok()?, minor.parse().ok()?), root, point, fs_type, device })
    }
}

/// The kernel writes white space and backslashes as `\ooo`, in octal.
fn unescaped(field: &[u8]) -> Vec<u8> {
    let mut pieces = field.split(|byte| *byte == b'\\');
    let mut bytes = pieces.next().unwrap_or_default().to_vec();
    for (digits, rest) in pieces.filter_map(<[u8]>::split_first_chunk::<3>) {
        bytes.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        bytes.extend_from_slice(rest);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_may_have_any_name() {
        let mount =
            Mount::read(b"36 35 7:1 / /my\\040data/a\\134b rw shared:1 - xfs /dev/a\\040b rw").unwrap();
        assert_eq!((mount.number, mount.point.to_str()), ((7, 1), Some("/my data/a\\b")));
        assert_eq!((mount.fs_type.as_str(), mount.device.as_str()), ("xfs", "/dev/a b"));
        assert_eq!(Mount::read(b"1 0 8:1 / /\xff rw - ext4 a rw").unwrap().point.as_os_str().len(), 2);
        assert_eq!(Mount::read(b""), None);
    }
}
