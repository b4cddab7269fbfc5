//! Starts and stops a node: one process with all its threads.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use weir_agreement::{Command, ControlError, MemberConfig};
use weir_auth::AuthParity;
use weir_cluster::{NetInfo, NodeId};
use weir_control::{Control, ControlConfig, ControlHandle, PeersConfig};
use weir_disks::{Admission, Walkers};
use weir_etl::Transformers;
use weir_origin::{Call, Origins, OriginsConfig};
use weir_ring::{mailbox, sys};
use weir_shard::object::replicas::ReplicaPort;
use weir_shard::records::Recorder;
use weir_shard::{Drain, Identity, Loads, PromoteDirs, ShardConfig, ShardMetrics, Shared};
use weir_store::{Allowance, BootId};
use weir_threads::Place;
use weir_types::limits;

use crate::audit::AuditWriter;
use crate::backend::NodeBackend;
use crate::certificates::Certificates;
use crate::disk_thread::{DiskManager, DiskManagerConfig, DiskThread};
use crate::health::HealthChecks;
use crate::issuers::{self, Issuers};
use crate::job::{self, Recount};
use crate::lock::ProcessLocks;
use crate::plan::HostPlan;
use crate::port::Port;
use crate::registry::Registry;
use crate::signals::StopSignals;
use crate::starting_shard::{StartingShard, shard_error};
use crate::usage::UsageThread;
use crate::{
    NodeConfig, NodeError, OriginConfig, cluster_https, etl, kernel_tls, keys, preflight, socket_owner,
};

/// The subdirectory of the node's directory that records uploads in progress at origins.
const UPLOADS: &str = "origin-uploads";
/// The directory below `dir` that has the cluster's state.
pub const STATE_DIR: &str = "control";
/// The file in the node's directory that records writes without an answer from their origin.
const DOUBTS: &str = "origin-doubts";
/// The subdirectory with the daily totals.
const USAGE: &str = "usage";
/// The time that a stop may take after open requests have ended or timed out.
const STOP_MAX: Duration = Duration::from_secs(1);
/// Time limit for the node's parts to end when the node restarts itself. If a part takes longer, the node's locks are
/// not released.
const RESTART_MAX: Duration = Duration::from_secs(60);

/// A running node.
pub struct Node {
    config: NodeConfig,
    plan: HostPlan,
    shared: Option<Arc<Shared>>,
    shards: Vec<JoinHandle<()>>,
    control: ControlHandle,
    disk_manager: Option<DiskThread>,
    walker: Option<Walkers>,
    transformers: Transformers,
    origins: Origins,
    /// Aborts the uploads that an earlier run of the node has left at its origins.
    _left_uploads: Call<()>,
    ready: Arc<AtomicBool>,
    _certificates: Option<Certificates>,
    _issuers: Option<Issuers>,
    _audit: Option<AuditWriter>,
    recount: Option<Recount>,
    usage: UsageThread,
    stop_signals: StopSignals,
    _locks: ProcessLocks,
}

impl Node {
    /// Starts every part. When this returns, the node listens and is ready.
    pub fn start(mut config: NodeConfig) -> Result<Self, NodeError> {
        // A node that restarts itself must not overrule an administrator who has disabled the setting.
        let public = std::mem::take(&mut config.allow_public_policies);
        let follows_cluster = config.tls.is_none();
        if follows_cluster {
            config.tls = cluster_https::remembered(&config);
        }
        loop {
            let (node, shards) = Self::join(config.clone())?;
            let wanted = cluster_https::wanted(&node.control.views().load().config);
            if !follows_cluster || wanted == config.tls {
                if let Err(error) = crate::first_buckets::create(&node.control, &config.first_buckets, public)
                {
                    shards.into_iter().for_each(StartingShard::cancel);
                    node.stop(RESTART_MAX);
                    return Err(error);
                }
                return node.serve(shards);
            }
            tracing::info!("net.http of the cluster has changed since the last start: starting with it");
            shards.into_iter().for_each(StartingShard::cancel);
            node.stop(RESTART_MAX);
            cluster_https::remember(&config, wanted.as_ref())?;
            config.tls = wanted;
        }
    }

