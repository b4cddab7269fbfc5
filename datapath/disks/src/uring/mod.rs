//! The [`Disk`] implementation for production: accesses a mountpath through io_uring.
//!
//! Bytes are read and written through the thread's ring for this disk. Name operations are plain system calls
//! on a parent directory that was opened beneath the mountpath. io_uring would only pass them to kernel
//! workers, and only the committer and walker threads make them.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::CString;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use weir_ring::{DiskRing, Fd, Handle, sys};
use weir_store::{
    Access, Allowance, DirEntry, Disk, DiskError, DiskErrorKind, DiskPath, EntryKind, FileStat, Space,
};
use weir_types::limits;
use weir_types::meter::{self, Cause};

use crate::faults::{DiskWatch, Wait};
use crate::handles::SpareRings;
use crate::uring::budget::{Bulk, Ration};

pub mod budget;
mod calls;
mod charge;
mod closer;
mod file;
mod open;
mod watched;
mod write;

use calls::{at, c_name, file_stat, on_thread, write_now};
pub use file::RingFile;
pub use file::{Residency, RingBuf};

/// Alignment of O_DIRECT transfers, in bytes: the largest logical block in use.
const ALIGN: usize = 4096;
/// Buffer for an extended attribute that is read through the ring, in bytes. A longer one is read again with
/// a larger buffer.
const ATTRIBUTE_BYTES: usize = 1024;
/// The kernel's bound on one attribute (XATTR_SIZE_MAX), in bytes.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// Directory entries to read before the thread's other tasks get a turn.
const LIST_STEP: usize = 1024;
/// Largest durable write that the committer makes with a blocking system call instead of the ring, in bytes. A
/// committer that has other work meanwhile writes through [`Disk::in_parallel`].
const WAITED_FOR_BYTES_MAX: usize = 1 << 20;
/// Directory into which removed directories are renamed.
const WORK_DIR: &[u8] = b"%wk";
const FILE_MODE: u32 = 0o640;
const DIR_MODE: u32 = 0o750;

/// The kind of thread that uses the disk. It decides how files are opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// One of the node's `of` shards. It must not block, so it opens files through the ring.
    Shard {
        /// Number of shards on the node. They share the disk's budget for large transfers.
        of: usize,
    },
    /// The walker. It may block, so it opens files by a system call.
    Background,
    /// The committer; a mountpath has one. It may block too. No other thread renames or removes directories, so the
    /// committer keeps open the directories in which it works.
    Committer,
}

/// A mountpath as seen by one thread.
#[derive(Clone)]
pub struct RingDisk(Rc<Inner>);

struct Inner {
    handle: Handle,
    ring: DiskRing,
    root: Fd,
    role: Role,
    bulk: Rc<Bulk>,
    /// Limits the calls that wait in the kernel's worker threads, which all disks of a shard share.
    calls: Rc<Ration>,
    /// Number of files that the walker has opened since it last yielded to its other tasks.
    opened: Cell<u32>,
    /// Directories that the committer keeps open, by path. Most name operations are in few directories.
    dirs: RefCell<HashMap<DiskPath, Fd>>,
    // Shared by all threads of a mountpath. Once one of them has found that O_DIRECT is refused, all open
    // their files buffered.
    buffered_only: Arc<AtomicBool>,
    /// Receives the ring when nothing uses this disk any more.
    spare: Option<Rc<SpareRings>>,
    watch: Option<Arc<DiskWatch>>,
    allowance: Option<Arc<Allowance>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(spare) = self.spare.take() {
            spare.give_back(self.ring.clone());
        }
    }
}

impl RingDisk {
    /// Opens the mountpath's directory for this thread. All threads of the mountpath share `buffered_only`.
    pub fn open_root(
        handle: Handle,
        directory: &Path,
        role: Role,
        buffered_only: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        let ring = handle.disk_ring().map_err(io::Error::other)?;
        Self::open_on(handle, (ring, None), directory, role, buffered_only)
    }

    /// The directory of the mountpath.
    pub(crate) fn root_dir(&self) -> &Fd {
        &self.0.root
    }

