//! Measures the sustained throughput of N disks in one node, and of a cluster of N hosts with one disk each.
//!
//! A whole pass over a set ends when the disk with the most objects does. So the time counts only while all
//! connections have work, and a few seconds are enough.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use weir_load::bench::drop_pages;

use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::report::Report;
use crate::report::table::parse_size;
use crate::rig::cgroup::Cgroup;
use crate::rig::disk::{Backing, Disk};
use crate::rig::fio;
use crate::rig::hosts::HostsSpec;
use crate::rig::loader::{Load, Watch};
use crate::rig::node::NodeSpec;
use crate::rig::place::Place;
use crate::rig::process::Server;
use crate::rig::{http, machine};

const BUCKET: &str = "perf-linear";
/// Space on a disk in bytes for the journal and the file system's metadata.
const SPARE_BYTES: u64 = 320 << 20;
const WARMUP_SECONDS: f64 = 1.0;

/// The flags of `linear`
#[derive(Args, Debug, Clone)]
pub(crate) struct LinearArgs {
    /// Give each disk a host of `weir init`, and send signed S3 requests to the owners over HTTPS
    #[arg(long)]
    hosts: bool,
    /// Numbers of disks
    #[arg(long, value_delimiter = ',', default_value = "1,4,8", value_parser = clap::value_parser!(u8).range(1..))]
    counts: Vec<u8>,
    /// Bandwidth of one disk in MB/s (10^6 bytes)
    #[arg(long, default_value_t = 50)]
    bandwidth: u64,
    /// Size of an object
    #[arg(long, default_value = "1M", value_parser = parse_size)]
    size: u64,
    /// Requests in progress for each disk
    #[arg(long, default_value_t = 24)]
    depth: usize,
    /// Measured seconds of a run
    #[arg(long, default_value_t = 8)]
    seconds: u32,
}

impl LinearArgs {
    /// Objects on each disk: more than a run can request, so no GET finds its object in a cache.
    fn names_per_disk(&self) -> u64 {
        let bytes = (f64::from(self.seconds) + WARMUP_SECONDS) * self.bandwidth as f64 * 1.05e6;
        bytes as u64 / self.size + self.depth as u64
    }
}

/// One run. Rates are in bytes per second, for all disks together.
#[derive(Debug, Serialize)]
struct Row {
    mode: &'static str,
    count: usize,
    weir: f64,
    /// `count` times fio's rate on one disk.
    fio: f64,
    /// The devices' own count, which includes the warm-up and the file system's metadata.
    devices: f64,
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &LinearArgs) -> Result<PathBuf> {
    let report = Report::new("linear", "Sustained throughput by number of disks or hosts", common);
    report.write_rows(measure(common, args)?)
}

fn measure(common: &Common, args: &LinearArgs) -> Result<Vec<Row>> {
    let weir = common.weir()?;
    let place = Place::open(&common.base, &["fio", "mkfs.xfs", "losetup", "fallocate", "dd"])?;
    let most = args.counts.iter().copied().max().unwrap_or(1);
    let bytes = 2 * args.names_per_disk() * args.size + SPARE_BYTES;
    let backing = Backing::make(&place, bytes * u64::from(most))?;
    let disks = (0..most).map(|number| Disk::make(&place, &backing, &format!("d{number}"), bytes));
    let disks = disks.collect::<Result<Vec<_>>>()?;
    let group = Cgroup::make("linear")?;
    // fio and the nodes inherit the group.
    group.take_in(std::process::id())?;
    let mut rig = Rig { args, weir: &weir, place: &place, group };
    let alone = rig.fio(&disks[..1])?;
    let mut rows = Vec::new();
    for &count in &args.counts {
        let used = &disks[..count.into()];
        rows.extend(rig.serve(used, alone)?);
        used.iter().try_for_each(Disk::format)?;
    }
    Ok(rows)
}

struct Rig<'a> {
    args: &'a LinearArgs,
    weir: &'a Path,
    place: &'a Place,
    group: Cgroup,
}

impl Rig<'_> {
    /// Limits the disks only during `work`, so that startup and filling are fast.
    fn throttled<T>(&mut self, disks: &[Disk], work: impl FnOnce() -> Result<T>) -> Result<T> {
        let rate = self.args.bandwidth * 1_000_000;
        disks.iter().try_for_each(|disk| self.group.throttle(&disk.number()?, rate, rate))?;
        let outcome = work();
        self.group.unthrottle().and(outcome)
    }

    /// Bytes per second that fio reads, and that it writes durably.
    fn fio(&mut self, disks: &[Disk]) -> Result<[f64; 2]> {
        let (file, args) = (disks[0].mount().join("fio"), self.args);
        fio::lay_out(&file)?;
        let rate = |work| fio::rate(work, &file, args.size, args.seconds);
        self.throttled(disks, || Ok([rate(fio::READS)?, rate(fio::WRITES)?]))
    }

    /// Starts Weir on these disks, and measures it.
    fn serve(&mut self, disks: &[Disk], alone: [f64; 2]) -> Result<[Row; 2]> {
        let (weir, dir, run) = (self.weir, self.place.base().join("node"), self.place.dir("run")?);
        let _ = std::fs::remove_dir_all(&dir);
        let mountpaths: &[PathBuf] = &Vec::from_iter(disks.iter().map(|disk| disk.mount().join("mp")));
        if !self.args.hosts {
            let spec =
                NodeSpec { name: "weir", dir, mountpaths, shards: machine::cores(), cpus: "", pin: false };
            let node = spec.start(weir, &run)?;
            http::make_bucket(&node.url, BUCKET, false)?;
            return self.load(disks, alone, Load::reads(weir, &node.url, BUCKET));
        }
        let hosts = HostsSpec { name: "weir", home: &dir, disks: mountpaths, cpus: "" }.start(weir, &run)?;
        hosts.client.make_bucket(&hosts.urls[0], BUCKET, false)?;
        let (key, authority) = (Some(&hosts.key), Some(&*hosts.tls.authority));
        let reads =
            Load { api: "s3", routed: true, key, authority, ..Load::reads(weir, &hosts.urls[0], BUCKET) };
        let rows = self.load(disks, alone, reads);
        hosts.servers.into_iter().for_each(Server::kill);
        rows
    }

    fn load(&mut self, disks: &[Disk], alone: [f64; 2], reads: Load<'_>) -> Result<[Row; 2]> {
        let count = disks.len();
        let reads = Load {
            size: self.args.size,
            names: self.args.names_per_disk() * count as u64,
            connections: self.args.depth * count,
            sequential: true,
            warmup: WARMUP_SECONDS,
            seconds: self.args.seconds.into(),
            ..reads
        };
        let names: Vec<String> = disks.iter().map(|disk| disk.name().to_owned()).collect();
        let run = |load: Load<'_>| {
            let measured = load.run(&Watch { disks: &names, cpu: 0 })?;
            measured.outcome.without_errors().map(|()| measured)
        };
        run(Load { mode: "put", once: true, ..reads.clone() })?;
        disks.iter().try_for_each(|disk| drop_pages(disk.mount()).map_err(PerfError::from))?;
        let (get, put) =
            self.throttled(disks, || Ok((run(reads.clone())?, run(Load { mode: "put", ..reads })?)))?;
        let row = |mode, weir, one: f64, devices| Row { mode, count, weir, fio: one * count as f64, devices };
        let read = get.outcome.arrived_per_second(0.0, self.args.seconds.into());
        Ok([
            row("GET", read, alone[0], get.device_per_second.0),
            row("PUT", put.outcome.bytes as f64 / put.outcome.seconds, alone[1], put.device_per_second.1),
        ])
    }
}
