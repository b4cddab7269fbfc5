//! Operations on the ring of one disk. The call starts the operation, and the reactor submits it with this
//! turn's batch.

use std::ffi::CString;
use std::fmt;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;

use weir_types::limits::DISK_CALLS_MAX;

use crate::backend::{FileOp, Request};
use crate::core::Core;
use crate::op::{Completion, Held, Kind, Memory, Operation};
use crate::socket::count_and_buf;
use crate::{Buf, Fd, sys};

/// The operation ends by itself when the disk has answered, so it is never cancelled.
const FINITE: Kind = Kind { cancel: false, fd: false, worker: false };
const BY_WORKER: Kind = Kind { worker: true, ..FINITE };
const OPENING: Kind = Kind { fd: true, ..BY_WORKER };

/// The options of openat2(2).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenHow {
    /// O_* flags. O_CLOEXEC is always added.
    pub flags: i32,
    /// Mode of a newly created file, otherwise 0.
    pub mode: u32,
    /// RESOLVE_* flags.
    pub resolve: u64,
}

impl OpenHow {
    /// Opens with `flags` below the directory, and follows neither symbolic nor magic links. Object paths are
    /// only opened in this way.
    pub fn beneath(flags: i32) -> OpenHow {
        let resolve = libc::RESOLVE_BENEATH | libc::RESOLVE_NO_SYMLINKS | libc::RESOLVE_NO_MAGICLINKS;
        let mode = if flags & libc::O_CREAT != 0 { 0o644 } else { 0 };
        OpenHow { flags, mode, resolve }
    }

    /// Restricts the open to the kernel's caches of names (EAGAIN if they do not suffice). Such an open never
    /// waits for a disk.
    pub fn cached(self) -> OpenHow {
        OpenHow { resolve: self.resolve | libc::RESOLVE_CACHED, ..self }
    }

    pub(crate) fn for_kernel(self) -> libc::open_how {
        // SAFETY: open_how has only integers, so all zeroes is a valid value. The type cannot be built in another
        // way.
        let mut kernel: libc::open_how = unsafe { std::mem::zeroed() };
        kernel.flags = (self.flags | libc::O_CLOEXEC) as u64;
        kernel.mode = u64::from(self.mode);
        kernel.resolve = self.resolve;
        kernel
    }
}

/// The ring of one disk. A clone is another handle of the same ring. It belongs to its reactor's thread.
#[derive(Clone)]
pub struct DiskRing {
    core: Rc<Core>,
    ring: usize,
    offloads_writes: bool,
}

/// Finishes an operation that filled a buffer. The buffer's length becomes the offset plus the received
/// bytes.
pub(crate) fn filled(mut completion: Completion) -> (io::Result<usize>, Buf) {
    let count = completion.count();
    let mut buf = completion.buf();
    if let (Ok(count), Memory::Offset(at)) = (&count, &completion.held.memory) {
        buf.set_len(at + count);
    }
    (count, buf)
}

impl DiskRing {
    pub(crate) fn new(core: Rc<Core>, ring: usize) -> DiskRing {
        DiskRing { core, ring, offloads_writes: false }
    }

    /// Sets whether this handle's writes start on a kernel worker, for a file system that may block their submission.
    pub fn offload_writes(&mut self, on: bool) {
        self.offloads_writes = on;
    }

    /// Whether this ring uses registered buffers for pool buffers.
    pub fn fixed(&self) -> bool {
        self.core.rings.borrow()[self.ring].uring().is_some_and(|uring| uring.fixed)
    }

    /// Number of this ring's operations that the kernel has not completed.
    pub fn in_flight(&self) -> usize {
        self.core.rings.borrow()[self.ring].in_flight()
    }

    /// Runs an operation that hangs to its end in the background. Meanwhile the reactor makes up for the buffer and the
    /// kernel worker that it may hold, because the other disks share those.
    pub fn strand(&self, operation: impl Future<Output = ()> + 'static) {
        let ring = self.clone();
        // Without room for the task, the operation is only parked.
        self.core.spawn(Box::pin(async move {
            ring.add_stranded(1);
            operation.await;
            ring.add_stranded(-1);
        }));
    }

    fn add_stranded(&self, change: isize) {
        let stranded = self.core.pool.add_stranded(change);
        let rings = self.core.rings.borrow();
        let Some(uring) = rings[self.ring].uring() else { return };
        let workers = DISK_CALLS_MAX as usize * (rings.len() - 1) + stranded;
        // After a failure the old limit stays.
        let _ = uring.limit_workers(u32::try_from(workers).unwrap_or(u32::MAX));
        drop(rings);
        if change > 0 {
            // The kernel starts a worker only for a new operation. This one fails without touching a disk.
            let nothing = FileOp::Unlink { dir: -1, name: c"none".as_ptr(), flags: 0 };
            drop(self.core.start(self.ring, BY_WORKER, Held::default(), |_| nothing, Completion::unit));
        }
    }

