//! Measures how large streams slow down small reads: the p99 latency of 4K GETs from the disk, in the server, alone and
//! while streams of 1 GiB objects run.
//!
//! Aim: the streams raise that p99 at most threefold.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::report::Report;
use crate::report::table::parse_size;
use crate::rig::disk::{Backing, Disk};
use crate::rig::http;
use crate::rig::loader::{Latency, Load, Pace, Watch, get_latency};
use crate::rig::machine::Workers;
use crate::rig::memory::Held;
use crate::rig::node::{Node, NodeSpec};
use crate::rig::place::Place;

const SMALL: u64 = 4 << 10;
const BUCKET: &str = "perf-fairness";
/// Number of large objects. They take more space than the memory that is left for page cache.
const LARGE_NAMES: u64 = 4;
/// Bytes of the disk beside the large objects: the small ones with their inodes, and the file system's metadata.
const SPARE_BYTES: u64 = 2 << 30;
/// Seconds by which the streams start before the small reads.
const LEAD_SECONDS: f64 = 2.0;
/// Seconds for which the streams continue after the small reads.
const TRAIL_SECONDS: f64 = 0.5;

/// The flags of `fairness`
#[derive(Args, Debug, Clone)]
pub(crate) struct FairnessArgs {
    /// GiB of memory that stay available for page cache and the server. The rest is occupied
    #[arg(long, default_value_t = 3)]
    leave_gib: u32,
    /// Size of the streams' objects
    #[arg(long, default_value = "1024M", value_parser = parse_size)]
    stream_size: u64,
    /// Streams of large objects
    #[arg(long, default_value_t = 16)]
    pub(crate) streams: usize,
    /// Bytes per second that a client takes from each stream
    #[arg(long, default_value_t = 100_000_000)]
    pub(crate) stream_rate: u64,
    /// Reads of 4K objects per second, in open loop
    #[arg(long, default_value_t = 2000.0)]
    pub(crate) rate: f64,
    /// Names of the small objects that are read from disk
    #[arg(long, default_value_t = 100_000)]
    pub(crate) cold_names: u64,
    /// Rounds. In each round all cases take turns
    #[arg(long, default_value_t = 5)]
    pub(crate) runs: usize,
    /// Measured seconds of a run
    #[arg(long, default_value_t = 10.0)]
    pub(crate) seconds: f64,
}

#[derive(Debug, Clone, Serialize)]
struct Run {
    /// Latency in the server in microseconds: from the request head until the kernel took the last byte of
    /// the answer.
    server_us: Latency,
    /// Latency at the load generator in microseconds, from the time at which the request was due.
    client_us: Latency,
    requests_per_second: f64,
    /// Bytes per second of all streams together, as the load generator received them.
    stream_bytes_per_second: f64,
    /// CPU time of the server as a share of its core.
    core_busy: f64,
    loader_bound: bool,
    errors: u64,
}

#[derive(Debug, Clone, Serialize)]
struct Row {
    streams: usize,
    runs: Vec<Run>,
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &FairnessArgs) -> Result<PathBuf> {
    let report = Report::new("fairness", "Small reads beside large streams", common);
    report.write_rows(measure(common, args)?)
}

fn measure(common: &Common, args: &FairnessArgs) -> Result<Vec<Row>> {
    let weir = common.weir()?;
    let place = Place::open(&common.base, &["mkfs.xfs", "losetup", "taskset", "fallocate"])?;
    let _workers = Workers::keep_to(place.base(), common.load_cpu)?;
    let bytes = LARGE_NAMES * args.stream_size + SPARE_BYTES;
    let backing = Backing::make(&place, bytes)?;
    let disk = Disk::make(&place, &backing, "d0", bytes)?;
    let _held = Held::take(&place, u64::from(args.leave_gib) << 30)?;
    let rig = Rig { common, args, weir: &weir, place: &place, disk: &disk };
    rig.write_sets()?;
    let mut rows = Vec::from([0, args.streams].map(|streams| Row { streams, runs: Vec::new() }));
    for _ in 0..args.runs {
        for row in &mut rows {
            let seed = row.runs.len() as u64 + 1;
            row.runs.push(rig.run(row.streams, seed)?);
        }
    }
    Ok(rows)
}

