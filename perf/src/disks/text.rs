//! Tables and plots of the `disks` report.

use std::collections::{BTreeMap, BTreeSet};

use super::DisksArgs;
use super::bench::{Measured, Run, Shape};
use crate::error::Result;
use crate::report::Report;
use crate::report::plot::{Line, Lines};
use crate::report::table::{median, range, size, table};
use crate::stats::{Evidence, Spread, marks};

/// The runs of one line of a plot, by their number of disks.
type Series<'r> = BTreeMap<usize, Vec<&'r Run>>;

/// Fills the report with text, tables, plots and data.
pub(crate) fn fill(report: &mut Report, runs: &[Run], args: &DisksArgs) -> Result<()> {
    report.text(format!(
        "The figures are those of `weir bench`: medians of {} runs of at most {} s. The disks are XFS on loop devices with \
         direct I/O over {}. The block cgroup limits each to the given bandwidth (MB are 10^6 bytes), for reads and for \
         writes. The object size is {}, and {} requests are in progress for each disk. The nodes, the load generators \
         and the loop devices share all cores. PUTs are durable, and GETs read each object once. \"N x disk\" is the sum \
         of the rates that the disks had without Weir. Nodes side by side have a benchmark each; these start together.",
        args.runs,
        args.seconds,
        args.medium.words(),
        size(args.size),
        args.depth,
    ));
    let mut all: BTreeMap<(Shape, u64, &str), Series<'_>> = BTreeMap::new();
    for run in runs {
        all.entry((run.shape, run.bandwidth, &run.mode)).or_default().entry(run.count).or_default().push(run);
        report.row(serde_json::json!(run));
    }
    for ((shape, bandwidth, mode), series) in all {
        let what = if shape == Shape::Disks { "disks" } else { "targets" };
        let title = format!("{} of {}, {what} of {bandwidth} MB/s", mode.to_uppercase(), size(args.size));
        report.text(format!("## {title}"));
        let head = [what, "MB/s", "% of nominal", "% of N x disk", "CPU-s/GiB", "device %", "limit", "marks"];
        let rows: Vec<_> = series.iter().map(|(count, runs)| row(*count, runs, args.size)).collect();
        report.text(table(&head, 1, &rows));
        let line = |name: &str, of: fn(&Measured) -> f64| {
            let point = |(count, runs): (&usize, &Vec<&Run>)| {
                Some((*count as f64, Spread::of(runs.iter().map(|run| run.megabytes(of, args.size)))?.median))
            };
            Line { name: name.into(), points: series.iter().filter_map(point).collect(), ideal: false }
        };
        let most = series.keys().last().map_or(1.0, |count| *count as f64);
        let points = vec![(0.0, 0.0), (most, most * bandwidth as f64)];
        let nominal = Line { name: "nominal".into(), points, ideal: true };
        let series = vec![nominal, line("weir", |m| m.per_second), line("N x disk", |m| m.alone_per_second)];
        let lines = Lines { title, x: what.into(), y: "MB/s".into(), series, marks: Vec::new() };
        report.plot(&format!("{what}-{bandwidth}-{mode}"), &lines.title, lines.svg()?);
    }
    Ok(())
}

impl Run {
    fn sum(&self, of: impl Fn(&Measured) -> f64) -> f64 {
        self.nodes.iter().map(of).sum()
    }

    /// A rate of all nodes in MB/s, for objects of `size` bytes.
    fn megabytes(&self, of: fn(&Measured) -> f64, size: u64) -> f64 {
        self.sum(of) * size as f64 / 1e6
    }
}

fn row(count: usize, runs: &[&Run], size: u64) -> Vec<String> {
    let spread = |of: &dyn Fn(&Run) -> f64| Spread::of(runs.iter().map(|run| of(run)));
    let rate = |run: &Run| run.megabytes(|m| m.per_second, size);
    let nodes = || runs.iter().flat_map(|run| &run.nodes);
    let from_disks = Spread::of(nodes().filter_map(|m| m.from_disks)).map(|s| s.median);
    let limits: BTreeSet<&str> = nodes().map(|m| m.limit.as_str()).collect();
    let marks = marks(Evidence { runs: runs.len(), device_share: from_disks, ..Evidence::default() });
    vec![
        count.to_string(),
        range(spread(&rate)),
        median(spread(&|run| 100.0 * rate(run) / (count as u64 * run.bandwidth) as f64)),
        median(spread(&|run| 100.0 * run.sum(|m| m.per_second) / run.sum(|m| m.alone_per_second))),
        median(Spread::of(nodes().map(|m| m.cpu_us / 1e6 * f64::from(1 << 30) / size as f64))),
        from_disks.map_or("-".into(), |share| format!("{:.0}", share * 100.0)),
        limits.into_iter().collect::<Vec<_>>().join(", "),
        marks.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
    ]
}
