//! Finds the user at the other end of a TCP connection on loopback.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use nix::unistd::geteuid;
use procfs::net::TcpNetEntries;
use procfs::{FromReadSI as _, ProcError};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Whether this process's user has the socket that connects `client` to `server`. False if that cannot be told.
pub fn is_own(client: SocketAddr, server: SocketAddr) -> bool {
    owner(client, server).is_ok_and(|user| user == Some(geteuid().as_raw()))
}

/// Like [`is_own`], but root counts too. Fails if the process has no file descriptor left to ask with.
pub(crate) fn is_own_or_root(client: SocketAddr, server: SocketAddr) -> io::Result<bool> {
    Ok(owner(client, server)?.is_some_and(|user| user == 0 || user == geteuid().as_raw()))
}

fn owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let [client, server] = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    let found = match by_netlink(client, server) {
        None => by_table(client, server)?,
        found => found,
    };
    // A socket that its process has closed has no inode, and seems to belong to root.
    Ok(found.and_then(|(user, inode)| (inode != 0).then_some(user)))
}

/// The socket's user and inode, from one lookup: see sock_diag(7).
fn by_netlink(client: SocketAddr, server: SocketAddr) -> Option<(u32, u64)> {
    let ports = [client.port().to_be_bytes(), server.port().to_be_bytes()].concat();
    let family = if client.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let [from, to] = [client, server].map(|end| {
        let mut field = octets(end.ip());
        field.resize(16, 0);
        field
    });
    let request = [
        // The header: the length, the type, NLM_F_REQUEST, and no sequence number or port.
        &72u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &1u16.to_ne_bytes(),
        &[0; 8],
        // IPPROTO_TCP, no extensions, and all states.
        &[family as u8, 6, 0, 0],
        &[0xff; 4],
        &ports,
        &from,
        &to,
        // Any interface, and no cookie.
        &[0; 4],
        &[0xff; 8],
    ];
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let kernel =
        socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkSockDiag).ok()?;
    send(kernel.as_raw_fd(), &request.concat(), MsgFlags::empty()).ok()?;
    let mut answer = [0; 512];
    let length = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::empty()).ok()?;
    let number = |at: usize| Some(u32::from_ne_bytes(answer[..length].get(at..at + 4)?.try_into().ok()?));
    // Without the connection, the kernel describes a listener on the client's port.
    (answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && answer[20..24] == ports[..]).then_some(())?;
    Some((number(80)?, number(84)?.into()))
}

/// The same from the tables of all sockets, for kernels and sandboxes without sock_diag. It takes milliseconds.
fn by_table(client: SocketAddr, server: SocketAddr) -> io::Result<Option<(u32, u64)>> {
    // An IPv6 socket may connect to an IPv4 address.
    let mapped = |end: SocketAddr| match end {
        SocketAddr::V4(end) => SocketAddr::from((end.ip().to_ipv6_mapped(), end.port())),
        SocketAddr::V6(_) => end,
    };
    for (table, ends) in [("tcp", [client, server]), ("tcp6", [client, server].map(mapped))] {
        let sockets = match TcpNetEntries::from_file(
            format!("/proc/self/net/{table}"),
            procfs::current_system_info(),
        ) {
            Err(ProcError::Io(error, _)) if is_shortage(&error) => return Err(error),
            read => read.map(|all| all.0).unwrap_or_default(),
        };
        if let Some(found) = sockets.iter().find(|one| [one.local_address, one.remote_address] == ends) {
            return Ok(Some((found.uid, found.inode)));
        }
    }
    Ok(None)
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_of_this_user_is_its_own() {
        for (listen, connect) in
            [("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "::ffff:127.0.0.2"), ("::1", "::1")]
        {
            // The host may have no IPv6.
            if connect.contains(':') && TcpListener::bind("[::1]:0").is_err() {
                continue;
            }
            let listener = TcpListener::bind((listen, 0)).unwrap();
            let server = listener.local_addr().unwrap();
            let client = TcpStream::connect((connect, server.port())).unwrap();
            let (_accepted, from) = listener.accept().unwrap();
            let found = by_table(from, server).unwrap().unwrap();
            assert!(by_netlink(from, server).is_none_or(|other| other == found), "{connect}");
            client.shutdown(Shutdown::Write).unwrap();
            assert!(is_own(from, server) && is_own_or_root(from, server).unwrap(), "{connect}");
            // The listener's port has no connection to this address.
            assert!(!is_own(server, SocketAddr::new(server.ip(), 1)), "{connect}");
            drop(client);
            assert!(!is_own(from, server) && !is_own_or_root(from, server).unwrap(), "{connect}");
        }
    }
}
