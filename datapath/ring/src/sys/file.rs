//! System calls on an open file.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use super::call::{note, retry, retry_count, signed};
use super::names::FileKind;
use super::optional::CACHESTAT;

/// Size, times and identity of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// Size in bytes.
    pub size: u64,
    /// Space on the disk in bytes.
    pub allocated: u64,
    /// Last change of the content, in nanoseconds since 1970.
    pub mtime_ns: i64,
    /// Last read of the content as the file system records it, in nanoseconds since 1970.
    pub atime_ns: i64,
    /// Last change of the inode, in nanoseconds since 1970.
    pub ctime_ns: i64,
    /// Inode number.
    pub inode: u64,
    /// Number of names; 0 after the last one was removed.
    pub links: u64,
    /// The file's device, as in st_dev.
    pub device: u64,
    /// The type of the file.
    pub kind: FileKind,
}

impl Stat {
    fn from_stat(s: &libc::stat) -> Stat {
        Stat {
            size: s.st_size as u64,
            allocated: s.st_blocks as u64 * 512,
            mtime_ns: nanoseconds(s.st_mtime, s.st_mtime_nsec),
            atime_ns: nanoseconds(s.st_atime, s.st_atime_nsec),
            ctime_ns: nanoseconds(s.st_ctime, s.st_ctime_nsec),
            inode: s.st_ino,
            // The field has 32 bits on aarch64.
            links: s.st_nlink as _,
            device: s.st_dev,
            kind: FileKind::from_mode(s.st_mode),
        }
    }

    pub(crate) fn from_statx(s: &libc::statx) -> Stat {
        Stat {
            size: s.stx_size,
            allocated: s.stx_blocks * 512,
            mtime_ns: nanoseconds(s.stx_mtime.tv_sec, i64::from(s.stx_mtime.tv_nsec)),
            atime_ns: nanoseconds(s.stx_atime.tv_sec, i64::from(s.stx_atime.tv_nsec)),
            ctime_ns: nanoseconds(s.stx_ctime.tv_sec, i64::from(s.stx_ctime.tv_nsec)),
            inode: s.stx_ino,
            links: u64::from(s.stx_nlink),
            device: libc::makedev(s.stx_dev_major, s.stx_dev_minor),
            kind: FileKind::from_mode(u32::from(s.stx_mode)),
        }
    }
}

fn nanoseconds(seconds: i64, nanoseconds: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds)
}

/// An empty statx buffer that the kernel fills.
pub(crate) fn empty_statx() -> libc::statx {
    // SAFETY: statx has only integers, so all zeroes is a valid value.
    unsafe { std::mem::zeroed() }
}

/// Size, times, type and identity of an open file.
pub fn fstat(file: &impl AsFd) -> io::Result<Stat> {
    note("fstat");
    Ok(Stat::from_stat(&nix::sys::stat::fstat(file)?))
}

/// The same of an entry of a directory. A symbolic link is not followed.
pub fn fstatat(dir: &impl AsFd, name: &std::ffi::CStr) -> io::Result<Stat> {
    note("fstatat");
    Ok(Stat::from_stat(&nix::sys::stat::fstatat(dir, name, nix::fcntl::AtFlags::AT_SYMLINK_NOFOLLOW)?))
}

/// Truncates a file, or extends it with a hole.
pub fn ftruncate(file: &impl AsFd, bytes: u64) -> io::Result<()> {
    note("ftruncate");
    Ok(nix::unistd::ftruncate(file, signed(bytes)?)?)
}

/// Reserves space for `bytes` at `offset` and extends the file.
pub fn fallocate(file: &impl AsFd, offset: u64, bytes: u64) -> io::Result<()> {
    note("fallocate");
    let flags = nix::fcntl::FallocateFlags::empty();
    Ok(nix::fcntl::fallocate(file, flags, signed(offset)?, signed(bytes)?)?)
}

/// Makes data, size and extended attributes durable.
pub fn fdatasync(file: &impl AsFd) -> io::Result<()> {
    note("fdatasync");
    Ok(nix::unistd::fdatasync(file)?)
}

/// Makes a file, or the entries of a directory, durable.
pub fn fsync(file: &impl AsFd) -> io::Result<()> {
    note("fsync");
    Ok(nix::unistd::fsync(file)?)
}

