//! Compares Weir with other servers on one machine. The server has one core, and the load generator and the
//! disk share another. Servers of plain files serve the same files as Weir.

mod bench;
mod plan;
mod servers;

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::options::Common;
use crate::report::Report;
use crate::report::table::parse_size;
use crate::rig::peer::PeerSpec;

pub(crate) use plan::Case;
use plan::Contender;

/// The flags of `peers`
#[derive(Args, Debug, Clone)]
pub(crate) struct PeersArgs {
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
    /// Run Weir as `weir init` sets it up on this many hosts, and send it signed S3 requests. All servers speak HTTPS
    #[arg(long, value_name = "HOSTS", value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) https: Option<u8>,
    /// Another endpoint: NAME=URL[,api=ais|s3][,admin=URL][,direct=ID][,key=ID:SECRET],start=PROGRAM.
    /// May be repeated
    #[arg(long = "peer", value_name = "SPEC")]
    pub(crate) peers: Vec<PeerSpec>,
    /// GiB of memory that stay available for page cache and servers. The rest is occupied
    #[arg(long, default_value_t = 3.0)]
    pub(crate) leave_gib: f64,
}

impl PeersArgs {
    /// The servers of a case in the order of each round.
    fn contenders(&self, case: Case) -> Vec<Contender> {
        let mut all = case.contenders(self.peers.len());
        if self.https.is_some_and(|hosts| hosts > 1) {
            all.insert(1, Contender::WeirRouted);
        }
        all
    }
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &PeersArgs) -> Result<PathBuf> {
    let report = match args.https {
        Some(_) => Report::new("peers-https", "Peers on one box, with HTTPS", common),
        None => Report::new("peers", "Peers on one box", common),
    };
    report.write_rows(bench::measure(common, args)?)
}