    /// The index of a buffer if this ring has registered it.
    fn registered(&self, buf: &Buf) -> Option<u16> {
        if self.core.pool.owns(buf) && self.fixed() { buf.index() } else { None }
    }

    /// Opens `path` below `dir` with openat2.
    pub fn open(&self, dir: &Fd, path: CString, how: OpenHow) -> Operation<io::Result<Fd>> {
        let memory = Memory::Open(Box::new((how.for_kernel(), path)));
        let dirfd = dir.as_raw_fd();
        self.core.start(
            self.ring,
            OPENING,
            Held { fds: [Some(dir.clone()), None], memory, ..Held::default() },
            |held| {
                let Memory::Open(memory) = &held.memory else { unreachable!("made above") };
                FileOp::Open { dir: dirfd, path: memory.1.as_ptr(), how: &memory.0 }
            },
            |completion| Ok(completion.descriptor()?.into()),
        )
    }

    /// Reads up to `len` bytes from `offset` of the file into `buf`, starting at `at`. A result of 0 is the
    /// end of the file. The buffer's length becomes `at` plus the bytes read. For a file opened with
    /// O_DIRECT, `offset`, `len` and `at` must be multiples of its block size.
    ///
    /// # Panics
    /// If `at + len` is greater than the buffer's capacity.
    pub fn read(
        &self,
        file: &Fd,
        buf: Buf,
        at: usize,
        len: usize,
        offset: u64,
    ) -> Operation<(io::Result<usize>, Buf)> {
        let (pointer, len) = buf.target(at, len);
        let fd = file.as_raw_fd();
        let entry = FileOp::Read { fd, pointer, len, offset, registered: self.registered(&buf) };
        let held = Held { fds: [Some(file.clone()), None], buf: Some(buf), memory: Memory::Offset(at) };
        self.core.start(self.ring, FINITE, held, |_| entry, filled)
    }

    /// Writes the bytes `range` of `buf` at `offset` of the file. It may write fewer bytes than requested.
    ///
    /// # Panics
    /// If the range is not within the buffer's length.
    pub fn write(
        &self,
        file: &Fd,
        buf: Buf,
        range: Range<usize>,
        offset: u64,
    ) -> Operation<(io::Result<usize>, Buf)> {
        self.write_with(file, buf, range, offset, 0)
    }

    /// Like [`DiskRing::write`], with the RWF_* `flags` of pwritev2(2).
    pub fn write_with(
        &self,
        file: &Fd,
        buf: Buf,
        range: Range<usize>,
        offset: u64,
        flags: i32,
    ) -> Operation<(io::Result<usize>, Buf)> {
        let (pointer, len) = buf.source(&range);
        let fd = file.as_raw_fd();
        let entry = FileOp::Write { fd, pointer, len, offset, flags, registered: self.registered(&buf) };
        let held = Held { fds: [Some(file.clone()), None], buf: Some(buf), ..Held::default() };
        let request = if self.offloads_writes { Request::Offloaded(entry) } else { entry.into() };
        let kind = Kind { worker: self.offloads_writes, ..FINITE };
        self.core.start(self.ring, kind, held, |_| request, count_and_buf)
    }

    /// Makes a file's data durable, with all its metadata. With `datasync`, only the metadata that is needed
    /// to read the data.
    pub fn fsync(&self, file: &Fd, datasync: bool) -> Operation<io::Result<()>> {
        self.simple(file, FileOp::Fsync { fd: file.as_raw_fd(), datasync })
    }

    /// Reserves space for `len` bytes at `offset` (fallocate(2) with `mode`; 0 extends the file).
    pub fn fallocate(&self, file: &Fd, mode: i32, offset: u64, len: u64) -> Operation<io::Result<()>> {
        self.simple(file, FileOp::Fallocate { fd: file.as_raw_fd(), mode, offset, len })
    }

    /// Sets the file's size (Linux 6.9 or newer; EINVAL on older kernels).
    pub fn ftruncate(&self, file: &Fd, bytes: u64) -> Operation<io::Result<()>> {
        self.simple(file, FileOp::Ftruncate { fd: file.as_raw_fd(), bytes })
    }

    /// Starts an operation on one descriptor that needs no memory.
    fn simple(&self, fd: &Fd, entry: FileOp) -> Operation<io::Result<()>> {
        let held = Held { fds: [Some(fd.clone()), None], ..Held::default() };
        self.core.start(self.ring, BY_WORKER, held, |_| entry, Completion::unit)
    }

