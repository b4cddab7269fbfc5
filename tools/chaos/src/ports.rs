//! Loopback ports for nodes under test.
//!
//! A free port is not enough: another test program may take the port while the node that uses it is down. So a process
//! claims blocks of ports by binding abstract Unix sockets, which the kernel frees when the process ends.
//! `ci/clients/harness/ports.py` claims blocks by the same names.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use parking_lot::Mutex;

/// The ports to try. They are below the range from which the kernel takes ports for outgoing connections.
pub(crate) const PORTS: Range<u16> = 11_000..32_000;
/// Ports that are claimed at a time.
const BLOCK: u16 = 100;

/// The claims of this process, and the ports of the latest block that are not given out yet.
static CLAIMED: Mutex<(Vec<UnixDatagram>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));

/// The first of `count` consecutive free ports that no other test gets while this process runs.
///
/// # Panics
///
/// If `count` is above 100, or all ports are claimed.
pub fn free_ports(count: u16) -> u16 {
    assert!(count <= BLOCK, "{count} ports do not fit into a block");
    let (claims, left) = &mut *CLAIMED.lock();
    loop {
        if left.len() < count.into() {
            let (claim, first) = claim().expect("tests have claimed all ports");
            claims.push(claim);
            *left = first..first + BLOCK;
        }
        let first = left.start;
        left.start += count;
        if (first..left.start).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return first;
        }
    }
}

/// Claims a block, and returns its first port.
fn claim() -> Option<(UnixDatagram, u16)> {
    let blocks: Vec<u16> = PORTS.step_by(BLOCK.into()).collect();
    // Each process starts its search at another block. The nodes of the previous test program may still be using its
    // ports while they shut down.
    let from = std::process::id() as usize % blocks.len();
    blocks.iter().cycle().skip(from).take(blocks.len()).find_map(|first| {
        let name = SocketAddr::from_abstract_name(format!("weir-test-ports-{first}")).ok()?;
        Some((UnixDatagram::bind_addr(&name).ok()?, *first))
    })
}
