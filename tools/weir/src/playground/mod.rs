//! `weir playground`: runs one node on loopback, or several nodes with a process each. Without `--origin`, one more
//! node acts as the origin of a sample dataset.
//!
//! Everything is below `--dir`: `node/` is the node's state, `mp1/`, `mp2/`, … are its mountpaths, and `origin-node/`
//! belongs to the origin. `weir serve` with the same paths continues where the playground stopped.

mod banner;
mod cluster;
mod origin;
mod sample;
mod tour;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use nix::sys::resource::{Resource, getrlimit};
use weir_ais::CacheRuleMsg;
use weir_client::Client;
use weir_node::{NodeConfig, OriginConfig, StopSignals};

use crate::error::ToolError;
use crate::{logging, node, output, serve};

/// Longest wait for a node to become ready.
const READY_MAX: Duration = Duration::from_secs(30);
/// Mountpaths that one directory may be divided into.
const MOUNTPATHS_MAX: usize = 64;
/// The node and the sample's origin share one process, and keep about half as many files open.
const OPEN_FILES_MIN: u64 = 512;
/// The configuration that `--share` stands for.
const SHARED: &str =
    "auth.trusted_networks = [{ network = '127.0.0.0/8', user = 'local', access = 'admin' }]\n";

#[derive(Args, Debug)]
pub(crate) struct PlaygroundArgs {
    /// Directory for all data. It is kept across restarts
    #[arg(long, value_name = "DIR", default_value = "weir-playground")]
    dir: PathBuf,
    /// Port on 127.0.0.1
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    port: u16,
    /// Number of gateway processes; needs --targets. By default one process has both roles
    #[arg(long, value_name = "N")]
    gateways: Option<usize>,
    /// Number of target processes
    #[arg(long, value_name = "N")]
    targets: Option<usize>,
    /// Number of mountpaths per target: directories that simulate disks
    #[arg(long, value_name = "N", default_value_t = 2)]
    mountpaths: usize,
    /// Number of I/O threads; 0 means one fewer than the number of cores
    #[arg(long, value_name = "N", default_value_t = 0)]
    shards: usize,
    /// An S3-compatible origin to use instead of the sample; may be repeated. Credentials come from the AWS_ variables
    #[arg(long = "origin", value_name = "URL")]
    origins: Vec<String>,
    /// A directory on this host from which `weir promote` may import files; may be repeated
    #[arg(long = "promote-dir", value_name = "DIR")]
    promote_dirs: Vec<PathBuf>,
    /// Give every user of this host full access, also to the origin. By default only you and root have it
    #[arg(long)]
    share: bool,
    /// Log level: error, warn, info, debug, trace. WEIR_LOG overrides it
    #[arg(long, value_name = "LEVEL", default_value = "warn")]
    log: String,
}

pub(crate) fn run(mut args: PlaygroundArgs) -> Result<(), ToolError> {
    // Advice on locked memory and io_uring is for production. A playground works with a user's usual limits.
    if args.log == "warn" {
        args.log.push_str(",tuning=off");
    }
    logging::start(&args.log);
    // Listen for signals first: a script may ask for shutdown while the sample is still being created.
    let stop = StopSignals::listen().map_err(|e| ToolError::Node(e.to_string()))?;
    if !(1..=MOUNTPATHS_MAX).contains(&args.mountpaths) {
        return Err(ToolError::Usage(format!("--mountpaths: expected 1 to {MOUNTPATHS_MAX}")));
    }
    if let Ok((_, files @ ..OPEN_FILES_MIN)) = getrlimit(Resource::RLIMIT_NOFILE) {
        return Err(ToolError::Node(format!(
            "the playground needs {OPEN_FILES_MIN} open files, but the hard limit is {files}: raise it (`ulimit -Hn`)"
        )));
    }
    make(&args.dir)?;
    let dir = args.dir.canonicalize().map_err(ToolError::file(&args.dir))?;
    let is_cluster = args.gateways.is_some() || args.targets.is_some();
    let (mine, other) = if is_cluster { ("cluster", "node") } else { ("node", "cluster") };
    if !dir.join(mine).exists() && dir.join(other).exists() {
        let what = if is_cluster { "one node" } else { "a cluster of several nodes" };
        return Err(ToolError::Usage(format!("{} holds {what}: name another --dir", dir.display())));
    }
    if is_cluster {
        return run_cluster(&args, &dir, stop);
    }
    let mut config = config(&args, &dir)?;
    // Keep the origin running until the end of this function, because the node's cold reads need it.
    let origin = match args.origins.as_slice() {
        [] => Some(sample_origin(&dir, &mut config)?),
        urls => {
            config.origins = urls.iter().map(|url| serve::origin(url)).collect();
            None
        }
    };
    let running = node::Running::start(config).map_err(|e| ToolError::Node(e.to_string()))?;
    let client = Client::new(&format!("http://127.0.0.1:{}", args.port), None)?;
    ready(&client)?;
    mark_sample(&client, &dir, origin.is_some())?;
    banner::print(&running.endpoints(), &dir, &args.origins)?;
    if origin.is_some()
        && let Err(error) = tour::run(&client, &dir)
    {
        // Keep the node running: the user may want to find out why the first read failed.
        output::failure(&error, false);
    }
    banner::print_end()?;
    running.wait()
}