/// Makes the whole file system of `file` durable.
pub fn syncfs(file: &impl AsFd) -> io::Result<()> {
    note("syncfs");
    Ok(nix::unistd::syncfs(file)?)
}

/// Reads at `offset`. A result of 0 is the end of the file.
pub fn pread(file: &impl AsFd, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    note("pread");
    Ok(nix::sys::uio::pread(file, bytes, signed(offset)?)?)
}

/// Like [`pread`], but fails or reads less instead of waiting for the disk. The file must not use direct I/O. Some file
/// systems always fail.
pub fn pread_cached(file: &impl AsFd, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    note("pread");
    let piece = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    let (fd, offset) = (file.as_fd().as_raw_fd(), signed(offset)?);
    // SAFETY: the call reads one iovec and writes only the bytes that it points to. Both outlive the call.
    retry_count(|| unsafe { libc::preadv2(fd, &raw const piece, 1, offset, libc::RWF_NOWAIT) as i64 })
}

/// Like [`pread`], into several pieces of memory in turn.
pub fn preadv(file: &impl AsFd, pieces: &mut [io::IoSliceMut<'_>], offset: u64) -> io::Result<usize> {
    note("pread");
    Ok(nix::sys::uio::preadv(file, pieces, signed(offset)?)?)
}

/// Writes at `offset`. It may write fewer bytes than requested.
pub fn pwrite(file: &impl AsFd, bytes: &[u8], offset: u64) -> io::Result<usize> {
    note("pwrite");
    Ok(nix::sys::uio::pwrite(file, bytes, signed(offset)?)?)
}

/// Writes at `offset` and makes these bytes durable, as fdatasync would, with as few device commands as
/// possible.
pub fn pwrite_durable(file: &impl AsFd, bytes: &[u8], offset: u64) -> io::Result<usize> {
    super::pwrite_with(file.as_fd(), bytes, offset, libc::RWF_DSYNC)
}

/// Makes `len` bytes of `to` at `to_offset` share the extents of `from` at `offset`; a `len` of 0 means up to
/// the end. Offsets must be multiples of the file system's block size. So must the length, unless it ends the
/// file. After EOPNOTSUPP, EXDEV or EINVAL, copy the bytes instead.
pub fn clone_range(
    from: &impl AsFd,
    offset: u64,
    len: u64,
    to: &impl AsFd,
    to_offset: u64,
) -> io::Result<()> {
    note("clone_range");
    let range = libc::file_clone_range {
        src_fd: i64::from(from.as_fd().as_raw_fd()),
        src_offset: offset,
        src_length: len,
        dest_offset: to_offset,
    };
    // SAFETY: FICLONERANGE reads a file_clone_range from its argument, which outlives the call.
    retry(|| unsafe { libc::ioctl(to.as_fd().as_raw_fd(), libc::FICLONERANGE, &raw const range) }).map(drop)
}

/// Copies up to `len` bytes inside the kernel, and shares extents if possible. A result of 0 is the end of
/// `from`.
pub fn copy_file_range(
    from: &impl AsFd,
    offset: u64,
    to: &impl AsFd,
    to_offset: u64,
    len: usize,
) -> io::Result<usize> {
    note("copy_file_range");
    let (mut offset, mut to_offset) = (signed(offset)?, signed(to_offset)?);
    let (from, to) = (from.as_fd().as_raw_fd(), to.as_fd().as_raw_fd());
    // SAFETY: both offsets are local variables that the call reads and advances. An interrupted call has
    // advanced neither.
    retry_count(|| unsafe { libc::copy_file_range(from, &mut offset, to, &mut to_offset, len, 0) as i64 })
}

/// Sends up to `len` bytes of a file to a socket. WouldBlock means that the socket is non-blocking and full.
/// A result of 0 is the end of the file.
pub fn sendfile(socket: &impl AsFd, file: &impl AsFd, offset: u64, len: usize) -> io::Result<usize> {
    note("sendfile");
    let mut offset = signed(offset)?;
    let (socket, file) = (socket.as_fd().as_raw_fd(), file.as_fd().as_raw_fd());
    // SAFETY: the offset is a local variable that the call reads and advances.
    retry_count(|| unsafe { libc::sendfile(socket, file, &mut offset, len) as i64 })
}

/// Space of a file system, in bytes and inodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Used bytes.
    pub used: u64,
    /// Bytes that an unprivileged process can still use.
    pub free: u64,
    /// Block size in bytes.
    pub block: u32,
    /// Used inodes; 0 if the file system does not count them.
    pub inodes_used: u64,
    /// Free inodes; 0 if the file system does not count them.
    pub inodes_free: u64,
    /// Magic number of the file system's type (statfs(2)).
    pub magic: i64,
}

