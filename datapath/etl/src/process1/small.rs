//! Sends small objects to an HTTP server in one piece. A new connection and a thread would cost more than the
//! transform.

use std::io::{self, Read, Write as _};
use std::net::TcpStream;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::http::{self, Answer};

/// Largest object that is sent in one piece, in bytes. It fits into the buffers of a socket, even if the server reads
/// nothing.
pub(super) const BYTES_MAX: u64 = 32 << 10;

/// A connection to the server, whose reads fail when the node gives the object up.
pub(super) struct Watched<'n> {
    pub(super) server: TcpStream,
    node: &'n UnixStream,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The node has sent all its frames, so its next event is the end of its connection.
        let mut both = [self.server.as_fd(), self.node.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        while let Err(nix::Error::EINTR) = poll(&mut both, PollTimeout::NONE) {}
        match both[1].any() {
            Some(false) => self.server.read(buffer),
            _ => Err(io::Error::other("the node does not wait any more")),
        }
    }
}

/// Sends a whole request, and reads the head of its answer.
pub(super) fn ask<'n>(
    mut server: TcpStream,
    request: &[u8],
    node: &'n UnixStream,
) -> io::Result<Answer<Watched<'n>>> {
    server.write_all(request)?;
    http::answer(Watched { server, node })
}
