//! The cache's process. It answers the supervisor with one line, and then follows its orders.
//!
//! A pooled cache has a second, standalone node, the *spare*. It takes the program's requests while the pool has no quorum,
//! and sends each of them to the origin.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_auth::IntraTls;
use weir_client::{Client, Method, Request};
use weir_node::{JobCache, Node, NodeConfig, OriginConfig};

use super::group::Group;
use super::pool::{self, Member, POLL};
use super::report::{self, Faults};
use super::slot::{Slot, at, cache_home};
use super::{SIZE_MIN, Settings, ports, say};
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::uri::Uri;
use crate::{kernel, logging};

/// The line of a cache that serves. Any other line is the reason why it does not.
pub(super) const READY: &str = "ready";
/// The node takes the bucket from a host name below this one.
pub(super) const DOMAIN: &str = "localhost";
/// The exit status of a cache whose directory is gone.
pub(super) const DELETED: i32 = 3;

/// The size of a node that only passes requests on. It holds the objects that are in transit.
const PASSING_BYTES: u64 = 256 << 20;
/// One I/O thread serves several GB/s, which suffices for this many CPUs of a job.
const CPUS_PER_SHARD: usize = 16;
const SHARDS_MAX: usize = 4;
/// 16 MiB for each I/O thread.
const BUFFERS: usize = 64;
/// How often the origin's faults and the slot are looked at.
const LOOK: Duration = Duration::from_secs(1);
/// How long a node stays after the last program has ended, so that all hosts get its figures.
const FIGURES_TIME: Duration = Duration::from_secs(1);
/// The time limit of a call to a node. That waits a few seconds for other hosts.
const CALL_MAX: Duration = Duration::from_secs(10);

/// From the most useful to the most modest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Mode {
    Pooled,
    Alone,
    /// A node in memory that only passes requests on. Users of Weir's own API need one.
    Uncached,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) mode: Mode,
    pub(super) settings: Settings,
    pub(super) group: Option<Group>,
    /// The S3 endpoint, which selects the slot.
    pub(super) origin: String,
    pub(super) ca_bundle: Option<String>,
    /// The same for all runs that may share a pool.
    pub(super) identity: String,
    /// The node's port on loopback.
    pub(super) port: u16,
    pub(super) is_quiet: bool,
}

/// The supervisor's order after the program's end. If its pipe closes without one, it has been killed.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct End {
    pub(super) waits_for_others: bool,
    /// The directories in which the program has written past the cache.
    pub(super) written: BTreeSet<String>,
}

struct Cache {
    node: Node,
    spare: Option<Node>,
    member: Option<Member>,
    slot: Slot,
}

pub(super) fn run(plan: &Plan) -> Result<(), ToolError> {
    // Slurm signals every process of a job, and the program may then save a checkpoint through the cache.
    _ = SigSet::all().thread_block();
    let orders = listen();
    let started = Cache::start(plan);
    let line = started.as_ref().map_or_else(|why| printable(why), |_| READY.into());
    writeln!(io::stdout(), "{line}").map_err(ToolError::Output)?;
    if let Ok(cache) = started {
        cache.serve(plan, &orders);
    }
    Ok(())
}

fn listen() -> Receiver<End> {
    let (tell, orders) = mpsc::channel();
    thread::spawn(move || {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .for_each(|line| drop(tell.send(serde_json::from_str(&line).unwrap_or_default())));
        // A node survives a crash at any point, and the next run wants the slot.
        std::process::exit(1);
    });
    orders
}

pub(super) fn host_name() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

