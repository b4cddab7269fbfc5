//! Creates the disks, limits their bandwidth, and runs `weir bench` on them.

use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::DisksArgs;
use crate::error::{PerfError, Result};
use crate::options::Common;
use crate::rig::cgroup::Cgroup;
use crate::rig::command;
use crate::rig::disk::{Backing, Disk};
use crate::rig::place::Place;
use crate::rig::process::Start;

/// Space on a disk in bytes for the node's journal and the file system's metadata.
const SPARE_BYTES: u64 = 320 << 20;

/// How the disks are distributed over nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shape {
    /// All disks in one node.
    Disks,
    /// One disk in each node.
    Targets,
}

/// One measurement of one node, as `weir bench --json` reports it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) mode: String,
    pub(crate) disks: usize,
    pub(crate) per_second: f64,
    /// The sum of the rates of these disks without Weir.
    pub(crate) alone_per_second: f64,
    pub(crate) cpu_us: f64,
    /// For GETs: the share of the served bytes that the disks read.
    pub(crate) from_disks: Option<f64>,
    pub(crate) limit: String,
}

/// The measurements of all nodes that ran at the same time.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Run {
    pub(crate) shape: Shape,
    /// MB/s of one disk.
    pub(crate) bandwidth: u64,
    pub(crate) mode: String,
    /// Disks of all nodes together.
    pub(crate) count: usize,
    pub(crate) nodes: Vec<Measured>,
}

/// Measures everything that `args` selects.
pub(crate) fn measure(common: &Common, args: &DisksArgs) -> Result<Vec<Run>> {
    let weir = common.weir()?;
    let place = Place::open(&common.base, &["mkfs.xfs", "losetup", "fallocate", "dd"])?;
    let most = args.disks.iter().chain(&args.targets).copied().max().unwrap_or(1);
    // The benchmark leaves half of a disk free.
    let bytes = 2 * (args.mib << 20) + SPARE_BYTES;
    let backing = Backing::make(&place, args.medium, bytes * most as u64)?;
    let disks: Result<Vec<Disk>> =
        (0..most).map(|i| Disk::make(&place, &backing, &format!("d{i}"), bytes)).collect();
    let (disks, run) = (disks?, place.dir("run")?);
    let mut group = Cgroup::make("disks")?;
    let mut runs = Vec::new();
    for (index, &bandwidth) in args.bandwidths.iter().enumerate() {
        for disk in &disks {
            group.throttle(&disk.number()?, bandwidth * 1_000_000, bandwidth * 1_000_000)?;
        }
        let rig = Rig { args, weir: &weir, run: &run, group: &group, disks: &disks, bandwidth };
        for round in 1..=args.runs {
            eprintln!("disks of {bandwidth} MB/s, round {round} of {}", args.runs);
            runs.extend(rig.one_node()?);
            for &count in args.targets.iter().filter(|count| index == 0 && **count > 0) {
                runs.extend(rig.side_by_side(count)?);
            }
        }
    }
    Ok(runs)
}

struct Rig<'a> {
    args: &'a DisksArgs,
    weir: &'a Path,
    run: &'a Path,
    group: &'a Cgroup,
    disks: &'a [Disk],
    bandwidth: u64,
}

impl Rig<'_> {
    fn one_node(&self) -> Result<Vec<Run>> {
        let counts: Vec<usize> = self.args.disks.iter().copied().filter(|count| *count > 0).collect();
        let Some(&most) = counts.iter().max() else { return Ok(Vec::new()) };
        let measured = bench(self.command(&self.disks[..most], &counts))?;
        Ok(measured.into_iter().map(|node| self.run(Shape::Disks, vec![node])).collect())
    }

    /// Runs one benchmark on each of `count` disks, all at the same time.
    fn side_by_side(&self, count: usize) -> Result<Vec<Run>> {
        let commands = self.disks[..count].chunks(1).map(|disk| self.command(disk, &[1]));
        let measured: Result<Vec<Vec<Measured>>> = std::thread::scope(|scope| {
            let threads: Vec<_> = commands.map(|command| scope.spawn(|| bench(command))).collect();
            let panicked = |_| Err(PerfError::Refused("a benchmark's thread panicked".into()));
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
        });
        let (gets, puts) = measured?.into_iter().flatten().partition(|node| node.mode == "get");
        Ok(vec![self.run(Shape::Targets, gets), self.run(Shape::Targets, puts)])
    }

    fn run(&self, shape: Shape, nodes: Vec<Measured>) -> Run {
        let mode = nodes.first().map(|node| node.mode.clone()).unwrap_or_default();
        Run {
            shape,
            bandwidth: self.bandwidth,
            mode,
            count: nodes.iter().map(|node| node.disks).sum(),
            nodes,
        }
    }

    fn command(&self, disks: &[Disk], counts: &[usize]) -> Command {
        let DisksArgs { size, depth, seconds, mib, .. } = self.args;
        let counts = counts.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
        let flags =
            format!("--disks {counts} --sizes {size} --depth {depth} --duration {seconds}s --space {mib}MiB");
        let mut command = Command::new(self.weir);
        command
            .args(["bench", "--json"])
            .args(flags.split(' '))
            .arg("--html")
            .arg(self.run.join("bench.html"));
        command.args(disks.iter().map(Disk::mount));
        Start { name: "bench", cpus: "", cgroup: Some(self.group), dir: self.run }.wrap(&command)
    }
}

fn bench(mut command: Command) -> Result<Vec<Measured>> {
    #[derive(Deserialize)]
    struct Report {
        points: Vec<Measured>,
    }
    let said = command::run(&mut command)?;
    let report: Report =
        serde_json::from_str(&said).map_err(|_| PerfError::parse("weir bench", "its JSON", &said))?;
    Ok(report.points)
}
