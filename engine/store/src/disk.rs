//! The [`Disk`] trait: the few file system operations that the store needs, and the guarantees that it relies
//! on.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use crate::{DiskError, DiskPath};

/// An owned I/O buffer. An operation takes it and returns it with the result. Its first `len` bytes are its
/// content.
pub trait Buffer: Deref<Target = [u8]> + DerefMut + 'static {
    /// Bytes it can hold.
    fn capacity(&self) -> usize;
    /// Sets the content's length, at most `capacity`. New bytes at the end are zeros or old content.
    fn set_len(&mut self, len: usize);
}

impl Buffer for Vec<u8> {
    fn capacity(&self) -> usize {
        Vec::capacity(self)
    }
    fn set_len(&mut self, len: usize) {
        // Simulated disks use these buffers. In a debug build, `resize` makes several calls for each byte.
        self.truncate(len);
        self.extend_from_slice(&vec![0; len - self.len()]);
    }
}

/// The way a file is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Through the page cache.
    Buffered,
    /// Without the page cache, if the file system can. This is a request, not a requirement.
    Direct,
    /// Through the page cache, without the kernel's read-ahead.
    Scattered,
}

/// Facts about a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStat {
    /// Size in bytes.
    pub size: u64,
    /// Last change of the content, nanoseconds since 1970.
    pub mtime_ns: u64,
    /// Whether it is a regular file.
    pub regular: bool,
}

/// The kind of a directory's entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Dir,
    /// Anything else. The store never creates or follows such an entry.
    Other,
}

/// One entry of a directory, without `.` and `..`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// Its name, as raw bytes.
    pub name: Vec<u8>,
    /// Its kind.
    pub kind: EntryKind,
}

/// Space on the mountpath's file system, as df(1) counts it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// Bytes in use.
    pub used: u64,
    /// Bytes that an unprivileged process can still write.
    pub free: u64,
    /// Inodes in use.
    pub files: u64,
    /// Inodes that are free. Both numbers are 0 if the file system does not count inodes.
    pub free_files: u64,
}

impl Space {
    /// Used and free bytes together. This is less than the size of the file system if some space is reserved
    /// for root or limited by a quota.
    pub fn total(&self) -> u64 {
        self.used.saturating_add(self.free)
    }

    /// The space that remains if `percent` of the total stay free for other programs.
    #[must_use]
    pub fn without(self, percent: u8) -> Self {
        Self { free: self.free.saturating_sub(self.total() / 100 * u64::from(percent)), ..self }
    }
}

/// A limit on the space that a mountpath takes on a file system that it shares with other programs.
#[derive(Debug)]
pub struct Allowance {
    bytes: AtomicU64,
    /// The space of the mountpath's files. It is negative if more was removed than the last count had found.
    used: AtomicI64,
}

impl Allowance {
    /// An allowance of `bytes`, of which the mountpath's files take `used`.
    pub fn new(bytes: u64, used: u64) -> Self {
        Self { bytes: bytes.into(), used: AtomicI64::new(used.cast_signed()) }
    }

    /// Changes the limit, and returns the last one.
    pub fn resize(&self, bytes: u64) -> u64 {
        self.bytes.swap(bytes, Ordering::Relaxed)
    }

    /// The bytes that the mountpath's files take.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed).max(0).cast_unsigned()
    }

    /// Notes that some files took `before` bytes and now take `after`.
    pub fn change(&self, before: u64, after: u64) {
        self.used.fetch_add(after.wrapping_sub(before).cast_signed(), Ordering::Relaxed);
    }

    /// Corrects the used bytes by a count of all files, and returns the count.
    ///
    /// A count may or may not see the changes that happen meanwhile, so it corrects only what those cannot explain.
    pub fn recount(&self, count: impl FnOnce() -> u64) -> u64 {
        let before = self.used.load(Ordering::Relaxed);
        let (counted, after) = (count(), self.used.load(Ordering::Relaxed));
        let explained = counted.cast_signed().clamp(before.min(after), before.max(after));
        self.change(explained.cast_unsigned(), counted);
        counted
    }

    /// The file system's space, as if the mountpath had one of its own.
    pub(crate) fn part_of(&self, space: Space) -> Space {
        let used = self.used();
        Space { used, free: space.free.min(self.bytes.load(Ordering::Relaxed).saturating_sub(used)), ..space }
    }
}