    /// Like [`RingDisk::open_root`], on an existing ring. The ring is given back when the disk is dropped.
    pub fn open_on(
        handle: Handle,
        (ring, spare): (DiskRing, Option<Rc<SpareRings>>),
        directory: &Path,
        role: Role,
        buffered_only: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        let root = sys::open_dir(directory)?;
        let bulk = Rc::new(match role {
            Role::Shard { of: 1 } => Bulk::new(limits::DISK_BULK_BYTES, None),
            Role::Shard { .. } => Bulk::new(limits::DISK_BULK_BYTES, Some(Ration::of_mountpath(&root)?)),
            Role::Background | Role::Committer => Bulk::new(limits::DISK_BACKGROUND_BYTES, None),
        });
        let calls = Rc::new(Ration::new(limits::DISK_CALLS_MAX as usize));
        let (opened, dirs, watch, allowance) = Default::default();
        Ok(Self(Rc::new(Inner {
            handle,
            ring,
            root,
            role,
            bulk,
            calls,
            opened,
            dirs,
            buffered_only,
            spare,
            watch,
            allowance,
        })))
    }

    /// Starts a call that may have to wait for the disk. A shard first waits until it is below its limit of such calls.
    async fn call<T, F: Future<Output = io::Result<T>> + Unpin + 'static>(
        &self,
        wait: Wait,
        begin: impl FnOnce(&DiskRing) -> F,
    ) -> F::Output {
        let _turn = match self.0.role {
            Role::Shard { .. } => Some(self.0.calls.take(1).await),
            Role::Background | Role::Committer => None,
        };
        self.admit(wait)?;
        self.watched(wait, begin(&self.0.ring)).await?
    }

    /// Syncs a file or a directory. If the ring had no free entry or no worker thread, the sync has not begun. A committer
    /// would take that for a failed sync, so the system call follows.
    async fn fsync(&self, fd: &Fd, is_data_only: bool) -> io::Result<()> {
        match self.call(Wait::Write, |ring| ring.fsync(fd, is_data_only)).await {
            Err(e)
                if self.0.watch.is_none()
                    && matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::ECANCELED)) =>
            {
                sys::fsync(fd)
            }
            done => done,
        }
    }

    async fn fallocate(&self, file: &RingFile, mode: i32, offset: u64, bytes: u64) -> Result<(), DiskError> {
        let done = self.call(Wait::Write, |ring| ring.fallocate(file.fd(), mode, offset, bytes)).await;
        self.charge_file(file);
        match done {
            // Not every file system can allocate. Then a write fails later if there is no space.
            Err(e) if e.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
            other => other.map_err(|e| at("allocate", file.path(), &e)),
        }
    }

    /// A buffer from the heap instead of the pool. For work that must not wait for a second pool buffer while
    /// it holds one.
    pub fn heap(&self, bytes: usize) -> RingBuf {
        let mut buf = self.0.handle.buffers().heap(bytes);
        buf.set_len(0);
        RingBuf(buf)
    }
}

/// A directory that is being listed.
pub struct RingDir {
    path: DiskPath,
    entries: sys::ReadDir,
    read: usize,
}

impl Disk for RingDisk {
    type File = RingFile;
    type Buf = RingBuf;
    type Dir = RingDir;

    fn in_parallel(&self) -> Self {
        let Inner { handle, ring, root, buffered_only, allowance, .. } = &*self.0;
        let (opened, dirs) = Default::default();
        Self(Rc::new(Inner {
            handle: handle.clone(),
            ring: ring.clone(),
            root: root.clone(),
            role: Role::Shard { of: 1 },
            // A budget of its own: the committer may wait for its budget while it does not poll a write of this handle.
            bulk: Rc::new(Bulk::new(limits::DISK_BACKGROUND_BYTES, None)),
            calls: self.0.calls.clone(),
            opened,
            dirs,
            buffered_only: buffered_only.clone(),
            spare: None,
            watch: None,
            allowance: allowance.clone(),
        }))
    }

    fn hold_wakes(&self) -> impl Sized {
        self.0.handle.hold_wakes()
    }

    async fn buffer(&self, bytes: usize) -> Result<RingBuf, DiskError> {
        let pool = self.0.handle.buffers();
        let mut buf = if bytes <= pool.buffer_bytes() {
            meter::waiting(Cause::Limit, "", pool.take()).await
        } else {
            pool.heap(bytes)
        };
        buf.set_len(0);
        Ok(RingBuf(buf))
    }

    async fn open(&self, path: &DiskPath, access: Access) -> Result<RingFile, DiskError> {
        // A new access time can make the shard wait for the disk when it submits a read.
        let (mut flags, direct) = (libc::O_RDONLY | libc::O_NOATIME, access == Access::Direct);
        let mut file = loop {
            match self.open_as(path, flags, direct).await {
                // Only the file's owner may use the flag.
                Err(e) if e.raw_os_error() == Some(libc::EPERM) && flags != libc::O_RDONLY => {
                    flags = libc::O_RDONLY
                }
                opened => break opened.map_err(|e| at("open", path, &e))?,
            }
        };
        // The inode of an open file is in memory, so this never waits for the disk.
        let stat = sys::fstat(&file.fd).map_err(|e| at("open", path, &e))?;
        if stat.kind == sys::FileKind::Directory {
            return Err(DiskError::at("open", path, DiskErrorKind::IsDirectory));
        }
        if access == Access::Scattered {
            sys::fadvise_random(&file.fd).map_err(|e| at("open", path, &e))?;
        }
        file.note_stat(&stat);
        Ok(RingFile(Arc::new(file)))
    }

