//! Passes open files to other processes, and to FUSE.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

use super::call::retry;

/// `FUSE_DEV_IOC_BACKING_OPEN` and `FUSE_DEV_IOC_BACKING_CLOSE`.
const BACKING_OPEN: nix::sys::ioctl::ioctl_num_type =
    nix::request_code_write!(229, 1, size_of::<BackingMap>());
const BACKING_CLOSE: nix::sys::ioctl::ioctl_num_type = nix::request_code_write!(229, 2, size_of::<u32>());

/// `struct fuse_backing_map`.
#[repr(C)]
struct BackingMap {
    fd: RawFd,
    flags: u32,
    padding: u64,
}

/// Sends bytes on a Unix socket, and a file with the first one. It never waits. Returns the number of bytes sent.
pub fn send_with_file(socket: &impl AsFd, bytes: &[u8], file: &impl AsFd) -> io::Result<usize> {
    let (files, flags) = ([file.as_fd().as_raw_fd()], MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL);
    let attached = [ControlMessage::ScmRights(&files)];
    Ok(sendmsg::<()>(socket.as_fd().as_raw_fd(), &[IoSlice::new(bytes)], &attached, flags, None)?)
}

/// Receives bytes from a Unix socket, and the file that came with them.
pub fn receive_with_file(socket: &impl AsFd, room: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let (mut attached, mut pieces) = (nix::cmsg_space!(RawFd), [IoSliceMut::new(room)]);
    loop {
        let socket = socket.as_fd().as_raw_fd();
        let message =
            match recvmsg::<()>(socket, &mut pieces, Some(&mut attached), MsgFlags::MSG_CMSG_CLOEXEC) {
                Err(Errno::EINTR) => continue,
                message => message?,
            };
        let mut file = None;
        for part in message.cmsgs()? {
            let ControlMessageOwned::ScmRights(numbers) = part else { continue };
            for number in numbers {
                // SAFETY: the kernel has just made this descriptor for this process, and nothing else knows its number.
                file = Some(unsafe { OwnedFd::from_raw_fd(number) });
            }
        }
        return Ok((message.bytes, file));
    }
}

/// Registers a file with a FUSE connection for passthrough, and returns its ID. This needs `CAP_SYS_ADMIN`.
pub fn open_backing(device: &impl AsFd, file: &impl AsFd) -> io::Result<i32> {
    let map = BackingMap { fd: file.as_fd().as_raw_fd(), flags: 0, padding: 0 };
    // SAFETY: the request reads one `BackingMap`, which outlives the call.
    let id = retry(|| unsafe { libc::ioctl(device.as_fd().as_raw_fd(), BACKING_OPEN, &raw const map) })?;
    i32::try_from(id).map_err(io::Error::other)
}

/// Ends such a registration. Files that are open keep their backing file.
pub fn close_backing(device: &impl AsFd, id: i32) -> io::Result<()> {
    // SAFETY: the request reads four bytes, which outlive the call.
    retry(|| unsafe { libc::ioctl(device.as_fd().as_raw_fd(), BACKING_CLOSE, &raw const id) }).map(drop)
}