/// Runs each node in its own process. The origin runs in this process.
fn run_cluster(args: &PlaygroundArgs, dir: &Path, mut stop: StopSignals) -> Result<(), ToolError> {
    let mut sample = NodeConfig::default();
    // Keep the origin running until the end of this function, because the targets' cold reads need it.
    let origin = match args.origins.as_slice() {
        [] => Some(sample_origin(dir, &mut sample)?),
        _ => None,
    };
    let own: Vec<String> = sample.origins.iter().map(|o| o.endpoint.clone()).collect();
    let urls = if args.origins.is_empty() { &own } else { &args.origins };
    let keys = origin.as_ref().map(|o| (o.key.id.as_str(), o.key.secret.as_str()));
    let mut cluster = cluster::Cluster::start(args, dir, urls, keys)?;
    cluster.ready(&stop)?;
    if !stop.came() {
        mark_sample(&Client::new(&format!("http://127.0.0.1:{}", args.port), None)?, dir, origin.is_some())?;
        banner::print(&cluster.endpoints(), dir, &args.origins)?;
        banner::print_end()?;
    }
    stop.wait();
    Ok(())
}

fn config(args: &PlaygroundArgs, dir: &Path) -> Result<NodeConfig, ToolError> {
    let mountpaths: Vec<_> = (1..=args.mountpaths).map(|n| dir.join(format!("mp{n}"))).collect();
    mountpaths.iter().try_for_each(|path| make(path))?;
    make(&dir.join("node"))?;
    let settings = toml::from_str(if args.share { SHARED } else { "" }).expect("both texts are valid");
    Ok(NodeConfig {
        dir: dir.join("node"),
        listen: ([127, 0, 0, 1], args.port).into(),
        mountpaths,
        shards: args.shards,
        promote_dirs: args.promote_dirs.clone(),
        // Do not pin threads: other programs share a laptop's cores.
        pin: false,
        ..settings
    })
}

/// Starts the origin of the sample, and tells the node about it.
fn sample_origin(dir: &Path, config: &mut NodeConfig) -> Result<origin::Origin, ToolError> {
    let origin = origin::Origin::start(dir)?;
    config.origins = vec![OriginConfig {
        provider: "s3".into(),
        endpoint: origin.url.clone(),
        region: "us-east-1".into(),
        access_key: origin.key.id.clone(),
        secret_key: origin.key.secret.clone(),
        ..OriginConfig::default()
    }];
    Ok(origin)
}

/// Marks the sample immutable. With the user's own origin, this removes the mark of an earlier start instead, because
/// that origin may have a bucket with the same name.
fn mark_sample(client: &Client, dir: &Path, has_sample: bool) -> Result<(), ToolError> {
    let (bucket, prefix) = (format!("s3://{}", sample::BUCKET), sample::PREFIX.to_owned());
    let rule = CacheRuleMsg { bucket, prefix, ..CacheRuleMsg::default() };
    if has_sample {
        client.set_cache_rule(&CacheRuleMsg { immutable: Some(true), ..rule })?;
    } else if dir.join(origin::DIR).exists() {
        match client.set_cache_rule(&CacheRuleMsg { unset: vec!["immutable".into()], ..rule }) {
            // There is no such rule.
            Err(error) if error.status() == Some(400) => {}
            answer => drop(answer?),
        }
    }
    Ok(())
}

fn make(dir: &Path) -> Result<(), ToolError> {
    fs::create_dir_all(dir).map_err(ToolError::file(dir))
}

/// Waits until the node says that it is ready.
fn ready(client: &Client) -> Result<(), ToolError> {
    let begin = Instant::now();
    loop {
        match client.ready() {
            Ok(()) => return Ok(()),
            Err(error) if begin.elapsed() > READY_MAX => return Err(error.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}
