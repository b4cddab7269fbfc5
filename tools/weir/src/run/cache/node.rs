//! Starts and stops the cache's node.
//!
//! A pooled cache has a second, standalone node, the *spare*. It takes the programs' requests while the pool has no quorum,
//! and sends each of them to the origin.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_auth::IntraTls;
use weir_client::Client;
use weir_cluster::hrw;
use weir_node::{DEFAULT_RUN, JobCache, Node, NodeConfig, OriginConfig, Run};
use weir_types::{Bucket, BucketName, OriginKind, Provider};

use super::pool::{self, Member, POLL};
use super::space::{PASSING_BYTES, Space};
use crate::run::disk::at;
use crate::run::fingerprint::Identities;
use crate::run::group::Group;
use crate::run::plan::{Mode, Plan};
use crate::run::ports;
use crate::run::rules::Rules;
use crate::run::slot::Slot;

/// The node takes the bucket from a host name below this one.
pub(in crate::run) const DOMAIN: &str = "localhost";
/// One I/O thread serves several GB/s, which suffices for this many CPUs of a job.
const CPUS_PER_SHARD: usize = 16;
const SHARDS_MAX: usize = 4;
/// 16 MiB for each I/O thread.
const BUFFERS: usize = 64;
/// The time limit of a call to a node. That waits a few seconds for other hosts.
const CALL_MAX: Duration = Duration::from_secs(10);

pub(super) struct Nodes {
    pub(super) node: Node,
    spare: Option<Node>,
    pub(super) member: Option<Mutex<Member>>,
    trusted_since: [u64; 3],
}

impl Nodes {
    pub(super) fn start(plan: &Plan, space: &mut Space, say: &dyn Fn(&str)) -> Result<Self, String> {
        let (end, slot) = (Instant::now() + plan.settings.wait, &space.slot);
        let job = JobCache { bytes: space.record.size, used: space.record.used };
        let (mut config, _port) = config_of(slot, job)?;
        let (mut spare, mut member) = (None, None);
        if let Some(group) = plan.pool() {
            let job = JobCache { bytes: PASSING_BYTES.min(job.bytes), used: 0 };
            let (of_spare, _port) = self::config(slot.state("spare"), slot.state("passing"), job)?;
            spare = Some(start_passing(NodeConfig { shards: 1, ..of_spare })?);
            join(&mut config, member.insert(Member::meet(plan, group, end)?), slot)?;
        }
        let port = config.listen.port();
        let node = if plan.mode == Mode::Uncached { start_passing(config) } else { start(config) }?;
        spare.iter().for_each(|spare| node.fall_back_on(spare));
        let nodes =
            Self { node, spare, member: member.map(Mutex::new), trusted_since: space.record.trusted_since };
        // Other hosts and jobs name no run. In a pool they work for its one job.
        let rules = plan.pool().map_or_else(Rules::default, |_| plan.rules.clone());
        nodes.add_run(DEFAULT_RUN, String::new(), &rules, &plan.directories)?;
        plan.pool().into_iter().for_each(|group| nodes.wait_for_pool(plan, group, end, say));
        adopt_buckets(&nodes.node, &slot.disk());
        space.record.port = port;
        space.adjust(&nodes.node, plan.settings.size);
        Ok(nodes)
    }

    pub(super) fn all(&self) -> Vec<&Node> {
        [&self.node].into_iter().chain(&self.spare).collect()
    }

    /// Gives the requests of a run their rules and directories.
    pub(super) fn add_run(
        &self,
        id: u64,
        user: String,
        rules: &Rules,
        directories: &[PathBuf],
    ) -> Result<(), String> {
        for node in self.all() {
            directories
                .iter()
                .try_for_each(|path| node.add_directory(path))
                .map_err(|error| error.to_string())?;
        }
        let run = Run {
            user,
            rules: rules.for_node()?,
            // A TTL begins with its run.
            class: hrw::digest(
                format!("{:?} {}", rules.has_ttl().then_some(id), rules.fingerprint()).as_bytes(),
            ),
            began: self.node.now_ns(),
            trusted_since: Identities::KINDS.into_iter().zip(self.trusted_since).collect(),
            ..Run::default()
        };
        self.node.runs().insert(id, Arc::new(run));
        Ok(())
    }

    /// A host that comes later still joins.
    fn wait_for_pool(&self, plan: &Plan, group: &Group, end: Instant, say: &dyn Fn(&str)) {
        let met = || self.node.view().smap.targets.len();
        while !(met() >= group.hosts as usize && self.node.in_service().is_ok()) && Instant::now() < end {
            sleep(POLL);
        }
        let (hosts, seconds) = (group.hosts, plan.settings.wait.as_secs());
        match (met(), self.member.as_ref().map(Mutex::lock)) {
            (1, Some(member)) => say(&format!(
                "warning: no other host has come within {seconds} s, so this one caches alone. All hosts must see {} (--shared-dir), \
                 reach each other's addresses (--address; this one has {}), and have the same --immutable, --max-age and directories",
                member.shared_dir.display(),
                member.control.address.ip()
            )),
            (met, _) if met < hosts as usize => {
                say(&format!(
                    "warning: only {met} of {hosts} hosts have come within {seconds} s. The program starts without the others"
                ));
            }
            _ => {}
        }
    }