    /// Renames `from` in one directory to `to` in another (renameat2(2) with `flags`; 0 replaces an existing
    /// file).
    pub fn rename(
        &self,
        from_dir: &Fd,
        from: CString,
        to_dir: &Fd,
        to: CString,
        flags: u32,
    ) -> Operation<io::Result<()>> {
        let (source, target) = (from_dir.as_raw_fd(), to_dir.as_raw_fd());
        let held = Held {
            fds: [Some(from_dir.clone()), Some(to_dir.clone())],
            memory: Memory::Names(from, to),
            ..Held::default()
        };
        self.core.start(
            self.ring,
            BY_WORKER,
            held,
            |held| {
                let Memory::Names(from, to) = &held.memory else { unreachable!("made above") };
                FileOp::Rename { source, from: from.as_ptr(), target, to: to.as_ptr(), flags }
            },
            Completion::unit,
        )
    }

    /// Removes a file.
    pub fn unlink(&self, dir: &Fd, name: CString) -> Operation<io::Result<()>> {
        self.named(dir, name, |dir, name| FileOp::Unlink { dir, name, flags: 0 })
    }

    /// Removes an empty directory.
    pub fn rmdir(&self, dir: &Fd, name: CString) -> Operation<io::Result<()>> {
        self.named(dir, name, |dir, name| FileOp::Unlink { dir, name, flags: libc::AT_REMOVEDIR })
    }

    /// Creates a directory.
    pub fn mkdir(&self, dir: &Fd, name: CString, mode: u32) -> Operation<io::Result<()>> {
        self.named(dir, name, move |dir, name| FileOp::Mkdir { dir, name, mode })
    }

    /// Starts an operation on one name in a directory.
    fn named(
        &self,
        dir: &Fd,
        name: CString,
        build: impl FnOnce(RawFd, *const libc::c_char) -> FileOp,
    ) -> Operation<io::Result<()>> {
        let fd = dir.as_raw_fd();
        let held = Held { fds: [Some(dir.clone()), None], memory: Memory::Name(name), ..Held::default() };
        self.core.start(
            self.ring,
            BY_WORKER,
            held,
            |held| {
                let Memory::Name(name) = &held.memory else { unreachable!("made above") };
                build(fd, name.as_ptr())
            },
            Completion::unit,
        )
    }

    /// The value of an extended attribute of at most `room` bytes (ERANGE if it is longer), or `None` if the
    /// file does not have it. A kernel worker makes the call, so it may wait for the disk. [`sys::fgetxattr`]
    /// is cheaper if waiting does not matter.
    pub fn fgetxattr(&self, file: &Fd, name: CString, room: usize) -> Operation<io::Result<Option<Vec<u8>>>> {
        let fd = file.as_raw_fd();
        let memory = Memory::Attribute(name, vec![0; room].into_boxed_slice());
        let held = Held { fds: [Some(file.clone()), None], memory, ..Held::default() };
        self.core.start(
            self.ring,
            BY_WORKER,
            held,
            |held| {
                let Memory::Attribute(name, value) = &mut held.memory else { unreachable!("made above") };
                let len = u32::try_from(value.len()).unwrap_or(u32::MAX);
                FileOp::Fgetxattr { fd, name: name.as_ptr(), value: value.as_mut_ptr(), len }
            },
            |completion| match completion.count() {
                Ok(count) => {
                    let Memory::Attribute(_, value) = completion.held.memory else {
                        unreachable!("made above")
                    };
                    let mut value = Vec::from(value);
                    value.truncate(count);
                    Ok(Some(value))
                }
                Err(error) if error.raw_os_error() == Some(libc::ENODATA) => Ok(None),
                Err(error) => Err(error),
            },
        )
    }

    /// Size, times and type of an open file. A kernel worker makes the call. [`sys::fstat`] is cheaper if
    /// waiting does not matter.
    pub fn statx(&self, file: &Fd) -> Operation<io::Result<sys::Stat>> {
        let fd = file.as_raw_fd();
        let held = Held {
            fds: [Some(file.clone()), None],
            memory: Memory::Statx(Box::new(sys::empty_statx())),
            ..Held::default()
        };
        self.core.start(
            self.ring,
            BY_WORKER,
            held,
            |held| {
                let Memory::Statx(room) = &mut held.memory else { unreachable!("made above") };
                FileOp::Statx { fd, result: &raw mut **room }
            },
            |completion| {
                completion.count()?;
                let Memory::Statx(room) = &completion.held.memory else { unreachable!("made above") };
                Ok(sys::Stat::from_statx(room))
            },
        )
    }
}

impl fmt::Debug for DiskRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskRing").field("ring", &self.ring).field("in_flight", &self.in_flight()).finish()
    }
}
