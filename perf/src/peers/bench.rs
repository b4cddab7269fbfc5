//! Runs the measurement. For each object size it makes a fresh file system, writes the objects once through
//! every server that accepts PUTs, and runs the cases.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;

use super::PeersArgs;
use super::plan::{COLD, Case, Contender, DURABLE, HOT, RELAXED, Sets};
use super::servers::{Servers, Setting};
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::disk::{Backing, Disk};
use crate::rig::fio::{self, Fio, Work};
use crate::rig::loader::{Errors, Latency, Load, Measured, Pace, Watch};
use crate::rig::machine::{Caches, Workers, drop_caches};
use crate::rig::memory::Held;
use crate::rig::place::Place;
use crate::rig::stop;

/// Space in bytes for the objects of Weir and nginx, PUTs in progress and fio's file.
const DISK_BYTES: u64 = 6 << 30;
/// Space in bytes for the objects of one peer, which stores its own copies.
const PEER_BYTES: u64 = 4 << 30;
const FIO_BYTES: u64 = 1 << 30;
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
    /// CPU time of the server's processes per request. `None` for fio, which is no server.
    pub(crate) cpu_us: Option<f64>,
    pub(crate) cpu_seconds_per_gib: Option<f64>,
    /// Time in soft interrupts on the server's core per request.
    pub(crate) softirq_us: Option<f64>,
    /// Share of the served bytes that the disk read.
    pub(crate) device_share: Option<f64>,
    pub(crate) loader_bound: bool,
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) errors_by_kind: Vec<Errors>,
}

/// One server in one case, with its runs.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) case: Case,
    pub(crate) size: u64,
    pub(crate) connections: usize,
    pub(crate) contender: Contender,
    pub(crate) name: String,
    pub(crate) runs: Vec<Run>,
}