    pub(super) fn stop(self) {
        thread::scope(|scope| {
            scope.spawn(|| self.spare.map(|spare| spare.stop(Duration::ZERO)));
            self.node.stop(Duration::ZERO);
        });
    }
}

/// Starts a node without origins on an idle slot, to list or evict its objects.
pub(in crate::run) fn start_offline(slot: &Slot, job: JobCache) -> Result<Node, String> {
    let (config, _port) = config_of(slot, job)?;
    let node = start(NodeConfig { origins: Vec::new(), ..config })?;
    adopt_buckets(&node, &slot.disk());
    Ok(node)
}

fn config_of(slot: &Slot, job: JobCache) -> Result<(NodeConfig, ports::Reserved), String> {
    slot.remove_state()?;
    let target_id = slot.target_id()?;
    config(slot.state("node"), slot.disk(), job)
        .map(|(config, port)| (NodeConfig { target_id, ..config }, port))
}

/// The port is reserved until the node listens there.
fn config(dir: PathBuf, disk: PathBuf, job: JobCache) -> Result<(NodeConfig, ports::Reserved), String> {
    [&dir, &disk].into_iter().try_for_each(|path| fs::create_dir_all(path).map_err(at(path)))?;
    let port = ports::reserve(Ipv4Addr::LOCALHOST.into(), 1)
        .map_err(|error| format!("no port for the cache: {error}"))?;
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let hub = OriginConfig {
        provider: "hf".into(),
        endpoint: std::env::var("HF_ENDPOINT").unwrap_or_default(),
        ..OriginConfig::default()
    };
    let config = NodeConfig {
        dir,
        mountpaths: vec![disk],
        listen: port.address,
        s3_domain: DOMAIN.into(),
        job: Some(job),
        ephemeral: true,
        shards: cpus.div_ceil(CPUS_PER_SHARD).min(SHARDS_MAX),
        buffers: BUFFERS,
        pin: false,
        stale_seconds: 0,
        slow_request_ms: 0,
        origins: vec![OriginConfig::of_aws_tools(), hub],
        ..NodeConfig::default()
    };
    Ok((config, port))
}

/// Makes a node a member of the pool.
fn join(config: &mut NodeConfig, member: &Member, slot: &Slot) -> Result<(), String> {
    config.join_secret = slot.state("node/secret");
    let file = File::options().write(true).create_new(true).mode(0o600).open(&config.join_secret);
    file.and_then(|mut to| to.write_all(member.invitation.secret.as_bytes()))
        .map_err(at(&config.join_secret))?;
    (config.intra_control, config.intra_data) =
        (Some(member.control.address), Some(pool::data_port(member.control.address)));
    (config.seeds, config.intra_tls) = (vec![member.invitation.seed.to_string()], IntraTls::Required);
    config.advertise.public = pool::host_name().unwrap_or_default();
    Ok(())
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

pub(super) fn client_of(node: &Node) -> weir_client::Result<Client> {
    Ok(Client::new(&node.endpoints().concat(), None)?.waiting(CALL_MAX))
}

/// The buckets of which a slot has a directory.
pub(in crate::run) fn buckets_on(disk: &Path) -> Vec<Bucket> {
    let names = |dir: String| {
        let entries = fs::read_dir(disk.join(dir)).into_iter().flatten().flatten();
        entries.filter_map(|entry| BucketName::new(entry.file_name().into_string().ok()?).ok())
    };
    let aliased = [OriginKind::Hub, OriginKind::Directory].map(OriginKind::as_str).into_iter();
    let aliased = aliased
        .flat_map(|alias| names(format!("@ais/@{alias}")).map(move |name| Bucket::aliased(alias, name)));
    names("@aws".into()).map(|name| Bucket::global(Provider::Aws, name)).chain(aliased).collect()
}

/// Adds the buckets of earlier runs to this cluster, because it evicts only from the buckets that it knows. The origin is not
/// asked: it may be down, and this job's credentials may be for other buckets.
fn adopt_buckets(node: &Node, disk: &Path) {
    let mut unknown = buckets_on(disk).into_iter().filter(|bucket| node.view().bmd.get(bucket).is_none());
    // Without a quorum, each further call would wait too.
    drop(unknown.try_for_each(|bucket| node.add_bucket(bucket)));
}
