//! Reads directories with getdents64(2), without the C library's buffer.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

use super::call::{note, retry_count};
use super::names::FileKind;
use crate::Fd;

/// Buffer for the names of one system call, in bytes: about 250 short names. A longer directory takes several
/// calls.
const BUFFER_BYTES: usize = 8 << 10;
/// Offset of the entry's length in `struct linux_dirent64` (two bytes). The type (one byte) and the name,
/// which ends with NUL, follow.
const LENGTH_AT: usize = 16;
const TYPE_AT: usize = 18;
const NAME_AT: usize = 19;

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirItem {
    /// The name's bytes, without `/` or NUL.
    pub name: Vec<u8>,
    /// The type of the file.
    pub kind: FileKind,
}

/// Iterator over a directory without `.` and `..`, in the file system's order. It reads some entries at a
/// time. After an error, the remaining entries are unknown.
///
/// Names may be removed during the iteration. All names that stay are still returned.
#[derive(Debug)]
pub struct ReadDir {
    dir: Fd,
    buffer: Vec<u8>,
    /// The unread entries are in `buffer[at..end]`.
    at: usize,
    end: usize,
}

/// Reads a directory from its beginning. It does not move the position of `dir` itself.
pub fn read_dir(dir: &impl AsFd) -> io::Result<ReadDir> {
    use nix::fcntl::OFlag;
    note("read_dir");
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let own = nix::fcntl::openat(dir, c".", flags, nix::sys::stat::Mode::empty())?;
    Ok(ReadDir::new(own.into()))
}

impl ReadDir {
    /// Reads from the current position of `dir` and moves it. Do not read a clone of `dir` at the same time.
    pub fn new(dir: Fd) -> Self {
        Self { dir, buffer: vec![0; BUFFER_BYTES], at: 0, end: 0 }
    }

    /// Reads more entries from the kernel; `false` at the end.
    fn fill(&mut self) -> io::Result<bool> {
        note("getdents64");
        let (dir, buffer) = (self.dir.as_raw_fd(), &mut self.buffer);
        let read = retry_count(|| {
            // SAFETY: the kernel writes at most `len` bytes to `buffer`, and no other code uses the buffer
            // during the call.
            unsafe { libc::syscall(libc::SYS_getdents64, dir, buffer.as_mut_ptr(), buffer.len()) }
        });
        self.at = 0;
        self.end = match read {
            // The directory itself was removed, so it has no entries.
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            read => read?,
        };
        Ok(self.end > 0)
    }

    /// The next entry in the buffer, including `.` and `..`. `None` if the buffer has no more.
    fn entry(&mut self) -> Option<(Vec<u8>, u8)> {
        let rest = self.buffer.get(self.at..self.end)?;
        let length = rest.get(LENGTH_AT..TYPE_AT)?.first_chunk().map(|bytes| u16::from_ne_bytes(*bytes))?;
        let entry = rest.get(..usize::from(length))?;
        let name = CStr::from_bytes_until_nul(entry.get(NAME_AT..)?).ok()?;
        self.at += entry.len();
        Some((name.to_bytes().to_vec(), *entry.get(TYPE_AT)?))
    }

    /// Asks for the type of a file, because some file systems do not store it in the directory entry. `None` if the
    /// file was removed in the meantime.
    fn kind_of(&self, name: &[u8]) -> io::Result<Option<FileKind>> {
        match nix::sys::stat::fstatat(&self.dir, name, nix::fcntl::AtFlags::AT_SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(FileKind::from_mode(stat.st_mode))),
            Err(nix::Error::ENOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn next_item(&mut self) -> io::Result<Option<DirItem>> {
        loop {
            let Some((name, kind)) = self.entry() else {
                if self.fill()? {
                    continue;
                }
                return Ok(None);
            };
            if name == b"." || name == b".." {
                continue;
            }
            let kind = match kind {
                libc::DT_REG => Some(FileKind::File),
                libc::DT_DIR => Some(FileKind::Directory),
                libc::DT_LNK => Some(FileKind::Symlink),
                libc::DT_UNKNOWN => self.kind_of(&name)?,
                _ => Some(FileKind::Other),
            };
            if let Some(kind) = kind {
                return Ok(Some(DirItem { name, kind }));
            }
        }
    }
}

impl Iterator for ReadDir {
    type Item = io::Result<DirItem>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_item().transpose()
    }
}
