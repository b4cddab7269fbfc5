//! Creates sockets and sets the options that a server needs.

use std::io::{self, IoSlice};
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, Backlog, MsgFlags, Shutdown, SockFlag, SockType, SockaddrLike, SockaddrStorage, bind,
    getpeername, getsockname, recv, sendmsg, setsockopt, socket, sockopt,
};

use super::call::{retry, retry_count};
use crate::Fd;

/// A listening TCP socket. With SO_REUSEPORT, several sockets share the address and the kernel distributes
/// connections among them.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<Fd> {
    let listener = tcp_socket(address.is_ipv6())?;
    setsockopt(&listener, sockopt::ReuseAddr, &true)?;
    setsockopt(&listener, sockopt::ReusePort, &true)?;
    bind(listener.as_raw_fd(), &SockaddrStorage::from(address))?;
    let backlog = Backlog::new(i32::try_from(backlog).unwrap_or(i32::MAX)).unwrap_or(Backlog::MAXCONN);
    nix::sys::socket::listen(&listener, backlog)?;
    Ok(listener)
}

/// A TCP socket: non-blocking, close-on-exec.
pub fn tcp_socket(v6: bool) -> io::Result<Fd> {
    let family = if v6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    Ok(socket(family, SockType::Stream, flags, None)?.into())
}

/// The local address of a socket.
pub fn local_address(socket: &impl AsFd) -> io::Result<SocketAddr> {
    let address: SockaddrStorage = getsockname(socket.as_fd().as_raw_fd())?;
    from_storage(&address)
}

/// The address of a socket's peer.
pub fn peer_address(socket: &impl AsFd) -> io::Result<SocketAddr> {
    let address: SockaddrStorage = getpeername(socket.as_fd().as_raw_fd())?;
    from_storage(&address)
}

/// Converts an address that the kernel wrote.
pub(crate) fn socket_address(
    address: &libc::sockaddr_storage,
    length: libc::socklen_t,
) -> io::Result<SocketAddr> {
    let pointer = std::ptr::from_ref(address).cast();
    // SAFETY: the pointer is to a whole sockaddr_storage, which is longer than any length that the kernel
    // returns for a TCP peer.
    let storage = unsafe { SockaddrStorage::from_raw(pointer, Some(length)) };
    from_storage(&storage.ok_or(io::ErrorKind::InvalidData)?)
}

fn from_storage(address: &SockaddrStorage) -> io::Result<SocketAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Ok(SocketAddrV4::from(*v4).into());
    }
    match address.as_sockaddr_in6() {
        Some(v6) => Ok(SocketAddrV6::from(*v6).into()),
        None => Err(io::Error::new(io::ErrorKind::InvalidData, "an address that is neither IPv4 nor IPv6")),
    }
}

/// Sets or clears TCP_NODELAY: whether small segments are sent at once or collected.
pub fn nodelay(socket: &impl AsFd, on: bool) -> io::Result<()> {
    Ok(setsockopt(socket, sockopt::TcpNoDelay, &on)?)
}

/// Limits the kernel's send buffer. The kernel doubles the number for its own bookkeeping.
pub fn send_buffer_bytes(socket: &impl AsFd, bytes: usize) -> io::Result<()> {
    Ok(setsockopt(socket, sockopt::SndBuf, &bytes)?)
}

/// Free space in the kernel's send buffer, in bytes. The kernel's own bookkeeping takes a part of it.
pub fn send_room(socket: &impl AsFd) -> io::Result<usize> {
    // The order is that of SK_MEMINFO_* in linux/sock_diag.h.
    let [_, _, _, size, _, queued] = option_words(socket, libc::SO_MEMINFO)?;
    Ok(size.saturating_sub(queued) as usize)
}

/// The CPU on which the kernel handled the connection's last packet (SO_INCOMING_CPU).
pub fn incoming_cpu(socket: &impl AsFd) -> Option<usize> {
    let [cpu] = option_words(socket, libc::SO_INCOMING_CPU).ok()?;
    usize::try_from(cpu.cast_signed()).ok()
}

/// The first `N` words of a socket option.
fn option_words<const N: usize>(socket: &impl AsFd, name: libc::c_int) -> io::Result<[u32; N]> {
    let (socket, mut words) = (socket.as_fd().as_raw_fd(), [0; N]);
    let (value, mut length) = (words.as_mut_ptr().cast(), size_of::<[u32; N]>() as libc::socklen_t);
    // SAFETY: the call writes at most `length` bytes to `words`, for which all bit patterns are valid.
    retry(|| unsafe { libc::getsockopt(socket, libc::SOL_SOCKET, name, value, &raw mut length) })?;
    Ok(words)
}

