//! Removes a bucket whose objects each have a directory of their own. Measures the CPU time beside that of `rm -rf`,
//! the latency of other reads meanwhile, and a shutdown in the middle.
//!
//! Aims: twice the CPU time of `rm -rf`, 1.5 times the p99 of other reads, and a shutdown within 11 s.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use serde_json::json;

use crate::error::{PerfError, Result};
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::table::{figure, table};
use crate::rig::disk::Medium;
use crate::rig::loader::{self, Load, Pace};
use crate::rig::machine::{Caches, drop_caches};
use crate::rig::node::{Node, bucket_dir};
use crate::rig::process::{cpu_seconds, thread_cpu_seconds};
use crate::rig::single::{Layout, Single};
use crate::rig::{command, http, stop};
use crate::stats::Spread;

/// The bucket that Weir removes, the one that `rm` removes, and the one that clients read.
const BUCKETS: [&str; 3] = ["perf-removed", "perf-twin", "perf-read"];
/// Reads per second. They do not wait for earlier answers.
const READS: f64 = 2000.0;
/// Time limit of the removal.
const LONGEST: Duration = Duration::from_secs(1800);

/// The flags of `removal`
#[derive(Args, Debug, Clone)]
pub(crate) struct RemovalArgs {
    /// Where the image of the disk is. It needs 14 KiB for each object
    #[arg(long, value_enum, default_value = "disk")]
    pub(crate) medium: Medium,
    /// Objects in the bucket
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) objects: u64,
    /// Seconds of reads, before the removal and during it
    #[arg(long, default_value_t = 10.0)]
    pub(crate) seconds: f64,
}

impl RemovalArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "objects", &mut self.objects, 100_000);
        quick(&given, "seconds", &mut self.seconds, 1.0);
    }
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &RemovalArgs) -> Result<PathBuf> {
    let mut report = Report::new("removal", "Removing a large bucket", common);
    let [removed, twin, read] = BUCKETS;
    let single = Single::make(common, args.medium, args.objects * 7 / 3)?;
    let node = single.start()?;
    http::make_bucket(&node.url, read, false)?;
    for bucket in [removed, twin] {
        http::make_bucket(&node.url, bucket, false)?;
        single.each("put", &node, bucket, (0..args.objects).map(|number| Layout::Nested.name(number)))?;
    }
    node.server.stop()?;

    drop_caches(Caches::All)?;
    let node = single.start()?;
    let p99_before = reads_p99(common, args, &single, &node, true)?;
    let cpu_before = background_cpu_seconds(&node);
    let mut rmb = Command::new(&single.weir);
    command::run(rmb.args(["rmb", "--force", "--endpoint", &node.url, &format!("ais://{removed}")]))?;
    let p99_during = reads_p99(common, args, &single, &node, false)?;
    let mut weir_cpu = background_cpu_seconds(&node) - cpu_before;
    let begun = Instant::now();
    node.server.stop()?;
    let shutdown = begun.elapsed().as_secs_f64();
    let work = single.mountpath().join("%wk");
    if !has_directory(&work) {
        return Err(PerfError::Refused("the removal ended before the reads: use fewer --seconds".into()));
    }

    let node = single.start()?;
    let ended = stop::until(LONGEST, || Ok((!has_directory(&work)).then_some(())))?;
    ended.ok_or_else(|| PerfError::Server { name: removed.into(), got: "is still on the disk".into() })?;
    weir_cpu += background_cpu_seconds(&node);
    node.server.stop()?;
    let rm_cpu = rm_cpu_seconds(common, &bucket_dir(&single.mountpath(), twin))?;

    report.text(format!(
        "One node with one core, on XFS over {}. Two buckets have {} objects named `train/N/img.jpg`. Weir removes one \
         and `rm -rf` the other, each with empty caches. Meanwhile a client reads 4 KiB objects of a third bucket, {READS} \
         per second. After {} s the node is stopped and started again. Weir's CPU time is that of both processes, without \
         the shard that answers the reads.",
        args.medium.words(),
        args.objects,
        args.seconds
    ));
    let pair = |what: &str, ours: f64, other: f64| {
        vec![what.to_owned(), figure(ours), figure(other), figure(ours / other)]
    };
    let rows = [
        pair("CPU seconds, against `rm -rf`", weir_cpu, rm_cpu),
        pair("p99 of the reads in us (median of the seconds), against before", p99_during, p99_before),
    ];
    report.text(table(&["", "removal", "other", "ratio"], 1, &rows));
    report.text(format!(
        "The shutdown in the middle took {} s, and the next start ended the removal.",
        figure(shutdown)
    ));
    report.row(json!({
        "weir_cpu_seconds": weir_cpu, "rm_cpu_seconds": rm_cpu, "p99_before_us": p99_before,
        "p99_during_us": p99_during, "shutdown_seconds": shutdown,
    }));
    report.write()
}

fn reads_p99(
    common: &Common,
    args: &RemovalArgs,
    single: &Single<'_>,
    node: &Node,
    prefill: bool,
) -> Result<f64> {
    let load = Load {
        size: 4096,
        names: 100,
        pace: Pace { requests: Some(READS), stream: None },
        seconds: args.seconds,
        warmup: if prefill { 2.0 } else { 0.0 },
        prefill,
        cpus: &common.load_cpu.to_string(),
        ..Load::reads(&single.weir, &node.url, BUCKETS[2])
    };
    let seconds = loader::parse(&command::run(&mut load.command())?)?.per_second;
    // Take the median of each second's p99. Otherwise one pause of the host would determine the p99 of the whole run.
    let each = seconds.iter().map(|second| second.latency_us.p99).filter(|p99| *p99 > 0.0);
    Ok(Spread::of(each).map_or(f64::NAN, |spread| spread.median))
}

fn background_cpu_seconds(node: &Node) -> f64 {
    cpu_seconds(&[node.server.pid()]) - thread_cpu_seconds(node.server.pid(), "shard")
}

/// Whether a removed bucket is still in the mountpath's directory for work files.
fn has_directory(work: &Path) -> bool {
    let mut entries = std::fs::read_dir(work).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
}

fn rm_cpu_seconds(common: &Common, dir: &Path) -> Result<f64> {
    let children = || {
        let usage =
            getrusage(UsageWho::RUSAGE_CHILDREN).map_err(|error| PerfError::io("getrusage")(error.into()))?;
        Ok::<_, PerfError>((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6)
    };
    drop_caches(Caches::All)?;
    let before = children()?;
    command::run(Command::new("taskset").args(["-c", &common.server_cpu.to_string(), "rm", "-rf"]).arg(dir))?;
    Ok(children()? - before)
}
