//! The measurements of `weir bench`: disks without Weir, and PUTs and GETs of a server. The caller starts the servers
//! and creates the buckets.
//!
//! A PUT phase writes new names, and a GET phase reads each of them at most once. So no cache of the server answers,
//! and the benchmark needs neither root nor more data than the host has memory.

mod dirs;
mod disk;
mod limit;
mod page;

use std::fmt;
use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::Serialize;
use weir_types::limits::{LOAD_CONNECTIONS_MAX, LOAD_SECONDS_MAX, LOAD_THREADS_MAX};

pub use dirs::{Dir, Dirs, Room, drop_pages};
pub use page::BenchReport;

use crate::endpoint::Endpoint;
use crate::error::LoadError;
use crate::names::Order;
use crate::plan::{Api, BucketArg, Mode, Plan};
use crate::report::Report;
use crate::run::{Progress, run};
use crate::size::{Bytes, Sizes};
use crate::threads::{Meter, Usage};
use crate::view::View;
use disk::Probe;
use limit::{Host, Shares};
use page::{Alone, Point};

/// Sizes of objects are multiples of this many bytes, as direct I/O requires. A file takes about one more for its inode.
const BLOCK_BYTES: u64 = 4096;
/// Largest object in bytes.
const SIZE_MAX: u64 = 64 << 20;
/// Most bytes in progress on a disk. The measurement of a disk without Weir holds them in memory.
const FLIGHT_BYTES_MAX: u64 = 1 << 30;
/// Most requests in progress on a disk.
const DEPTH_MAX: usize = 1024;
/// Bytes in progress on a disk by default. The number of requests stays within [`DEPTHS`].
const FLIGHT_BYTES: u64 = 32 << 20;
const DEPTHS: (u64, u64) = (4, 128);
/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A measurement in which no request was sent is repeated with twice the time, until the time reaches this.
const TIME_WITHOUT_REQUEST_MAX: Duration = Duration::from_secs(10);

/// The settings of a benchmark.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Sizes of objects in bytes.
    pub sizes: Vec<u64>,
    /// Longest time of each measurement.
    pub time: Duration,
    /// Requests in progress for each disk. `None` derives the number from the size.
    pub depth: Option<usize>,
    /// Threads of the load generator. `None` takes one for three cores.
    pub threads: Option<usize>,
    /// Whether standard error shows the progress.
    pub progress: bool,
}

/// A server with an empty bucket.
#[derive(Debug, Clone)]
pub struct Target {
    /// The server, or all nodes of a cluster.
    pub endpoints: Vec<Endpoint>,
    /// The settings for HTTPS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The API of the requests.
    pub api: Api,
    /// The key that signs S3 requests.
    pub access_key: Option<crate::AccessKey>,
    /// The name of the AIS bucket.
    pub bucket: String,
    /// Bearer token.
    pub token: Option<String>,
    /// The load is that for this many disks.
    pub disks: usize,
    /// The process of a node that runs on the first `disks` directories. `None` for a running cluster.
    pub pid: Option<u32>,
}

/// The objects that [`Bench::put`] has written: their size, and their number.
#[derive(Debug)]
pub struct Written(Vec<(u64, u64)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Get,
    Put,
}

/// Reads or writes of one size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Work {
    #[serde(rename = "mode")]
    kind: Kind,
    size: u64,
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", if self.kind == Kind::Get { "GET" } else { "PUT" }, Bytes(self.size))
    }
}

/// A benchmark in progress.
pub struct Bench {
    settings: Settings,
    stop: Arc<AtomicBool>,
    view: View,
    /// Number of measurements of the whole benchmark.
    measurements: usize,
    report: BenchReport,
}

impl Bench {
    /// Checks the settings. `steps` counts the disks and the targets that will be measured. Setting `stop` ends the
    /// measurement in progress with [`LoadError::Stopped`].
    pub fn new(mut settings: Settings, steps: usize, stop: Arc<AtomicBool>) -> Result<Self, LoadError> {
        // Large objects go first. Otherwise the write-back of small ones would compete with them.
        settings.sizes.sort_by(|a, b| b.cmp(a));
        settings.sizes.dedup();
        settings.check().map_err(LoadError::Usage)?;
        // Many disks need more connections than the usual soft limit of 1,024 files allows. If this fails, their
        // errors tell.
        let _ = getrlimit(Resource::RLIMIT_NOFILE)
            .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
        Ok(Self {
            view: View::new(settings.progress && std::io::stderr().is_terminal()),
            measurements: steps * settings.sizes.len() * 2,
            report: BenchReport::new(cores(), settings.threads(), settings.time.as_secs_f64()),
            settings,
            stop,
        })
    }

    /// The least room in bytes that holds one object of each size.
    pub fn bytes_min(&self) -> u64 {
        (self.settings.largest() + BLOCK_BYTES) * self.settings.sizes.len() as u64
    }

