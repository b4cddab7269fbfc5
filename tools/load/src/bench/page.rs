//! The results of a benchmark, as JSON, as text and as an HTML page.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Work;
use super::limit::{Limit, Shares};
use crate::error::LoadError;
use crate::html::{self, escaped};
use crate::plot::{Axis, Plot};
use crate::report::Latency;
use crate::text;

/// Plots show throughput from this size of objects on, and requests per second below it.
const LARGE_BYTES: u64 = 256 << 10;
/// GETs get a remark if the disks delivered less than this share of their bytes.
const COLD_SHARE: f64 = 0.9;
/// A disk gets a remark if it reaches less than this share of the fastest one.
const SLOW_SHARE: f64 = 0.7;
/// A measurement gets a remark if it is shorter than this many seconds.
const SHORT_SECONDS: f64 = 0.5;

/// The results of a benchmark.
#[derive(Debug, Serialize)]
pub struct BenchReport {
    version: &'static str,
    /// Cores of the measuring host.
    cores: usize,
    /// Threads of the load generator.
    threads: usize,
    /// Longest time of each measurement.
    seconds: f64,
    pub(super) alone: Vec<Alone>,
    pub(super) points: Vec<Point>,
    pub(super) notes: Vec<String>,
}

/// One measurement of a disk without Weir.
#[derive(Debug, Serialize)]
pub(super) struct Alone {
    /// The position of the directory on the command line, from 0.
    pub(super) disk: usize,
    pub(super) dir: String,
    #[serde(flatten)]
    pub(super) work: Work,
    pub(super) per_second: f64,
}

/// One measurement of Weir.
#[derive(Debug, Serialize)]
pub(super) struct Point {
    #[serde(flatten)]
    pub(super) work: Work,
    /// Number of the node's disks. `None` for a running cluster.
    pub(super) disks: Option<usize>,
    pub(super) connections: usize,
    pub(super) requests: u64,
    pub(super) seconds: f64,
    pub(super) per_second: f64,
    /// N x disk: the sum of the rates that these disks had without Weir.
    pub(super) alone_per_second: Option<f64>,
    pub(super) latency_us: Latency,
    /// CPU time of the node for a request.
    pub(super) cpu_us: Option<f64>,
    /// For GETs: the bytes that the node read from disks, as a share of those that it sent.
    pub(super) from_disks: Option<f64>,
    pub(super) shares: Shares,
    pub(super) limit: Limit,
}

impl BenchReport {
    pub(super) fn new(cores: usize, threads: usize, seconds: f64) -> Self {
        let version = env!("CARGO_PKG_VERSION");
        Self { version, cores, threads, seconds, alone: Vec::new(), points: Vec::new(), notes: Vec::new() }
    }

    /// Number of finished measurements.
    pub fn measured(&self) -> usize {
        self.alone.len() + self.points.len()
    }

    /// The last result of each kind of work, and the remarks.
    pub fn text(&self) -> String {
        text::columns(&self.summary(), &self.remarks())
    }

