//! Fills one node with millions of small objects and kills it. Measures PUTs as the bucket grows, the next start
//! with empty caches, listings, counts, memory, and the cost of a directory for each object.
//!
//! Aims: a start within 1 s, a first page within 100 ms and others within 20 ms, a million listed names per CPU second,
//! an immediate count, 600 MiB of memory, and PUTs at 0.9 of their rate in an empty bucket.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use crate::error::{PerfError, Result};
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::table::{figure, range, ratio, table};
use crate::rig::disk::Medium;
use crate::rig::loader::Outcome;
use crate::rig::machine::{Caches, drop_caches};
use crate::rig::node::Node;
use crate::rig::single::{Layout, SIZE, Single};
use crate::rig::{command, http, pages};
use crate::stats::Spread;

const BUCKET: &str = "perf-scale";
/// Number of steps in which the bucket is filled. Each step adds the same number of objects in each layout.
const STEPS: u64 = 10;
/// Rounds that compare PUTs into the full bucket with PUTs into an empty one.
const ROUNDS: u64 = 5;
/// The size of a sample is the number of objects divided by this. Each PUT run of a round writes one sample, and each
/// run of cold GETs reads one.
const SAMPLE: u64 = 200;
/// Number of listing pages, of 1,000 names each, that are requested at positions all over the bucket.
const PAGES: u64 = 200;
/// The time in which a node must have written its journal back.
const WRITE_BACK_MAX: Duration = Duration::from_secs(600);

/// The flags of `scale`
#[derive(Args, Debug, Clone)]
pub(crate) struct ScaleArgs {
    /// Where the image of the disk is. It needs 6 KiB for each object
    #[arg(long, value_enum, default_value = "disk")]
    pub(crate) medium: Medium,
    /// Objects in the bucket. Half of them have a directory of their own
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10_000..))]
    pub(crate) objects: u64,
}

impl ScaleArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "objects", &mut self.objects, 200_000);
    }
}

/// The node and the number of objects in its bucket.
struct Bench<'c> {
    single: Single<'c>,
    /// The next object number. Each lower number has one object in each layout.
    next: u64,
    report: Report,
}

/// Measures and writes the report. Fails if a listing or a count lacks an object.
pub(crate) fn run(common: &Common, args: &ScaleArgs) -> Result<PathBuf> {
    let mut report = Report::new("scale", "Millions of objects on one node", common);
    report.text(format!(
        "One node with one core, on XFS over {}. A durable bucket gets {} objects of {SIZE} bytes in scattered order, \
         over 64 connections. Half of them are *flat* (`flat/N.jpg`), and half are *nested* (`train/N/img.jpg`).",
        args.medium.words(),
        args.objects,
    ));
    let sample = args.objects / SAMPLE;
    let single = Single::make(common, args.medium, args.objects + 2 * ROUNDS * sample)?;
    let mut bench = Bench { single, next: 0, report };
    let node = bench.single.start()?;
    http::make_bucket(&node.url, BUCKET, false)?;
    bench.fill(&node, args.objects / 2 / STEPS)?;
    bench.compare_with_empty(&node, sample / 2)?;
    let node = bench.crash(node)?;
    bench.read_cold(&node, sample)?;
    node.server.stop()?;
    bench.report.write()
}

