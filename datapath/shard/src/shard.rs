//! The state that a shard's requests use. It holds the caches of the layers above, but calls none of them.

mod metered;
mod own;
mod repeats;
mod tickets;
mod waits;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use weir_ais::AisOp;
use weir_auth::{Gate, Grant, Vouching};
use weir_cluster::{ClusterView, Lease, NodeId};
use weir_conn::{Handshakes, KernelTls, PeerConns, TlsSettings};
use weir_disks::ThisTarget;
use weir_disks::page_cache::{PageCache, Pages};
use weir_disks::{Disks, PromoteDirs, WalkerPort, committer::now_ns, handles::Volumes};
use weir_etl::Transformers;
use weir_http::{DateText, OwnedHead};
use weir_origin::{OriginLinks, OriginsHandle};
use weir_replicas::spread::Heat;
use weir_ring::{Fd, Handle, Mailbox, ReactorConfig, Sender};
use weir_s3::{S3Config, S3Op};
use weir_types::{Bucket, BucketName, Error, limits};

use crate::balance::Loads;
use crate::drain::Drain;
use crate::http::audit::AuditQueue;
use crate::link::{Links, Loopback, Reports};
use crate::metrics::ShardMetrics;
use crate::object::opened::OpenCache;
use crate::object::partial::Partials;
use crate::object::routes::Routes;
use crate::records::Recorder;
use repeats::Repeats;
pub(crate) use tickets::Ticket;
use tickets::Tickets;

/// An operation for the control core, as the dialect's router has parsed it.
#[derive(Debug)]
pub enum ControlOp {
    /// AIS API.
    Ais(Box<AisOp>),
    /// S3 API.
    S3(Box<S3Op>),
}

/// A request for the control core. The gate has admitted it, and its body is complete and bounded.
pub struct ControlCall {
    /// The requested operation.
    pub op: ControlOp,
    /// Its head.
    pub head: OwnedHead,
    /// Its body, at most `CONTROL_BODY_BYTES_MAX` bytes. S3's chunks are removed, and checksums are verified.
    pub body: Vec<u8>,
    /// The rights of the client.
    pub grant: Grant,
    /// The client's address.
    pub peer: SocketAddr,
    /// Its number, as in the logs and in `x-amz-request-id`.
    pub request_id: String,
}

/// The control core's answer.
#[derive(Debug, Default)]
pub struct ControlReply {
    /// The code and the message of its error, for the request's record.
    pub error: Option<Box<(&'static str, String)>>,
    /// HTTP status.
    pub status: u16,
    /// Header fields, without those that frame the body.
    pub headers: Vec<(String, String)>,
    /// Body. Not sent in answer to HEAD.
    pub body: Bytes,
    /// The request's waits in the core, and its traffic with the origin.
    pub costs: weir_types::usage::Totals,
}

/// How shards send requests to the control core.
pub trait ControlPort: Send + Sync {
    /// Queues a request; never waits. Returns `None` if the queue is full. The future yields `None` if the
    /// core has stopped.
    fn submit(&self, call: ControlCall) -> Option<BoxFuture<'static, Option<ControlReply>>>;
    /// Adds a bucket that exists at its origin to the cluster. Yields `false` if the origin does not have it.
    fn adopt_bucket(&self, bucket: Bucket) -> BoxFuture<'static, Result<bool, Error>>;
    /// Has an owner revalidate the keys with these digests. Yields `false` if it is dead or stays silent.
    fn report_bypassed(&self, owner: NodeId, digests: Vec<u64>) -> BoxFuture<'static, Result<bool, Error>>;
    /// See [`weir_cache::bypass::Proposer`].
    fn propose_bypass(
        &self,
        change: weir_cluster::failover::BypassChange,
    ) -> BoxFuture<'static, Result<u64, Error>>;
    /// The bucket that an S3 bucket name stands for. Asks the origins if the cluster does not know it.
    fn find_bucket(&self, name: BucketName) -> BoxFuture<'static, Result<Option<Bucket>, Error>>;
}

/// The node's IDs in the cluster map.
#[derive(Clone, Debug)]
pub struct Identity {
    /// As a gateway.
    pub gateway: NodeId,
    /// As a target.
    pub target: NodeId,
}

/// A function that another thread asks a shard to run. It gets the shard's state.
pub(crate) type Work = Box<dyn FnOnce(&Rc<Shard>) + Send>;

/// A new connection on its way to the shard that will serve it.
///
/// The bytes are those that another node has read from it, if that node has handed it over for one request. The number is the
/// ID of its run.
pub struct NewConnection(
    pub(crate) Fd,
    pub(crate) Option<SocketAddr>,
    pub(crate) Side,
    pub(crate) Option<Box<[u8]>>,
    pub(crate) u64,
);

/// A message to a shard.
pub enum Inbound {
    /// A connection to serve.
    Connection(NewConnection),
    /// Work from another thread, such as a [`crate::Task`].
    Work(Work),
}

/// The listener that accepted a connection. A request over the public one is never treated as a peer's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The listener for clients.
    Public,
    /// The listener for other nodes' data requests.
    Peers,
}

