//! Measures which threads spend the CPU time of large objects over HTTPS, and predicts the ceiling of a large host from that.

mod model;
mod work;

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::options::Common;
use crate::report::Report;

/// The flags of `scaling`
#[derive(Args, Debug, Clone)]
pub(crate) struct ScalingArgs {
    /// Objects of 1 MiB for each kind of work
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(5..))]
    pub(crate) objects: u64,
}

/// Measures and writes the report.
pub(crate) fn run(common: &Common, args: &ScalingArgs) -> Result<PathBuf> {
    let report =
        Report::new("scaling", "CPU time by kind of thread, and the ceilings of a large host", common);
    report.write_rows(work::measure(common, args)?.iter().map(|cost| {
        let (ceiling, limit) = cost.ceiling();
        serde_json::json!({ "measured": cost, "predicted": { "per_second": ceiling, "limit": limit } })
    }))
}