/// Closes a connection whose peer has acknowledged nothing for this long (TCP_USER_TIMEOUT).
pub fn user_timeout(socket: &impl AsFd, after: Duration) -> io::Result<()> {
    let milliseconds = u32::try_from(after.as_millis()).unwrap_or(u32::MAX);
    Ok(setsockopt(socket, sockopt::TcpUserTimeout, &milliseconds)?)
}

/// Sends the pieces in order, as much as the socket accepts at once. WouldBlock means that it accepts
/// nothing. `more` says that further bytes follow at once, so the last segment may wait for them if it is not
/// full.
pub fn send_now(socket: &impl AsFd, pieces: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
    let mut flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
    flags.set(MsgFlags::from_bits_retain(libc::MSG_MORE), more);
    loop {
        match sendmsg::<()>(socket.as_fd().as_raw_fd(), pieces, &[], flags, None) {
            Err(nix::errno::Errno::EINTR) => {}
            sent => return Ok(sent?),
        }
    }
}

/// Whether a connection is open and has nothing to read, not even the end of the stream.
pub fn is_quiet(socket: &impl AsFd) -> bool {
    let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK;
    recv(socket.as_fd().as_raw_fd(), &mut [0], flags) == Err(nix::errno::Errno::EAGAIN)
}

/// Whether the peer has closed or reset the connection, even if its last bytes are still unread.
pub fn has_hung_up(socket: &impl AsFd) -> bool {
    let mut entry = libc::pollfd { fd: socket.as_fd().as_raw_fd(), events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: `entry` is one valid `pollfd` that outlives the call, and the borrow keeps its descriptor open.
    unsafe { libc::poll(&raw mut entry, 1, 0) > 0 }
}

/// Sets how many bytes must have arrived before the socket counts as readable (SO_RCVLOWAT). The end of the
/// stream, errors and a full receive window always make it readable.
pub fn receive_low_water(socket: RawFd, bytes: usize) -> io::Result<()> {
    let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    let (value, length) = (std::ptr::from_ref(&bytes).cast(), size_of::<libc::c_int>() as libc::socklen_t);
    // SAFETY: the call reads an int of that length. It refuses a descriptor that is not a socket.
    retry(|| unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, length) })
        .map(drop)
}

/// Makes closing the socket reset the connection. The peer then cannot take an incomplete body for a whole
/// one.
pub fn set_linger_reset(socket: &impl AsFd) -> io::Result<()> {
    Ok(setsockopt(socket, sockopt::Linger, &libc::linger { l_onoff: 1, l_linger: 0 })?)
}

/// Closes one or both directions of a connection at once.
pub fn shutdown(socket: &impl AsFd, how: std::net::Shutdown) -> io::Result<()> {
    let how = match how {
        std::net::Shutdown::Read => Shutdown::Read,
        std::net::Shutdown::Write => Shutdown::Write,
        std::net::Shutdown::Both => Shutdown::Both,
    };
    Ok(nix::sys::socket::shutdown(socket.as_fd().as_raw_fd(), how)?)
}

/// A pipe. Bytes written to the second end are read from the first.
pub fn pipe() -> io::Result<(Fd, Fd)> {
    let (reader, writer) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
    Ok((reader.into(), writer.into()))
}

/// Sets the capacity of a pipe. The kernel limits the sum over all pipes of an unprivileged user.
pub fn set_pipe_bytes(pipe: &impl AsFd, bytes: usize) -> io::Result<()> {
    let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    Ok(nix::fcntl::fcntl(pipe, nix::fcntl::FcntlArg::F_SETPIPE_SZ(bytes)).map(drop)?)
}

/// Moves up to `len` bytes between a non-blocking socket and a pipe, without copying them. WouldBlock means that no
/// byte can move at once. A result of 0 is the end of the stream.
pub fn splice_now(from: &impl AsFd, to: &impl AsFd, len: usize) -> io::Result<usize> {
    let (from, to, none) = (from.as_fd().as_raw_fd(), to.as_fd().as_raw_fd(), std::ptr::null_mut());
    // SAFETY: both offsets are null, so the call touches no memory of this program.
    retry_count(|| unsafe { libc::splice(from, none, to, none, len, libc::SPLICE_F_NONBLOCK) as i64 })
}

/// Reads bytes from a pipe. The call blocks if the pipe is empty.
pub fn read_pipe(pipe: &impl AsFd, into: &mut [u8]) -> io::Result<usize> {
    Ok(nix::unistd::read(pipe, into)?)
}