/// Header field of an answer that may be stale: for how many milliseconds the node has had no lease. 0 if the
/// lease returned during the request.
pub(crate) const STALE_HEADER: &str = "Weir-Stale";

/// The state that all shards of a node share.
pub struct Shared {
    /// The limits that follow the hardware.
    pub sizes: weir_types::limits::Sizes,
    /// The current view of the cluster.
    pub view: Arc<ArcSwap<ClusterView>>,
    /// The node's lease. Without it the node accepts no changes, and its answers to reads may be stale.
    pub lease: Lease,
    /// The gate; each shard clones it.
    pub gate: Gate,
    /// Signs and checks the requests that nodes relay to each other. `None` in a cluster of one.
    pub vouching: Option<Vouching>,
    /// The key and rules for connections between nodes. `None` in a cluster of one.
    pub peer_tls: Option<weir_auth::PeerTls>,
    /// Certificate and rules of the public listener. `None` if it speaks plain HTTP.
    pub tls: Option<TlsSettings>,
    /// Set if kernel TLS takes over the public listener's connections after their handshakes.
    pub kernel_tls: Option<KernelTls>,
    /// The audit log, if there is one.
    pub audit: Option<AuditQueue>,
    /// Sends requests to the control core.
    pub control: Arc<dyn ControlPort>,
    /// Reads from origins, if any are configured.
    pub origins: OriginsHandle,
    /// The knowledge of the node about the objects at origins.
    pub cache: Arc<weir_cache::Cache>,
    /// The ranges that the page cache holds.
    pub page_cache: Arc<PageCache>,
    /// How far the readers of partial objects have come.
    pub partials: Partials,
    /// The recent reads that other nodes have brought to this owner.
    pub heat: Heat,
    /// The bytes that owners have sent early to this target.
    pub tickets: Tickets,
    /// The lanes in which the shards compute MD5 together.
    pub lanes: Arc<weir_store::SharedLanes>,
    /// The names that this gateway has redirected.
    pub repeats: Repeats,
    /// The observations about the data ports of other nodes.
    pub reports: Reports,
    /// The files that are ready for mounts on this host.
    pub passable: crate::object::pass::Passable,
    /// The logs whose mounts may defer uploads.
    pub delegations: weir_cluster::Delegations,
    /// The locks of programs in mounts.
    pub file_locks: weir_cluster::FileLocks,
    /// The directories that mounts have removed.
    pub removed_dirs: weir_cluster::RemovedDirs,
    /// The keys to which renames have moved its objects.
    pub moved_keys: weir_cluster::MovedKeys,
    /// The node's disks.
    pub disks: Disks,
    /// Sends work to the walker, which reads directories.
    pub walker: WalkerPort,
    /// Number of connections of each shard.
    pub loads: Loads,
    /// Counters of each shard.
    pub metrics: Vec<Arc<ShardMetrics>>,
    /// The records of requests.
    pub recorder: Arc<Recorder>,
    /// Sends messages to each shard.
    pub inbound: Vec<Sender<Inbound>>,
    /// The node's IDs.
    pub identity: Identity,
    /// Set when the node shuts down. Then shards accept no new connections, and close the open ones after
    /// their current request.
    pub drain: Drain,
    /// How long a client may take no byte of an answer.
    pub pause_max: Duration,
    /// Base domain of virtual-hosted S3 requests. Empty if there is none.
    pub s3_domain: String,
    /// The clients of the S3 and hub APIs that may be redirected.
    pub redirects: weir_auth::Redirects,
    /// See [`Shard::front`].
    pub serves_clients: bool,
    /// Whether the operator has stated that the disks are encrypted.
    pub disks_encrypted: bool,
    /// The CORS rule of buckets that have none of their own.
    pub default_cors: Option<weir_types::CorsRule>,
    /// Whether the node acts as an HTTP proxy: a request with an absolute URL then reads that file of a web server.
    pub http_proxy: bool,
    /// The directories whose files may be turned into objects.
    pub promote: PromoteDirs,
    /// The transformers of this node.
    pub etl: Transformers,
    /// Whether the node's own user or root has the socket that connects a client's address to the node's. It fails if
    /// the process has no file descriptor left.
    pub is_own_user: fn(SocketAddr, SocketAddr) -> std::io::Result<bool>,
    /// The node that takes the clients' requests while the cluster has no quorum, if any.
    pub spare: crate::Spare,
}