struct Rig<'a> {
    common: &'a Common,
    args: &'a FairnessArgs,
    weir: &'a Path,
    place: &'a Place,
    disk: &'a Disk,
}

impl Rig<'_> {
    /// Starts a fresh node, so that its histograms contain only this run.
    fn start(&self) -> Result<Node> {
        let mountpaths = [self.disk.mount().join("mp")];
        let cpus = self.common.server_cpu.to_string();
        let dir = self.place.base().join("node");
        let spec = NodeSpec { name: "weir", dir, mountpaths: &mountpaths, shards: 1, cpus: &cpus, pin: true };
        spec.start(self.weir, &self.place.dir("run")?)
    }

    fn write_sets(&self) -> Result<()> {
        let _ = std::fs::remove_dir_all(self.place.base().join("node"));
        let node = self.start()?;
        http::make_bucket(&node.url, BUCKET, false)?;
        let small = self.args.cold_names;
        for (prefix, size, names, connections) in
            [("small-", SMALL, small, 16), ("large-", self.args.stream_size, LARGE_NAMES, 2)]
        {
            let pids = node.server.pids();
            let load = self.load(&node, &pids, prefix, size, names);
            Load { mode: "put", once: true, connections, ..load }
                .run(&self.watch(&[]))?
                .outcome
                .without_errors()?;
        }
        node.server.stop()
    }

    fn load<'l>(
        &'l self,
        node: &'l Node,
        pids: &'l [u32],
        prefix: &'l str,
        size: u64,
        names: u64,
    ) -> Load<'l> {
        Load {
            size,
            names,
            prefix: Some(prefix),
            seconds: self.args.seconds,
            servers: pids,
            ..Load::reads(self.weir, &node.url, BUCKET)
        }
    }

    fn watch<'w>(&self, disks: &'w [String]) -> Watch<'w> {
        Watch { disks, cpu: self.common.server_cpu }
    }

    fn run(&self, streams: usize, seed: u64) -> Result<Run> {
        self.disk.remount()?;
        let node = self.start()?;
        let pids = node.server.pids();
        let cpu = self.common.load_cpu.to_string();
        let names = self.args.cold_names;
        let small = Load {
            seed,
            pace: Pace { requests: Some(self.args.rate), stream: None },
            warmup: LEAD_SECONDS,
            cpus: &cpu,
            ..self.load(&node, &pids, "small-", SMALL, names)
        };
        let large = Load {
            seed,
            connections: streams,
            pace: Pace { requests: None, stream: Some(self.args.stream_rate) },
            seconds: self.args.seconds + LEAD_SECONDS + TRAIL_SECONDS,
            cpus: &cpu,
            ..self.load(&node, &pids, "large-", self.args.stream_size, LARGE_NAMES)
        };
        std::thread::scope(|scope| {
            let beside = (streams > 0).then(|| scope.spawn(|| large.run_streams()));
            let outcome = small.run(&self.watch(&[]))?.outcome;
            let page = http::get_text(&format!("{}/metrics", node.url))?;
            let streamed = match beside {
                None => 0.0,
                Some(beside) => {
                    let failed = |_| PerfError::Refused("a loader's thread panicked".into());
                    // Counts the bytes that arrived while the small reads were measured. Counting completed requests
                    // would not work, because a stream's first object takes longer than that.
                    let until = LEAD_SECONDS + self.args.seconds;
                    beside.join().map_err(failed)??.arrived_per_second(LEAD_SECONDS, until)
                }
            };
            Ok(Run {
                server_us: get_latency(&page)?,
                client_us: outcome.latency_us,
                requests_per_second: outcome.requests_per_second,
                stream_bytes_per_second: streamed,
                core_busy: outcome.server_cpu_seconds() / outcome.seconds,
                loader_bound: outcome.loader_bound(),
                errors: outcome.errors,
            })
        })
    }
}