    /// Starts all parts and joins the cluster. The shards listen, but answer nobody yet.
    fn join(config: NodeConfig) -> Result<(Self, Vec<StartingShard>), NodeError> {
        let stop_signals = StopSignals::listen()?;
        let doubts = preflight::before_start(&config)?;
        let plan = HostPlan::of(&config)?;
        for doubt in doubts.into_iter().chain(plan.doubts(&config)) {
            tracing::warn!("{doubt}");
        }
        weir_threads::adopt(plan.threads.clone());
        plan.fit.adopt();
        let locks = ProcessLocks::take(&config.dir, config.listeners().map(|(_, address)| address))?;
        let certificates = config.tls.as_ref().map(Certificates::start).transpose()?;
        let issuers = Issuers::start(&config)?;
        let audit = AuditWriter::start(&config)?;
        let cache = ControlConfig::new_cache(plan.sizes);
        let mut control_config =
            ControlConfig { sizes: plan.sizes, cache: cache.clone(), ..control_config(&config)? };
        control_config.is_stop_asked = crate::signals::is_stop_asked;
        control_config.certificate = certificates.as_ref().map(|found| found.keeper.clone() as Arc<_>);
        let (users, peers) = (control_config.users.clone(), control_config.peers.clone());
        if Registry::read_for(&config)?.is_older_than(&config.mountpaths) {
            weir_agreement::refuse_old_orders(&control_config.member)?;
        }
        let identity = Control::identity(&control_config).map_err(control_error)?;
        let closed = Admission::until_heeded();
        let boot = sys::boot_id().map_err(|error| NodeError::Io { what: "boot ID".into(), error })?;
        let job_disk = config.job.zip(config.mountpaths.first());
        let allowance = config.job.map(|job| Arc::new(Allowance::new(job.bytes, job.used)));
        let disk_manager_config = DiskManagerConfig {
            dir: config.dir.clone(),
            cluster: config.job.map_or(identity.cluster.as_str(), |_| job::DISK_CLUSTER).to_owned(),
            node: identity.target.to_string(),
            // A new cluster revalidates the objects that an earlier job has cached.
            of_several: config.intra_control.is_some() && config.job.is_none(),
            // The parts of a killed job would never be evicted. The origin has them too, so the upload can still go on.
            keeps_uploads: config.job.is_none(),
            extent_index_bytes: plan.sizes.extent_index_bytes,
            allowance: allowance.clone(),
            boot: BootId(boot),
            closed: closed.clone(),
            reserved_percent: config.reserved_percent,
        };
        let disk_manager = DiskManager::open(disk_manager_config, &config.mountpaths)?;
        let mountpaths: Vec<&Path> = config.mountpaths.iter().map(PathBuf::as_path).collect();
        for doubt in preflight::doubts_of_disks(&config.dir, &mountpaths) {
            tracing::warn!("{doubt}");
        }
        let (disks, labels, emptied) = (disk_manager.disks(), disk_manager.labels(), disk_manager.emptied());
        let walker = Walkers::start(disks.clone()).map_err(shard_error)?;
        let page_cache = plan.page_cache();
        let disk_manager = disk_manager.run(walker.port.clone(), Some(page_cache.clone()))?;
        let origins = origins(&config, plan.sizes)?;
        let doubts = config.dir.join(DOUBTS);
        let doubt = Duration::from_secs(limits::ORIGIN_DOUBT_SECONDS);
        let file = crate::doubt_file::DoubtFile::open(&doubts, doubt, plan.sizes.origin_threads);
        let file = file.map_err(|error| NodeError::Io { what: doubts.display().to_string(), error })?;
        cache.guard().record_doubts_in(Box::new(file));
        // Tests have origins that are never as late as a cloud.
        #[cfg(debug_assertions)]
        if let Some(millis) = std::env::var("WEIR_TEST_LATE_MILLIS").ok().and_then(|text| text.parse().ok()) {
            cache.pending().set_late(Duration::from_millis(millis));
        }
        let left_uploads = origins.handle().note_uploads_in(config.dir.join(UPLOADS));
        let promote = PromoteDirs::new(&config.promote_dirs);
        let transformers = etl::transformers(&config);
        let metrics: Vec<_> = (0..plan.threads.shards()).map(|_| Arc::new(ShardMetrics::default())).collect();
        let start_recount =
            |(allowance, (_, disk)): (_, (_, &PathBuf))| Recount::start(allowance, disk.clone());
        let recount = allowance.zip(job_disk).map(start_recount).transpose()?;
        let id = if config.role.has_target() { &identity.target } else { &identity.gateway };
        let slow = Duration::from_millis(config.slow_request_ms);
        let recorder = Arc::new(Recorder::new(id.to_string(), metrics.len(), slow));
        let usage = UsageThread::start(config.dir.join(USAGE), recorder.clone())?;
        let ready = Arc::new(AtomicBool::new(false));
        let (senders, inbound): (Vec<_>, Vec<_>) =
            metrics.iter().map(|_| mailbox(limits::HANDOVER_QUEUE_MAX)).unzip();
        let backend = NodeBackend {
            disks: disks.clone(),
            walker: walker.port.clone(),
            disk_manager: disk_manager.port.clone(),
            origins: origins.handle(),
            cache: cache.clone(),
            metrics: metrics.clone(),
            recorder: recorder.clone(),
            ready: ready.clone(),
            shards: senders.clone(),
            turn: AtomicUsize::default(),
            promote: promote.clone(),
            labels,
            emptied,
            health: HealthChecks::default(),
            etl: etl::Host::new(&transformers),
        };
        // The shards must listen before the node joins the cluster, because the node owns names from then on.
        let socket = config.mount_socket.as_deref().filter(|_| config.role.has_disks());
        let mut mounts = socket.map(crate::mount_socket::listen).transpose()?;
        let mut starting = Vec::with_capacity(inbound.len());
        for (index, inbound) in inbound.into_iter().enumerate() {
            starting.push(StartingShard::spawn(ShardConfig {
                index,
                listen: config.listen,
                listen_peers: config.intra_data,
                mounts: mounts.take(),
                reactor: plan.reactor(&config),
                inbound,
                reading: plan.reading(&config),
            })?);
        }
        starting.iter().try_for_each(StartingShard::until_it_listens)?;
        let gate = issuers::widen(keys::gate(&config, &identity, &users)?, &config, issuers.as_ref())?;
        let gate = gate.with_proxies(config.auth.trusted_proxies.clone());
        let gate = gate.with_parity(peers.as_ref().map(|peers| peers.parity.clone()).unwrap_or_default());
        // A run's clients must stay at its own port.
        let gate = gate.hiding_other_nodes(config.job.is_some());
        control_config.gate = gate.clone();
        control_config.fingerprints = crate::fingerprints::of(&config)?;
        let control = Control::start(control_config, Arc::new(backend)).map_err(control_error)?;
        closed.heed(control.views(), control.lease(), disks.clone());
        walker.port.state().views().heed(control.views(), control.lease());
        walker.port.state().connect(Arc::new(ReplicaPort::new(senders.clone())));
        let views = control.views();
        let mapped_key = move |id: &str| views.load().smap.key_of(id);
        let shared = Arc::new(Shared {
            sizes: plan.sizes,
            peer_tls: peers.and_then(|peers| peers.tls(&identity.me(config.role), mapped_key)),
            view: control.views(),
            lease: control.lease(),
            gate,
            vouching: keys::vouching(&config, &identity, &users)?,
            tls: certificates.as_ref().map(|certificates| certificates.settings.clone()),
            kernel_tls: config.tls.as_ref().and_then(|tls| kernel_tls::choose(tls.kernel)),
            audit: audit.as_ref().map(|audit| audit.queue.clone()),
            control: Arc::new(Port(control.clone())),
            origins: origins.handle(),
            cache,
            page_cache,
            partials: Default::default(),
            heat: Default::default(),
            tickets: Default::default(),
            lanes: Default::default(),
            repeats: Default::default(),
            reports: Default::default(),
            passable: Default::default(),
            delegations: weir_cluster::Delegations::default(),
            file_locks: weir_cluster::FileLocks::since(
                control.views().load_full(),
                Instant::now(),
                weir_disks::committer::now_ns(),
            ),
            moved_keys: weir_cluster::MovedKeys::default(),
            removed_dirs: weir_cluster::RemovedDirs::since(weir_disks::committer::now_ns()),
            disks,
            walker: walker.port.clone(),
            loads: Loads::new(metrics.len()),
            metrics,
            recorder,
            inbound: senders,
            identity: Identity { gateway: identity.gateway, target: identity.target },
            drain: Drain::default(),
            pause_max: Duration::from_secs(config.pause_seconds),
            redirects: config.redirect.clone(),
            serves_clients: config.serve_clients,
            http_proxy: config.http_proxy,
            disks_encrypted: config.disks_encrypted,
            default_cors: config.default_cors.clone(),
            s3_domain: config.s3_domain.clone(),
            promote,
            etl: transformers.clone(),
            is_own_user: socket_owner::is_own_or_root,
            spare: Default::default(),
        });
        let node = Self {
            shared: Some(shared),
            shards: Vec::new(),
            control,
            disk_manager: Some(disk_manager),
            transformers,
            walker: Some(walker),
            origins,
            _left_uploads: left_uploads,
            ready,
            _certificates: certificates,
            _issuers: issuers,
            _audit: audit,
            recount,
            usage,
            stop_signals,
            _locks: locks,
            config,
            plan,
        };
        Ok((node, starting))
    }