/// Space of the file system that `file` is on.
pub fn statfs(file: &impl AsFd) -> io::Result<Space> {
    note("statfs");
    let s = nix::sys::statfs::fstatfs(file)?;
    let block = s.block_size() as u64;
    Ok(Space {
        used: s.blocks().saturating_sub(s.blocks_free()).saturating_mul(block),
        free: s.blocks_available().saturating_mul(block),
        block: block as u32,
        inodes_used: s.files().saturating_sub(s.files_free()),
        inodes_free: s.files_free(),
        magic: s.filesystem_type().0,
    })
}

/// Takes an exclusive lock that lasts as long as the file is open. Returns false if another process has it.
pub fn flock_exclusive(file: &impl AsFd) -> io::Result<bool> {
    note("flock_exclusive");
    let fd = file.as_fd().as_raw_fd();
    // SAFETY: flock takes two integers and does not access memory.
    match retry(|| unsafe { libc::flock(fd, libc::LOCK_EX | libc::LOCK_NB) }) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
        Err(error) => Err(error),
    }
}

/// Pages of a range of a file, by their state in the page cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(C)]
pub struct PageCache {
    /// In the cache.
    pub cached: u64,
    /// In the cache and not yet written to the disk.
    pub dirty: u64,
    /// Being written to the disk.
    pub writeback: u64,
    /// Evicted from the cache.
    pub evicted: u64,
    /// Evicted so recently that reading them again counts as thrashing.
    pub recently_evicted: u64,
}

/// The range argument of the system call.
#[repr(C)]
struct CachestatRange {
    offset: u64,
    len: u64,
}

/// The state of a range in the page cache; a `len` of 0 means up to the end. Needs Linux 6.5. Older kernels
/// return ENOSYS, which callers treat as "unknown".
pub fn cachestat(file: &impl AsFd, offset: u64, len: u64) -> io::Result<PageCache> {
    note("cachestat");
    if !super::optional::AVAILABLE.cachestat {
        return Err(io::Error::from_raw_os_error(libc::ENOSYS));
    }
    let range = CachestatRange { offset, len };
    let mut answer = PageCache::default();
    let fd = file.as_fd().as_raw_fd();
    // SAFETY: the call reads the range and writes the answer. Both are local variables with the kernel's
    // layout.
    retry(|| unsafe { libc::syscall(CACHESTAT, fd, &raw const range, &raw mut answer, 0u32) })?;
    Ok(answer)
}

/// Asks the kernel to drop clean pages of a range from its cache; a `len` of 0 means up to the end.
pub fn fadvise_dont_need(file: &impl AsFd, offset: u64, len: u64) -> io::Result<()> {
    note("fadvise_dont_need");
    let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    Ok(nix::fcntl::posix_fadvise(file, signed(offset)?, signed(len)?, advice)?)
}

/// Turns the kernel's read-ahead off for reads through this descriptor.
pub fn fadvise_random(file: &impl AsFd) -> io::Result<()> {
    note("fadvise_random");
    Ok(nix::fcntl::posix_fadvise(file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_RANDOM)?)
}

/// Sets or clears O_DIRECT: whether reads and writes through this descriptor bypass the page cache. It clears the other
/// status flags, such as O_APPEND: keeping them would take a second call.
pub fn set_direct_io(file: &impl AsFd, direct: bool) -> io::Result<()> {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};
    note("set_direct_io");
    let flags = if direct { OFlag::O_DIRECT } else { OFlag::empty() };
    // Reads must not change the access time, but only the file's owner may ask for that.
    match fcntl(file, FcntlArg::F_SETFL(flags | OFlag::O_NOATIME)) {
        Err(nix::errno::Errno::EPERM) => fcntl(file, FcntlArg::F_SETFL(flags))?,
        set => set?,
    };
    Ok(())
}

/// Whether O_DIRECT is set on the file.
pub fn uses_direct_io(file: &impl AsFd) -> io::Result<bool> {
    note("uses_direct_io");
    let flags = nix::fcntl::fcntl(file, nix::fcntl::FcntlArg::F_GETFL)?;
    Ok(flags & libc::O_DIRECT != 0)
}