impl Cache {
    fn start(plan: &Plan) -> Result<Self, String> {
        let (settings, end) = (&plan.settings, Instant::now() + plan.settings.wait);
        let slot = Slot::take(
            &plan.origin,
            &match plan.mode {
                // tmpfs has extended attributes since Linux 6.6.
                Mode::Uncached if Path::new("/dev/shm").is_dir() && kernel::is_at_least([6, 6]) => {
                    "/dev/shm".into()
                }
                Mode::Uncached => std::env::temp_dir(),
                _ => settings.disk.clone().map_or_else(cache_home, Ok)?,
            },
        )?;
        let target_id = slot.target_id()?;
        logging::start_in(File::create(slot.log()).map_err(at(&slot.log()))?, "warn,tuning=off");
        let bytes = if plan.mode == Mode::Uncached { PASSING_BYTES } else { plan.bytes(&slot)? };
        let mut config =
            NodeConfig { target_id, ..config(slot.state("node"), slot.disk(), plan.port, bytes)? };
        let Some(group) = plan.group.as_ref().filter(|_| plan.mode == Mode::Pooled) else {
            let node = if plan.mode == Mode::Uncached { start_passing(config) } else { start(config) }?;
            settings.rules.set(&node)?;
            adopt_buckets(&node, &slot.disk());
            return Ok(Self { node, spare: None, member: None, slot });
        };
        let reserved = ports::reserve_loopback().map_err(|error| error.to_string())?;
        let port = reserved.address.port();
        let of_spare =
            self::config(slot.state("spare"), slot.state("passing"), port, PASSING_BYTES.min(bytes))?;
        let spare = start_passing(NodeConfig { shards: 1, ..of_spare })?;
        let member = Member::meet(plan, group, end)?;
        config.join_secret = slot.state("node/secret");
        let file = File::options().write(true).create_new(true).mode(0o600).open(&config.join_secret);
        file.and_then(|mut to| to.write_all(member.invitation.secret.as_bytes()))
            .map_err(at(&config.join_secret))?;
        (config.intra_control, config.intra_data) =
            (Some(member.control.address), Some(pool::data_port(member.control.address)));
        (config.seeds, config.intra_tls) = (vec![member.invitation.seed.to_string()], IntraTls::Required);
        config.advertise.public = host_name().unwrap_or_default();
        let node = start(config)?;
        if member.is_founder() {
            settings.rules.set(&node)?;
        }
        node.fall_back_on(&spare);
        let cache = Self { node, spare: Some(spare), member: Some(member), slot };
        cache.wait_for_pool(plan, group, end);
        adopt_buckets(&cache.node, &cache.slot.disk());
        Ok(cache)
    }

    /// A host that comes later still joins.
    fn wait_for_pool(&self, plan: &Plan, group: &Group, end: Instant) {
        let met = || self.node.view().smap.targets.len();
        let is_whole = || met() >= group.runs as usize && self.node.in_service().is_ok();
        let has_rules = || plan.settings.rules.are_in(&self.node.view().cache);
        while !(is_whole() && has_rules()) && Instant::now() < end {
            sleep(POLL);
        }
        let (runs, seconds) = (group.runs, plan.settings.wait.as_secs());
        match (met(), &self.member) {
            (1, Some(member)) => say(&format!(
                "warning: no other host has come within {seconds} s, so this one caches alone. All hosts must see {} (--shared-dir), \
                 reach each other's addresses (--address; this one has {}), and have the same --immutable and --max-age",
                member.shared_dir.display(),
                member.control.address.ip()
            )),
            (met, _) if met < runs as usize => {
                say(&format!(
                    "warning: only {met} of {runs} hosts have come within {seconds} s. The program starts without the others"
                ));
            }
            _ => {}
        }
    }

    fn serve(mut self, plan: &Plan, orders: &Receiver<End>) {
        let nodes = Vec::from_iter([&self.node].into_iter().chain(&self.spare));
        let clients = Vec::from_iter(nodes.iter().filter_map(|node| client_of(node).ok()));
        let mut faults = Faults::default();
        let order = loop {
            match orders.recv_timeout(LOOK) {
                Err(RecvTimeoutError::Timeout) if self.slot.is_deleted() => std::process::exit(DELETED),
                Err(RecvTimeoutError::Timeout) => faults.look(&nodes, false),
                order => break order.unwrap_or_default(),
            }
        };
        faults.look(&nodes, true);
        self.member.iter_mut().for_each(Member::leave);
        let (view, end) = (self.node.view(), Instant::now() + plan.settings.wait);
        let others = view.smap.targets.values().filter(|other| other.is_here() && !view.me.is(other));
        let others = Vec::from_iter(
            others.filter_map(|other| other.intra_control.authority().parse::<SocketAddr>().ok()),
        );
        let lingers = order.waits_for_others && !others.is_empty();
        if lingers {
            let is_cut_short = std::cell::Cell::new(false);
            pool::wait_for(&others, &|| {
                is_cut_short.set(is_cut_short.get() || orders.try_recv().is_ok());
                is_cut_short.get() || Instant::now() >= end
            });
        }
        let leaves = Instant::now() + FIGURES_TIME;
        if !plan.is_quiet {
            // Both ask the other hosts, which leave soon.
            let (waits, summary) = thread::scope(|scope| {
                let waits =
                    scope.spawn(|| report::waits(clients.first()?, &plan.settings.rules, &order.written));
                let summary = report::summary(&plan.origin, &nodes, &clients, view.smap.targets.len());
                (waits.join().ok().flatten(), summary)
            });
            waits.iter().flatten().for_each(|line| say(line));
            say(&summary.unwrap_or("the cache has no figures".into()));
        }
        if lingers {
            sleep(leaves.saturating_duration_since(Instant::now()));
        }
        thread::scope(|scope| {
            scope.spawn(|| self.spare.map(|spare| spare.stop(Duration::ZERO)));
            self.node.stop(Duration::ZERO);
        });
        drop(self.slot.remove_state());
        if plan.mode == Mode::Uncached {
            drop(self.slot.remove_objects());
        }
    }
}

