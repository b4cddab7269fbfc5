//! How the hosts of a job find each other, and learn that the others' programs have ended.
//!
//! The first cache writes its address and a new secret to the shared directory, and founds the cluster. Each cache listens on a
//! *beacon* until its programs end. Nothing is ever sent there: an open beacon tells this job's file from one that a killed job has
//! left, and the kernel resets the waiting connections when it closes.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::run::disk::{at, cache_home, private_dir};
use crate::run::group::Group;
use crate::run::plan::Plan;
use crate::run::ports::{Reserved, reserve};

pub(super) const POLL: Duration = Duration::from_millis(50);
/// How long a beacon may take to accept a connection. It allows for one lost packet.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Files of killed jobs are removed after this time.
const FILE_AGE_MAX: Duration = Duration::from_secs(30 * 86_400);

/// The content of a job's file.
#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The founder's control port.
    pub(super) seed: SocketAddr,
    pub(super) secret: String,
    /// The founder's cache rules and directories. They hold for all reads through the pool.
    rules: String,
    /// Its origin and identity. An object's owner fetches it for all hosts.
    identity: String,
}

/// This cache's part in a pool.
pub(super) struct Member {
    pub(super) invitation: Invitation,
    /// Its control port. The data port and the beacon follow.
    pub(super) control: Reserved,
    pub(super) shared_dir: PathBuf,
    beacon: Option<TcpListener>,
    /// The job's file, if this cache has written it.
    file: Option<PathBuf>,
}

pub(super) fn data_port(control: SocketAddr) -> SocketAddr {
    SocketAddr::new(control.ip(), control.port().wrapping_add(1))
}

fn beacon_of(control: SocketAddr) -> SocketAddr {
    SocketAddr::new(control.ip(), control.port().wrapping_add(2))
}

impl Member {
    /// Founds the pool, or waits until its founder listens.
    pub(super) fn meet(
        Plan { settings, identity, rules, directories, .. }: &Plan,
        group: &Group,
        end: Instant,
    ) -> Result<Self, String> {
        let parent = settings.shared_dir.clone().map_or_else(cache_home, Ok)?;
        let shared_dir = private_dir(&parent)?.join("jobs");
        fs::create_dir_all(&shared_dir).map_err(at(&shared_dir))?;
        let job = hex::encode(&Sha256::digest(format!("{} {}", group.hosts, group.name))[..16]);
        let member = |invitation, (control, beacon), file| Self {
            invitation,
            control,
            shared_dir: shared_dir.clone(),
            beacon: Some(beacon),
            file,
        };
        let rules = format!("{} {directories:?}", rules.fingerprint());
        loop {
            let (number, invitation) = newest(&shared_dir, &job)?;
            if let Some(invitation) = invitation.filter(|found| connect(beacon_of(found.seed)).is_some()) {
                if invitation.rules != rules {
                    return Err(
                        "--immutable, --max-age or a directory differs from the job's first host".into()
                    );
                }
                if invitation.identity != *identity {
                    return Err(
                        "the endpoint, the profile or the key differs from the job's first host".into()
                    );
                }
                if let Some(own) = connect(invitation.seed).and_then(|link| link.local_addr().ok()) {
                    return Ok(member(invitation, listen(settings.address.unwrap_or(own.ip()))?, None));
                }
            } else {
                let own = listen(settings.address.unwrap_or_else(|| own_address(group)))?;
                let invitation = Invitation {
                    seed: own.0.address,
                    secret: hex::encode(rand::random::<[u8; 32]>()),
                    rules: rules.clone(),
                    identity: identity.clone(),
                };
                let file = shared_dir.join(format!("{job}-{}", number + 1));
                if publish(&file, &invitation)? {
                    return Ok(member(invitation, own, Some(file)));
                }
            }
            if Instant::now() >= end {
                return Err("the job's first host does not respond".into());
            }
            sleep(POLL);
        }
    }

    pub(super) fn is_founder(&self) -> bool {
        self.file.is_some()
    }

    /// Tells the other hosts that the programs of this one have ended.
    pub(super) fn leave(&mut self) {
        self.beacon = None;
        self.file.take().into_iter().for_each(|file| drop(fs::remove_file(file)));
    }
}

/// Waits until the programs of the hosts with these control ports have ended, their hosts are gone, or `gives_up` says so.
pub(super) fn wait_for(others: &[SocketAddr], gives_up: &dyn Fn() -> bool) {
    for mut link in others.iter().take_while(|_| !gives_up()).filter_map(|other| connect(beacon_of(*other))) {
        drop(link.set_read_timeout(Some(POLL)));
        while link.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && !gives_up() {}
    }
}

fn connect(to: SocketAddr) -> Option<TcpStream> {
    TcpStream::connect_timeout(&to, CONNECT_MAX).ok()
}

/// The number and the content of the job's last file. Listing the directory makes NFS drop its cached names.
fn newest(dir: &Path, job: &str) -> Result<(u32, Option<Invitation>), String> {
    let mut last = 0;
    for entry in fs::read_dir(dir).map_err(at(dir))?.flatten() {
        let number = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(job)?.strip_prefix('-')?.parse().ok());
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        match number {
            Some(number) => last = u32::max(last, number),
            None if age().is_some_and(|age| age > FILE_AGE_MAX) => drop(fs::remove_file(entry.path())),
            None => {}
        }
    }
    let text = fs::read(dir.join(format!("{job}-{last}"))).unwrap_or_default();
    Ok((last, serde_json::from_slice(&text).ok()))
}

/// Returns whether this host was the first. A link appears with its content, and fails if the name exists, also on NFS.
fn publish(file: &Path, invitation: &Invitation) -> Result<bool, String> {
    let draft = file.with_file_name(format!("draft-{:x}", rand::random::<u64>()));
    let written = File::create_new(&draft).and_then(|to| Ok(serde_json::to_writer(to, invitation)?));
    let linked = written.and_then(|()| fs::hard_link(&draft, file));
    drop(fs::remove_file(&draft));
    match linked {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        linked => linked.map(|()| true).map_err(at(file)),
    }
}

/// Reserves the control port and the data port, and opens the beacon.
fn listen(ip: IpAddr) -> Result<(Reserved, TcpListener), String> {
    let ports = reserve(ip, 3).and_then(|ports| Ok((TcpListener::bind(beacon_of(ports.address))?, ports)));
    ports.map(|(beacon, ports)| (ports, beacon)).map_err(|error| format!("cannot listen on {ip}: {error}"))
}

pub(super) fn host_name() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

/// The address under which the other hosts most likely reach this one.
fn own_address(group: &Group) -> IpAddr {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    // Connecting a UDP socket only chooses a route, and sends nothing.
    let towards = |to: SocketAddr| {
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(to).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    };
    let is_usable =
        |ip: &IpAddr| !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let names = group.neighbour.iter().cloned().chain(host_name());
    let routed = names.flat_map(|name| (name, 1).to_socket_addrs()).flatten().filter_map(towards);
    let running =
        getifaddrs().into_iter().flatten().filter(|one| one.flags.contains(InterfaceFlags::IFF_RUNNING));
    let assigned = running.filter_map(|one| {
        let address = one.address?;
        address
            .as_sockaddr_in()
            .map(|v4| v4.ip().into())
            .or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
    });
    routed.chain(assigned).find(is_usable).unwrap_or(loopback)
}
