//! Lets a transformer connect to the servers that the operator lists, and to no others.
//!
//! The sandbox has no route out. For each server it listens on its own loopback, under that server's address, and
//! passes the listener to the node. The node accepts connections there and copies their bytes to the real server. So
//! clients need no proxy setting, and redirects and TLS work.

use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::net::{
    IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _,
};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use weir_threads::Place;

/// The sandbox's first line to the node if it has listeners.
pub(crate) const LISTENING: &str = "listening";
/// Maximum number of servers that one transformer may connect to. Each needs a listener, and one message of a Unix
/// socket carries at most 253 descriptors.
const DESTINATIONS_MAX: usize = 250;
/// Maximum number of open connections of one transformer. Each takes two threads of the node. The node closes
/// connections beyond the limit.
const CONNECTIONS_MAX: usize = 64;
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Metadata services of clouds outside the link-local ranges: Alibaba's, Amazon's and Google's.
const METADATA: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// A server that a transformer may connect to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Destination {
    /// Its address in the sandbox.
    pub(crate) inside: SocketAddr,
    /// Its name, which the node resolves for each connection. `None` if the address is the real one.
    name: Option<String>,
}

/// Reads a list of `HOST:PORT`.
pub(crate) fn destinations<'t>(texts: impl Iterator<Item = &'t String>) -> Result<Vec<Destination>, String> {
    let mut all: Vec<Destination> = Vec::new();
    for text in texts {
        let destination = match text.parse::<SocketAddr>() {
            Ok(inside) if is_allowed(inside.ip()) => Some(Destination { inside, name: None }),
            Ok(_) => return Err(format!("{text}; expected no link-local, wildcard or metadata address")),
            Err(_) => named(text, &all),
        };
        let destination = destination.filter(|destination| destination.inside.port() != 0);
        let destination = destination.ok_or_else(|| format!("{text:?}; expected HOST:PORT"))?;
        if all.iter().all(|known| known.inside != destination.inside) {
            all.push(destination);
        }
        if all.len() > DESTINATIONS_MAX {
            return Err(format!("too many servers; expected at most {DESTINATIONS_MAX}"));
        }
    }
    Ok(all)
}

/// Parses `NAME:PORT`. Each host name gets a loopback address of its own in the sandbox.
fn named(text: &str, known: &[Destination]) -> Option<Destination> {
    let (name, port) = text.rsplit_once(':')?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
        return None;
    }
    let ip = match known.iter().find(|known| known.name.as_deref() == Some(name)) {
        Some(known) => known.inside.ip(),
        None if name == "localhost" => Ipv4Addr::LOCALHOST.into(),
        None => Ipv4Addr::new(127, 77, 0, 1 + known.len() as u8).into(),
    };
    Some(Destination { inside: SocketAddr::new(ip, port.parse().ok()?), name: Some(name.to_owned()) })
}

/// Metadata services give out the host's credentials, so no setting opens them.
fn is_allowed(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || ip.is_unspecified() || ip.is_multicast() || METADATA.contains(&ip))
}

impl Destination {
    /// Its line in the sandbox's `/etc/hosts`.
    pub(crate) fn hosts_line(&self) -> Option<String> {
        self.name.as_ref().map(|name| format!("{} {name}\n", self.inside.ip()))
    }

    fn connect(&self) -> Option<TcpStream> {
        let addresses = match &self.name {
            Some(name) => (name.as_str(), self.inside.port()).to_socket_addrs().ok()?.collect(),
            None => vec![self.inside],
        };
        let mut allowed = addresses.iter().filter(|address| is_allowed(address.ip()));
        allowed.find_map(|address| TcpStream::connect_timeout(address, CONNECT_MAX).ok())
    }
}

/// Runs in the sandbox. Opens a listener for each server, and sends the listeners to the node over the first connection
/// that the node makes.
pub(crate) fn listen(destinations: &[Destination], node: &UnixListener) -> io::Result<()> {
    let listeners =
        destinations.iter().map(|to| TcpListener::bind(to.inside)).collect::<io::Result<Vec<_>>>()?;
    writeln!(io::stdout(), "{LISTENING}")?;
    let (node, _) = node.accept()?;
    let fds: Vec<_> = listeners.iter().map(TcpListener::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESTINATIONS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&fds));
    sendmsg(&node, &[IoSlice::new(b"l")], &mut control, SendFlags::empty())?;
    Ok(())
}