impl Plan {
    /// This run's part of `--size`, or of half the space that is free or already its own.
    fn bytes(&self, slot: &Slot) -> Result<u64, String> {
        let log = slot.log();
        let space = statvfs(&log).map_err(|error| at(&log)(error.into()))?;
        let room = (space.blocks_available() * space.fragment_size())
            .saturating_add(JobCache::last_size(&slot.disk()));
        if room < 2 * SIZE_MIN {
            return Err(format!("the disk of {} is full: {} are free", slot.disk().display(), size(room)));
        }
        let runs = self.group.as_ref().map_or(1, |group| group.local_runs);
        Ok((self.settings.size.unwrap_or(room / 2) / u64::from(runs)).max(SIZE_MIN))
    }
}

fn config(dir: PathBuf, disk: PathBuf, port: u16, bytes: u64) -> Result<NodeConfig, String> {
    [&dir, &disk].into_iter().try_for_each(|path| fs::create_dir_all(path).map_err(at(path)))?;
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let hub = OriginConfig {
        provider: "hf".into(),
        endpoint: std::env::var("HF_ENDPOINT").unwrap_or_default(),
        ..OriginConfig::default()
    };
    Ok(NodeConfig {
        dir,
        mountpaths: vec![disk],
        listen: (Ipv4Addr::LOCALHOST, port).into(),
        s3_domain: DOMAIN.into(),
        job: Some(JobCache { bytes }),
        ephemeral: true,
        shards: cpus.div_ceil(CPUS_PER_SHARD).min(SHARDS_MAX),
        buffers: BUFFERS,
        pin: false,
        stale_seconds: 0,
        slow_request_ms: 0,
        origins: vec![OriginConfig::of_aws_tools(), hub],
        ..NodeConfig::default()
    })
}

fn start(config: NodeConfig) -> Result<Node, String> {
    Node::start(config).map_err(|error| format!("the cache does not start: {error}"))
}

/// Starts a node that asks the origin for every read.
fn start_passing(config: NodeConfig) -> Result<Node, String> {
    let node = start(config)?;
    let settings =
        ["versioning.validate_warm_get", "versioning.synchronize"].map(|name| (name, "true".to_owned()));
    client_of(&node).and_then(|client| client.set_config(&settings)).map_err(|error| error.to_string())?;
    Ok(node)
}

fn client_of(node: &Node) -> weir_client::Result<Client> {
    Ok(Client::new(&node.endpoints().concat(), None)?.waiting(CALL_MAX))
}

/// The target of the call that adds an S3 bucket to a cluster without asking its origin.
pub(super) fn bucket_creation(name: &str) -> String {
    format!("/v1/buckets/{name}?provider=aws&dont_head_remote_bck=true")
}

/// Adds the buckets of earlier runs to this cluster, because it evicts only from the buckets that it knows. The origin is not
/// asked: it may be down, and this job's credentials may be for other buckets.
fn adopt_buckets(node: &Node, disk: &Path) {
    let Ok(client) = client_of(node) else { return };
    let names = |dir| {
        let entries = fs::read_dir(disk.join(dir)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    };
    let of_s3 = names("@aws").map(|name| {
        client
            .send(
                &Request::new(Method::Post, bucket_creation(&name)).json(&json!({ "action": "create-bck" })),
            )
            .map(drop)
    });
    let of_hub = names("@ais/@hf").filter_map(|name| format!("hf://{name}").parse::<Uri>().ok());
    let mut results = of_s3.chain(of_hub.map(|uri| client.bucket_props(&uri.bucket).map(drop)));
    // Another host may have added the bucket. Without a quorum, each further call would wait too.
    results.any(|result| {
        result.is_err_and(|error| !matches!(error, weir_client::Error::Refused { status: ..500, .. }))
    });
}
