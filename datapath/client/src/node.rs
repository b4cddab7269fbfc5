//! The address of a node, and its health as this client has seen it.

use std::hash::{Hash, Hasher};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

use rustls::ClientConfig;
use weir_cluster::hrw;

use crate::fork::Timer;
use crate::wire::{ReceiveWithFile, Watch, Wire};

/// The pause between probes of a node that is down.
const PROBE_PAUSE: Duration = Duration::from_secs(2);
/// How often that pause doubles for a node that has never responded. It is probably behind a firewall.
const DOUBLINGS_MAX: u32 = 8;

/// A node. Nodes with the same URL are equal.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    url: String,
    digest: u64,
    address: Address,
    health: Health,
}

enum Address {
    Tcp { host: String, port: u16, tls: Option<Arc<ClientConfig>> },
    Unix(PathBuf, ReceiveWithFile),
}

#[derive(Default)]
struct Health {
    is_up: AtomicBool,
    was_up: AtomicBool,
    failures: AtomicU32,
    /// How often the cluster has marked it offline.
    failovers: AtomicU32,
    probe: Timer,
}

impl Node {
    fn new(url: String, address: Address) -> Self {
        Self(Arc::new(Inner { digest: hrw::digest(url.as_bytes()), url, address, health: Health::default() }))
    }

    /// `None` if the URL has another scheme than `tls` calls for.
    pub(crate) fn of_url(url: &str, tls: Option<&Arc<ClientConfig>>) -> Option<Self> {
        let (scheme, usual_port) = if tls.is_some() { ("https://", 443) } else { ("http://", 80) };
        let authority = url.strip_prefix(scheme)?.split('/').next()?;
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, usual_port),
        };
        let host = host.trim_matches(['[', ']']).to_owned();
        Some(Self::new(url.to_owned(), Address::Tcp { host, port, tls: tls.cloned() }))
    }

    /// The node behind a Unix socket, whose responses can carry a file.
    pub fn of_socket(path: PathBuf, receive: ReceiveWithFile) -> Self {
        Self::new(path.display().to_string(), Address::Unix(path, receive))
    }

    /// Its URL, or the path of its socket.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// Whether it has responded as a node of the cluster, and has not failed since.
    pub fn is_up(&self) -> bool {
        self.0.health.is_up.load(Relaxed)
    }

    /// The value of `Host`, and the path below which a proxy serves the node.
    pub(crate) fn host_and_path(&self) -> (&str, &str) {
        let rest = self.url().split_once("://").map_or("localhost", |(_, rest)| rest);
        rest.split_at(rest.find('/').unwrap_or(rest.len()))
    }

    pub(crate) fn connect(&self, timeout: Duration, watch: Watch) -> io::Result<Wire> {
        match &self.0.address {
            Address::Tcp { host, port, tls } => Wire::connect(host, *port, tls.as_ref(), timeout, watch),
            Address::Unix(path, receive) => Wire::local(path, *receive),
        }
    }

    pub(crate) fn is_untried(&self) -> bool {
        !self.0.health.was_up.load(Relaxed) && self.0.health.failures.load(Relaxed) == 0
    }

    pub(crate) fn mark_up(&self) {
        self.0.health.is_up.store(true, Relaxed);
        self.0.health.was_up.store(true, Relaxed);
    }

    pub(crate) fn mark_down(&self) {
        let health = &self.0.health;
        health.is_up.store(false, Relaxed);
        let failures = health.failures.fetch_add(1, Relaxed);
        let doublings = if health.was_up.load(Relaxed) { 0 } else { failures.min(DOUBLINGS_MAX) };
        health.probe.set(PROBE_PAUSE * (1 << doublings));
    }

    /// Whether a probe is due, which may take `timeout`.
    pub(crate) fn claim_probe(&self, timeout: Duration) -> bool {
        self.0.health.probe.claim(timeout)
    }

    /// Ends the requests that wait for it, so that they go to other nodes.
    pub(crate) fn fail_over(&self) {
        self.mark_down();
        self.0.health.failovers.fetch_add(1, Relaxed);
    }

    pub(crate) fn failovers(&self) -> u32 {
        self.0.health.failovers.load(Relaxed)
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.0.digest == other.0.digest && self.url() == other.url()
    }
}

impl Eq for Node {}

impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.digest.hash(state);
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url())
    }
}
