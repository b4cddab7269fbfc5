//! `weir bench`: measures the user's disks without Weir and with it, or a running cluster, and writes one page.

mod node;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use weir_client::{AccessKey, Client};
use weir_load::bench::{Bench, Dirs, Room, Settings, Target};
use weir_load::cli::Time;
use weir_load::{Api, Bytes, Endpoint};
use weir_types::{Bucket, BucketName, Provider};

use super::token_of;
use crate::cli::Common;
use crate::error::ToolError;
use crate::interrupt;
use crate::output::Output;
use node::Node;

/// A running cluster gets the load for this many disks, unless `--disks` has other numbers.
const CLUSTER_DISKS: [usize; 3] = [1, 4, 16];
/// Greatest number of `--disks` for a running cluster.
const CLUSTER_DISKS_MAX: usize = 1024;

#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// Empty directories, one on each disk. Give --endpoint instead to measure a running cluster
    #[arg(value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// Send S3 requests to all nodes of the cluster, signed with AWS_ACCESS_KEY_ID. This is the default for an https://
    /// endpoint if there is such a key and no token
    #[arg(long, conflicts_with = "dirs")]
    s3: bool,
    /// Path of the HTML report
    #[arg(long, value_name = "FILE", default_value = "weir-bench.html")]
    html: PathBuf,
    /// Numbers of disks, as in 1,2,4,8. Default: each number up to all directories. A cluster gets the load for that
    /// many disks, by default 1,4,16
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    disks: Vec<usize>,
    /// Object sizes
    #[arg(long, value_name = "SIZE,...", value_delimiter = ',', default_value = "4KiB,4MiB")]
    sizes: Vec<Bytes>,
    /// Maximum duration of each measurement
    #[arg(long, value_name = "TIME", default_value = "5s")]
    duration: Time,
    /// Maximum data on each disk, or in the whole cluster. At most half of a disk's free space is used
    #[arg(long, value_name = "SIZE", default_value = "32GiB")]
    space: Bytes,
    /// Queue depth per disk. Default: 128 for small objects, less for large ones
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// Threads of the load generator. Default: one per three cores
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
}

pub(crate) fn run(common: &Common, args: &BenchArgs) -> Result<(), ToolError> {
    // Only the flag selects a cluster. An endpoint in the environment must not get this load by accident.
    if args.dirs.is_empty() == common.endpoint.is_none() {
        let text =
            "expected either empty directories, as in `weir bench /disk1/empty /disk2/empty`, or --endpoint";
        return Err(ToolError::Call(text.into()));
    }
    let counts = counts(args)?;
    let settings = Settings {
        sizes: args.sizes.iter().map(|size| size.0).collect(),
        time: args.duration.0,
        depth: args.depth,
        threads: args.threads,
        progress: !common.quiet && !common.json,
    };
    let stop = interrupt::flag().map_err(|e| ToolError::Usage(format!("signals: {e}")))?;
    let mut bench = Bench::new(settings, args.dirs.len() + counts.len(), stop)?;
    if args.space.0 < bench.bytes_min() {
        let least = bench.bytes_min().div_ceil(1 << 20);
        return Err(ToolError::Usage(format!("--space: expected at least {least}MiB, got {}", args.space)));
    }
    writable(&args.html)?;
    crate::profile::warn_if_debug(common.json);
    let outcome = match &common.endpoint {
        Some(endpoint) => cluster(&mut bench, common, endpoint, args, &counts),
        None => disks(&mut bench, &args.dirs, &counts, args.space.0),
    };
    let report = bench.end();
    // The finished measurements are worth a page even if a later one failed.
    if report.measured() > 0 {
        fs::write(&args.html, report.page()?).map_err(ToolError::file(&args.html))?;
        let page = args.html.display();
        let output = Output { json: common.json };
        let printed = output.result(&report, |out| writeln!(out, "{}the page is {page}", report.text()));
        return outcome.and(printed);
    }
    outcome
}

/// The numbers of disks to measure, in ascending order.
fn counts(args: &BenchArgs) -> Result<Vec<usize>, ToolError> {
    let (mut counts, max) = match args.dirs.len() {
        0 => (CLUSTER_DISKS.to_vec(), CLUSTER_DISKS_MAX),
        dirs => ((1..=dirs).collect(), dirs),
    };
    if let Some(got) = args.disks.iter().find(|count| !(1..=max).contains(count)) {
        return Err(ToolError::Usage(format!("--disks: expected 1 to {max}, got {got}")));
    }
    if !args.disks.is_empty() {
        counts.clone_from(&args.disks);
        counts.sort_unstable();
        counts.dedup();
    }
    Ok(counts)
}

