//! `weir-chaos` runs chaos rounds, each with its own seed, and ends with a line of counts.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;

use clap::Parser;
use weir_chaos::cluster::{Cluster, Plan, Protection};
use weir_chaos::error::ChaosError;
use weir_chaos::events::Kind;
use weir_chaos::node::remove;
use weir_chaos::report::Report;
use weir_chaos::round::{Manner, Outcome, World};
use weir_chaos::unique::Ledger;
use weir_faultdisk::rng::Rng;

/// Injects faults into a cluster while clients use it, and checks what they saw
#[derive(Parser, Debug)]
#[command(name = "weir-chaos")]
struct Args {
    /// Rounds of each kind
    #[arg(long, value_name = "N", default_value_t = 1)]
    rounds: u64,
    /// Decides the events and their order. To repeat round N alone, use seed S + N - 1
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,
    /// Kinds of events [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND,...")]
    kinds: Vec<Kind>,
    /// Minimum number of operations on contended names, all rounds together
    #[arg(long, value_name = "N", default_value_t = 0)]
    operations: u64,
    /// Minimum number of operations in each phase: before, during and after the event
    #[arg(long, value_name = "N", default_value_t = 300)]
    phase: u64,
    /// Clients that use the contended names
    #[arg(long, value_name = "N", default_value_t = 8)]
    clients: usize,
    /// Contended names in a round
    #[arg(long, value_name = "N", default_value_t = 6)]
    names: usize,
    /// Clients that write objects under names of their own
    #[arg(long, value_name = "N", default_value_t = 2)]
    writers: usize,
    /// Also change the targets and mountpaths during each event
    #[arg(long)]
    overlap: bool,
    /// Make the contended names hot objects: large, and mostly read
    #[arg(long)]
    hot: bool,
    /// Protect both buckets against the loss of targets. The kind `erase` and the check of liveness need this
    #[arg(long, value_enum)]
    protection: Option<Protection>,
    /// The binary under test [default: `weir` beside this program]
    #[arg(long, value_name = "FILE")]
    weir: Option<PathBuf>,
    /// Directory for the files of the clusters. Those of failed rounds are kept
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Shards of each node. With several, the nodes pin their threads
    #[arg(long, value_name = "N", default_value = "1")]
    shards: std::num::NonZeroUsize,
    /// A bug to inject into all nodes. Needs a build with debug assertions
    #[arg(long, value_name = "BUG")]
    injected: Option<String>,
    /// Succeed only if a round finds something, and stop at that round
    #[arg(long)]
    must_find: bool,
}

#[expect(clippy::print_stdout, reason = "results go to standard output")]
fn say(line: &str) {
    println!("{line}");
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&format!("error: {error}"));
            say("0 passed, 1 failed");
            ExitCode::FAILURE
        }
    }
}

/// Runs all rounds. Returns whether the result is as expected.
fn run(args: &Args) -> Result<bool, ChaosError> {
    let (kinds, skipped) = kinds(&args.kinds, args.protection);
    let here = std::env::current_exe().map_err(ChaosError::io("find", "weir-chaos"))?;
    let run = Run {
        args,
        weir: args.weir.clone().unwrap_or_else(|| here.with_file_name("weir")),
        dir: args.dir.clone().unwrap_or_else(std::env::temp_dir),
        namespaces: kinds.iter().any(|kind| matches!(kind, Kind::Cut | Kind::OneWay | Kind::Port)),
        number: AtomicU64::new(0),
    };
    let mut report = Report::default();
    let found = run.rounds(&schedule(&kinds, args.rounds, args.seed), &mut report)?;
    report.lines().iter().for_each(|line| say(line));
    let (mut good, mut bad) = report.counts();
    // If every kind was skipped, `--must-find` cannot fail the run.
    if args.must_find && !kinds.is_empty() {
        (good, bad) = (u64::from(found), u64::from(!found));
    }
    say(&format!("{good} passed, {bad} failed, {skipped} skipped"));
    Ok(bad == 0)
}

/// The requested kinds that this machine can run, and the number of those that it cannot.
fn kinds(asked: &[Kind], protection: Option<Protection>) -> (Vec<Kind>, usize) {
    let asked = if asked.is_empty() { &Kind::ALL } else { asked };
    let possible = |kind: &Kind| match kind.missing() {
        None if *kind == Kind::Erase && protection.is_none() => {
            say("skipped: erase needs --protection");
            false
        }
        None => true,
        Some(missing) => {
            say(&format!("skipped: {} needs {missing}, which this machine lacks", kind.name()));
            false
        }
    };
    let kinds: Vec<Kind> = asked.iter().copied().filter(possible).collect();
    (kinds.clone(), asked.len() - kinds.len())
}