    /// Lets the shards answer.
    fn serve(mut self, shards: Vec<StartingShard>) -> Result<Self, NodeError> {
        for shard in shards {
            match shard.begin(self.shared.clone().expect("only a stop takes it")) {
                Ok(thread) => self.shards.push(thread),
                Err(error) => {
                    self.stop(Duration::ZERO);
                    return Err(error);
                }
            }
        }
        self.ready.store(true, Ordering::Relaxed);
        self.print_limits();
        // Without a lease, the view may lack buckets that exist.
        if let Some(shared) = self.shared.as_ref().filter(|shared| shared.lease.holds(Instant::now())) {
            let set = shared.disks.now();
            crate::strays::warn(set.disks.iter().map(|disk| disk.path.as_path()), &shared.view.load().bmd);
        }
        Ok(self)
    }

    /// The node's URLs.
    pub fn endpoints(&self) -> Vec<String> {
        let scheme = if self.config.tls.is_some() { "https" } else { "http" };
        vec![format!("{scheme}://{}", self.config.listen)]
    }

    /// The current view of the cluster.
    pub fn view(&self) -> Arc<weir_cluster::ClusterView> {
        self.control.view()
    }

    /// Fails with the reason unless the node does its full share of the cluster's work.
    pub fn in_service(&self) -> Result<(), weir_control::NotInService> {
        self.control.in_service()
    }

