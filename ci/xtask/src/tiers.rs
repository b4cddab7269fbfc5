//! The three tiers of tests, and the budgets that keep them short.
//!
//! A Rust test states its tier by the command in its `#[ignore]`. This file states that of the other suites.

use std::time::Duration;

/// The first command that runs a test. `.ci/run` runs the first two tiers, and `cargo xtask test` all three.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// It needs only Rust and a C compiler.
    Cargo,
    /// It needs root, and the programs of `ci/install.sh ci`.
    Ci,
    /// It needs root, and the programs of `ci/install.sh test`.
    Full,
}

/// The suites of `ci/clients` in CI. With the Rust tests and the simulation, they cover every feature.
const CLIENTS_IN_CI: &[&str] = &[
    // The APIs.
    "boto3",
    "boto3_multipart",
    "rclone",
    "aistore_remote",
    "bucket_documents",
    "s3_model",
    "passed_headers",
    // Access.
    "auth",
    "policies",
    "sessions",
    "providers",
    "people",
    "reverse_proxy",
    // The cache.
    "ranges",
    "exact_reads",
    "write_back",
    "inventories",
    "run",
    "run_proxy",
    // Training and serving.
    "mount",
    "mount_sharing",
    "mount_times",
    "hub",
    "datasets",
    "etl",
    "direct_batches",
    "redirects",
    "python_client",
    "python_fsspec",
    // Operations.
    "guide",
    "server",
    "sync",
    "activity",
    "pure_cache",
    "kill9",
];
/// The beginnings of the names of the other suites in CI.
const OTHERS_IN_CI: &[&str] = &[
    "ci/clients/test_aistore.py in the environment Newer",
    "ci/xtask/browser: logins",
    "ci/xtask/packages",
    "tools/faultdisk: power loss on xfs,",
    "tools/chaos",
];

impl Tier {
    pub(crate) const ALL: [Self; 3] = [Self::Cargo, Self::Ci, Self::Full];

    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::Cargo => "cargo test",
            Self::Ci => "cargo xtask ci",
            Self::Full => "cargo xtask test",
        }
    }

    /// The CPU time that its own tests may take together, on the AMD EPYC cores of 2.4 GHz that measured the weights.
    /// Xeon cores of 2 GHz need about 2.4 times as much.
    pub(crate) fn budget(self) -> Duration {
        Duration::from_secs(match self {
            Self::Cargo => 200,
            Self::Ci => 1250,
            Self::Full => 2750,
        })
    }

    /// The tier whose command stands at the end of a text.
    pub(crate) fn named_by(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|tier| text.ends_with(tier.command()))
    }

    /// The tier of a suite that is no Rust test.
    pub(crate) fn of_suite(name: &str) -> Self {
        let client = name.strip_prefix("ci/clients/test_").and_then(|rest| rest.split_once(".py"));
        let is_in_ci = client.is_some_and(|(client, _)| CLIENTS_IN_CI.contains(&client))
            || OTHERS_IN_CI.iter().any(|start| name.starts_with(start));
        if is_in_ci { Self::Ci } else { Self::Full }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_suite_of_ci_exists() {
        for client in CLIENTS_IN_CI {
            let path = format!("ci/clients/test_{client}.py");
            assert!(crate::steps::root().join(&path).exists() && Tier::of_suite(&path) == Tier::Ci, "{path}");
        }
        let weights = include_str!("../../weights.txt");
        OTHERS_IN_CI.iter().for_each(|start| assert!(weights.contains(start), "{start}"));
        assert_eq!(Tier::of_suite("ci/clients/test_hub_programs.py"), Tier::Full);
    }
}