/// The configuration of one shard.
pub struct ShardConfig {
    /// Its number, from 0.
    pub index: usize,
    /// Address that all shards listen on.
    pub listen: SocketAddr,
    /// Address on which all shards listen for peers, if there may be any.
    pub listen_peers: Option<SocketAddr>,
    /// The socket for mounts on this host. One shard has it.
    pub mounts: Option<UnixListener>,
    /// Its reactor.
    pub reactor: ReactorConfig,
    /// The receiving end of its channel in [`Shared::inbound`].
    pub inbound: Mailbox<Inbound>,
    /// How it reads objects.
    pub reading: Reading,
}

/// Limits and options for reading objects.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Number of objects whose files it may keep open.
    pub open_files: usize,
    /// Memory for small objects, and for the request targets that name cached objects, in bytes.
    pub hot_bytes: usize,
    /// Whether to send large bodies without copying. The shard stops that if the kernel copies anyway.
    pub zero_copy: bool,
}

/// The state that the tasks of one shard share.
pub struct Shard {
    /// Its number, from 0.
    pub index: usize,
    /// Its reactor.
    pub handle: Handle,
    /// The state that it shares with the node's other shards.
    pub shared: Arc<Shared>,
    /// Its gate.
    pub gate: Gate,
    /// The settings of the S3 API. Its region is the one that clients use by default.
    pub s3: S3Config,
    own: own::Own,
    pub(crate) volumes: Volumes,
    /// Its counters.
    pub metrics: Arc<ShardMetrics>,
    pub(crate) opened: RefCell<OpenCache>,
    pub(crate) routes: RefCell<Routes>,
    pub(crate) links: Links,
    pub(crate) origin_links: OriginLinks,
    /// The number of replicas and slices that it sends early.
    pub(crate) early_streams: Cell<usize>,
    /// Handshakes with new clients. `None` if the public listener speaks plain HTTP.
    pub(crate) handshakes: Option<Handshakes>,
    pub(crate) zero_copy: Cell<bool>,
    /// Whether the last cached object on the short path was within its TTL.
    pub(crate) was_fresh: Cell<bool>,
    /// Decides which reads go through the page cache.
    pub(crate) pages: Pages,
    /// Number of archives that this shard is scanning for their members.
    pub scans: Rc<Cell<usize>>,
    /// Buffer for heads that are sent at once.
    pub scratch: RefCell<Vec<u8>>,
    date: RefCell<DateText>,
    requests: Cell<u64>,
    active: Cell<usize>,
    /// The number of requests that wait for a change of the cluster.
    waiters: Cell<usize>,
}