    /// Measures each disk without Weir, one after the other.
    pub fn alone(&mut self, dirs: &Dirs, room: Room) -> Result<(), LoadError> {
        self.report.notes.extend(dirs.notes());
        let time = self.settings.time;
        for (disk, dir) in dirs.all().iter().enumerate() {
            let path = dir.path.display().to_string();
            self.announce(&format!("{path} without Weir"))?;
            let probe = Probe::create(&dir.own, (self.settings.largest(), room.bytes), time, &self.stop)?;
            for size in self.settings.sizes.clone() {
                for work in [Kind::Get, Kind::Put].map(|kind| Work { kind, size }) {
                    let label = format!("{path} without Weir, {work}");
                    self.announce(&label)?;
                    let per_second = probe.measure(work, self.settings.depth(size), time, &self.stop)?;
                    self.check()?;
                    self.report.alone.push(Alone { disk, dir: path.clone(), work, per_second });
                    self.tell(&format!("{label}: {}", page::rate(per_second, size)));
                }
            }
            probe.remove()?;
        }
        Ok(())
    }

    /// Writes objects of each size, until the time is over or they fill their part of `room` on each disk.
    pub fn put(&mut self, target: &Target, room: Room) -> Result<Written, LoadError> {
        let parts = self.settings.sizes.len() as u64;
        let disks = if target.pid.is_some() { target.disks as u64 } else { 1 };
        let mut written = Vec::new();
        for size in self.settings.sizes.clone() {
            let names = (room.bytes / (size + BLOCK_BYTES)).min(room.files) / parts * disks;
            written.push((size, self.drive(target, Work { kind: Kind::Put, size }, names.max(1))?));
        }
        Ok(Written(written))
    }

    /// Reads the objects, each at most once.
    pub fn get(&mut self, target: &Target, written: &Written) -> Result<(), LoadError> {
        for &(size, names) in &written.0 {
            self.drive(target, Work { kind: Kind::Get, size }, names)?;
        }
        Ok(())
    }

    /// Shows what the benchmark does at the moment. Fails if it was stopped.
    pub fn announce(&mut self, text: &str) -> Result<(), LoadError> {
        self.view.label(text);
        self.view.show(Progress::Begin(Duration::ZERO, None));
        self.check()
    }

    /// Fails if the benchmark was stopped.
    pub fn check(&self) -> Result<(), LoadError> {
        if self.stop.load(Ordering::Relaxed) { Err(LoadError::Stopped) } else { Ok(()) }
    }

    /// Ends the benchmark. The report has the finished measurements, and says how many are missing.
    pub fn end(mut self) -> BenchReport {
        self.view.end();
        let (done, all) = (self.report.measured(), self.measurements);
        if done < all {
            self.report
                .notes
                .insert(0, format!("incomplete: the benchmark ended after {done} of {all} measurements"));
        }
        self.report
    }

    /// Requests the first `names` objects in order, until the time is over. Returns the number of requests.
    fn drive(&mut self, target: &Target, work: Work, names: u64) -> Result<u64, LoadError> {
        let mut plan = self.plan(target, work, names)?;
        let label = match target.pid {
            Some(_) => format!("Weir on {}, {work}", page::disks(target.disks)),
            None => format!("{} connections, {work}", plan.connections),
        };
        self.announce(&label)?;
        let (before, read, meter, report) = loop {
            let (before, read) = (Host::read(), target.pid.and_then(bytes_read));
            let mut meter = Meter::start(target.pid.as_slice())?;
            let report = run(&plan, &self.stop, &mut |progress| {
                meter.sample();
                self.view.show(progress);
            })?;
            self.check()?;
            // On a busy host, a short time can be over before the first request is sent.
            if report.requests > 0 || plan.duration >= TIME_WITHOUT_REQUEST_MAX || failure(&report).is_some()
            {
                break (before, read, meter, report);
            }
            plan.duration *= 2;
        };
        complete(&report).map_err(|got| LoadError::Bench { measurement: label.clone(), got })?;
        let usage = meter.stop()?;
        let read = target.pid.and_then(bytes_read).zip(read).map(|(now, before)| now.saturating_sub(before));
        let mut point = self.point(target, work, &report, &usage, &before);
        point.from_disks =
            read.filter(|_| work.kind == Kind::Get).map(|read| read as f64 / report.bytes as f64);
        let line = format!("{label}: {}; limit: {}", page::rate(point.per_second, work.size), point.limit);
        self.report.points.push(point);
        self.tell(&line);
        Ok(report.requests)
    }

    fn plan(&self, target: &Target, work: Work, names: u64) -> Result<Plan, LoadError> {
        let connections = (self.settings.depth(work.size) * target.disks).min(LOAD_CONNECTIONS_MAX);
        Plan {
            mode: if work.kind == Kind::Get { Mode::Get } else { Mode::Put },
            api: target.api,
            endpoints: target.endpoints.clone(),
            route: None,
            owners: None,
            bucket: BucketArg { provider: "ais".into(), name: target.bucket.clone() },
            sizes: Some(Sizes::Fixed(work.size)),
            connections,
            threads: self.settings.threads().min(connections),
            cpus: Vec::new(),
            rate: None,
            stream_rate: None,
            warmup: Duration::ZERO,
            duration: self.settings.time,
            operations: Some(names),
            prefill: None,
            names,
            prefix: format!("{}/", Bytes(work.size)),
            listed: None,
            order: Order::Sequential,
            seed: 1,
            verify: false,
            compressible: 1.0,
            timeout: TIMEOUT,
            page: 1,
            token: target.token.clone(),
            access_key: target.access_key.clone(),
            tls: target.tls.clone(),
            gateway: None,
            server_pids: Vec::new(),
        }
        .checked()
    }

