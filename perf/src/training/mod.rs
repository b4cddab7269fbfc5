//! Finds how many accelerators one server core feeds without making them wait: Weir, other servers, and local files.
//!
//! Aims: twice as many as AIS, 0.35 CPU seconds per GiB in sequence, and a first batch within 1 s.

mod loader;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::error::{PerfError, Result};
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::plot::{Line, Lines};
use crate::report::table::table;
use crate::rig::cgroup::Cgroup;
use crate::rig::disk::{Backing, Disk, Medium};
use crate::rig::machine::Workers;
use crate::rig::memory::Held;
use crate::rig::node::{NodeSpec, bucket_dir};
use crate::rig::peer::{Peer, PeerSpec};
use crate::rig::place::Place;
use crate::rig::process::cpu_seconds;
use crate::rig::{command, http, stop};
use loader::{BUCKET, Loader, Store, Trial, Workload};

/// The first two are ResNet-50 on an H100 and RetinaNet on a B200, with the figures of MLPerf Storage.
const WORKLOADS: [Workload; 3] = [
    Workload {
        name: "images-in-sequence",
        batch: 400,
        sample_bytes: 114_660,
        step_seconds: 0.224,
        is_random: false,
        utilisation_min: 0.9,
        samples_per_shard: 800,
    },
    Workload {
        name: "images-at-random",
        batch: 24,
        sample_bytes: 322_957,
        step_seconds: 0.04755,
        is_random: true,
        utilisation_min: 0.85,
        samples_per_shard: 200,
    },
    Workload {
        name: "speech-at-random",
        batch: 256,
        sample_bytes: 10 << 10,
        step_seconds: 0.1,
        is_random: true,
        utilisation_min: 0.9,
        samples_per_shard: 1000,
    },
];

/// The kernel's usual read-ahead in KiB. A loop device can have 20 times as much, which slows random reads through the
/// page cache.
const READ_AHEAD_KIB: &str = "128";
/// Accelerators whose reads fill the page cache before a search.
const WARMING_ACCELERATORS: u64 = 4;

/// The flags of `training`
#[derive(Args, Debug, Clone)]
pub(crate) struct TrainingArgs {
    /// Where the image of the disk is
    #[arg(long, value_enum, default_value = "tmpfs")]
    medium: Medium,
    /// MiB of shards. A server gets a fifth of that, besides the memory that it needs after its start
    #[arg(long, default_value_t = 2560)]
    mib: u64,
    /// Rounds. In each round all servers take turns
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Seconds of training for each number of accelerators
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Measure this workload alone
    #[arg(long, value_parser = WORKLOADS.map(|load| load.name))]
    workload: Option<String>,
    /// Another server with the AIS API, as for `peers`. May be repeated
    #[arg(long = "peer", value_name = "SPEC")]
    peers: Vec<PeerSpec>,
}

impl TrainingArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "runs", &mut self.runs, 1);
        quick(&given, "seconds", &mut self.seconds, 2);
    }
}

/// One search for the greatest number of accelerators.
#[derive(Clone, serde::Serialize)]
struct Search {
    trials: Vec<Trial>,
    /// The trial with the most accelerators that reached the required utilisation. If no trial reached it, this one has
    /// 0 accelerators.
    best: Trial,
    /// Milliseconds that a single accelerator waited for its first batch, before the search. In the first round the
    /// caches are cold.
    first_batch_ms: f64,
    /// CPU time of the server in all trials.
    cpu_seconds_per_gib: f64,
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &TrainingArgs) -> Result<PathBuf> {
    let mut report = Report::new("training", "Accelerators that never wait", common);
    report.text(format!(
        "The server has one core. The loaders and the disk share another one. The disk is XFS over {}, with {} MiB of tar \
         shards for each server, and memory for a fifth of them. Servers index their shards first. Random samples come by \
         get-batch, others as a range. Other servers also get a GET for each random sample. The disk has no limit of \
         bandwidth, and reads {READ_AHEAD_KIB} KiB ahead. Local files are read past the page cache, unchecked. Each trial has {} s of steps. \
         The tables show the median of {} searches.",
        args.medium.words(), args.mib, args.seconds, args.runs
    ));
    let place = Place::open(&common.base, &["mkfs.xfs", "losetup", "taskset", "fallocate", "dd"])?;
    let _workers = Workers::keep_to(place.base(), common.load_cpu)?;
    let bytes = (args.mib << 20) * 3 / 2 * (1 + args.peers.len() as u64) + (1 << 30);
    let backing = Backing::make(&place, args.medium, bytes)?;
    let disk = Disk::make(&place, &backing, "d0", bytes)?;
    let _held = Held::take(&place, 3 << 30)?;
    for load in
        WORKLOADS.into_iter().filter(|load| args.workload.as_ref().is_none_or(|name| name == load.name))
    {
        let read_ahead = disk.read_ahead(READ_AHEAD_KIB)?;
        // The loaders inherit the core of this thread.
        let measured =
            std::thread::scope(|scope| scope.spawn(|| measure(common, args, &place, &disk, load)).join());
        disk.read_ahead(&read_ahead)?;
        fill(&mut report, load, measured.expect("a measurement panicked")?)?;
    }
    report.write()
}

