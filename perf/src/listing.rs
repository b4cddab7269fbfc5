//! Lists a bucket over several targets, page by page. Measures names per second of CPU time of all processes,
//! the time of a page at each depth, and the memory that listings take.
//!
//! Aims: a million names per CPU second, 50 ms for the slowest page, and 64 MiB more memory.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::error::Result;
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::table::{figure, range, table};
use crate::rig::pages::{self, Listed};
use crate::rig::place::Place;
use crate::rig::playground::PlaygroundSpec;
use crate::rig::process::resident;
use crate::rig::{command, http, stop};
use crate::stats::Spread;

const BUCKET: &str = "perf-listing";
const PREFIX: &str = "dir/";
/// Size of an object in bytes. Only the names matter.
const SIZE: u64 = 100;
/// Pause between the last write and the first listing.
const SETTLED: Duration = Duration::from_secs(3);

/// The flags of `listing`
#[derive(Args, Debug, Clone)]
pub(crate) struct ListingArgs {
    /// Names in the bucket
    #[arg(long, default_value_t = 200_000)]
    pub(crate) names: u64,
    /// Names in a page
    #[arg(long, default_value_t = 10_000)]
    pub(crate) page: u64,
    /// Targets, each a separate process. There is also one gateway
    #[arg(long, default_value_t = 3)]
    pub(crate) targets: usize,
    /// Listings of the whole bucket
    #[arg(long, default_value_t = 10)]
    pub(crate) runs: usize,
}

impl ListingArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "names", &mut self.names, 20_000);
        quick(&given, "page", &mut self.page, 1000);
        quick(&given, "runs", &mut self.runs, 3);
    }
}

/// Measures and writes the report. Fails if a listing has a wrong number of names.
pub(crate) fn run(common: &Common, args: &ListingArgs) -> Result<PathBuf> {
    let mut report = Report::new("listing", "Listings over several targets", common);
    let weir = common.weir()?;
    let place = Place::open(&common.base, &[])?;
    let _ = std::fs::remove_dir_all(place.base().join("playground"));
    let (dir, run) = (place.dir("playground")?, place.dir("run")?);
    let spec = PlaygroundSpec {
        weir: &weir,
        dir: &dir,
        run: &run,
        gateways: 1,
        targets: args.targets,
        mountpaths: 1,
        cgroup: None,
    };
    let playground = spec.start()?;
    http::make_bucket(&playground.url, BUCKET, true)?;
    let mut load = Command::new(&weir);
    load.args(["load", "put", "--api", "ais", "--order", "sequential", "--quiet", "--json", "-"]);
    load.args(["--endpoint", &playground.url, "--bucket", BUCKET, "--name-prefix", PREFIX]);
    for (flag, number) in
        [("--size", SIZE), ("--names", args.names), ("--operations", args.names), ("--connections", 32)]
    {
        load.args([flag, &number.to_string()]);
    }
    command::run(&mut load)?;
    stop::sleep(SETTLED)?;
    let pids = playground.server.pids();
    let before = resident(&pids);
    let mut runs = Vec::new();
    for _ in 0..args.runs {
        stop::check()?;
        runs.push(pages::list_all(&playground.url, BUCKET, &pids, args.page, args.names)?);
        progress(&runs, args);
    }
    playground.server.stop()?;
    fill(&mut report, &runs, before, args);
    report.write()
}

fn names_per_second(runs: &[Listed], args: &ListingArgs) -> Option<Spread> {
    Spread::of(runs.iter().map(|run| args.names as f64 / run.cpu_seconds))
}

fn progress(runs: &[Listed], args: &ListingArgs) {
    let Some(last) = runs.last() else { return };
    eprintln!(
        "{} names in {:.2} s, {} a CPU second, the slowest page {:.0} ms",
        args.names,
        last.seconds,
        figure(args.names as f64 / last.cpu_seconds),
        last.pages_ms.iter().copied().fold(0.0, f64::max)
    );
}

fn fill(report: &mut Report, runs: &[Listed], before: u64, args: &ListingArgs) {
    report.text(format!(
        "A gateway and {} targets, each a process, share all cores. One bucket has {} objects of {SIZE} bytes. One client \
         requests all pages of {} names from the gateway, with name and size, as msgpack, {} times. The time of a page is \
         measured at the client, from its request to the last byte of the answer. CPU time and resident memory are those \
         of all processes together.",
        args.targets, args.names, args.page, args.runs
    ));
    let pages = || runs.iter().flat_map(|run| run.pages_ms.iter().copied());
    let mut sorted: Vec<f64> = pages().collect();
    sorted.sort_by(f64::total_cmp);
    let p99 = sorted.get((sorted.len() * 99 / 100).min(sorted.len().saturating_sub(1))).copied();
    let deepest = Spread::of(runs.iter().filter_map(|run| run.pages_ms.iter().rev().nth(1).copied()));
    let first = Spread::of(runs.iter().filter_map(|run| run.pages_ms.first().copied()));
    let most = runs.iter().map(|run| run.resident_bytes).max().unwrap_or(before);
    let row = |what: &str, value: String| vec![what.to_owned(), value];
    let rows = [
        row("names per CPU second, median (range) of the listings", range(names_per_second(runs, args))),
        row(
            "names per second of the client",
            range(Spread::of(runs.iter().map(|r| args.names as f64 / r.seconds))),
        ),
        row("a page, ms: median (range) of all", range(Spread::of(pages()))),
        row("its 99th percentile", p99.map_or("-".into(), figure)),
        row("the first page of a listing", range(first)),
        row("the last full page", range(deepest)),
        row("resident MiB before", figure(before as f64 / f64::from(1 << 20))),
        row("grown by at most", figure(most.saturating_sub(before) as f64 / f64::from(1 << 20))),
    ];
    report.text(table(&["", ""], 1, &rows));
    runs.iter().for_each(|run| report.row(json!(run)));
}
