//! Measures which threads spend the CPU time of each kind of work, and predicts the ceiling of a large host from that.

mod model;
mod text;
mod work;

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::options::{Common, quick};
use crate::report::Report;

/// The flags of `scaling`
#[derive(Args, Debug, Clone)]
pub(crate) struct ScalingArgs {
    /// Small objects of each kind of work. Large objects are a twentieth as many
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(100..))]
    pub(crate) objects: u64,
    /// Seconds of each kind of work that can repeat its requests
    #[arg(long, default_value_t = 4.0)]
    pub(crate) seconds: f64,
    /// Measure only large objects over HTTPS
    #[arg(long)]
    pub(crate) only_large_https: bool,
}

impl ScalingArgs {
    /// Uses smaller values for all flags that are not on the command line.
    pub(crate) fn quicken(&mut self, given: impl Fn(&str) -> bool) {
        quick(&given, "objects", &mut self.objects, 2000);
        quick(&given, "seconds", &mut self.seconds, 1.0);
    }
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &ScalingArgs) -> Result<PathBuf> {
    let mut report =
        Report::new("scaling", "CPU time by kind of thread, and the ceilings of a large host", common);
    let costs = work::measure(common, args)?;
    text::fill(&mut report, &costs, args);
    report.write()
}
