//! Compares Weir with other servers on one machine. The server has one core, and the load generator and the
//! disk share another. Servers of plain files serve the same files as Weir.
//!
//! Aims, in requests per second with 16 or 64 connections:
//! * Hot GET: 1.3 times nginx at 4 KiB, and level with it above. Signed requests reach 0.9 of anonymous ones.
//! * Cold GET: 2.5 times nginx with direct I/O, or twice if read once or without cached inodes; 200 us of CPU time per MiB.
//! * Durable PUT: twice AIS up to 64 KiB, and 0.9 of fio from 1 MiB on.
//! * Relaxed PUT: 1.5 times AIS up to 64 KiB, and 1.3 times from 1 MiB on.
//!
//! On one connection, the p50 at 4 KiB is at most nginx's for a cold GET, and 1.2 times fio's for a durable PUT.

mod bench;
mod plan;
mod servers;
mod text;

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::table::parse_size;
use crate::rig::peer::PeerSpec;

pub(crate) use plan::Case;
use plan::Contender;

/// The flags of `peers`
#[derive(Args, Debug, Clone)]
pub(crate) struct PeersArgs {
    /// Where the images of the disks are
    #[arg(long, value_enum, default_value = "tmpfs")]
    pub(crate) medium: crate::rig::disk::Medium,
    /// Object sizes
    #[arg(long, value_delimiter = ',', default_value = "4K,64K,1M,16M", value_parser = parse_size)]
    pub(crate) sizes: Vec<u64>,
    /// Connections
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    pub(crate) connections: Vec<usize>,
    /// Cases
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Case::ALL)]
    pub(crate) cases: Vec<Case>,
    /// Rounds. In each round all servers take turns
    #[arg(long, default_value_t = 5)]
    pub(crate) runs: usize,
    /// Measured seconds of a run. Runs with many connections and large objects are made longer
    #[arg(long, default_value_t = 5.0)]
    pub(crate) seconds: f64,
    /// Seconds of warm-up before them
    #[arg(long, default_value_t = 1.0)]
    pub(crate) warmup: f64,
    /// Make this many passes over the objects in each run, whatever time that takes. A short time would miscount requests
    /// that take seconds
    #[arg(long)]
    pub(crate) passes: Option<u64>,
    /// Leave fio out
    #[arg(long)]
    pub(crate) no_fio: bool,
    /// Run Weir as `weir init` sets it up on this many hosts, and send it signed S3 requests. All servers speak HTTPS
    #[arg(long, value_name = "HOSTS", conflicts_with = "api", value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) https: Option<u8>,
    /// API for requests to Weir: ais or s3
    #[arg(long, default_value = "ais", value_parser = ["ais", "s3"])]
    pub(crate) api: String,
    /// Another endpoint: NAME=URL[,api=ais|s3][,admin=URL][,nodes=N][,direct=ID][,key=ID:SECRET][,start=PROGRAM][,pid=N][,limit=MIB].
    /// May be repeated
    #[arg(long = "peer", value_name = "SPEC")]
    pub(crate) peers: Vec<PeerSpec>,
    /// GiB of memory that stay available for page cache and servers. The rest is occupied
    #[arg(long, default_value_t = 3.0)]
    pub(crate) leave_gib: f64,
    /// Names of the cold 4K objects. With fewer names a cache could hold them all
    #[arg(long, default_value_t = plan::COLD_NAMES)]
    pub(crate) cold_names: u64,
}

impl PeersArgs {
    /// The servers of a case in the order of each round.
    fn contenders(&self, case: Case) -> Vec<Contender> {
        let mut all = case.contenders(self.peers.len());
        all.retain(|contender| !self.no_fio || *contender != Contender::Fio);
        if self.https.is_some_and(|hosts| hosts > 1) {
            all.insert(1, Contender::WeirRouted);
        }
        all
    }

    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "sizes", &mut self.sizes, vec![4 << 10, 1 << 20]);
        quick(&given, "connections", &mut self.connections, vec![16]);
        quick(&given, "runs", &mut self.runs, 1);
        quick(&given, "seconds", &mut self.seconds, 2.0);
        quick(&given, "warmup", &mut self.warmup, 0.5);
    }
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &PeersArgs) -> Result<PathBuf> {
    let mut report = match args.https {
        Some(_) => Report::new("peers-https", "Peers on one box, with HTTPS", common),
        None => Report::new("peers", "Peers on one box", common),
    };
    let rows = bench::measure(common, args)?;
    text::fill(&mut report, &rows, args)?;
    report.write()
}