    async fn create(&self, path: &DiskPath, direct: bool) -> Result<RingFile, DiskError> {
        let flags = libc::O_RDWR | libc::O_CREAT | libc::O_EXCL;
        let file = self.open_as(path, flags, direct).await.map_err(|e| at("create", path, &e))?;
        Ok(RingFile(Arc::new(file)))
    }

    async fn reopen(&self, path: &DiskPath, direct: bool) -> Result<RingFile, DiskError> {
        let mut file = self.open_as(path, libc::O_RDWR, direct).await.map_err(|e| at("reopen", path, &e))?;
        file.charged = self.space_of(&file.fd).into();
        Ok(RingFile(Arc::new(file)))
    }

    async fn stat(&self, file: &RingFile) -> Result<FileStat, DiskError> {
        match file.0.stat {
            Some(stat) => Ok(stat),
            None => sys::fstat(file.fd()).map(|s| file_stat(&s)).map_err(|e| at("stat", file.path(), &e)),
        }
    }

    async fn read(
        &self,
        file: &RingFile,
        offset: u64,
        len: usize,
        buf: RingBuf,
    ) -> (RingBuf, Result<usize, DiskError>) {
        let mut buf = buf.0;
        self.0.bulk.note_read(self.0.handle.now());
        // Aligned even for reads through the page cache: the file may be switched to direct I/O before the
        // kernel starts.
        let ask = if file.0.aligned { len.next_multiple_of(ALIGN).min(buf.capacity()) } else { len };
        buf.set_len(ask);
        let mut got = 0;
        // A direct read may end early only at the end of the file or on an aligned position. Continue from
        // there.
        let result = loop {
            let read = |ring: &DiskRing, buf| ring.read(file.fd(), buf, got, ask - got, offset + got as u64);
            let (done, back) = self.transfer(Wait::Read, buf, read).await;
            buf = back;
            match done {
                Ok(0) => break Ok(got),
                Ok(n) => {
                    got += n;
                    if got >= len || (file.0.aligned && got % ALIGN != 0) {
                        break Ok(got);
                    }
                }
                Err(e) if e.raw_os_error() == Some(libc::EINTR) => {}
                Err(e) => break Err(at("read", file.path(), &e)),
            }
        };
        let result = result.map(|n| n.min(len));
        buf.set_len(*result.as_ref().unwrap_or(&0));
        (RingBuf(buf), result)
    }

    async fn read_new(
        &self,
        file: &RingFile,
        offset: u64,
        len: usize,
    ) -> Result<(RingBuf, Result<usize, DiskError>), DiskError> {
        let _of_thread = self.0.bulk.of_thread(len).await;
        // A read that holds a buffer may need a page of checksums. Waiting for the pool could then be a deadlock.
        let is_needy = len <= ALIGN && self.0.handle.buffers().free() == 0;
        let buf = if is_needy { self.heap(len) } else { self.buffer(len).await? };
        let _of_node = self.0.bulk.of_node(len, self.0.handle.now()).await;
        Ok(self.read(file, offset, len, buf).await)
    }

    fn write_at_once(&self, file: &RingFile, offset: u64, bytes: &[u8]) -> Option<Result<(), DiskError>> {
        // A write to the page cache does not wait for the disk. Going through the ring would cost more than the copy.
        (self.0.role == Role::Committer && !file.0.aligned).then(|| {
            let done = write_now(sys::pwrite, file.fd(), bytes, offset);
            self.charge_file(file);
            done.map_err(|e| at("write", file.path(), &e))
        })
    }

