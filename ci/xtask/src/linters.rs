//! Checks the dependencies, the Python programs, the console, the shell scripts and the workflows, with linters that not every
//! machine has.

use crate::steps::{Steps, program, runs, tracked};

/// Each linter: its subject, its program, its arguments, and patterns of files to append to the arguments.
const LINTERS: [(&str, &str, &[&str], &[&str]); 7] = [
    ("licences, bans and sources", "cargo-deny", &["--locked", "check", "bans", "licenses", "sources"], &[]),
    ("Python programs", "ruff", &["check", "--no-cache", "--config", "ci/ruff.toml"], &["*.py", "*.pyi"]),
    (
        "types of Python programs that ship",
        "mypy",
        &["--cache-dir=target/mypy", "--ignore-missing-imports"],
        &["datapath/*.py"],
    ),
    (
        "types of the Python package",
        "mypy",
        &[
            "--cache-dir=target/mypy/package",
            "--config-file=tools/python/pyproject.toml",
            "tools/python/weir",
        ],
        &[],
    ),
    ("types of the console", "tsc", &["--project", "datapath/control/src/page/console/jsconfig.json"], &[]),
    ("shell scripts", "shellcheck", &[], &["*.sh", ".ci/run", "docs/deploy/image/*"]),
    ("workflows", "actionlint", &[], &[".github/workflows/*.yml"]),
];

/// Runs each linter that is installed.
pub(crate) fn run(steps: &mut Steps) {
    for (what, name, arguments, patterns) in LINTERS {
        if !runs(name, &["--version"]) {
            steps.skip(&format!("{what}: {name} is not installed"));
            continue;
        }
        let mut command = program(name, arguments);
        if !patterns.is_empty() {
            command.args(tracked(patterns));
        }
        steps.command(what, command);
    }
}

/// Compares the dependencies with RustSec's advisories. That needs the network, and its result changes with the day.
pub(crate) fn advisories(steps: &mut Steps) {
    if !runs("cargo-deny", &["--version"]) {
        return steps.skip("advisories: cargo-deny is not installed");
    }
    let mut command = program("cargo-deny", &["--locked"]);
    // Without the network, cargo-deny uses the advisories that it has fetched before.
    command.args(std::env::var("CARGO_NET_OFFLINE").is_ok_and(|on| on == "true").then_some("--offline"));
    command.args(["check", "advisories"]);
    steps.command("advisories", command);
}