fn measure(
    common: &Common,
    args: &TrainingArgs,
    place: &Place,
    disk: &Disk,
    load: Workload,
) -> Result<Vec<(String, Vec<Search>)>> {
    disk.format()?;
    let (run, cpus, mountpaths) =
        (place.dir("run")?, common.server_cpu.to_string(), [disk.mount().join("mp")]);
    let names: Vec<&str> = std::iter::once("weir").chain(args.peers.iter().map(|peer| &*peer.name)).collect();
    let groups: Vec<Cgroup> = names.iter().copied().map(Cgroup::make).collect::<Result<_>>()?;
    // Weir sizes its cache of small objects from the memory limit at startup.
    groups[0].limit(Some(512 << 20))?;
    let spec = NodeSpec {
        name: "weir",
        dir: disk.mount().join("node"),
        mountpaths: &mountpaths,
        shards: 1,
        cpus: &cpus,
        pin: true,
    };
    let weir = spec.start(&common.weir()?, &run, groups.first())?;
    let (mut peers, mut stores) = (Vec::new(), vec![(Store::Server(&weir.url), weir.server.pids())]);
    for (spec, group) in args.peers.iter().zip(&groups[1..]) {
        let peer = spec.start(&run, &disk.mount().join(&spec.name), None, &cpus, Some(group))?;
        stores.push((Store::Server(&spec.admin), peer.pids()));
        peers.push(peer);
    }
    groups.iter().try_for_each(|group| group.limit(Some(group.needed()? + (args.mib << 20) / 5)))?;
    command::run(&mut command::words(&format!("taskset -pc {} {}", common.load_cpu, nix::unistd::gettid())))?;
    let shards = (args.mib << 20).div_ceil(load.samples_per_shard * load.stride());
    for url in std::iter::once(&weir.url).chain(args.peers.iter().map(|peer| &peer.admin)) {
        store(url, load, shards)?;
    }
    let mut all: Vec<_> = names.into_iter().map(|name| (name.to_owned(), Vec::new())).collect();
    for (spec, peer) in args.peers.iter().zip(&peers).filter(|_| load.is_random) {
        stores.push((Store::SingleGets(&spec.admin), peer.pids()));
        all.push((format!("{}, single GETs", spec.name), Vec::new()));
    }
    let files = bucket_dir(&mountpaths[0], BUCKET);
    stores.push((Store::Files(&files), Vec::new()));
    all.push(("local files".into(), Vec::new()));
    for round in 0..args.runs {
        for ((store, pids), (name, searches)) in stores.iter().zip(&mut all) {
            let found = search(&Loader { store: *store, load, shards }, pids, args.seconds.into(), round)?;
            eprintln!("{}: {name} feeds {} accelerators", load.name, found.best.accelerators);
            searches.push(found);
        }
    }
    peers.into_iter().try_for_each(Peer::stop)?;
    weir.server.stop()?;
    Ok(all)
}

