//! Tells systemd when the node is ready and when it stops (sd_notify(3)).

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use weir_node::{Node, NotInService};

/// How long a start waits for the replicas. A new target may need hours for its share, and a boot should end before that.
const SETTLE_MAX: Duration = Duration::from_secs(300);
/// Pause between two looks at the node.
const LOOK: Duration = Duration::from_millis(100);

/// The service manager that has started this process.
pub(crate) struct Systemd(SocketAddr);

impl Systemd {
    /// `None` unless the unit has `Type=notify`.
    pub(crate) fn of_environment() -> Option<Self> {
        let socket = std::env::var_os("NOTIFY_SOCKET")?;
        let address = match socket.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(&socket),
        };
        address.ok().map(Self)
    }

    /// Ends `systemctl start` once the node is in service. It does not wait for other hosts, because the operator may
    /// start them only afterwards.
    pub(crate) fn report_start(&self, node: &Node) {
        let begun = Instant::now();
        self.send("STATUS=waiting for the replicas of protected buckets");
        while matches!(node.in_service(), Err(NotInService::Replicas | NotInService::NotOnMap))
            && begun.elapsed() < SETTLE_MAX
            && !node.is_asked_to_stop()
        {
            std::thread::sleep(LOOK);
        }
        match node.in_service() {
            Ok(()) => self.send("READY=1\nSTATUS="),
            Err(why) => self.send(&format!("READY=1\nSTATUS=at its start: {why}")),
        }
    }

    pub(crate) fn report_ready(&self) {
        self.send("READY=1");
    }

    pub(crate) fn report_stop(&self) {
        self.send("STOPPING=1");
    }

    fn send(&self, state: &str) {
        if let Err(error) =
            UnixDatagram::unbound().and_then(|socket| socket.send_to_addr(state.as_bytes(), &self.0))
        {
            tracing::warn!("systemd cannot be told of this node's state: {error}");
        }
    }
}
