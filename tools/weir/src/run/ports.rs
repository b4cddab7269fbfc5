//! Reserves ports until the node listens on them. A port that was only found free could become that of an outgoing connection.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, socket, sockopt,
};

/// Tries to find a port whose companions are free too.
const TRIES_MAX: usize = 100;

/// Sockets that are bound, but do not listen.
pub(super) struct Reserved {
    pub(super) address: SocketAddr,
    _sockets: Vec<OwnedFd>,
}

/// `count` ports in a row. The kernel chooses the first, so it is none that the program has fixed.
pub(super) fn reserve(ip: IpAddr, count: u16) -> io::Result<Reserved> {
    for _ in 0..TRIES_MAX {
        let address = TcpListener::bind((ip, 0))?.local_addr()?;
        let ports = (0..count).map(|offset| address.port().checked_add(offset));
        if let Some(sockets) = ports.map(|port| hold((ip, port?).into(), true).ok()).collect() {
            return Ok(Reserved { address, _sockets: sockets });
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

/// The program's port. Clients try `::1` first for `localhost`, so nobody else may listen there while the second socket lives.
pub(super) fn listen_on_loopback() -> io::Result<(TcpListener, Option<OwnedFd>)> {
    for _ in 0..TRIES_MAX {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        // A loader's workers open their connections at once.
        listen(&listener, Backlog::MAXCONN)?;
        match hold((Ipv6Addr::LOCALHOST, listener.local_addr()?.port()).into(), false) {
            Err(nix::Error::EADDRINUSE) => {}
            // The host may have no IPv6.
            held => return Ok((listener, held.ok())),
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

fn hold(address: SocketAddr, admits_listener: bool) -> nix::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let held = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    // Without the option, `bind` fails if any socket has the port. With it, the node can bind the port too.
    bind(held.as_raw_fd(), &SockaddrStorage::from(address))?;
    setsockopt(&held, sockopt::ReuseAddr, &admits_listener).map(|()| held)
}
