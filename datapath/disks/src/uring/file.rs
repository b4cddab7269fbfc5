//! Files and buffers of a [`RingDisk`](super::RingDisk).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use weir_ring::{Buf, Fd, sys};
use weir_store::{Buffer, DiskError, DiskPath, FileStat};

use super::calls::{at, file_stat};

/// Usual block size of XFS and ext4, in bytes.
const BLOCK_BYTES: u64 = 4096;
/// For ranges of at least this many bytes, [`RingFile::residency`] checks the first page before the whole range.
const LONG_BYTES_MIN: u64 = 128 << 10;

/// A file of a [`RingDisk`](super::RingDisk).
#[derive(Clone)]
pub struct RingFile(pub(super) Arc<OpenFile>);

pub(super) struct OpenFile {
    pub(super) fd: Fd,
    /// Whether it was opened with O_DIRECT. Then transfers keep to the alignment [`ALIGN`](super::ALIGN).
    pub(super) aligned: bool,
    /// Whether transfers currently bypass the page cache.
    pub(super) direct: AtomicBool,
    /// Whether the file's name may have been missing from the kernel's caches. Its attributes may then be uncached too,
    /// so a shard reads them through the ring.
    pub(super) cold: bool,
    /// Whether the file's pages may be those of another file, as on overlayfs. The kernel then reports none.
    pub(super) is_layered: bool,
    /// Set for files opened for reading. They never change, so one `fstat` is enough.
    pub(super) stat: Option<FileStat>,
    pub(super) path: DiskPath,
    /// Whether the file may have lost its name.
    pub(super) is_outdated: AtomicBool,
    /// The file's space as the disk's allowance has it, in bytes.
    pub(super) charged: AtomicU64,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if *self.is_outdated.get_mut() {
            super::closer::close(&self.fd);
        }
    }
}

impl OpenFile {
    /// Keeps the result of `fstat`, and learns from it whether the attributes are in memory.
    ///
    /// XFS and ext4 count a block of attributes among a file's blocks. Without one, the attributes came with the inode,
    /// and reading them needs no kernel thread. File systems without a device of their own, such as NFS, tell nothing.
    pub(super) fn note_stat(&mut self, stat: &sys::Stat) {
        let has_only_data = stat.allocated == stat.size.next_multiple_of(BLOCK_BYTES);
        self.is_layered = libc::major(stat.device) == 0;
        self.cold &= !has_only_data || self.is_layered;
        self.stat = Some(file_stat(stat));
        self.charged = stat.allocated.into();
    }
}

/// How much of a range of a file is in the page cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Residency {
    /// All of it.
    Whole,
    /// Not all of it, or the kernel cannot tell.
    Part,
    /// None of it.
    Absent,
}

impl RingFile {
    /// A file outside a mountpath, open for reading.
    pub fn of_others(fd: Fd) -> Self {
        let ((direct, is_outdated, charged), path) = (Default::default(), DiskPath::root());
        Self(Arc::new(OpenFile {
            fd,
            aligned: false,
            direct,
            cold: true,
            is_layered: false,
            stat: None,
            path,
            is_outdated,
            charged,
        }))
    }

    /// Notes that the file's object was replaced or deleted. Another thread then closes it.
    pub fn note_outdated(&self) {
        self.0.is_outdated.store(true, Ordering::Relaxed);
    }

    /// The descriptor, for calls that pass it to the kernel.
    pub fn fd(&self) -> &Fd {
        &self.0.fd
    }

    /// Switches later reads and writes to direct I/O, or back to the page cache. Has no effect unless the file was
    /// opened for direct I/O.
    pub fn set_direct(&self, direct: bool) -> Result<(), DiskError> {
        let file = &self.0;
        if file.aligned && file.direct.load(Ordering::Relaxed) != direct {
            sys::set_direct_io(&file.fd, direct).map_err(|e| at("open", &file.path, &e))?;
            file.direct.store(direct, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The time of the file's last write as of its open, in nanoseconds since 1970.
    pub fn modified_ns(&self) -> u64 {
        self.0.stat.map_or(0, |stat| stat.mtime_ns)
    }

    pub(super) fn path(&self) -> &DiskPath {
        &self.0.path
    }

    /// How much of a range the page cache has. The range must not be empty.
    ///
    /// For a long range, asks about the first page first, and stops there if it is missing. The reason is
    /// cost: for every evicted page, the kernel checks whether its control group has room.
    pub fn residency(&self, offset: u64, bytes: u64) -> Residency {
        if bytes < LONG_BYTES_MIN {
            return self.residency_of_all(offset, bytes);
        }
        match self.residency_of_all(offset, 1) {
            Residency::Whole => self.residency_of_all(offset, bytes),
            Residency::Part | Residency::Absent => Residency::Part,
        }
    }

    /// Like [`RingFile::residency`], but with a single system call. For a range that was in the page cache a
    /// moment ago.
    pub fn residency_of_all(&self, offset: u64, bytes: u64) -> Residency {
        let page_bytes = sys::page_bytes();
        let pages = (offset + bytes).div_ceil(page_bytes) - offset / page_bytes;
        match sys::cachestat(&self.0.fd, offset, bytes) {
            Ok(cache) if cache.cached >= pages => Residency::Whole,
            Ok(cache) if cache.cached == 0 && !self.0.is_layered => Residency::Absent,
            _ => Residency::Part,
        }
    }
}

/// A buffer of the reactor, as the store's [`Buffer`].
pub struct RingBuf(pub Buf);

impl std::ops::Deref for RingBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}
impl std::ops::DerefMut for RingBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}
impl Buffer for RingBuf {
    fn capacity(&self) -> usize {
        self.0.capacity()
    }
    fn set_len(&mut self, len: usize) {
        self.0.set_len(len);
    }
}