/// The node's side: forwards the outgoing connections of one sandbox. Dropping this value closes them all.
pub(crate) struct Egress {
    _stop: UnixStream,
}

impl Egress {
    /// Receives the sandbox's listeners, and starts to accept connections.
    pub(crate) fn start(sandbox: &UnixStream, destinations: &[Destination]) -> io::Result<Self> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESTINATIONS_MAX))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(sandbox, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let Some(RecvAncillaryMessage::ScmRights(fds)) = control.drain().next() else {
            return Err(io::Error::other("the sandbox sent no listeners"));
        };
        let listeners: Vec<_> = fds.map(TcpListener::from).zip(destinations.iter().cloned()).collect();
        listeners.iter().try_for_each(|(listener, _)| listener.set_nonblocking(true))?;
        let (stop, stopped) = UnixStream::pair()?;
        spawn(move || accept(&listeners, &stopped))?;
        Ok(Self { _stop: stop })
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    weir_threads::spawn("etl-egress", Place::Service, work).map(drop)
}

/// One forwarded connection: the socket to the transformer, and the socket to the real server.
struct Link {
    inside: TcpStream,
    outside: OnceLock<TcpStream>,
}

impl Link {
    fn close(&self) {
        // Either may be closed already.
        [&self.inside].into_iter().chain(self.outside.get()).for_each(|end| _ = end.shutdown(Shutdown::Both));
    }

    /// Copies one direction. An error ends both.
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let copied = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        if copied.and_then(|_| to.shutdown(Shutdown::Write)).is_err() {
            self.close();
        }
    }

    fn run(&self, to: &Destination) {
        let Some(outside) = to.connect() else { return };
        let outside = self.outside.get_or_init(|| outside);
        thread::scope(|scope| {
            let back = thread::Builder::new().spawn_scoped(scope, || self.copy(outside, &self.inside));
            if back.is_ok() {
                self.copy(&self.inside, outside);
            }
        });
    }
}

fn accept(listeners: &[(TcpListener, Destination)], stopped: &UnixStream) {
    let mut links: Vec<Weak<Link>> = Vec::new();
    loop {
        let fds = listeners.iter().map(|(listener, _)| listener.as_fd()).chain([stopped.as_fd()]);
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        while poll(&mut fds, PollTimeout::NONE) == Err(nix::Error::EINTR) {}
        if fds.last().and_then(PollFd::any) != Some(false) {
            return links.iter().filter_map(Weak::upgrade).for_each(|link| link.close());
        }
        for ((listener, to), _) in listeners.iter().zip(&fds).filter(|(_, fd)| fd.any() == Some(true)) {
            let Ok((inside, _)) = listener.accept() else {
                // Pause to avoid a busy loop: if the node is out of descriptors, the listener stays readable.
                thread::sleep(Duration::from_millis(10));
                continue;
            };
            links.retain(|link| link.strong_count() > 0);
            if links.len() < CONNECTIONS_MAX {
                let (link, to) = (Arc::new(Link { inside, outside: OnceLock::new() }), to.clone());
                links.push(Arc::downgrade(&link));
                // Without a thread the connection closes.
                let _ = spawn(move || link.run(&to));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(texts: &[&str]) -> Result<Vec<String>, String> {
        let texts: Vec<String> = texts.iter().map(|text| (*text).into()).collect();
        Ok(destinations(texts.iter())?.iter().map(|to| to.inside.to_string()).collect())
    }

    #[test]
    fn names_get_addresses_of_their_own() {
        let got =
            read(&["192.0.2.1:80", "a.test:1", "b.test:1", "a.test:2", "localhost:3", "a.test:1"]).unwrap();
        assert_eq!(got, ["192.0.2.1:80", "127.77.0.2:1", "127.77.0.3:1", "127.77.0.2:2", "127.0.0.1:3"]);
    }

    #[test]
    fn link_local_addresses_and_malformed_entries_are_refused() {
        let addresses = ["169.254.0.1:80", "[::ffff:169.254.0.1]:80", "[fe80::1]:80", "0.0.0.0:80"];
        for text in addresses.into_iter().chain(["a.test", "a.test:0", "a b:1", ":1", "http://a.test:1"]) {
            assert!(read(&[text]).is_err(), "{text}");
        }
    }
}