/// Uploads the shards, and has them indexed.
fn store(url: &str, load: Workload, shards: u64) -> Result<()> {
    http::make_bucket(url, BUCKET, false)?;
    let content = load.shard();
    (0..shards).try_for_each(|shard| loader::upload(url, shard, &content))?;
    let job = http::post(
        &format!("{url}/v1/buckets/{BUCKET}?provider=ais"),
        &json!({"action": "index-shard", "value": {}}),
    )?;
    let has_ended = || {
        let asked = http::agent().get(format!("{url}/v1/cluster?what=status")).force_send_body();
        let status: Value = asked.send_json(json!({"id": job})).ok()?.body_mut().read_json().ok()?;
        (status["end_time"].as_u64()? > 0).then(nix::unistd::sync)
    };
    let ended = stop::until(Duration::from_secs(120), || Ok(has_ended()))?;
    ended.ok_or_else(|| PerfError::Server { name: url.into(), got: "the shards are not indexed".into() })
}

/// Doubles the number of accelerators until they wait, then bisects.
fn search(loader: &Loader<'_>, pids: &[u32], seconds: f64, round: u64) -> Result<Search> {
    // Warm up first. The host of a virtual machine takes back memory that was free for a while, so the first use of the
    // page cache is slow.
    let first_batch_ms = loader.trial(1, 0.1, round << 8 | 254)?.first_batch_ms;
    loader.trial(WARMING_ACCELERATORS, 1.0, round << 8 | 255)?;
    let (mut trials, mut best, mut too_many, used) = (Vec::new(), Trial::default(), None, cpu_seconds(pids));
    while let next = too_many.map_or((2 * best.accelerators).max(1), |many| best.accelerators.midpoint(many))
        && next > best.accelerators
    {
        stop::check()?;
        let trial = loader.trial(next, seconds, round << 8 | trials.len() as u64)?;
        match trial.utilisation >= loader.load.utilisation_min {
            true => best = trial,
            false => too_many = Some(next),
        }
        trials.push(trial);
    }
    trials.sort_by_key(|trial| trial.accelerators);
    let cpu_seconds_per_gib = (cpu_seconds(pids) - used) / trials.iter().map(|trial| trial.gib).sum::<f64>();
    Ok(Search { trials, best, first_batch_ms, cpu_seconds_per_gib })
}

fn fill(report: &mut Report, load: Workload, all: Vec<(String, Vec<Search>)>) -> Result<()> {
    let (mut rows, mut series) = (Vec::new(), Vec::new());
    for (name, mut searches) in all {
        report.row(json!({"workload": load, "name": name, "searches": searches}));
        let first = format!("{:.0}", searches[0].first_batch_ms);
        searches.sort_by_key(|search| search.best.accelerators);
        let Search { trials, best, cpu_seconds_per_gib, .. } = &searches[searches.len() / 2];
        let wait = format!("{:.0}", best.wait_ms_p99);
        rows.push(vec![
            name.clone(),
            best.accelerators.to_string(),
            first,
            wait,
            format!("{cpu_seconds_per_gib:.2}"),
        ]);
        let points =
            trials.iter().map(|trial| (trial.accelerators as f64, 100.0 * trial.utilisation)).collect();
        series.push(Line { name, points, ideal: false });
    }
    let Workload { name, batch, sample_bytes, step_seconds, utilisation_min, .. } = load;
    report.text(format!("## {name}\n\nA step takes {step_seconds} s and {batch} samples of {sample_bytes} bytes. Utilisation must be {utilisation_min} or more."));
    report.text(table(
        &["", "accelerators", "first batch of one, ms", "p99 of waits, ms", "server CPU s/GiB"],
        1,
        &rows,
    ));
    let most = series.iter().flat_map(|line| &line.points).map(|point| point.0).fold(1.0, f64::max);
    let points = vec![(0.0, 100.0 * utilisation_min), (most, 100.0 * utilisation_min)];
    series.push(Line { name: "required".into(), points, ideal: true });
    let plot = Lines {
        title: name.into(),
        x: "accelerators".into(),
        y: "utilisation, %".into(),
        series,
        marks: Vec::new(),
    };
    report.plot(name, name, plot.svg()?);
    Ok(())
}
