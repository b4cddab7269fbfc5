//! Measures what clients see while objects move. A bucket is copied and a target leaves. A disk is detached
//! and attached again. Reads continue all the time, and
//! the report shows their throughput over time. At the end every object is read and compared.

mod rig;
mod text;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::error::{PerfError, Result};
use crate::options::{Common, quick};
use crate::report::Report;
use crate::rig::machine;
use crate::rig::playground::Moved;
use rig::{COPY, Rig, SET};

/// The flags of `moves`
#[derive(Args, Debug, Clone)]
pub(crate) struct MovesArgs {
    /// Events during the reads
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = [Show::Rebalance, Show::Resilver])]
    pub(crate) show: Vec<Show>,
    /// Targets, each a separate process. There is also one gateway
    #[arg(long, default_value_t = 5)]
    pub(crate) targets: usize,
    /// Disks of each target
    #[arg(long, default_value_t = 3)]
    pub(crate) mountpaths: usize,
    /// Bandwidth of one disk in MB/s (10^6 bytes)
    #[arg(long, default_value_t = 20)]
    pub(crate) bandwidth: u64,
    /// MiB of objects on each disk. An object has 1 MiB
    #[arg(long, default_value_t = 96)]
    pub(crate) mib: u64,
    /// Requests in progress for each disk
    #[arg(long, default_value_t = 6)]
    pub(crate) depth: usize,
    /// Seconds of the reads
    #[arg(long, default_value_t = 120.0)]
    pub(crate) seconds: f64,
    /// Seconds between the end of one event and the next
    #[arg(long, default_value_t = 10.0)]
    pub(crate) rest: f64,
}

impl MovesArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "targets", &mut self.targets, 3);
        quick(&given, "mountpaths", &mut self.mountpaths, 2);
        quick(&given, "mib", &mut self.mib, 32);
        quick(&given, "seconds", &mut self.seconds, 40.0);
        quick(&given, "rest", &mut self.rest, 5.0);
    }

    fn disks(&self) -> usize {
        self.targets * self.mountpaths
    }
}

/// A series of events during the reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Show {
    /// A bucket is copied, then a target leaves
    Rebalance,
    /// A disk is detached, then attached again
    Resilver,
}

impl Show {
    fn name(self) -> &'static str {
        match self {
            Self::Rebalance => "rebalance",
            Self::Resilver => "resilver",
        }
    }
}

/// One event. Times are in seconds since the start of the reads.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Step {
    pub(crate) what: String,
    pub(crate) from: f64,
    pub(crate) until: f64,
    /// Disks in service after the event.
    pub(crate) disks: usize,
    /// The objects and bytes that the job reports.
    pub(crate) moved: Moved,
}

/// The result of one series of events.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Shown {
    pub(crate) show: Show,
    pub(crate) steps: Vec<Step>,
    /// MB that the readers received in each second.
    pub(crate) rate: Vec<f64>,
    /// Reads during the whole series, and failed ones.
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    /// CPU time of all processes on the machine, as a share of all cores.
    pub(crate) busy: f64,
    /// Number of objects that were read and compared at the end, by bucket.
    pub(crate) checked: Vec<(String, u64)>,
}

/// Runs all series and writes the report. Fails if an object is missing or changed at the end.
pub(crate) fn run(common: &Common, args: &MovesArgs) -> Result<PathBuf> {
    if args.targets < 2 || args.mountpaths < 2 {
        return Err(PerfError::Refused("expected at least 2 targets and 2 mountpaths".into()));
    }
    let mut report = Report::new("moves", "Reads while objects move", common);
    let shown: Result<Vec<Shown>> = args.show.iter().map(|show| shown(common, args, *show)).collect();
    text::fill(&mut report, &shown?, args)?;
    report.write()
}

fn shown(common: &Common, args: &MovesArgs, show: Show) -> Result<Shown> {
    let rig = Rig::start(common, args)?;
    rig.write_set()?;
    let (begin, used) = (Instant::now(), machine::busy_seconds()?);
    let (reads, steps) = std::thread::scope(|scope| {
        let (load, watch) = rig.reads();
        let reads = scope.spawn(move || load.run(&watch));
        let steps = Steps { rig: &rig, args, begin, done: Vec::new() }.of(show);
        let reads = reads.join().map_err(|_| PerfError::Refused("the loader's thread panicked".into()))?;
        Ok::<_, PerfError>((reads?.outcome, steps?))
    })?;
    let busy = (machine::busy_seconds()? - used) / (begin.elapsed().as_secs_f64() * machine::cores() as f64);
    let mut checked = vec![(SET.to_owned(), rig.check(SET)?)];
    if show == Show::Rebalance {
        checked.push((COPY.to_owned(), rig.check(COPY)?));
    }
    let rate = reads.per_second.iter().map(|second| second.arrived_bytes as f64 / 1e6).collect();
    let (requests, errors) = (reads.requests, reads.errors);
    let shown = Shown { show, steps, rate, requests, errors, busy, checked };
    text::progress(&shown);
    rig.stop()?;
    Ok(shown)
}

/// Runs the events of a series one after the other.
struct Steps<'r> {
    rig: &'r Rig<'r>,
    args: &'r MovesArgs,
    begin: Instant,
    done: Vec<Step>,
}

impl Steps<'_> {
    /// Runs the events and returns them.
    fn of(mut self, show: Show) -> Result<Vec<Step>> {
        let all = self.args.disks();
        match show {
            Show::Rebalance => {
                self.step("copy of the bucket", all, |rig| rig.copy())?;
                let target = self.rig.a_target()?;
                self.step("a target leaves", all - self.args.mountpaths, |rig| rig.remove(&target))?;
            }
            Show::Resilver => {
                let target = self.rig.a_target()?;
                let disk = self.rig.a_disk_of(&target)?;
                self.step("a disk is taken out", all - 1, |rig| rig.detach(&target, &disk))?;
                self.step("it is taken in again", all, |rig| rig.attach(&target, &disk))?;
            }
        }
        Ok(self.done)
    }

    fn step(&mut self, what: &str, disks: usize, act: impl FnOnce(&Rig<'_>) -> Result<Moved>) -> Result<()> {
        crate::rig::stop::sleep(std::time::Duration::from_secs_f64(self.args.rest))?;
        let from = self.begin.elapsed().as_secs_f64();
        eprintln!("{from:.0} s: {what}");
        let moved = act(self.rig)?;
        let until = self.begin.elapsed().as_secs_f64();
        self.done.push(Step { what: what.into(), from, until, disks, moved });
        Ok(())
    }
}