    pub(crate) fn shared(&self) -> &Shared {
        self.shared.as_ref().expect("only a stop takes it")
    }

    pub(crate) fn allowance(&self) -> Option<&Allowance> {
        self.recount.as_ref().map(|recount| &*recount.allowance)
    }

    pub(crate) fn propose(&self, command: Command) -> Result<(), ControlError> {
        futures_executor::block_on(self.control.propose(command)).map(drop)
    }

    /// Has a standalone node of this process answer the clients while this one has no lease.
    pub fn fall_back_on(&self, spare: &Self) {
        self.shared.iter().zip(spare.shared.clone()).for_each(|(own, spare)| own.spare.set(spare));
    }

    /// The origins that reject its credentials, and those that do not answer, each with the cause.
    pub fn origin_faults(&self) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
        let origins = self.origins.handle();
        (origins.unauthenticated(), origins.silent())
    }

    /// Whether an S3 origin has denied a request without credentials.
    pub fn is_denied_unsigned(&self) -> bool {
        self.origins.handle().denies_unsigned()
    }

    /// Whether SIGINT or SIGTERM has arrived.
    pub fn is_asked_to_stop(&self) -> bool {
        self.stop_signals.came()
    }

    /// Waits for SIGINT or SIGTERM. Returns at once if a signal has arrived since the start. Fails if the node must restart.
    pub fn wait(&mut self) -> Result<(), NodeError> {
        self.stop_signals.wait();
        let Some(reason) = self.control.failure() else { return Ok(()) };
        Err(NodeError::Control(format!(
            "this node cannot follow the cluster's state: {reason}. Check the free space and the disk of {}, and start it again",
            self.config.dir.display()
        )))
    }

    /// Accepts no new requests, gives open ones at most `drain` to end, and then stops everything within
    /// [`STOP_MAX`]. A part that takes longer ends with the process. That loses no data: the next start
    /// handles it like a crash.
    ///
    /// After an operator's signal, the node first hands its leadership and its protected names to other nodes.
    pub fn stop(mut self, drain: Duration) {
        if self.ready.swap(false, Ordering::Relaxed)
            && self.stop_signals.came_from_outside()
            && let Err(error) = futures_executor::block_on(self.control.prepare_to_stop())
        {
            tracing::warn!("the other nodes are not told of this stop: {error}");
        }
        let end = Instant::now() + drain + STOP_MAX;
        if let Some(shared) = self.shared.take() {
            shared.disks.close_by(end - STOP_MAX / 4);
            shared.drain.begin(drain);
        }
        let Self {
            shards, control, disk_manager, walker, origins, transformers, usage, _locks: locks, ..
        } = self;
        // The order matters: each part has channels to the parts after it, and those end when the channels
        // are closed.
        let in_time = [
            ends_by("shards", end - STOP_MAX / 2, move || {
                shards.into_iter().for_each(|shard| joined("shard", shard.join()));
            }),
            ends_by("control core", end - STOP_MAX / 2, move || control.join()),
            ends_by("origins", end - STOP_MAX / 2, move || drop(origins)),
            ends_by("transformers", end - STOP_MAX / 2, move || transformers.stop()),
            ends_by("disks", end - STOP_MAX / 8, move || {
                disk_manager.into_iter().for_each(|disk_manager| joined("disks", disk_manager.join()));
            }),
            ends_by("walker", end - STOP_MAX / 8, move || {
                walker.into_iter().for_each(|walker| joined("walker", walker.join()));
            }),
            ends_by("daily totals", end, move || joined("usage", usage.join())),
        ];
        if in_time.contains(&false) {
            // Threads still use the disks. Keep the locks, so that no other node can take the disks before
            // this process ends.
            std::mem::forget(locks);
        }
        tracing::info!("stopped");
    }

    fn print_limits(&self) {
        if let Some(notice) = crate::fallback_notice() {
            tracing::warn!(target: "tuning", "{notice}");
        }
        for line in self.plan.lines(&self.config) {
            tracing::info!("{line}");
        }
        let shards = self.plan.threads.shards();
        let mountpaths = self.config.mountpaths.len();
        tracing::info!(
            "listening on {}: {shards} I/O threads, {mountpaths} disks; journals: 2 x {} MiB a disk for changes of up to {} KiB, in their \
             files {} ms after the last change and {} ms after their own at most; memory bounds: {}; up to {} objects kept open, {} \
             whose mirror copies are made after the response",
            self.config.listen,
            limits::JOURNAL_SEGMENT_BYTES >> 20,
            limits::JOURNAL_OBJECT_BYTES_MAX >> 10,
            limits::JOURNAL_IDLE_MILLIS,
            limits::JOURNAL_AGE_MILLIS_MAX,
            self.plan.memory_bounds(&self.config),
            self.plan.sizes.open_objects,
            limits::COPIES_AFTER_MAX,
        );
        if self.config.tls.is_some() {
            tracing::info!(
                "clients speak TLS: up to {} handshakes at once, {} s each; up to {} KiB more for each connection",
                shards * limits::HANDSHAKES_MAX,
                limits::HANDSHAKE_SECONDS_MAX,
                limits::TLS_CONNECTION_BYTES_MAX >> 10,
            );
        }
        if let Some(address) = self.config.intra_control {
            tracing::info!(
                "listening for other nodes on {address}: {} connections, requests of up to {} MiB; a lease lasts {} ms",
                limits::PEER_CONNECTIONS_MAX,
                limits::PEER_BODY_BYTES_MAX >> 20,
                limits::LEASE_MILLIS,
            );
        }
        if let Some(address) = self.config.intra_data {
            tracing::info!(
                "nodes pass requests on to {address}: {} connections beyond those of clients; up to {} requests are passed on at \
                 once, {} to one node, {} KiB each; pages of listings of up to {} MiB",
                shards * limits::RELAYED_CONNECTIONS_MAX,
                shards * limits::RELAYS_MAX,
                shards * limits::RELAYS_TO_ONE_MAX,
                limits::RELAY_BUFFER_BYTES >> 10,
                limits::PEER_PAGE_BYTES_MAX >> 20,
            );
        }
    }
}

