//! Runs the measurement. For each object size it makes a fresh file system, writes the objects once through
//! every server that accepts PUTs, and runs the cases.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use super::PeersArgs;
use super::plan::{Case, Contender, DURABLE, HOT, RELAXED, Sets};
use super::servers::{Servers, Setting};
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::disk::{Backing, Disk};
use crate::rig::loader::{Errors, Latency, Load, Measured, Watch};
use crate::rig::machine::Workers;
use crate::rig::memory::Held;
use crate::rig::place::Place;
use crate::rig::stop;

/// Space in bytes for the objects of Weir and nginx, and for PUTs in progress.
const DISK_BYTES: u64 = 3 << 30;
/// Space in bytes for the objects of one peer, which stores its own copies.
const PEER_BYTES: u64 = 2 << 30;
/// Prefix of all object names on all servers.
const PREFIX: &str = "perf-";
/// Time limit for the node to write its journal back to plain files when it stops.
const PLAIN_LIMIT: Duration = Duration::from_secs(30);

/// The result of one run of one server. Rates are per second, times in microseconds.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Run {
    pub(crate) requests: f64,
    pub(crate) gib: f64,
    pub(crate) latency_us: Latency,
    /// CPU time of the server's processes per request. `None` if they are unknown.
    pub(crate) cpu_us: Option<f64>,
    pub(crate) cpu_seconds_per_gib: Option<f64>,
    pub(crate) loader_bound: bool,
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) errors_by_kind: Vec<Errors>,
}

/// One server in one case, with its runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Row {
    pub(crate) case: Case,
    pub(crate) size: u64,
    pub(crate) connections: usize,
    #[serde(skip)]
    pub(crate) contender: Contender,
    #[serde(rename = "server")]
    pub(crate) name: String,
    pub(crate) runs: Vec<Run>,
}

/// Measures everything that `args` selects.
pub(crate) fn measure(common: &Common, args: &PeersArgs) -> Result<Vec<Row>> {
    let weir = common.weir()?;
    let place = Place::open(&common.base, &["nginx", "mkfs.xfs", "losetup", "taskset", "fallocate"])?;
    let _workers = Workers::keep_to(place.base(), common.load_cpu)?;
    let bytes = DISK_BYTES + PEER_BYTES * args.peers.len() as u64;
    let backing = Backing::make(&place, bytes)?;
    let disk = Disk::make(&place, &backing, "d0", bytes)?;
    let held = Held::take(&place, (args.leave_gib * f64::from(1 << 30)) as u64)?;
    let setting = Setting { common, args, weir: &weir, place: &place, disk: &disk };
    let mut rows = Vec::new();
    for size in args.sizes.iter().copied() {
        disk.format()?;
        let _ = std::fs::remove_dir_all(setting.node_dir());
        let bench = Bench { setting, sets: Sets::of(size), held: &held, seeds: Cell::new(0) };
        bench.size(&mut rows)?;
    }
    Ok(rows)
}

struct Bench<'a> {
    setting: Setting<'a>,
    sets: Sets,
    held: &'a Held,
    seeds: Cell<u64>,
}