/// `rounds` rounds of each kind in random order.
fn schedule(kinds: &[Kind], rounds: u64, seed: u64) -> Vec<Kind> {
    let mut all: Vec<Kind> = (0..rounds).flat_map(|_| kinds.iter().copied()).collect();
    Rng::new(seed).shuffle(&mut all);
    all
}

struct Run<'a> {
    args: &'a Args,
    weir: PathBuf,
    dir: PathBuf,
    namespaces: bool,
    number: AtomicU64,
}

impl Run<'_> {
    /// Runs the scheduled rounds, and repeats the schedule until there were enough operations. Returns true if
    /// `--must-find` is set and a round had a finding.
    fn rounds(&self, schedule: &[Kind], report: &mut Report) -> Result<bool, ChaosError> {
        let args = self.args;
        let manner = Manner {
            clients: args.clients,
            writers: args.writers,
            names: args.names,
            phase: args.phase,
            operations: args.operations.div_ceil(schedule.len().max(1) as u64),
            overlap: args.overlap,
            hot: args.hot,
            protected: args.protection.is_some(),
        };
        let mut world: Option<(World, PathBuf)> = None;
        for (done, kind) in (0u64..).zip(schedule.iter().cycle()) {
            if done >= schedule.len() as u64 && report.operations() >= args.operations {
                break;
            }
            let seed = args.seed + done;
            let (mut now, dir) = match world.take() {
                Some(world) => world,
                None => self.fresh(done)?,
            };
            let outcome = now.round(&manner, &self.number, *kind, seed);
            report.add(&outcome);
            self.tell(done + 1, &outcome);
            if outcome.is_good() {
                world = Some((now, dir));
                continue;
            }
            // Only a finding satisfies `--must-find`. An error that ended the round early does not.
            if args.must_find && !outcome.is_clean() {
                // The bug was injected on purpose, so nobody needs the files.
                drop(now);
                remove(&dir)?;
                return Ok(true);
            }
            say(&format!("  its cluster is in {}", dir.display()));
        }
        if let Some((world, dir)) = world {
            drop(world);
            remove(&dir)?;
        }
        Ok(false)
    }

    /// Starts a new cluster.
    fn fresh(&self, done: u64) -> Result<(World, PathBuf), ChaosError> {
        let dir = self.dir.join(format!("weir-chaos-{}-{done}", std::process::id()));
        remove(&dir)?;
        let injected = self.args.injected.as_deref();
        let plan = Plan {
            weir: &self.weir,
            dir: &dir,
            shards: self.args.shards.get(),
            injected,
            namespaces: self.namespaces,
            protection: self.args.protection,
        };
        let cluster = Cluster::start(&plan)?;
        Ok((World { cluster, ledger: Ledger::default(), content: self.args.seed, rounds: 0 }, dir))
    }

    fn tell(&self, round: u64, outcome: &Outcome) {
        let Outcome { kind, seed, operations, acknowledged, took, .. } = outcome;
        let verdict = if outcome.is_good() { "good" } else { "BAD" };
        let led = outcome.led_after.map(|led| format!(", another led after {} ms", led.as_millis()));
        say(&format!(
            "round {round} {}, seed {seed}: {verdict}; {operations} operations, {acknowledged} objects, reads failed for {} ms{} \
             ({:.1} s)",
            kind.name(),
            outcome.unread.as_millis(),
            led.unwrap_or_default(),
            took.as_secs_f64()
        ));
        if let Some(error) = &outcome.error {
            say(&format!("  error: {error}"));
        }
        outcome.told.iter().for_each(|what| say(&format!("  {what}")));
        if !outcome.is_good() {
            let overlap = if self.args.overlap { " --overlap" } else { "" };
            let protection = match self.args.protection {
                None => "",
                Some(Protection::Replicas) => " --protection replicas",
                Some(Protection::Slices) => " --protection slices",
            };
            let hot = if self.args.hot { " --hot" } else { "" };
            say(&format!(
                "  again: cargo xtask chaos --rounds 1 --kinds {} --seed {seed}{overlap}{hot}{protection}",
                kind.name()
            ));
        }
    }
}