pub(crate) fn control_config(config: &NodeConfig) -> Result<ControlConfig, NodeError> {
    let net = |host: &str, listen: SocketAddr| match host {
        "" => NetInfo::new(listen.ip().to_string(), listen.port()),
        host => NetInfo::new(host, listen.port()),
    };
    let id = |place: &str, id: &str| {
        let bad =
            |e: weir_cluster::ClusterError| NodeError::Config { place: place.into(), got: e.to_string() };
        (!id.is_empty()).then(|| NodeId::new(id).map_err(bad)).transpose()
    };
    let public = NetInfo { tls: config.tls.is_some(), ..net(&config.advertise.public, config.listen) };
    let intra =
        |host: &str, listen: Option<SocketAddr>| listen.map_or_else(|| public.clone(), |l| net(host, l));
    let peers = match config.intra_control {
        None => None,
        Some(listen) => {
            let tls = Some((keys::node_key(config)?, config.intra_tls));
            let (key, parity) = (keys::peer_key(config)?, AuthParity::new(config.has_credentials()));
            Some(PeersConfig { listen, seeds: config.seeds.clone(), key, tls, parity })
        }
    };
    let member = MemberConfig {
        domain: config.domain.clone(),
        is_ephemeral: config.ephemeral,
        roles: config.role,
        intent: config.intent()?,
        gateway: id("gateway_id", &config.gateway_id)?,
        target: id("target_id", &config.target_id)?,
        intra_control: intra(&config.advertise.intra_control, config.intra_control),
        intra_data: intra(&config.advertise.intra_data, config.intra_data),
        ..MemberConfig::new(config.dir.join(STATE_DIR), public.clone())
    };
    let (openers, replaces_predecessors) =
        (keys::openers(config)?, config.replace_predecessor || config.ephemeral);
    let login = config.auth.providers.iter().find_map(crate::ProviderConfig::login);
    let stale_max = (config.stale_seconds > 0).then(|| Duration::from_secs(config.stale_seconds));
    Ok(ControlConfig {
        peers,
        openers,
        replaces_predecessors,
        stale_max,
        login,
        ..ControlConfig::new(member)
    })
}