/// Marks work that a shutdown waits for: a request, or the accepting of connections.
pub(crate) struct Busy<'s>(&'s Cell<usize>);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

fn loopback(shared: Arc<Shared>) -> Loopback {
    let ids = [shared.identity.gateway.clone(), shared.identity.target.clone()];
    // If no shard has room, the socket is closed, and its request fails.
    let serve = move |sock| {
        if let Some(to) = shared.loads.assign(limits::CONNECTIONS_MAX + limits::RELAYED_CONNECTIONS_MAX, None)
            && shared.inbound[to]
                .send(Inbound::Connection(NewConnection(
                    sock,
                    None,
                    Side::Peers,
                    None,
                    weir_cache::DEFAULT_RUN,
                )))
                .is_err()
        {
            shared.loads.release(to);
        }
    };
    Loopback { ids, serve: Box::new(serve) }
}

impl Shard {
    /// The ID under which this process redirects AIS clients. `None` for a target that expects them to ask a gateway.
    pub fn front<'v>(&self, view: &'v ClusterView) -> Option<&'v NodeId> {
        view.me.gateway.as_ref().or(view.me.target.as_ref().filter(|_| self.shared.serves_clients))
    }

    pub(crate) fn new(config: &ShardConfig, handle: &Handle, shared: Arc<Shared>, volumes: Volumes) -> Self {
        let (index, reading) = (config.index, config.reading);
        let route_bytes = reading.hot_bytes / 8;
        Self {
            index,
            handle: handle.clone(),
            gate: shared.gate.clone(),
            s3: S3Config {
                base_domain: Some(shared.s3_domain.clone()).filter(|domain| !domain.is_empty()),
                ..S3Config::default()
            },
            own: own::Own::default(),
            handshakes: shared.tls.clone().map(|settings| Handshakes::new(settings, shared.kernel_tls)),
            links: Links::new(shared.peer_tls.clone().map(PeerConns::new).unwrap_or_default())
                .with_loopback(loopback(shared.clone())),
            origin_links: OriginLinks::bind(
                index,
                handle,
                shared.sizes.origin_requests.div_ceil(shared.metrics.len()),
            ),
            early_streams: Cell::new(0),
            metrics: shared.metrics[index].clone(),
            pages: Pages::new(shared.page_cache.clone()),
            shared,
            volumes,
            opened: RefCell::new(OpenCache::new(reading.open_files, reading.hot_bytes - route_bytes)),
            routes: RefCell::new(Routes::new(route_bytes)),
            zero_copy: Cell::new(reading.zero_copy),
            was_fresh: Cell::new(true),
            scans: Rc::default(),
            scratch: RefCell::default(),
            date: RefCell::new(DateText::new()),
            requests: Cell::new(0),
            active: Cell::new(0),
            waiters: Cell::new(0),
        }
    }

    /// This target, for the protocols between targets.
    pub(crate) fn target(&self) -> ThisTarget<'_> {
        ThisTarget { volumes: &self.volumes, state: self.shared.walker.state() }
    }

    /// Counts a request as in progress until the result is dropped.
    pub(crate) fn busy(&self) -> Busy<'_> {
        self.active.set(self.active.get() + 1);
        Busy(&self.active)
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.active.get() > 0
    }

    /// The date for a response's head.
    pub fn date(&self) -> String {
        self.date.borrow_mut().at(now_ns() / 1_000_000_000).to_owned()
    }

    /// Like [`Shard::date`], but passes the date to `use_it` instead of copying it.
    pub fn with_date<T>(&self, use_it: impl FnOnce(&str) -> T) -> T {
        use_it(self.date.borrow_mut().at(now_ns() / 1_000_000_000))
    }

    /// A number that no other request has during this run of the node.
    pub fn next_request(&self) -> u64 {
        let n = self.requests.get() + 1;
        self.requests.set(n);
        (self.index as u64) << 48 | n
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.shared.drain.has_begun()
    }
}