/// Finds out before the measurements whether the page can be written. An existing page stays as it is.
fn writable(page: &Path) -> Result<(), ToolError> {
    let tried = match page.exists() {
        true => File::options().append(true).open(page).map(drop),
        false => File::create_new(page).and_then(|_| fs::remove_file(page)),
    };
    tried.map_err(|e| {
        ToolError::Usage(format!("cannot write {}: {e}; name another page with --html", page.display()))
    })
}

fn disks(bench: &mut Bench, paths: &[PathBuf], counts: &[usize], space: u64) -> Result<(), ToolError> {
    let mut dirs = Dirs::claim(paths)?;
    let room = dirs.room(bench.bytes_min(), space)?;
    bench.alone(&dirs, room)?;
    let bucket = bucket()?;
    for &count in counts {
        let used = dirs.all().get(..count).unwrap_or_default();
        let target = |node: &Node| -> Result<Target, ToolError> {
            let (endpoints, bucket) = (vec![Endpoint::resolve(&node.url)?], bucket.name.to_string());
            let (tls, access_key, token, pid) = (None, None, None, Some(node.pid()));
            Ok(Target { endpoints, tls, api: Api::Ais, access_key, bucket, token, disks: count, pid })
        };
        bench.announce("starting a node")?;
        let mut node = Node::start(used, bench)?;
        node.client.create_bucket(&bucket, &single_copy())?;
        let written = bench.put(&target(&node)?, room);
        // If the node has died, its log explains more than the failed requests do.
        node.alive()?;
        let written = written?;
        bench.announce("emptying the caches")?;
        node.stop()?;
        dirs.drop_pages()?;
        let mut node = Node::start(used, bench)?;
        let read = bench.get(&target(&node)?, &written);
        node.alive()?;
        read?;
        drop(node);
        bench.announce("removing the objects")?;
        dirs.clear()?;
    }
    Ok(dirs.remove()?)
}

fn cluster(
    bench: &mut Bench,
    common: &Common,
    endpoint: &str,
    args: &BenchArgs,
    counts: &[usize],
) -> Result<(), ToolError> {
    let (output, token) = (Output { json: common.json }, token_of(common)?);
    let is_secure = Endpoint::resolve(endpoint.trim())?.is_secure;
    let key = super::key_of_environment().filter(|_| args.s3 || (is_secure && token.is_none()));
    let client = Client::new(endpoint, token)?.signing(key.clone());
    let key = key.map(|AccessKey { id, secret, session }| weir_load::AccessKey {
        id,
        secret,
        session,
        region: "us-east-1".into(),
    });
    let (api, urls) = match args.s3 || key.is_some() {
        true => {
            let (nodes, left_out) = client.spread().map_err(with_rights)?;
            left_out.iter().for_each(|note| output.note(note));
            (Api::S3, nodes.into_iter().map(|url| url + "/s3").collect())
        }
        false => (Api::Ais, vec![client.endpoint().to_owned()]),
    };
    let endpoints: Vec<_> = urls.iter().map(|url| Endpoint::resolve(url)).collect::<Result<_, _>>()?;
    for &disks in counts {
        bench.check()?;
        let bucket = bucket()?;
        client.create_bucket(&bucket, &single_copy()).map_err(with_rights)?;
        let target = Target {
            endpoints: endpoints.clone(),
            tls: client.tls(),
            api,
            access_key: key.clone(),
            bucket: bucket.name.to_string(),
            token: client.token().filter(|_| key.is_none()),
            disks,
            pid: None,
        };
        let written = bench.put(&target, Room { bytes: args.space.0, files: u64::MAX });
        let measured = written.and_then(|written| bench.get(&target, &written));
        let removed = client.destroy_bucket(&bucket);
        if removed.is_err() {
            output.note(&format!("{bucket} remains: remove it with `weir rmb --force {bucket}`"));
        }
        measured?;
        removed?;
    }
    Ok(())
}

/// Adds to a refusal which rights the benchmark needs.
fn with_rights(error: impl Into<ToolError>) -> ToolError {
    match error.into() {
        ToolError::Refused { status: status @ (401 | 403), message } => {
            let advice = "the benchmark creates buckets, so it needs a token of `weir token`, or the key of a user with --admin";
            ToolError::Refused { status, message: format!("{message}; {advice}") }
        }
        error => error,
    }
}

/// A bucket with a name that no other bucket has.
fn bucket() -> Result<Bucket, ToolError> {
    let name = BucketName::new(format!("weir-bench-{:016x}", rand::random::<u64>()));
    Ok(Bucket::global(Provider::Ais, name.map_err(|e| ToolError::Usage(e.to_string()))?))
}

/// The properties of the benchmark's buckets. A second copy would hide the speed of the disks.
fn single_copy() -> serde_json::Value {
    json!({ "durability": "durable", "ec": { "enabled": false, "parity_slices": 0 } })
}