    fn point(&self, target: &Target, work: Work, report: &Report, usage: &Usage, before: &Host) -> Point {
        let (per_second, seconds) = (report.requests_per_second, report.seconds);
        let alone = self.report.alone.iter().filter(|alone| alone.work == work && alone.disk < target.disks);
        let alone = alone.map(|alone| alone.per_second);
        let busiest = usage.threads.iter().max_by(|a, b| a.own_seconds.total_cmp(&b.own_seconds));
        let now = Host::read();
        let own_cores = (usage.cpu_seconds() + report.loader.cpu_seconds) / seconds / cores() as f64;
        let shares = Shares {
            disks: alone.clone().reduce(f64::min).map(|slowest| per_second / slowest / target.disks as f64),
            network: now.links.busiest(&before.links, seconds).filter(|_| target.pid.is_none()),
            thread: busiest.map(|thread| (thread.name.clone(), thread.own_seconds / seconds)),
            loader: report.loader.busiest_thread,
            cores: now.busy_since(before).max(own_cores),
        };
        Point {
            work,
            disks: target.pid.map(|_| target.disks),
            connections: report.connections,
            requests: report.requests,
            seconds,
            per_second,
            alone_per_second: alone.reduce(|sum, one| sum + one),
            latency_us: report.latency_us,
            cpu_us: target.pid.map(|_| usage.cpu_seconds() * 1e6 / report.requests as f64),
            from_disks: None,
            limit: shares.limit(),
            shares,
        }
    }

    /// Prints the result of a measurement.
    fn tell(&mut self, line: &str) {
        self.view.end();
        if self.settings.progress {
            // If standard error is closed, there is nowhere to report that.
            drop(writeln!(std::io::stderr(), "[{}/{}] {line}", self.report.measured(), self.measurements));
        }
    }
}

impl Settings {
    fn check(&self) -> Result<(), String> {
        let is_wrong = |size: &&u64| !(1..=SIZE_MAX).contains(*size) || !size.is_multiple_of(BLOCK_BYTES);
        if let Some(size) = self.sizes.iter().find(is_wrong) {
            return Err(format!(
                "--sizes: expected multiples of 4KiB up to {}, got {}",
                Bytes(SIZE_MAX),
                Bytes(*size)
            ));
        }
        if self.time < Duration::from_millis(100) || self.time.as_secs() > LOAD_SECONDS_MAX {
            return Err(format!("--duration: expected 100ms to 24h, got {:?}", self.time));
        }
        let depth_max = DEPTH_MAX.min((FLIGHT_BYTES_MAX / self.largest()) as usize);
        for (flag, got, max) in
            [("--depth", self.depth, depth_max), ("--threads", self.threads, LOAD_THREADS_MAX)]
        {
            if let Some(got) = got.filter(|got| !(1..=max).contains(got)) {
                return Err(format!("{flag}: expected 1 to {max}, got {got}"));
            }
        }
        Ok(())
    }

    fn largest(&self) -> u64 {
        self.sizes.iter().copied().max().unwrap_or(BLOCK_BYTES)
    }

    fn depth(&self, size: u64) -> usize {
        self.depth.unwrap_or((FLIGHT_BYTES / size).clamp(DEPTHS.0, DEPTHS.1) as usize)
    }

    fn threads(&self) -> usize {
        self.threads.unwrap_or((cores() / 3).clamp(1, LOAD_THREADS_MAX))
    }
}

/// Refuses a run in which a request failed: its rate would mislead, and the GETs would miss objects.
fn complete(report: &Report) -> Result<(), String> {
    let none = || (report.requests == 0).then(|| "none was sent in time; try a longer --duration".into());
    failure(report).or_else(none).map_or(Ok(()), Err)
}

fn failure(report: &Report) -> Option<String> {
    match report.errors_by_kind.iter().chain(&report.errors_outside).next() {
        Some(errors) => Some(format!("{} failed, the first with: {}", errors.count, errors.first)),
        None if report.unfinished > 0 => {
            Some(format!("{} had no response; try a lower --depth", report.unfinished))
        }
        None => None,
    }
}

/// Bytes that a process has read from disks. `None` if the kernel does not count them.
fn bytes_read(pid: u32) -> Option<u64> {
    Some(procfs::process::Process::new(pid.cast_signed()).ok()?.io().ok()?.read_bytes)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Runs `work` for all items at once, each on its own thread. An error ends no other thread.
fn in_parallel<I: Sync, T: Send>(
    items: &[I],
    work: impl Fn(&I) -> Result<T, LoadError> + Sync,
) -> Result<Vec<T>, LoadError> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined.map(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