    async fn write(&self, file: &RingFile, offset: u64, buf: RingBuf) -> (RingBuf, Result<(), DiskError>) {
        let len = buf.len();
        if let Some(done) = self.write_at_once(file, offset, &buf) {
            return (buf, done);
        }
        let _passes = match self.0.role {
            Role::Shard { .. } => self.0.bulk.of_write(len, self.0.handle.now()).await,
            Role::Background | Role::Committer => [self.0.bulk.of_thread(len).await, None],
        };
        let body = if file.0.aligned { len - len % ALIGN } else { len };
        let (mut buf, mut done) = self.write_all(file.fd(), offset, buf.0, 0..body, 0).await;
        if done.is_ok() && body < len {
            // The unaligned tail is written through the page cache, on a descriptor of its own. A sync covers
            // both parts.
            done = match self.open_fd(file.path(), libc::O_WRONLY).await {
                Err(e) => Err(e),
                Ok((tail, _)) => {
                    let (back, wrote) = self.write_all(&tail, offset, buf, body..len, 0).await;
                    buf = back;
                    wrote
                }
            };
        }
        self.charge_file(file);
        (RingBuf(buf), done.map_err(|e| at("write", file.path(), &e)))
    }

    async fn write_through(
        &self,
        file: &RingFile,
        offset: u64,
        buf: RingBuf,
    ) -> (RingBuf, Result<(), DiskError>) {
        if self.0.role == Role::Committer && buf.len() <= WAITED_FOR_BYTES_MAX {
            let done = write_now(sys::pwrite_durable, file.fd(), &buf, offset);
            return (buf, done.map_err(|e| at("write_through", file.path(), &e)));
        }
        let len = buf.len();
        if len.is_multiple_of(ALIGN) {
            let (buf, done) = self.write_all(file.fd(), offset, buf.0, 0..len, libc::RWF_DSYNC).await;
            return (RingBuf(buf), done.map_err(|e| at("write_through", file.path(), &e)));
        }
        let (buf, written) = self.write(file, offset, buf).await;
        match written {
            Ok(()) => (buf, self.sync_data(file).await),
            Err(e) => (buf, Err(e)),
        }
    }

    async fn allocate(&self, file: &RingFile, bytes: u64) -> Result<(), DiskError> {
        self.allocate_at(file, 0, bytes).await
    }

    async fn allocate_at(&self, file: &RingFile, offset: u64, bytes: u64) -> Result<(), DiskError> {
        self.fallocate(file, 0, offset, bytes).await
    }

    async fn deallocate(&self, file: &RingFile, offset: u64, bytes: u64) -> Result<(), DiskError> {
        self.fallocate(file, libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE, offset, bytes).await
    }

    async fn truncate(&self, file: &RingFile, bytes: u64) -> Result<(), DiskError> {
        let done = match self.0.role {
            Role::Shard { .. } => match self.call(Wait::Write, |ring| ring.ftruncate(file.fd(), bytes)).await
            {
                // This kernel's io_uring cannot truncate files: fall back to the blocking call.
                Err(e) if e.raw_os_error() == Some(libc::EINVAL) => sys::ftruncate(file.fd(), bytes),
                done => done,
            },
            Role::Background | Role::Committer => sys::ftruncate(file.fd(), bytes),
        };
        self.charge_file(file);
        done.map_err(|e| at("truncate", file.path(), &e))
    }

    async fn sync(&self, file: &RingFile) -> Result<(), DiskError> {
        self.fsync(file.fd(), false).await.map_err(|e| at("sync", file.path(), &e))
    }

    async fn sync_data(&self, file: &RingFile) -> Result<(), DiskError> {
        self.fsync(file.fd(), true).await.map_err(|e| at("sync_data", file.path(), &e))
    }

    async fn sync_all(&self) -> Result<(), DiskError> {
        let root = self.0.root.clone();
        on_thread("syncfs", move || sys::syncfs(&root))
            .await
            .map_err(|e| at("sync_all", &DiskPath::root(), &e))
    }

    async fn xattr_get(&self, file: &RingFile, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let (fd, name) = (file.fd(), c_name(name, file.path())?);
        let failed = |e| at("xattr_get", file.path(), &e);
        if !matches!(self.0.role, Role::Shard { .. }) || !file.0.cold {
            return sys::fgetxattr(fd, &name).map_err(failed);
        }
        let read =
            async |bytes| self.watched(Wait::Read, self.0.ring.fgetxattr(fd, name.clone(), bytes)).await?;
        match read(ATTRIBUTE_BYTES).await {
            Err(e) if e.raw_os_error() == Some(libc::ERANGE) => {
                read(ATTRIBUTE_BYTES_MAX).await.map_err(failed)
            }
            read => read.map_err(failed),
        }
    }

    async fn xattr_set(&self, file: &RingFile, name: &str, value: &[u8]) -> Result<(), DiskError> {
        sys::fsetxattr(file.fd(), &c_name(name, file.path())?, value)
            .inspect(|()| self.charge_file(file))
            .map_err(|e| at("xattr_set", file.path(), &e))
    }