    /// The whole report as one page that needs no other file.
    pub fn page(&self) -> Result<String, LoadError> {
        let mut body = format!("<h1>Weir benchmark</h1>\n<p>{}</p>\n", self.method());
        for remark in self.remarks() {
            body.push_str(&format!("<p class=\"note\">{}</p>\n", escaped(&remark)));
        }
        body.push_str(&html::table(&self.summary()));
        let limits: BTreeMap<_, _> =
            self.points.iter().map(|p| (p.limit.to_string(), p.limit.advice())).collect();
        for (limit, advice) in limits {
            body.push_str(&format!("<p><b>{}</b>: {}</p>\n", escaped(&limit), escaped(advice)));
        }
        for (work, points) in self.series() {
            body.push_str(&format!("<h2>{work}</h2>\n{}\n", plot(work, &points)?));
            let head = points.first().map(|point| point.cells()).unwrap_or_default();
            let head = head.into_iter().map(|(heading, _)| heading.to_owned()).collect();
            let rows = points.iter().map(|point| point.cells().into_iter().map(|(_, cell)| cell).collect());
            body.push_str(&html::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>()));
        }
        if !self.alone.is_empty() {
            body.push_str("<h2>Each disk without Weir</h2>\n");
            body.push_str(&html::table(&self.disks()));
        }
        Ok(html::frame("Weir benchmark", &body))
    }

    fn method(&self) -> String {
        let Self { version, cores, threads, seconds, .. } = self;
        let setting = if self.alone.is_empty() {
            "The load goes to a running cluster. Its memory may still hold the objects when the GETs read them."
        } else {
            "The node and the load generator share the cores, and talk over loopback. The GETs start with an empty \
             page cache, but with cached inodes. <b>N x disk</b> is the sum of the rates that the disks had without \
             Weir, with direct reads and durable direct writes in one file."
        };
        format!(
            "Weir {version}. Cores of this host: {cores}. Threads of the load generator: {threads}. Each measurement \
             lasts at most {seconds} s. PUTs are durable and create new objects with a single copy, and GETs read \
             each object once. \
             {setting} A MB is 10<sup>6</sup> bytes."
        )
    }

    fn series(&self) -> BTreeMap<Work, Vec<&Point>> {
        let mut series: BTreeMap<Work, Vec<&Point>> = BTreeMap::new();
        self.points.iter().for_each(|point| series.entry(point.work).or_default().push(point));
        series
    }

    fn summary(&self) -> Vec<Vec<String>> {
        let head = ["", "with", "requests/s", "MB/s", "of N x disk", "limit"].map(str::to_owned).to_vec();
        let row = |point: &&Point| {
            vec![
                point.work.to_string(),
                point.disks.map_or_else(|| format!("{} connections", point.connections), disks),
                format!("{:.0}", point.per_second),
                megabytes(point.per_second, point.work.size),
                point.alone_per_second.map_or("-".into(), |alone| percent(point.per_second / alone)),
                point.limit.to_string(),
            ]
        };
        std::iter::once(head)
            .chain(self.series().values().filter_map(|points| points.last().map(row)))
            .collect()
    }

    /// A row for each disk, and a column for each kind of work.
    fn disks(&self) -> Vec<Vec<String>> {
        let works: BTreeSet<Work> = self.alone.iter().map(|alone| alone.work).collect();
        let mut rows =
            vec![std::iter::once(String::new()).chain(works.iter().map(Work::to_string)).collect()];
        for disk in self.alone.chunk_by(|a, b| a.disk == b.disk) {
            let cell = |work: &Work| {
                let alone = disk.iter().find(|alone| alone.work == *work);
                alone.map_or("-".into(), |alone| rate(alone.per_second, work.size))
            };
            rows.push(
                disk.first()
                    .map(|alone| alone.dir.clone())
                    .into_iter()
                    .chain(works.iter().map(cell))
                    .collect(),
            );
        }
        rows
    }

    /// The notes, and a remark for each figure that could mislead.
    fn remarks(&self) -> Vec<String> {
        let mut remarks = self.notes.clone();
        let share = |alone: &Alone| {
            let others = self.alone.iter().filter(|other| other.work == alone.work);
            alone.per_second / others.map(|other| other.per_second).fold(0.0, f64::max)
        };
        for disk in self.alone.chunk_by(|a, b| a.disk == b.disk) {
            let worst = disk.iter().min_by(|a, b| share(a).total_cmp(&share(b)));
            if let Some(alone) = worst.filter(|alone| share(alone) < SLOW_SHARE) {
                let (dir, work, share) = (&alone.dir, alone.work, percent(share(alone)));
                remarks
                    .push(format!("{dir} slows the other disks: it has {share} of the best rate for {work}"));
            }
        }
        for (work, points) in self.series() {
            if points.iter().any(|point| point.from_disks.is_some_and(|share| share < COLD_SHARE)) {
                remarks.push(format!("{work}: memory, and not a disk, delivered some of the bytes"));
            }
            if points.iter().any(|point| point.seconds < SHORT_SECONDS) {
                remarks.push(format!(
                    "{work}: a measurement took under {SHORT_SECONDS} s; raise --duration or --space"
                ));
            }
        }
        remarks
    }
}

impl Point {
    /// The headings and the cells of the point's row. Points of one benchmark have the same headings.
    fn cells(&self) -> Vec<(&'static str, String)> {
        let named = |busy: &Option<(String, f64)>| {
            busy.as_ref().map_or("-".into(), |(name, share)| format!("{name} {}", percent(*share)))
        };
        let cells = [
            ("disks", self.disks.map(|disks| disks.to_string())),
            ("connections", self.disks.is_none().then(|| self.connections.to_string())),
            ("requests/s", Some(format!("{:.0}", self.per_second))),
            ("MB/s", Some(megabytes(self.per_second, self.work.size))),
            ("of N x disk", self.alone_per_second.map(|alone| percent(self.per_second / alone))),
            ("p99", Some(text::time(self.latency_us.p99).replace(' ', "\u{a0}"))),
            ("busiest thread", self.disks.map(|_| named(&self.shares.thread))),
            ("busiest link", self.disks.is_none().then(|| named(&self.shares.network))),
            ("load generator", Some(percent(self.shares.loader))),
            ("all cores", Some(percent(self.shares.cores))),
            ("limit", Some(self.limit.to_string())),
        ];
        cells.into_iter().filter_map(|(heading, cell)| Some((heading, cell?))).collect()
    }
}

fn plot(work: Work, points: &[&Point]) -> Result<String, LoadError> {
    let (unit, scale) =
        if work.size >= LARGE_BYTES { ("MB/s", work.size as f64 / 1e6) } else { ("requests/s", 1.0) };
    let line = |rate: fn(&Point) -> Option<f64>| -> Vec<(f64, f64)> {
        let place =
            |point: &&Point| Some((point.disks.unwrap_or(point.connections) as f64, rate(point)? * scale));
        // Each line starts at the origin, so that a single point is visible too.
        std::iter::once((0.0, 0.0)).chain(points.iter().filter_map(place)).collect()
    };
    let is_local = points.iter().any(|point| point.disks.is_some());
    let mut lines = vec![("Weir", line(|point| Some(point.per_second)))];
    lines.extend(is_local.then(|| ("N x disk", line(|point| point.alone_per_second))));
    let x = (if is_local { "disks" } else { "connections" }, Axis::Counts);
    Plot { title: &work.to_string(), x, y: (unit, Axis::Even), lines }.svg()
}

/// A rate of operations of `size` bytes, and their throughput.
pub(super) fn rate(per_second: f64, size: u64) -> String {
    format!("{per_second:.0}/s, {} MB/s", megabytes(per_second, size))
}

pub(super) fn disks(count: usize) -> String {
    format!("{count} disk{}", if count == 1 { "" } else { "s" })
}

fn megabytes(per_second: f64, size: u64) -> String {
    let value = per_second * size as f64 / 1e6;
    format!("{value:.*}", usize::from(value < 100.0))
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}
