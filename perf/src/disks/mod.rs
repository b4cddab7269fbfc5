//! Measures whether N disks give N times the throughput of one. It runs `weir bench` on emulated disks with a
//! fixed bandwidth.
//!
//! Aims: 95 % of the sum of the disks' rates, and 90 % for GETs from 8 disks of 400 MB/s. Six nodes give 1.9 times three.

mod bench;
mod text;

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::options::{Common, quick};
use crate::report::Report;
use crate::report::table::parse_size;

/// The flags of `disks`
#[derive(Args, Debug, Clone)]
pub(crate) struct DisksArgs {
    /// Where the images of the disks are
    #[arg(long, value_enum, default_value = "tmpfs")]
    pub(crate) medium: crate::rig::disk::Medium,
    /// Numbers of disks in one node
    #[arg(long, value_delimiter = ',', default_value = "1,2,4,8")]
    pub(crate) disks: Vec<usize>,
    /// Bandwidths of one disk in MB/s (10^6 bytes)
    #[arg(long, value_delimiter = ',', default_value = "100,400")]
    pub(crate) bandwidths: Vec<u64>,
    /// Numbers of nodes side by side, with one disk each. They use the first bandwidth
    #[arg(long, value_delimiter = ',', default_value = "3,6")]
    pub(crate) targets: Vec<usize>,
    /// Requests in progress for each disk
    #[arg(long, default_value_t = 8)]
    pub(crate) depth: usize,
    /// Rounds
    #[arg(long, default_value_t = 5)]
    pub(crate) runs: usize,
    /// Most seconds of a run. The kernel limits bandwidth in slices of 100 ms
    #[arg(long, default_value_t = 4.0)]
    pub(crate) seconds: f64,
    /// Size of an object
    #[arg(long, default_value = "1M", value_parser = parse_size)]
    pub(crate) size: u64,
    /// Most MiB of objects on each disk
    #[arg(long, default_value_t = 512)]
    pub(crate) mib: u64,
}

impl DisksArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "disks", &mut self.disks, vec![1, 4]);
        quick(&given, "bandwidths", &mut self.bandwidths, vec![100]);
        quick(&given, "targets", &mut self.targets, vec![3]);
        quick(&given, "runs", &mut self.runs, 1);
        quick(&given, "seconds", &mut self.seconds, 3.0);
        quick(&given, "mib", &mut self.mib, 320);
    }
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &DisksArgs) -> Result<PathBuf> {
    let mut report = Report::new("disks", "N disks, N times one disk", common);
    let runs = bench::measure(common, args)?;
    text::fill(&mut report, &runs, args)?;
    report.write()
}
