//! `weir-perf`: repeatable measurements. One command writes one report. METHOD.md says what each command
//! needs and how long it takes.

mod erase;
mod error;
mod fairness;
mod far;
mod linear;
mod moves;
mod options;
mod peers;
mod report;
mod rig;
mod runtimes;
mod scaling;
mod stats;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use error::{PerfError, Result};
use options::Common;

#[derive(Parser, Debug)]
#[command(name = "weir-perf", about = "Measurements of Weir, one command a report")]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Sustained throughput of N disks in one node, or of a cluster of N hosts
    Linear(linear::LinearArgs),
    /// Weir, nginx, fio and other endpoints on one core
    Peers(peers::PeersArgs),
    /// The same read-and-send loop on Weir's reactor, monoio and glommio
    Runtimes(runtimes::RuntimesArgs),
    /// Latency of small reads beside large streams
    Fairness(fairness::FairnessArgs),
    /// Reads over time while objects move between nodes or disks
    Moves(moves::MovesArgs),
    /// CPU time by kind of thread for large objects over HTTPS, and the predicted ceilings of a large host
    Scaling(scaling::ScalingArgs),
    /// A target is killed and erased while a protected bucket is copied, again and again
    Erase(erase::EraseArgs),
    /// Remove mounts, devices, cgroups and processes that a killed run left behind
    Clean,
    /// One of the servers that `runtimes` compares
    #[command(hide = true)]
    RuntimeServer(runtimes::ServeArgs),
    /// The distance of the origin in the table of features
    #[command(hide = true)]
    Far(far::FarArgs),
}

fn main() -> ExitCode {
    match run() {
        Ok(written) => {
            written.inspect(|dir| eprintln!("written: {}", dir.display()));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("weir-perf: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the directory of the report, if the command writes one.
fn run() -> Result<Option<PathBuf>> {
    let matches = Cli::command().get_matches();
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let own = matches.subcommand().map(|(_, own)| own);
    let given = |id: &str| own.is_some_and(|m| m.value_source(id) == Some(ValueSource::CommandLine));
    let common = &cli.common;
    if common.quick {
        match &mut cli.command {
            Command::Runtimes(args) => args.quicken(given),
            Command::Moves(args) => args.quicken(given),
            Command::Erase(args) => args.quicken(given),
            _ => return Err(PerfError::Refused("--quick is for runtimes, moves and erase".into())),
        }
    }
    if let Command::RuntimeServer(args) = &cli.command {
        return runtimes::serve(args).map(|()| None);
    }
    if let Command::Far(args) = cli.command {
        return far::serve(args).map(|()| None).map_err(|error| PerfError::Refused(error.to_string()));
    }
    rig::stop::catch_signals()?;
    let written = match &cli.command {
        Command::Linear(args) => linear::run(common, args)?,
        Command::Peers(args) => peers::run(common, args)?,
        Command::Runtimes(args) => runtimes::run(common, args)?,
        Command::Fairness(args) => fairness::run(common, args)?,
        Command::Moves(args) => moves::run(common, args)?,
        Command::Scaling(args) => scaling::run(common, args)?,
        Command::Erase(args) => erase::run(common, args)?,
        Command::Clean => return rig::place::clean(&common.base).map(|()| None),
        Command::RuntimeServer(_) | Command::Far(_) => return Ok(None),
    };
    Ok(Some(written))
}
