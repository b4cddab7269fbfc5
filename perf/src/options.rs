//! Flags that all reports share.

use std::path::PathBuf;

use clap::Args;

use crate::error::Result;
use crate::rig::loader::weir_binary;

/// Flags of all commands.
#[derive(Args, Debug, Clone)]
pub(crate) struct Common {
    /// Few and short runs, to test the measurement. The report goes to NAME-quick and says that it is one
    #[arg(long, global = true)]
    pub(crate) quick: bool,
    /// Directory for mounts, logs and a file of a few GiB. It must not be on tmpfs. `clean` removes it
    #[arg(long, global = true, default_value = "/var/tmp/weir-perf")]
    pub(crate) base: PathBuf,
    /// Directory for the reports
    #[arg(long, global = true, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/reports"))]
    pub(crate) reports: PathBuf,
    /// The weir binary [default: the one beside this program]
    #[arg(long, global = true)]
    pub(crate) weir: Option<PathBuf>,
    /// Core of the server
    #[arg(long, global = true, default_value_t = 0)]
    pub(crate) server_cpu: usize,
    /// Core of the load generator and the loop devices
    #[arg(long, global = true, default_value_t = 1)]
    pub(crate) load_cpu: usize,
}

impl Common {
    /// The directory of a report.
    pub(crate) fn report_dir(&self, name: &str) -> PathBuf {
        self.reports.join(format!("{name}{}", if self.quick { "-quick" } else { "" }))
    }

    /// The weir binary. Fails if it does not exist.
    pub(crate) fn weir(&self) -> Result<PathBuf> {
        weir_binary(self.weir.as_deref())
    }
}

/// Sets a flag to a smaller value for `--quick`, unless it is on the command line.
pub(crate) fn quick<T>(given: &impl Fn(&str) -> bool, id: &str, flag: &mut T, less: T) {
    if !given(id) {
        *flag = less;
    }
}
