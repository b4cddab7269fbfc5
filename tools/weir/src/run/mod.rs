//! `weir run`: runs a program with the cache of its user and disk ([decision 118](../../../../docs/decisions/0118-run.md),
//! [decision 124](../../../../docs/decisions/0124-shared-cache.md)).
//!
//! | process | job | file |
//! |---|---|---|
//! | `weir run` | stands in for the program, finds or starts the cache, and is the program's proxy | `supervisor.rs`, `link.rs`, `proxy/`, `variables.rs`, `bundles.rs` |
//! | the cache | runs the node, for all runs that may share it | `cache/` |
//! | the keeper | is the parent of the program: it makes the mounts, delivers signals, and ends the processes that are left | `keeper.rs`, `mounts.rs`, `namespace.rs` |
//! | the program | ties its life to the keeper, and becomes the program | `program.rs` |
//!
//! `plan.rs` has the messages between the first two. `disk.rs` and `slot.rs` have the files, and `manage.rs` lists and removes them.

mod bundles;
mod cache;
mod disk;
mod fingerprint;
mod group;
mod keeper;
mod link;
pub(crate) mod manage;
mod mounts;
mod namespace;
mod plan;
mod ports;
mod prefetch;
mod program;
mod proxy;
mod rules;
mod slot;
mod source;
mod supervisor;
mod variables;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use weir_cluster::units::{Size, parse_duration};

use crate::error::ToolError;
use crate::output::printable;
pub(crate) use keeper::HELPER_NAME;
pub(crate) use source::bucket_of;

/// A smaller cache would be filled by its own journal and indexes.
const SIZE_MIN: u64 = 16 << 20;

#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    rules: rules::Flags,
    /// Show a bucket, a prefix or a directory at a path, read-only, as in /lustre/imagenet=data or s3://data/train=data; may be repeated
    #[arg(long, value_name = "SOURCE=PATH")]
    mount: Vec<mounts::Flag>,
    /// Load this bucket, directory or object while the program runs, behind its own reads; may be repeated
    #[arg(long, value_name = "URI")]
    prefetch: Vec<source::Source>,
    #[command(flatten)]
    settings: Settings,
    /// Use no cache, and undo the variables of an enclosing run. For commands that export their environment, such as sbatch
    #[arg(long, conflicts_with_all = ["immutable", "max_age", "mount", "prefetch", "disk", "size", "hosts", "job", "shared_dir", "address", "wait"])]
    direct: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

#[derive(Args, Clone, Debug, Serialize, Deserialize)]
struct Settings {
    /// A directory on a local disk. The default is the user's cache directory
    #[arg(long, value_name = "DIR")]
    disk: Option<PathBuf>,
    /// The most space that the cache takes on this disk, for all of your runs together, as in 500GiB. By default it leaves as much free as it takes
    #[arg(long, value_name = "SIZE", value_parser = size)]
    size: Option<u64>,
    /// The number of hosts that pool their disks. The default comes from Slurm or torchrun, and 1 turns pooling off
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
    hosts: Option<u32>,
    /// A name that is the same on these hosts, and differs from those of your other running jobs
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// A directory that all hosts see, for the job's secret. The default is the user's cache directory
    #[arg(long, value_name = "DIR")]
    shared_dir: Option<PathBuf>,
    /// This host's address for the other hosts, if it has several
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// How long to wait for the other hosts before the program starts, and for their programs after it has ended
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    wait: Duration,
}

/// The other processes of `weir run`.
#[derive(Subcommand, Debug)]
pub(crate) enum Process {
    /// The cache in this slot
    Cache { slot: PathBuf },
    /// Succeeds if this user may mount in a namespace of its own
    Probe,
    /// Loads a URI of --prefetch
    Prefetch { keeper: i32, endpoint: String, uri: crate::uri::Uri },
    /// The program's parent
    Keeper(keeper::Orders),
    /// The program
    Program {
        keeper: i32,
        #[arg(last = true)]
        program: Vec<OsString>,
    },
}

pub(crate) fn run(args: RunArgs, is_quiet: bool) -> Result<(), ToolError> {
    supervisor::run(args, is_quiet)
}

pub(crate) fn run_process(process: Process) -> Result<(), ToolError> {
    match process {
        Process::Cache { slot } => cache::run(slot),
        Process::Probe => namespace::enter_as_user().map_err(|error| ToolError::Node(error.to_string())),
        Process::Prefetch { keeper, endpoint, uri } => prefetch::run(keeper, &endpoint, uri),
        Process::Keeper(orders) => keeper::run(&orders),
        Process::Program { keeper, program } => program::become_it(keeper, &program),
    }
}

fn own_process(kind: &str) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["run-process", kind]);
    Ok(command)
}

/// Prints a line in one write, because the program and other hosts share the stream. It may also be closed.
pub(crate) fn say(text: &str) {
    drop(io::stderr().write_all(format!("weir: {}\n", printable(text)).as_bytes()));
}

fn size(text: &str) -> Result<u64, &'static str> {
    let bytes = Size::parse(text).map(|size| size.0);
    bytes.filter(|bytes| *bytes >= SIZE_MIN).ok_or("expected a size of at least 16MiB, such as 500GiB")
}

/// A number without a unit would mean nanoseconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let time = parse_duration(text).filter(|_| text.contains(char::is_alphabetic));
    time.filter(|time| time.as_secs() <= 86_400).ok_or("expected a time of up to a day, such as 30s or 5m")
}