/// Measures everything that `args` selects.
pub(crate) fn measure(common: &Common, args: &PeersArgs) -> Result<Vec<Row>> {
    let weir = common.weir()?;
    let place =
        Place::open(&common.base, &["nginx", "fio", "mkfs.xfs", "losetup", "taskset", "fallocate", "dd"])?;
    let _workers = Workers::keep_to(place.base(), common.load_cpu)?;
    let bytes = DISK_BYTES + PEER_BYTES * args.peers.len() as u64;
    // Without the cold sets half of the space is enough.
    let bytes = if args.cases.iter().any(|case| case.is_cold()) { bytes } else { bytes / 2 };
    let backing = Backing::make(&place, args.medium, bytes)?;
    let disk = Disk::make(&place, &backing, "d0", bytes)?;
    let held = Held::take(&place, (args.leave_gib * f64::from(1 << 30)) as u64)?;
    eprintln!("memory held: {:.1} GiB", held.bytes() as f64 / f64::from(1 << 30));
    let setting = Setting { common, args, weir: &weir, place: &place, disk: &disk };
    let mut rows = Vec::new();
    for size in args.sizes.iter().copied() {
        disk.format()?;
        let _ = std::fs::remove_dir_all(setting.node_dir());
        let bench =
            Bench { setting, sets: Sets::of(size, args.cold_names), held: &held, seeds: Cell::new(0) };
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
        let is_read = |set: &Case| args.cases.iter().any(|case| case.bucket() == set.bucket());
        let sets: Vec<Case> = [Case::GetHot, Case::GetCold].into_iter().filter(is_read).collect();
        if !sets.is_empty() {
            self.fill_sets(&sets)?;
        }
        let fio_file = self.setting.disk.mount().join("fio");
        if args.cases.iter().any(|case| args.contenders(*case).contains(&Contender::Fio)) {
            fio::lay_out(&fio_file, FIO_BYTES)?;
        }
        let (cold, warm): (Vec<Case>, Vec<Case>) = args.cases.iter().partition(|case| case.is_cold());
        for (cases, is_cold) in [(warm, false), (cold, true)] {
            if cases.is_empty() {
                continue;
            }
            // The kernel charges inodes and dentries to the root cgroup. So they stay cached, whatever the
            // limit of a server.
            touch_inodes(self.setting.disk.mount())?;
            self.held.fill()?;
            let most = args.connections.iter().copied().max().unwrap_or(1);
            let mut servers =
                self.setting.start(!sets.is_empty(), is_cold.then(|| self.sets.cold_slack(most)))?;
            self.make_buckets(&servers)?;
            if cases.contains(&Case::GetHot) {
                self.setting
                    .bucket_dirs(HOT)
                    .iter()
                    .filter(|dir| dir.exists())
                    .try_for_each(|dir| read_all(dir))?;
            }
            for case in cases {
                self.case(case, &mut servers, &fio_file, rows)?;
            }
            servers.stop()?;
        }
        Ok(())
    }

    fn make_buckets(&self, servers: &Servers) -> Result<()> {
        let make = |bucket| servers.make_bucket(bucket, bucket == RELAXED, self.setting.args);
        [HOT, COLD, DURABLE, RELAXED].into_iter().try_for_each(make)
    }

    /// Writes the objects through Weir and all peers. When it returns, Weir's objects are plain files, which
    /// nginx can serve.
    fn fill_sets(&self, sets: &[Case]) -> Result<()> {
        let args = self.setting.args;
        let servers = self.setting.start(false, Some(512 << 20))?;
        self.make_buckets(&servers)?;
        let writers = std::iter::once(Contender::Weir).chain((0..args.peers.len()).map(Contender::Peer));
        for contender in writers {
            for &case in sets {
                eprintln!(
                    "{} x {} into {} of {}",
                    self.sets.names(case),
                    self.sets.size,
                    case.bucket(),
                    self.name(contender)
                );
                let quick = Timing { connections: 32, seconds: 1.0, warmup: 0.0, prefill: true };
                let failed = self.load(case, contender, &servers, &quick)?.outcome.errors_by_kind;
                if !failed.is_empty() {
                    let got = format!("{} is not complete: {failed:?}", case.bucket());
                    return Err(PerfError::Server { name: self.name(contender), got });
                }
            }
        }
        servers.stop()?;
        for &case in sets {
            let (bucket, names) = (case.bucket(), self.sets.names(case));
            let files = || self.setting.bucket_dirs(bucket).iter().map(|dir| count(dir)).sum::<u64>();
            let plain = stop::until(PLAIN_LIMIT, || Ok((files() == names).then_some(())))?;
            plain.ok_or_else(|| PerfError::Server {
                name: "weir".into(),
                got: format!("{} plain files of {bucket}, expected {names}", files()),
            })?;
            self.setting.link_for_nginx(bucket)?;
        }
        Ok(())
    }

    fn case(&self, case: Case, servers: &mut Servers, fio_file: &Path, rows: &mut Vec<Row>) -> Result<()> {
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
                    match case {
                        Case::GetColdInodes => drop_caches(Caches::Inodes)?,
                        Case::GetOnce => drop_caches(Caches::Pages)?,
                        _ => {}
                    }
                    // Write back the dirty pages of the previous run, so that they do not compete with this run for the
                    // disk.
                    nix::unistd::sync();
                    row.runs.push(match row.contender {
                        Contender::Fio => self.fio(case, fio_file, &timing)?,
                        contender => self.served(case, self.load(case, contender, servers, &timing)?),
                    });
                    servers.alive()?;
                }
            }
            own.iter().for_each(super::text::progress);
            rows.append(&mut own);
        }
        Ok(())
    }

    fn name(&self, contender: Contender) -> String {
        match contender {
            Contender::Weir => "weir".into(),
            Contender::WeirRouted => "weir routed".into(),
            Contender::NginxSendfile => "nginx sendfile".into(),
            Contender::NginxDirectio => "nginx aio+directio".into(),
            Contender::Fio => "fio".into(),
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
        let is_one_pass = case == Case::GetOnce || timing.prefill;
        let passes = if is_one_pass { Some(1) } else { self.setting.args.passes };
        let load = Load {
            weir: self.setting.weir,
            mode: if case.is_put() || timing.prefill { "put" } else { "get" },
            endpoint: &target.endpoint,
            api: &target.api,
            direct: target.direct.as_deref(),
            key: target.key.as_ref(),
            authority: servers.authority(),
            bucket: case.bucket(),
            size: self.sets.size,
            names: self.sets.names(case),
            prefix: Some(PREFIX),
            seed: self.seed(),
            connections: timing.connections,
            pace: Pace::default(),
            seconds: timing.seconds,
            warmup: timing.warmup,
            once: passes.is_some(),
            passes: passes.unwrap_or(1),
            sequential: false,
            routed: contender == Contender::WeirRouted,
            prefill: false,
            cpus: &common.load_cpu.to_string(),
            servers: &target.pids,
        };
        load.run(&Watch { disks: &[self.setting.disk.name().to_owned()], cpu: common.server_cpu })
    }

    /// A different seed for each run. With the same seed, all runs would request the same names in the same
    /// order. A server would then find them in the page cache, because the server before it had read them.
    fn seed(&self) -> u64 {
        self.seeds.set(self.seeds.get() + 1);
        self.seeds.get()
    }

    fn served(&self, case: Case, measured: Measured) -> Run {
        let outcome = &measured.outcome;
        let requests = outcome.requests as f64;
        let gib = outcome.bytes as f64 / f64::from(1 << 30);
        let cpu = (!outcome.server.is_empty()).then(|| outcome.server_cpu_seconds());
        let served = outcome.bytes as f64 / outcome.seconds;
        Run {
            requests: outcome.requests_per_second,
            gib: outcome.gib_per_second,
            latency_us: outcome.latency_us,
            cpu_us: cpu.map(|s| s * 1e6 / requests),
            cpu_seconds_per_gib: cpu.map(|s| s / gib),
            softirq_us: Some(measured.softirq_seconds * 1e6 / requests),
            device_share: case.is_cold().then(|| measured.device_per_second.0 / served),
            loader_bound: outcome.loader_bound(),
            errors: outcome.errors,
            errors_by_kind: outcome.errors_by_kind.clone(),
        }
    }

    fn fio(&self, case: Case, file: &Path, timing: &Timing) -> Result<Run> {
        let files = [PathBuf::from(file)];
        let cpus = self.setting.common.server_cpu.to_string();
        let fio = Fio {
            work: if case.is_put() { Work::WriteAndSync } else { Work::Read },
            files: &files,
            file_bytes: FIO_BYTES,
            block: self.sets.size,
            depth: timing.connections,
            warmup: timing.warmup,
            seconds: timing.seconds,
            cpus: &cpus,
        };
        let rates = fio.run()?;
        let [p50, p99, p999] = rates.latency_us;
        Ok(Run {
            requests: rates.per_second,
            gib: rates.bytes_per_second / f64::from(1 << 30),
            latency_us: Latency { p50, p99, p999 },
            cpu_us: None,
            cpu_seconds_per_gib: None,
            softirq_us: None,
            device_share: None,
            loader_bound: false,
            errors: 0,
            errors_by_kind: Vec::new(),
        })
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

/// Reads the metadata of every file, so that its inode and dentry are cached and charged to the root cgroup.
fn touch_inodes(dir: &Path) -> Result<()> {
    walk(dir, &mut |path| path.metadata().map(drop))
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