/// The few operations that the store needs from a disk. Paths are relative to the mountpath, and symbolic
/// links are never followed.
///
/// A `Disk` value belongs to one thread, so its futures need not be `Send`. A `File` can move between
/// threads: one thread writes a file, and the committer gives it its name. An operation owns its buffer while
/// it runs, and returns it with the result. If a future is dropped, its operation may still happen later, or
/// never.
///
/// Nothing is durable until one of these calls returns `Ok`: [`Disk::sync`] (content, size and extended
/// attributes of one file), [`Disk::sync_dir`] (the entries of one directory), or [`Disk::sync_all`]. After
/// an error of any of them, nobody knows what is durable.
pub trait Disk: Clone + 'static {
    /// An open file. A clone is the same open file.
    type File: Clone + Send + Sync + 'static;
    /// A buffer of this disk.
    type Buf: Buffer;
    /// An open directory and the position in it.
    type Dir;

    /// A handle to the same disk whose opens and writes leave the thread free, so that many can run in parallel. The
    /// committer's own handle blocks in each of them.
    fn in_parallel(&self) -> Self {
        self.clone()
    }

    /// Until the result is dropped, other threads stay asleep when this thread answers their requests. Each is then
    /// woken once for all its answers. Do not wait meanwhile.
    fn hold_wakes(&self) -> impl Sized {}

    /// An empty buffer (`len` 0) of at least `bytes`. May wait until another operation returns one.
    async fn buffer(&self, bytes: usize) -> Result<Self::Buf, DiskError>;

    /// Opens an existing file to read its content and attributes. The committer also sets attributes on it.
    /// Errors: `NotFound` if it is absent, `IsDirectory` for a directory, `NotDirectory` if a component above
    /// it is no directory.
    async fn open(&self, path: &DiskPath, access: Access) -> Result<Self::File, DiskError>;
    /// Creates a file for reading and writing; `AlreadyExists` if the name is taken. `direct` is a request,
    /// and the disk itself must handle an unaligned end.
    async fn create(&self, path: &DiskPath, direct: bool) -> Result<Self::File, DiskError>;
    /// Opens an existing file for reading and writing; `NotFound` if it is absent. `direct` is as in
    /// [`Disk::create`].
    async fn reopen(&self, path: &DiskPath, direct: bool) -> Result<Self::File, DiskError>;
    /// The file's size, time and kind.
    async fn stat(&self, file: &Self::File) -> Result<FileStat, DiskError>;
    /// Reads up to `len` bytes from `offset` to the start of `buf` (capacity ≥ `len`), and sets its length to
    /// their number. That is less than `len` at the end of the file, or if the disk cut the read short. It is
    /// 0 only at the end.
    async fn read(
        &self,
        file: &Self::File,
        offset: u64,
        len: usize,
        buf: Self::Buf,
    ) -> (Self::Buf, Result<usize, DiskError>);
    /// [`Disk::buffer`] and [`Disk::read`] in one call. A disk that limits large reads takes the buffer only
    /// when the read may start, so that waiting reads hold no buffers.
    async fn read_new(
        &self,
        file: &Self::File,
        offset: u64,
        len: usize,
    ) -> Result<(Self::Buf, Result<usize, DiskError>), DiskError> {
        let buf = self.buffer(len).await?;
        Ok(self.read(file, offset, len, buf).await)
    }
    /// Writes all of `buf[..len]` at `offset`. On a file created with `direct`, the store's own writes begin
    /// at multiples of 4 KiB. Those of [`crate::Writer::write`] begin where the caller's previous piece
    /// ended.
    async fn write(
        &self,
        file: &Self::File,
        offset: u64,
        buf: Self::Buf,
    ) -> (Self::Buf, Result<(), DiskError>);
    /// A [`write`](Self::write) that needs no buffer and no wait. `None` if this handle cannot write the file that way.
    fn write_at_once(
        &self,
        _file: &Self::File,
        _offset: u64,
        _bytes: &[u8],
    ) -> Option<Result<(), DiskError>> {
        None
    }
    /// A [`write`](Self::write) within the file's size and a [`sync_data`](Self::sync_data) of these bytes,
    /// in one call. It makes only these bytes durable: earlier writes may still be lost.
    async fn write_through(
        &self,
        file: &Self::File,
        offset: u64,
        buf: Self::Buf,
    ) -> (Self::Buf, Result<(), DiskError>);
    /// Reserves space for a file of `bytes`. It may do nothing, or change the file's size, so the store
    /// truncates the file later.
    async fn allocate(&self, file: &Self::File, bytes: u64) -> Result<(), DiskError>;
    /// Like [`allocate`](Self::allocate), for a range of a sparse file.
    async fn allocate_at(&self, file: &Self::File, offset: u64, bytes: u64) -> Result<(), DiskError>;
    /// Gives the space of a range back, which then reads as zeros. It may do nothing. Pages that a socket still holds keep their
    /// bytes, if the range is aligned to 2 MiB.
    async fn deallocate(&self, file: &Self::File, offset: u64, bytes: u64) -> Result<(), DiskError>;
    /// Sets the size.
    async fn truncate(&self, file: &Self::File, bytes: u64) -> Result<(), DiskError>;
    /// Makes content, size and attributes durable. On Linux this is `fsync`: the `fdatasync` of ext4 may skip
    /// a changed attribute if the size stayed the same.
    async fn sync(&self, file: &Self::File) -> Result<(), DiskError>;
    /// Makes durable only the content that was written within the file's size. On Linux this is `fdatasync`.
    async fn sync_data(&self, file: &Self::File) -> Result<(), DiskError>;
    /// Makes durable every earlier change on the file system, of names and files. It may take long. Other
    /// operations continue meanwhile.
    async fn sync_all(&self) -> Result<(), DiskError>;
    /// Reads an extended attribute; `None` if the file does not have it.
    async fn xattr_get(&self, file: &Self::File, name: &str) -> Result<Option<Vec<u8>>, DiskError>;
    /// Sets an extended attribute. Even after a crash, the file has the old or the new value, never a
    /// mixture.
    async fn xattr_set(&self, file: &Self::File, name: &str, value: &[u8]) -> Result<(), DiskError>;
    /// Shares extents: `len` bytes of `from` at `offset` appear in `to` at `at`. Returns `false` if the file
    /// system cannot do that; the caller then copies the bytes.
    async fn clone_range(
        &self,
        from: &Self::File,
        offset: u64,
        len: u64,
        to: &Self::File,
        at: u64,
    ) -> Result<bool, DiskError>;

    /// Creates one directory; `AlreadyExists` if the name is taken.
    async fn mkdir(&self, path: &DiskPath) -> Result<(), DiskError>;
    /// Renames atomically. A file may replace a file; `IsDirectory` if `from` is a file and `to` a directory.
    /// A directory needs a free name.
    async fn rename(&self, from: &DiskPath, to: &DiskPath) -> Result<(), DiskError>;
    /// Removes a file; `IsDirectory` if the path is a directory.
    async fn unlink(&self, path: &DiskPath) -> Result<(), DiskError>;
    /// Removes an empty directory; `NotEmpty` otherwise.
    async fn rmdir(&self, path: &DiskPath) -> Result<(), DiskError>;
    /// Makes a directory's entries durable. A rename between two directories is durable after both are
    /// synced; on a journalling file system, after either.
    async fn sync_dir(&self, path: &DiskPath) -> Result<(), DiskError>;
    /// Opens a directory to read its entries one by one; `NotFound` if it is absent.
    async fn open_dir(&self, path: &DiskPath) -> Result<Self::Dir, DiskError>;
    /// The next entry of an open directory, in any order, or `None` at the end. Entries may be removed
    /// meanwhile. The read may then miss an entry that was there all the time. To be sure that a directory is
    /// empty, read it again from the start.
    async fn next_entry(&self, dir: &mut Self::Dir) -> Result<Option<DirEntry>, DiskError>;
    /// Calls `each` for every entry, in any order, without keeping them all in memory. Entries that change
    /// meanwhile may or may not come.
    async fn list_dir(&self, path: &DiskPath, each: &mut dyn FnMut(DirEntry)) -> Result<(), DiskError>;
    /// The current space of the file system.
    async fn space(&self) -> Result<Space, DiskError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_corrects_only_what_the_changes_beside_it_cannot_explain() {
        // The allowance begins at 100. The files change from the first number to the second during the count.
        let cases = [
            ((0, 0), 70, 70),
            ((0, 50), 120, 150),
            ((50, 0), 80, 50),
            ((0, 50), 400, 400),
            ((0, 50), 10, 60),
            ((300, 0), 500, 200),
        ];
        for ((before, after), counted, used) in cases {
            let allowance = Allowance::new(1000, 100);
            allowance.recount(|| {
                allowance.change(before, after);
                counted
            });
            assert_eq!(allowance.used(), used, "from {before} to {after}, {counted} counted");
        }
    }
}