    async fn clone_range(
        &self,
        from: &RingFile,
        offset: u64,
        len: u64,
        to: &RingFile,
        to_at: u64,
    ) -> Result<bool, DiskError> {
        let (source, target) = (from.fd().clone(), to.fd().clone());
        let share = move || sys::clone_range(&source, offset, len, &target, to_at);
        let shared = match self.0.role {
            Role::Shard { .. } => self.call(Wait::Write, |_| Box::pin(on_thread("reflink", share))).await,
            Role::Background | Role::Committer => share(),
        };
        self.charge_file(to);
        match shared {
            Ok(()) => Ok(true),
            Err(e)
                if matches!(
                    e.raw_os_error(),
                    Some(libc::EOPNOTSUPP | libc::EINVAL | libc::ENOTTY | libc::EXDEV)
                ) =>
            {
                Ok(false)
            }
            Err(e) => Err(at("clone_range", to.path(), &e)),
        }
    }

    async fn mkdir(&self, path: &DiskPath) -> Result<(), DiskError> {
        self.in_parent("mkdir", path, |dir, name| {
            sys::mkdirat(dir, name, DIR_MODE).inspect(|()| self.charge(0, self.space_at(dir, name)))
        })
    }

    async fn rename(&self, from: &DiskPath, to: &DiskPath) -> Result<(), DiskError> {
        let parent = to.parent().ok_or_else(|| DiskError::at("rename", to, DiskErrorKind::Refused))?;
        let done = self.in_parent("rename", from, |from_dir, from_name| {
            let to_name = CString::new(to.file_name())?;
            self.in_dir(&parent, |to_dir| {
                self.releasing(to_dir, &to_name, || sys::renameat2(from_dir, from_name, to_dir, &to_name, 0))
            })
        });
        // Only directories are renamed into the work directory. All paths below the renamed directory are
        // stale, so forget all open directories.
        if to.components().next() == Some(WORK_DIR) {
            self.0.dirs.borrow_mut().clear();
        }
        done
    }

    async fn unlink(&self, path: &DiskPath) -> Result<(), DiskError> {
        self.in_parent("unlink", path, |dir, name| self.releasing(dir, name, || sys::unlinkat(dir, name)))
    }

    async fn rmdir(&self, path: &DiskPath) -> Result<(), DiskError> {
        let done =
            self.in_parent("rmdir", path, |dir, name| self.releasing(dir, name, || sys::rmdirat(dir, name)));
        // After each removal of an entry, the committer tries to remove the parent directory. If that is not empty,
        // keep it open for the next removal.
        if !done.as_ref().is_err_and(|e| e.kind == DiskErrorKind::NotEmpty) {
            self.forget_dir(path);
        }
        done
    }

    async fn sync_dir(&self, path: &DiskPath) -> Result<(), DiskError> {
        let dir = self.in_dir(path, |dir| Ok(dir.clone())).map_err(|e| at("sync_dir", path, &e))?;
        self.fsync(&dir, false).await.map_err(|e| at("sync_dir", path, &e))
    }

    async fn open_dir(&self, path: &DiskPath) -> Result<RingDir, DiskError> {
        let dir = self.dir_to_read(path).map_err(|e| at("open_dir", path, &e))?;
        Ok(RingDir { path: path.clone(), entries: sys::ReadDir::new(dir), read: 0 })
    }

    async fn next_entry(&self, dir: &mut RingDir) -> Result<Option<DirEntry>, DiskError> {
        let Some(item) = dir.entries.next() else { return Ok(None) };
        let item = item.map_err(|e| at("next_entry", &dir.path, &e))?;
        dir.read += 1;
        if dir.read.is_multiple_of(LIST_STEP) {
            self.0.handle.yield_now().await;
        }
        let kind = match item.kind {
            sys::FileKind::File => EntryKind::File,
            sys::FileKind::Directory => EntryKind::Dir,
            sys::FileKind::Symlink | sys::FileKind::Other => EntryKind::Other,
        };
        Ok(Some(DirEntry { name: item.name, kind }))
    }

    async fn list_dir(&self, path: &DiskPath, each: &mut dyn FnMut(DirEntry)) -> Result<(), DiskError> {
        let mut dir = self.open_dir(path).await?;
        while let Some(entry) = self.next_entry(&mut dir).await? {
            each(entry);
        }
        Ok(())
    }

    async fn space(&self) -> Result<Space, DiskError> {
        let s = sys::statfs(&self.0.root).map_err(|e| at("space", &DiskPath::root(), &e))?;
        Ok(Space { used: s.used, free: s.free, files: s.inodes_used, free_files: s.inodes_free })
    }
}