impl Bench<'_> {
    fn size(&self, rows: &mut Vec<Row>) -> Result<()> {
        let args = self.setting.args;
        let has_reads = args.cases.contains(&Case::GetHot);
        if has_reads {
            self.fill_set()?;
        }
        self.held.fill()?;
        let mut servers = self.setting.start(has_reads)?;
        self.make_buckets(&servers)?;
        self.setting.bucket_dirs(HOT).iter().filter(|dir| dir.exists()).try_for_each(|dir| read_all(dir))?;
        args.cases.iter().try_for_each(|case| self.case(*case, &mut servers, rows))?;
        servers.stop()
    }

    fn make_buckets(&self, servers: &Servers) -> Result<()> {
        let make = |bucket| servers.make_bucket(bucket, bucket == RELAXED, self.setting.args);
        [HOT, DURABLE, RELAXED].into_iter().try_for_each(make)
    }

    /// Writes the objects through Weir and all peers. When it returns, Weir's objects are plain files, which
    /// nginx can serve.
    fn fill_set(&self) -> Result<()> {
        let (servers, names) = (self.setting.start(false)?, self.sets.hot);
        self.make_buckets(&servers)?;
        let peers = (0..self.setting.args.peers.len()).map(Contender::Peer);
        for contender in std::iter::once(Contender::Weir).chain(peers) {
            eprintln!("{names} x {} into {HOT} of {}", self.sets.size, self.name(contender));
            let quick = Timing { connections: 32, seconds: 1.0, warmup: 0.0, prefill: true };
            self.load(Case::GetHot, contender, &servers, &quick)?.outcome.without_errors()?;
        }
        servers.stop()?;
        let files = || self.setting.bucket_dirs(HOT).iter().map(|dir| count(dir)).sum::<u64>();
        let plain = stop::until(PLAIN_LIMIT, || Ok((files() == names).then_some(())))?;
        plain.ok_or_else(|| PerfError::Server {
            name: "weir".into(),
            got: format!("{} plain files of {HOT}, expected {names}", files()),
        })?;
        self.setting.link_for_nginx(HOT)
    }

    fn case(&self, case: Case, servers: &mut Servers, rows: &mut Vec<Row>) -> Result<()> {
        let args = self.setting.args;
        for connections in args.connections.iter().copied() {
            let contenders = args.contenders(case);
            let row = |contender| Row {
                case,
                size: self.sets.size,
                connections,
                contender,
                name: self.name(contender),
                runs: Vec::new(),
            };
            let mut own: Vec<Row> = contenders.into_iter().map(row).collect();
            // Each connection must have the time for several requests, even if the server moves only 500 MB/s, or 100 MB/s
            // with HTTPS.
            let rate = if args.https.is_some() { 50e6 } else { 250e6 };
            let seconds = args.seconds.max((connections as u64 * self.sets.size) as f64 / rate);
            let timing = Timing { connections, seconds, warmup: args.warmup, prefill: false };
            for _ in 0..args.runs {
                for row in &mut own {
                    // Write back the dirty pages of the previous run, so that they do not compete with this run for the
                    // disk.
                    nix::unistd::sync();
                    row.runs.push(served(&self.load(case, row.contender, servers, &timing)?));
                    servers.alive()?;
                }
            }
            rows.append(&mut own);
        }
        Ok(())
    }

    fn name(&self, contender: Contender) -> String {
        match contender {
            Contender::Weir => "weir".into(),
            Contender::WeirRouted => "weir routed".into(),
            Contender::Nginx => "nginx sendfile".into(),
            Contender::Peer(index) => {
                self.setting.args.peers.get(index).map_or("peer".into(), |p| p.name.clone())
            }
        }
    }

    fn load(&self, case: Case, contender: Contender, servers: &Servers, timing: &Timing) -> Result<Measured> {
        let common = self.setting.common;
        let target = servers
            .target(contender, case, self.setting.args)
            .ok_or_else(|| PerfError::Server { name: self.name(contender), got: "does not run".into() })?;
        let passes = if timing.prefill { Some(1) } else { self.setting.args.passes };
        let load = Load {
            mode: if case.is_put() || timing.prefill { "put" } else { "get" },
            api: &target.api,
            direct: target.direct.as_deref(),
            key: target.key.as_ref(),
            authority: servers.authority(),
            size: self.sets.size,
            names: if case.is_put() { self.sets.put } else { self.sets.hot },
            prefix: Some(PREFIX),
            seed: self.seed(),
            connections: timing.connections,
            seconds: timing.seconds,
            warmup: timing.warmup,
            once: passes.is_some(),
            passes: passes.unwrap_or(1),
            routed: contender == Contender::WeirRouted,
            cpus: &common.load_cpu.to_string(),
            servers: &target.pids,
            ..Load::reads(self.setting.weir, &target.endpoint, case.bucket())
        };
        load.run(&Watch { disks: &[self.setting.disk.name().to_owned()], cpu: common.server_cpu })
    }

    /// A different seed for each run. With the same seed, all runs would request the same names in the same
    /// order. A server would then find them in the page cache, because the server before it had read them.
    fn seed(&self) -> u64 {
        self.seeds.set(self.seeds.get() + 1);
        self.seeds.get()
    }
}

fn served(Measured { outcome, .. }: &Measured) -> Run {
    let gib = outcome.bytes as f64 / f64::from(1 << 30);
    let cpu = (!outcome.server.is_empty()).then(|| outcome.server_cpu_seconds());
    Run {
        requests: outcome.requests_per_second,
        gib: outcome.gib_per_second,
        latency_us: outcome.latency_us,
        cpu_us: cpu.map(|s| s * 1e6 / outcome.requests as f64),
        cpu_seconds_per_gib: cpu.map(|s| s / gib),
        loader_bound: outcome.loader_bound(),
        errors: outcome.errors,
        errors_by_kind: outcome.errors_by_kind.clone(),
    }
}

/// Connections and times of a run.
struct Timing {
    connections: usize,
    seconds: f64,
    warmup: f64,
    /// Whether the run writes each object of the set once, in place of the case's requests.
    prefill: bool,
}

/// Number of files in a directory and its subdirectories.
fn count(dir: &Path) -> u64 {
    let mut files = 0;
    let _ = walk(dir, &mut |_| {
        files += 1;
        Ok(())
    });
    files
}

/// Reads every file, so that its pages are cached.
fn read_all(dir: &Path) -> Result<()> {
    walk(dir, &mut |path| std::fs::read(path).map(drop))
}

fn walk(dir: &Path, visit: &mut dyn FnMut(&Path) -> std::io::Result<()>) -> Result<()> {
    stop::check()?;
    for entry in std::fs::read_dir(dir).map_err(PerfError::io(dir.display().to_string()))? {
        let entry = entry.map_err(PerfError::io(dir.display().to_string()))?;
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            walk(&entry.path(), visit)?;
        } else {
            // The server may have removed one of its own files in the meantime.
            let _ = visit(&entry.path());
        }
    }
    Ok(())
}