pub(crate) fn origins(config: &NodeConfig, sizes: limits::Sizes) -> Result<Origins, NodeError> {
    let all = config.origins.iter().map(OriginConfig::client).collect::<Result<_, _>>()?;
    let started = Origins::start(OriginsConfig {
        origins: all,
        sizes,
        bucket_endpoints: config.bucket_endpoints,
        ..OriginsConfig::default()
    });
    started.map_err(|e| NodeError::Origin(e.to_string()))
}

/// Waits on another thread for a part to end. Returns whether it ended in time.
fn ends_by(what: &'static str, by: Instant, wait: impl FnOnce() + Send + 'static) -> bool {
    let (tell, ended) = mpsc::channel::<()>();
    let work = move || {
        wait();
        drop(tell);
    };
    if let Err(error) = weir_threads::spawn("stop", Place::Service, work) {
        tracing::warn!("{what}: cannot wait for these threads to end: {error}");
        return false;
    }
    let in_time =
        ended.recv_timeout(by.saturating_duration_since(Instant::now())) != Err(RecvTimeoutError::Timeout);
    if !in_time {
        tracing::warn!("{what}: work in progress did not end in time; the next start resumes it");
    }
    in_time
}

fn joined(what: &str, result: std::thread::Result<()>) {
    if result.is_err() {
        tracing::error!("a {what} thread had panicked");
    }
}

fn control_error(error: weir_agreement::ControlError) -> NodeError {
    match error {
        weir_agreement::ControlError::NotTaken(_) => NodeError::NotTaken(error.to_string()),
        other => NodeError::Control(other.to_string()),
    }
}
