//! The operations that a backend runs, and their form as entries of io_uring.

use std::os::fd::RawFd;

use io_uring::types::{Fd, FsyncFlags};
use io_uring::{opcode, squeue};
use libc::{c_char, sockaddr, socklen_t};

/// IORING_SEND_ZC_REPORT_USAGE: the notification says whether the kernel copied the bytes after all.
const REPORT_USAGE: u16 = 1 << 3;

/// An operation that may wait for a peer. The fields are the arguments of the system call of the same name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SocketOp {
    Accept { fd: RawFd, address: *mut sockaddr, length: *mut socklen_t, flags: i32 },
    Connect { fd: RawFd, address: *const sockaddr, length: socklen_t },
    Recv { fd: RawFd, pointer: *mut u8, len: u32 },
    Send { fd: RawFd, pointer: *const u8, len: u32, flags: i32 },
    SendZc { fd: RawFd, pointer: *const u8, len: u32, flags: i32, registered: Option<u16> },
    Shutdown { fd: RawFd, how: i32 },
    Poll { fd: RawFd, events: i16 },
    Splice { from: RawFd, from_offset: i64, to: RawFd, to_offset: i64, len: u32 },
    Cancel { target: u64 },
}

/// An operation that may wait for a disk. The fields are the arguments of the system call of the same name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FileOp {
    Open { dir: RawFd, path: *const c_char, how: *const libc::open_how },
    Read { fd: RawFd, pointer: *mut u8, len: u32, offset: u64, registered: Option<u16> },
    Write { fd: RawFd, pointer: *const u8, len: u32, offset: u64, flags: i32, registered: Option<u16> },
    Fsync { fd: RawFd, datasync: bool },
    Fallocate { fd: RawFd, mode: i32, offset: u64, len: u64 },
    Ftruncate { fd: RawFd, bytes: u64 },
    Rename { source: RawFd, from: *const c_char, target: RawFd, to: *const c_char, flags: u32 },
    Unlink { dir: RawFd, name: *const c_char, flags: i32 },
    Mkdir { dir: RawFd, name: *const c_char, mode: u32 },
    Fgetxattr { fd: RawFd, name: *const c_char, value: *mut u8, len: u32 },
    Statx { fd: RawFd, result: *mut libc::statx },
}

// SAFETY: the pointers refer to plain memory, which the submitting thread leaves alone until the completion.
unsafe impl Send for FileOp {}

/// Any operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request {
    Socket(SocketOp),
    File(FileOp),
    /// The kernel makes no first attempt on the submitting thread.
    Offloaded(FileOp),
}

impl From<SocketOp> for Request {
    #[inline]
    fn from(op: SocketOp) -> Self {
        Self::Socket(op)
    }
}

impl From<FileOp> for Request {
    #[inline]
    fn from(op: FileOp) -> Self {
        Self::File(op)
    }
}

impl Request {
    pub(super) fn entry(self) -> squeue::Entry {
        match self {
            Self::Socket(op) => op.entry(),
            Self::File(op) => op.entry(),
            Self::Offloaded(op) => op.entry().flags(squeue::Flags::ASYNC),
        }
    }
}

impl SocketOp {
    fn entry(self) -> squeue::Entry {
        match self {
            Self::Accept { fd, address, length, flags } => {
                opcode::Accept::new(Fd(fd), address, length).flags(flags).build()
            }
            Self::Connect { fd, address, length } => opcode::Connect::new(Fd(fd), address, length).build(),
            Self::Recv { fd, pointer, len } => opcode::Recv::new(Fd(fd), pointer, len).build(),
            Self::Send { fd, pointer, len, flags } => {
                opcode::Send::new(Fd(fd), pointer, len).flags(flags).build()
            }
            Self::SendZc { fd, pointer, len, flags, registered } => {
                let send = opcode::SendZc::new(Fd(fd), pointer, len).flags(flags);
                send.buf_index(registered).zc_flags(REPORT_USAGE).build()
            }
            Self::Shutdown { fd, how } => opcode::Shutdown::new(Fd(fd), how).build(),
            Self::Poll { fd, events } => opcode::PollAdd::new(Fd(fd), events as u32).build(),
            Self::Splice { from, from_offset, to, to_offset, len } => {
                opcode::Splice::new(Fd(from), from_offset, Fd(to), to_offset, len).build()
            }
            Self::Cancel { target } => opcode::AsyncCancel::new(target).build(),
        }
    }
}

impl FileOp {
    fn entry(self) -> squeue::Entry {
        match self {
            Self::Open { dir, path, how } => opcode::OpenAt2::new(Fd(dir), path, how.cast()).build(),
            Self::Read { fd, pointer, len, offset, registered } => match registered {
                Some(index) => opcode::ReadFixed::new(Fd(fd), pointer, len, index).offset(offset).build(),
                None => opcode::Read::new(Fd(fd), pointer, len).offset(offset).build(),
            },
            Self::Write { fd, pointer, len, offset, flags, registered } => match registered {
                Some(index) => opcode::WriteFixed::new(Fd(fd), pointer, len, index)
                    .offset(offset)
                    .rw_flags(flags)
                    .build(),
                None => opcode::Write::new(Fd(fd), pointer, len).offset(offset).rw_flags(flags).build(),
            },
            Self::Fsync { fd, datasync } => {
                let flags = if datasync { FsyncFlags::DATASYNC } else { FsyncFlags::empty() };
                opcode::Fsync::new(Fd(fd)).flags(flags).build()
            }
            Self::Fallocate { fd, mode, offset, len } => {
                opcode::Fallocate::new(Fd(fd), len).offset(offset).mode(mode).build()
            }
            Self::Ftruncate { fd, bytes } => opcode::Ftruncate::new(Fd(fd), bytes).build(),
            Self::Rename { source, from, target, to, flags } => {
                opcode::RenameAt::new(Fd(source), from, Fd(target), to).flags(flags).build()
            }
            Self::Unlink { dir, name, flags } => opcode::UnlinkAt::new(Fd(dir), name).flags(flags).build(),
            Self::Mkdir { dir, name, mode } => opcode::MkDirAt::new(Fd(dir), name).mode(mode).build(),
            Self::Fgetxattr { fd, name, value, len } => {
                opcode::FGetXattr::new(Fd(fd), name, value.cast(), len).build()
            }
            Self::Statx { fd, result } => opcode::Statx::new(Fd(fd), c"".as_ptr(), result.cast())
                .flags(libc::AT_EMPTY_PATH)
                .mask(libc::STATX_BASIC_STATS)
                .build(),
        }
    }
}