impl Bench<'_> {
    fn fill(&mut self, node: &Node, step: u64) -> Result<()> {
        let mut rows = Vec::new();
        for _ in 0..STEPS {
            let mut row = vec![(2 * self.next).to_string()];
            for layout in Layout::ALL {
                let names = (self.next..self.next + step).map(|number| layout.name(number));
                let outcome = self.single.each("put", node, BUCKET, names)?;
                row.extend(self.cells("put", layout, &outcome));
            }
            self.next += step;
            eprintln!("{}", row.join("  "));
            rows.push(row);
        }
        let head = ["objects before", "flat, /s", "CPU us", "p99 ms", "nested, /s", "CPU us", "p99 ms"];
        self.report.text("## PUTs while the bucket grows");
        self.report.text(table(&head, 0, &rows));
        Ok(())
    }

    /// Rate, CPU time and latency of a run. The run is also recorded as data.
    fn cells(&mut self, case: &str, layout: Layout, outcome: &Outcome) -> [String; 3] {
        let (rate, cpu_us) =
            (outcome.requests_per_second, outcome.server_cpu_seconds() * 1e6 / outcome.requests as f64);
        self.report.row(json!({
            "case": case, "layout": layout, "objects": 2 * self.next, "per_second": rate, "cpu_us": cpu_us,
            "latency_us": outcome.latency_us,
        }));
        [rate, cpu_us, outcome.latency_us.p99 / 1e3].map(figure)
    }

    /// Compares the PUT rates of a new bucket and the full one. Each round writes the same names to the new bucket
    /// first and then to the full one.
    fn compare_with_empty(&mut self, node: &Node, each: u64) -> Result<()> {
        let mut ratios = Vec::new();
        for round in 0..ROUNDS {
            let empty = format!("{BUCKET}-{round}");
            http::make_bucket(&node.url, &empty, false)?;
            let names =
                || (self.next..self.next + each).flat_map(|n| Layout::ALL.map(|layout| layout.name(n)));
            let into_empty = self.single.each("put", node, &empty, names())?.requests_per_second;
            let into_full = self.single.each("put", node, BUCKET, names())?.requests_per_second;
            self.report.row(json!({ "case": "compare", "empty": into_empty, "full": into_full }));
            ratios.push(into_full / into_empty);
            self.next += each;
        }
        self.report.text(format!(
            "PUTs into the full bucket reach {} of the rate into an empty bucket of the same node \
             ({ROUNDS} rounds, both layouts mixed).",
            ratio(Spread::of(ratios))
        ));
        Ok(())
    }

    /// Kills the node while its journal is in use, and starts it with empty caches. Lists the bucket at once, and
    /// again with empty caches when the node has written its journal back.
    fn crash(&mut self, node: Node) -> Result<Node> {
        let peak_before = node.server.peak_resident();
        node.server.kill();
        drop_caches(Caches::All)?;
        let (node, start_ms) = timed(|| self.single.start())?;
        let waiting = waiting_names(&node)?;
        let at_once = self.list(&node)?;
        let give_up = Instant::now() + WRITE_BACK_MAX;
        while waiting_names(&node)? > 0 {
            if Instant::now() > give_up {
                return Err(PerfError::Server { name: node.url, got: "the write-back does not end".into() });
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        drop_caches(Caches::All)?;
        let later = self.list(&node)?;
        let mib = |bytes: u64| figure(bytes as f64 / f64::from(1 << 20));
        let others = [
            ("start until the node is ready, ms", figure(start_ms)),
            ("names in the journal then", waiting.to_string()),
            ("greatest resident memory before the kill, MiB", mib(peak_before)),
            ("greatest resident memory after it, MiB", mib(node.server.peak_resident())),
        ];
        self.report.row(json!({ "case": "crash", "figures": others, "at_once": at_once, "later": later }));
        self.report.text(format!("## After `kill -9`, with empty caches and {} objects", 2 * self.next));
        self.report.text(table(&["", ""], 1, &others.map(|(what, value)| vec![what.to_owned(), value])));
        let both = at_once
            .into_iter()
            .zip(later)
            .map(|((what, first), (_, then))| vec![what.to_owned(), first, then]);
        self.report.text(table(&["", "at once", "after the write-back"], 1, &both.collect::<Vec<_>>()));
        Ok(node)
    }

    /// Measures pages, counts and a whole listing.
    fn list(&self, node: &Node) -> Result<[(&'static str, String); 5]> {
        let first_ms = page_ms(node, "")?;
        let places = (0..PAGES).map(|page| Layout::ALL[(page % 2) as usize].name(page * self.next / PAGES));
        let pages_ms = places.map(|after| page_ms(node, &after)).collect::<Result<Vec<_>>>()?;
        let (whole_ms, half_ms) = (self.count_ms(node, "", 2)?, self.count_ms(node, "train/", 1)?);
        let listed = pages::list_all(&node.url, BUCKET, &node.server.pids(), 10_000, 2 * self.next)?;
        Ok([
            ("first page of 1,000 names by S3, ms", figure(first_ms)),
            ("200 pages at scattered places, ms: median (range)", range(Spread::of(pages_ms))),
            ("`weir summary` of the bucket, ms", figure(whole_ms)),
            ("`weir summary` of a prefix with half of the objects, ms", figure(half_ms)),
            (
                "whole listing in pages of 10,000, names per CPU second",
                figure((2 * self.next) as f64 / listed.cpu_seconds),
            ),
        ])
    }

    /// Milliseconds to count the objects below `prefix`. `layouts` is the number of layouts whose names have that
    /// prefix. Fails if the count is wrong.
    fn count_ms(&self, node: &Node, prefix: &str, layouts: u64) -> Result<f64> {
        let mut summary = Command::new(&self.single.weir);
        summary.args(["summary", "--json", "--endpoint", &node.url, &format!("ais://{BUCKET}/{prefix}")]);
        let (said, ms) = timed(|| command::run(&mut summary))?;
        let rows: serde_json::Value = serde_json::from_str(&said).unwrap_or_default();
        if rows[0]["objects"] != layouts * self.next {
            return Err(PerfError::parse("weir summary", "the number of objects", &said));
        }
        Ok(ms)
    }

    /// Reads objects of each layout once, with empty caches.
    fn read_cold(&mut self, node: &Node, count: u64) -> Result<()> {
        let mut rows = Vec::new();
        for layout in Layout::ALL {
            drop_caches(Caches::All)?;
            // The step is prime, so the reads are in another order than the writes.
            let names = (0..count).map(|n| layout.name(n * 1_000_003 % self.next));
            let outcome = self.single.each("get", node, BUCKET, names)?;
            let cells = self.cells("get", layout, &outcome);
            rows.push([vec![format!("{layout:?}").to_lowercase()], cells.to_vec()].concat());
        }
        self.report.text(format!("## GETs of {count} objects, with empty caches"));
        self.report.text(table(&["layout", "/s", "CPU us", "p99 ms"], 1, &rows));
        Ok(())
    }
}

/// The number of names that wait for write-back.
fn waiting_names(node: &Node) -> Result<u64> {
    let metrics = http::get_text(&format!("{}/metrics", node.url))?;
    let line = metrics.lines().find(|line| line.starts_with("weir_disk_unfiled{"));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.ok_or_else(|| PerfError::parse("/metrics", "weir_disk_unfiled", &metrics))
}

/// Time of one page of ListObjectsV2.
fn page_ms(node: &Node, after: &str) -> Result<f64> {
    let url = format!("{}/{BUCKET}?list-type=2&start-after={after}", node.url);
    let (page, ms) = timed(|| http::get_text(&url))?;
    if !page.contains("<Key>") {
        return Err(PerfError::parse(url, "a page with names", &page));
    }
    Ok(ms)
}

/// The result of some work, and its time in milliseconds.
fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let begun = Instant::now();
    Ok((work()?, begun.elapsed().as_secs_f64() * 1e3))
}
