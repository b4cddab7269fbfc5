//! Sends signed S3 requests to the cluster that `weir init` makes, while a meter watches its threads.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use weir_load::Meter;
use weir_load::bench::drop_pages;

use super::ScalingArgs;
use super::model::{CLUSTER_HOSTS, Cost, Kind};
use crate::error::Result;
use crate::options::Common;
use crate::rig::hosts::HostsSpec;
use crate::rig::loader::{self, Load};
use crate::rig::place::Place;
use crate::rig::process::Server;
use crate::rig::{command, stop};

const BUCKET: &str = "perf-scaling";
/// The size of an object in bytes.
const SIZE: u64 = 1 << 20;
/// Time in which a node writes its journal back, after some work.
const SETTLE: Duration = Duration::from_millis(1500);
/// Hosts of the measured cluster. They share one core, so each has one shard.
const HOSTS: usize = 4;

/// Runs all kinds of work.
pub(super) fn measure(common: &Common, args: &ScalingArgs) -> Result<Vec<Cost>> {
    let (weir, place) = (common.weir()?, Place::open(&common.base, &[])?);
    let (home, run) = (place.base().join("scaling"), place.dir("run")?);
    let _ = std::fs::remove_dir_all(&home);
    let disks: Vec<PathBuf> = (0..HOSTS).map(|host| home.join(format!("mp{host}"))).collect();
    let spec = HostsSpec { name: "https", home: &home, disks: &disks, cpus: &common.server_cpu.to_string() };
    let costs = put_and_get(&spec, &weir, &run, args.objects);
    let _ = std::fs::remove_dir_all(&home);
    costs
}

fn put_and_get(spec: &HostsSpec<'_>, weir: &Path, run: &Path, names: u64) -> Result<Vec<Cost>> {
    let mut costs = Vec::new();
    for (mode, titles, read, written) in [
        ("put", ["HTTPS: large PUT, 1M", "HTTPS: routed PUT, 1M"], 0, SIZE),
        ("get", ["HTTPS: large GET, 1M", "HTTPS: routed GET, 1M"], SIZE, 0),
    ] {
        let hosts = spec.start(weir, run)?;
        hosts.client.make_bucket(&hosts.urls[0], BUCKET, false)?;
        let (endpoints, key, authority) = (hosts.endpoints(), Some(&hosts.key), Some(&*hosts.tls.authority));
        for (name, routed) in titles.into_iter().zip([false, true]) {
            let (prefix, reads) =
                (Some(if routed { "routed/" } else { "large/" }), Load::reads(weir, &endpoints, BUCKET));
            let load = Load {
                mode,
                api: "s3",
                key,
                authority,
                prefix,
                size: SIZE,
                names,
                once: true,
                routed,
                ..reads
            };
            let kind = Kind { name, network: SIZE, read, written, is_in_cluster: !routed };
            costs.push(watch(kind, &hosts.servers, &load)?.in_cluster_of(CLUSTER_HOSTS, HOSTS));
        }
        hosts.stop()?;
        drop_pages(spec.home)?;
    }
    Ok(costs)
}

/// Measures the servers during a load, all of whose requests must succeed.
fn watch(kind: Kind, servers: &[Server], load: &Load<'_>) -> Result<Cost> {
    let pids: Vec<u32> = servers.iter().map(Server::pid).collect();
    let (mut meter, begun) = (Meter::start(&pids)?, Instant::now());
    let outcome = loader::parse(&command::run_watched(&mut load.command(), || meter.sample())?)?;
    outcome.without_errors()?;
    let seconds = begun.elapsed().as_secs_f64();
    // The write-back of the journal belongs to the work that filled it.
    if kind.written > 0 {
        stop::until(SETTLE, || {
            meter.sample();
            Ok(None::<()>)
        })?;
    }
    Ok(Cost { seconds, ..Cost::of(kind, outcome.requests, &meter.stop()?) })
}
