//! Finds the user at the other end of a TCP connection on loopback.

use std::fs;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use nix::unistd::geteuid;

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Whether this process's user has the socket that connects `client` to `server`. False if that cannot be told.
pub fn is_own(client: SocketAddr, server: SocketAddr) -> bool {
    let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return false };
    let owner = by_netlink(client, server).or_else(|| by_table(client, server));
    // A socket that its process has closed has no inode, and seems to belong to root.
    owner.is_some_and(|(user, inode)| inode != 0 && user == geteuid().as_raw())
}

/// The socket's user and inode, from one lookup: see sock_diag(7).
fn by_netlink(client: SocketAddrV4, server: SocketAddrV4) -> Option<(u32, u64)> {
    let ports = [client.port().to_be_bytes(), server.port().to_be_bytes()].concat();
    let request = [
        // The header: the length, the type, NLM_F_REQUEST, and no sequence number or port.
        &72u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &1u16.to_ne_bytes(),
        &[0; 8],
        // AF_INET, IPPROTO_TCP, no extensions, and all states.
        &[2, 6, 0, 0],
        &[0xff; 4],
        &ports,
        &client.ip().octets(),
        &[0; 12],
        &server.ip().octets(),
        &[0; 12],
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

/// The same from the table of all sockets, for kernels and sandboxes without sock_diag. It takes milliseconds.
fn by_table(client: SocketAddrV4, server: SocketAddrV4) -> Option<(u32, u64)> {
    let mapped = format!("{:016X}{:08X}", 0, u32::from_ne_bytes([0, 0, 0xff, 0xff]));
    [("/proc/net/tcp", ""), ("/proc/net/tcp6", &mapped)].into_iter().find_map(|(table, prefix)| {
        let [from, to] = [client, server]
            .map(|end| format!("{prefix}{:08X}:{:04X}", u32::from_ne_bytes(end.ip().octets()), end.port()));
        fs::read_to_string(table).ok()?.lines().find_map(|line| {
            match Vec::from_iter(line.split_whitespace())[..] {
                [_, local, remote, _, _, _, _, user, _, inode, ..] if local == from && remote == to => {
                    user.parse().ok().zip(inode.parse().ok())
                }
                _ => None,
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_of_this_user_is_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let (client, (_accepted, from)) = (TcpStream::connect(server).unwrap(), listener.accept().unwrap());
        let (SocketAddr::V4(from_v4), SocketAddr::V4(server_v4)) = (from, server) else { panic!() };
        let found = by_table(from_v4, server_v4).unwrap();
        assert!(by_netlink(from_v4, server_v4).is_none_or(|other| other == found));
        assert!(is_own(from, server));
        // The listener's port has no connection to this address.
        assert!(!is_own(server, "127.0.0.1:1".parse().unwrap()));
        drop(client);
        assert!(!is_own(from, server));
    }
}
